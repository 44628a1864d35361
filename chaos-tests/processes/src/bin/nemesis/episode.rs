//! One cluster under a series of faults. The number of an episode is the seed of its faults.

use crate::faults::{Effect, FAULTS, Row};
use anyhow::Result;
use baton_checkers::process_run;
use baton_client::clock;
use baton_process_tests::{
    Host, ProcessCluster,
    disk::SmallDisk,
    http::call,
    languages::Fleet,
    launcher::baton_path,
    namespaces::{HUB, Network, address},
};
use baton_testkit::{Rng, eventually};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    fs, iter,
    path::{Path, PathBuf},
    time::Duration,
};

const PARTITIONS: usize = 24;
/// The size of the disk that is filled. It is too small for checkpoints and snapshots.
const DISK_MIB: u32 = 48;
const ENLARGED_DISK_MIB: u32 = 512;
pub const SESSION: Duration = Duration::from_secs(6);
/// The maximum age of the last acknowledged commit before a fault, in ns. Twelve members commit all
/// the time.
const MAX_ACK_AGE_NS: u64 = 100_000_000;

/// Who works during an episode.
#[derive(Clone, Copy, PartialEq, clap::ValueEnum)]
pub enum Workers {
    /// Twelve healthy members. A quorum is never missing for as long as a session, so none of them
    /// may be fenced.
    Rust,
    /// A fleet in Python and TypeScript, which has faults of its own.
    Languages,
    /// A fleet in all languages, with standbys and quick takeover.
    Warm,
}

/// What all episodes of a run have in common.
pub struct Setup<'a> {
    pub workers: Workers,
    /// The number of faults in an episode, without those of single workers.
    pub turns: usize,
    pub net: Option<&'a Network>,
    /// The server that the cluster upgrades from.
    pub old: Option<&'a Path>,
}

/// The result of an episode.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct EpisodeResult {
    pub number: u64,
    pub kills: u64,
    pub leader_kills: u64,
    pub faults: BTreeMap<String, u64>,
    /// The longest times without an acknowledged commit after kills of the leader and of other
    /// nodes, in ms.
    pub gaps_leader_ms: Vec<u64>,
    pub gaps_other_ms: Vec<u64>,
    pub beliefs: u64,
    pub acknowledged: u64,
    pub writes: u64,
    /// The number of commits and fetches in the linearizability check.
    #[serde(default)]
    pub ordered: u64,
    /// Members that lost partitions without a request to give them up.
    pub fenced: Vec<String>,
    pub violations: Vec<String>,
    /// Why the episode is inconclusive.
    #[serde(default)]
    pub incomplete: Vec<String>,
}

pub fn pause(ms: u64) {
    std::thread::sleep(Duration::from_millis(ms));
}

enum Processes {
    Healthy(Box<ProcessCluster>),
    Fleet(Box<Fleet>),
}

/// One cluster with its workers.
pub struct Episode<'a> {
    processes: Processes,
    workers: Workers,
    pub random: Rng,
    pub net: Option<&'a Network>,
    /// The small disk of one node.
    pub disk: Option<SmallDisk>,
    pub is_disk_enlarged: bool,
    /// The leader at the start of this turn.
    leader: usize,
    result: EpisodeResult,
    leader_kills: Vec<u64>,
    other_kills: Vec<u64>,
}

pub fn run_episode(number: u64, setup: &Setup) -> Result<EpisodeResult> {
    let mut episode = Episode::start(number, setup);
    let (mut fault_times, mut returned) = (Vec::new(), 1);
    for turn in 0..setup.turns {
        pause(episode.random.range(300, 1_200));
        episode.leader = episode.cluster().leader();
        fault_times.push(clock::now());
        let follower = (episode.leader + episode.random.below(2) as usize) % 3 + 1;
        let node = if episode.random.pct(60) { episode.leader } else { follower };
        match (setup.old, turn) {
            (Some(_), 0..3) => episode.replace_server(turn + 1, baton_path(), "upgrade"),
            // Until the upgrade is finished, a node can return to the old version.
            (Some(old), 3) => {
                returned = node;
                episode.replace_server(node, old.into(), "upgrade taken back");
            }
            (Some(_), 4) => episode.replace_server(returned, baton_path(), "upgrade"),
            (Some(_), 5) => episode.finish_upgrade(),
            _ => episode.run_fault(node)?,
        }
        episode.wait_until_ready()?;
        // The time without commits after a kill ends here at the latest.
        pause(300);
    }
    Ok(episode.finish(&fault_times))
}

impl<'a> Episode<'a> {
    fn start(number: u64, setup: &Setup<'a>) -> Episode<'a> {
        let name = format!("nemesis-{number}");
        let mut result = EpisodeResult { number, ..EpisodeResult::default() };
        let (processes, disk) = match setup.workers {
            Workers::Rust => start_healthy(&name, setup, &mut result),
            Workers::Languages => (Processes::Fleet(Fleet::start(&name).into()), None),
            Workers::Warm => (Processes::Fleet(Fleet::start_warm(&name).into()), None),
        };
        Episode {
            processes,
            workers: setup.workers,
            random: Rng(number),
            net: setup.net,
            disk,
            is_disk_enlarged: false,
            leader: 0,
            result,
            leader_kills: Vec::new(),
            other_kills: Vec::new(),
        }
    }

    pub fn cluster(&mut self) -> &mut ProcessCluster {
        match &mut self.processes {
            Processes::Healthy(cluster) => cluster,
            Processes::Fleet(fleet) => &mut fleet.cluster,
        }
    }

    pub fn fleet(&mut self) -> Option<&mut Fleet> {
        match &mut self.processes {
            Processes::Healthy(_) => None,
            Processes::Fleet(fleet) => Some(fleet),
        }
    }

    fn count(&mut self, fault: &str) {
        *self.result.faults.entry(fault.into()).or_default() += 1;
    }

    /// Draws a fault of a single worker, or any other fault.
    fn draw(&mut self, is_of_worker: bool) -> &'static Row {
        let is_wanted = |row: &&Row| matches!(row.effect, Effect::Worker(_)) == is_of_worker;
        let rows = FAULTS.iter().filter(is_wanted).filter(|row| (row.is_possible)(self));
        let lots = rows.flat_map(|row| iter::repeat_n(row, row.weight(self.workers) as usize));
        let lots: Vec<&'static Row> = lots.collect();
        self.random.pick(&lots).expect("some faults are always possible")
    }

    fn run_fault(&mut self, node: usize) -> Result<()> {
        let row = self.draw(false);
        match row.effect {
            Effect::Node(inject) => {
                let role = if node == self.leader { "leader" } else { "follower" };
                self.count(&format!("{role}: {}", row.name));
                inject(self, node)
            }
            Effect::Cluster(inject) => {
                self.count(row.name);
                inject(self)
            }
            Effect::Worker(_) => unreachable!("only `let_fault_last` draws these"),
        }
    }

    /// Waits for a random time in this range of ms. A fleet has a round of its own faults instead.
    pub fn let_fault_last(&mut self, shortest: u64, longest: u64) {
        let Some(kinds) = self.fleet().map(|fleet| fleet.kinds.clone()) else {
            return pause(self.random.range(shortest, longest));
        };
        // Nobody is taken over while most workers have a fault.
        let percent = if self.workers == Workers::Warm { 35 } else { 60 };
        let mut faults = Vec::new();
        for kind in kinds {
            for slot in 0..Fleet::SLOTS {
                let row = self.draw(true);
                if let Effect::Worker(fault) = row.effect
                    && kind.can_have(fault)
                    && self.random.pct(percent)
                {
                    self.count(row.name);
                    faults.push((kind, slot, fault));
                }
            }
        }
        self.fleet().expect("it was there above").round(&faults);
    }

    /// A node that needs its leader's snapshot waits for disk space, and its log asks for some. It
    /// gets a larger disk, and must then catch up.
    fn wait_until_ready(&mut self) -> Result<()> {
        let small = self.cluster().hosts.iter().position(|host| host.data.is_some());
        if let Some(node) = small.filter(|_| !self.is_disk_enlarged).map(|index| index + 1) {
            let cluster = self.cluster();
            let log = cluster.dir.join(format!("node-{node}.log"));
            let needs_snapshot = eventually("the node is ready, or needs a snapshot", || {
                let is_receiving = fs::read_to_string(&log)
                    .is_ok_and(|text| text.contains("receiving a group's state"));
                (is_receiving || cluster.readiness(node).is_ok()).then_some(is_receiving)
            });
            if let Some(disk) = self.disk.as_ref().filter(|_| needs_snapshot) {
                disk.resize(ENLARGED_DISK_MIB)?;
                self.is_disk_enlarged = true;
                self.count("snapshot for a small disk");
            }
        }
        for node in 1..=3 {
            self.cluster().wait_ready(node);
        }
        Ok(())
    }

    /// Returns the time before the kill.
    pub fn kill_node(&mut self, node: usize) -> u64 {
        self.result.kills += 1;
        self.result.leader_kills += u64::from(node == self.leader);
        self.cluster().kill_node(node)
    }

    /// Reports the time without commits after this kill.
    pub fn measure_gap(&mut self, node: usize, killed_at: u64) {
        let kills =
            if node == self.leader { &mut self.leader_kills } else { &mut self.other_kills };
        kills.push(killed_at);
    }

    fn replace_server(&mut self, node: usize, server: PathBuf, step: &str) {
        self.count(step);
        let cluster = self.cluster();
        cluster.stop_node(node);
        cluster.hosts[node - 1].baton = server;
        cluster.start_node(node);
    }

    /// The cluster uses the formats of the new version from now on.
    fn finish_upgrade(&mut self) {
        self.count("new formats");
        let address = &self.cluster().http[0];
        let finish = || call(address, "POST", "/v1/upgrade/finish", "", Duration::from_secs(5));
        // A node reports its version to the others once a second.
        let finished = (0..60).any(|_| {
            pause(500);
            matches!(finish(), Ok((200, ..)))
        });
        assert!(finished, "the upgrade is not finished: {:?}", finish());
    }

    /// Stops the workers, and runs the checks.
    fn finish(mut self, fault_times: &[u64]) -> EpisodeResult {
        match self.processes {
            Processes::Fleet(fleet) => {
                let findings = fleet.check();
                let result = &mut self.result;
                result.violations = findings.violations;
                result.incomplete = findings.incomplete;
                result.beliefs = findings.grants;
                result.acknowledged = findings.commits;
                result.writes = findings.writes;
            }
            Processes::Healthy(mut cluster) => {
                cluster.wait_until_assigned(SESSION * 3, "every partition has an owner");
                cluster.assert_nodes_alive();
                cluster.stop_workers();
                let result = &mut self.result;
                let acks = check_healthy(&cluster, result);
                let gaps = |kills: &[u64]| {
                    kills.iter().map(|at| longest_gap_ms(&acks, *at, fault_times)).collect()
                };
                result.gaps_leader_ms = gaps(&self.leader_kills);
                result.gaps_other_ms = gaps(&self.other_kills);
                let findings = [&result.violations, &result.fenced, &result.incomplete];
                if findings.iter().all(|found| found.is_empty()) {
                    cluster.delete_files();
                }
            }
        }
        self.result
    }
}

/// Some episodes give a node a wrong clock, or a disk that is small enough to be filled.
fn start_healthy(
    name: &str,
    setup: &Setup,
    result: &mut EpisodeResult,
) -> (Processes, Option<SmallDisk>) {
    let Setup { net, old, .. } = *setup;
    let number = result.number;
    let mut hosts: Vec<Host> = (1..=3)
        .map(|n| Host {
            ip: net.map_or("127.0.0.1".into(), |_| address(n)),
            prefix: net.map(|t| t.exec(n)).unwrap_or_default(),
            baton: old.map_or_else(baton_path, Path::to_path_buf),
            ..Host::loopback()
        })
        .collect();
    // A wall clock that is 30 days ahead must not matter (`safety.md` 16, 18).
    if let (Some(lib), true) = (faketime(), number.is_multiple_of(3)) {
        hosts[2].env = vec![
            ("LD_PRELOAD".into(), lib.display().to_string()),
            ("FAKETIME".into(), "+30d".into()),
            ("FAKETIME_DONT_FAKE_MONOTONIC".into(), "1".into()),
        ];
        result.faults.insert("wall clock 30 days ahead".into(), 1);
    }
    let mut disk = None;
    if number.is_multiple_of(2) {
        let n = 1 + (number / 2 % 3) as usize;
        let dir = std::env::temp_dir().join(format!("baton-nemesis-disk-{}", std::process::id()));
        disk = SmallDisk::mount(&dir, DISK_MIB);
        if disk.is_some() {
            hosts[n - 1].data = Some(dir.join("node"));
        }
    }
    let here = net.map_or("127.0.0.1".to_string(), |_| address(HUB));
    let mut cluster = ProcessCluster::start_on(name, PARTITIONS, SESSION, hosts, &here);
    for i in 0..3 {
        let args = ["--members", "4", "--turn-ms", "50", "--commit-every-ms", "50"];
        cluster.worker(&format!("w{i}"), &args);
    }
    cluster.wait_until_assigned(Duration::from_secs(30), "12 members have joined");
    (Processes::Healthy(cluster.into()), disk)
}

/// Stores what the checkers find. Returns the times of the acknowledged commits.
fn check_healthy(cluster: &ProcessCluster, result: &mut EpisodeResult) -> Vec<u64> {
    let report = process_run::check_run(&cluster.worker_logs(), &cluster.committed_offsets());
    let sink = cluster.sink();
    result.violations.extend(report.violations.iter().map(ToString::to_string));
    result.violations.extend(sink.violations);
    result.fenced.extend(report.fenced);
    result.ordered = report.linearizability.calls as u64;
    let undecided = report.linearizability.undecided.iter();
    result.incomplete.extend(undecided.map(|o| format!("linearizability not decided: {o}")));
    result.beliefs = report.beliefs.len() as u64;
    result.acknowledged = report.acks.len() as u64;
    result.writes = sink.writes;
    if report.beliefs.len() < PARTITIONS || report.committed < PARTITIONS / 2 {
        result.incomplete.push("too few grants and commits for a valid test".into());
    }
    report.acks
}

/// The longest time without an acknowledged commit in the 4 s after a kill. Times that start with
/// the next fault belong to that fault.
fn longest_gap_ms(acks: &[u64], killed_at: u64, fault_times: &[u64]) -> u64 {
    let next = fault_times.iter().copied().filter(|at| *at > killed_at).min();
    let end = next.unwrap_or(u64::MAX).min(killed_at + 4_000_000_000);
    let pairs =
        acks.array_windows().filter(|[from, to]| *to > killed_at && from + MAX_ACK_AGE_NS < end);
    pairs.map(|[from, to]| to - from.max(&killed_at)).max().unwrap_or(0) / 1_000_000
}

/// The library that shifts the wall clock of a process, if it is installed.
fn faketime() -> Option<PathBuf> {
    [
        "/usr/lib/x86_64-linux-gnu/faketime/libfaketime.so.1",
        "/usr/lib/aarch64-linux-gnu/faketime/libfaketime.so.1",
    ]
    .iter()
    .map(PathBuf::from)
    .find(|p| p.exists())
}
