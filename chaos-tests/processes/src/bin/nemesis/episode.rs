//! One cluster under a series of faults. The number of an episode determines all its faults.

use anyhow::{Context, Result, ensure};
use baton_checkers::process_run;
use baton_client::clock;
use baton_process_tests::{
    Host, ProcessCluster,
    disk::{SlowSyncs, SmallDisk},
    http::call,
    launcher::baton_path,
    namespaces::{HUB, Network, address},
    slow_link,
};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::Duration,
};

/// The number of faults in an episode.
const FAULTS: usize = 24;
const PARTITIONS: usize = 24;
/// The size of the disk that is filled.
const DISK_MIB: u32 = 48;
const SESSION: Duration = Duration::from_secs(6);
/// The maximum age of the last acknowledged commit before a fault, in ns. Twelve members commit all
/// the time.
const MAX_ACK_AGE_NS: u64 = 100_000_000;
const ROUND_TRIPS_MS: [u64; 8] = [50, 100, 200, 350, 500, 800, 1_200, 2_000];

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

/// A linear congruential generator. The faults of an episode depend on its sequence.
struct Lcg(u64);
impl Lcg {
    fn below(&mut self, n: u64) -> u64 {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % n
    }
}

fn pause(ms: u64) {
    std::thread::sleep(Duration::from_millis(ms));
}

/// One cluster with its workers.
struct Episode<'a> {
    cluster: ProcessCluster,
    random: Lcg,
    net: Option<&'a Network>,
    /// The node with a small disk.
    disk: Option<(usize, SmallDisk)>,
    slow_syncs: bool,
    result: EpisodeResult,
    leader_kills: Vec<u64>,
    other_kills: Vec<u64>,
}

/// Runs one cluster with workers and a number of faults. A quorum is never missing for as long as a
/// session, so no member may be fenced.
pub fn run_episode(
    number: u64,
    net: Option<&Network>,
    old: Option<&Path>,
) -> Result<EpisodeResult> {
    let mut e = Episode::start(number, net, old);
    let (mut fault_times, mut returned) = (Vec::new(), 1);
    for turn in 0..FAULTS {
        let delay = 300 + e.random.below(900);
        pause(delay);
        let leader = e.cluster.leader();
        fault_times.push(clock::now());
        let other = (leader + e.random.below(2) as usize) % 3 + 1;
        let node = if e.random.below(10) < 6 { leader } else { other };
        let name = match (old, turn) {
            (Some(_), 0..3) => e.upgrade(turn + 1),
            // Until the upgrade is finished, a node can return to the old version.
            (Some(old), 3) => {
                returned = node;
                e.take_back(node, old)
            }
            (Some(_), 4) => e.upgrade(returned),
            (Some(_), 5) => e.finish_upgrade(),
            _ => {
                let kind = 1 + e.random.below(22);
                e.run_fault(kind, node, node == leader, leader)?
            }
        };
        *e.result.faults.entry(name.into()).or_default() += 1;
        e.wait_ready();
        // The time without commits after a kill ends here at the latest.
        pause(300);
    }
    e.cluster.wait_until_assigned(SESSION * 3, "every partition has an owner");
    e.cluster.assert_nodes_alive();
    e.cluster.stop_workers();
    e.check(&fault_times);
    if e.result.violations.is_empty()
        && e.result.fenced.is_empty()
        && e.result.incomplete.is_empty()
    {
        e.cluster.delete_files()
    }
    Ok(e.result)
}

impl<'a> Episode<'a> {
    fn start(number: u64, net: Option<&'a Network>, old: Option<&Path>) -> Episode<'a> {
        let mut hosts: Vec<Host> = (1..=3)
            .map(|n| Host {
                ip: net.map_or("127.0.0.1".into(), |_| address(n)),
                prefix: net.map(|t| t.exec(n)).unwrap_or_default(),
                baton: old.map_or_else(baton_path, Path::to_path_buf),
                ..Host::loopback()
            })
            .collect();
        let mut result = EpisodeResult { number, ..EpisodeResult::default() };
        // A wall clock that is 30 days ahead must not matter (`safety.md` 16, 18).
        if let (Some(lib), true) = (faketime(), number.is_multiple_of(3)) {
            hosts[2].env = vec![
                ("LD_PRELOAD".into(), lib.display().to_string()),
                ("FAKETIME".into(), "+30d".into()),
                ("FAKETIME_DONT_FAKE_MONOTONIC".into(), "1".into()),
            ];
            result.faults.insert("wall clock 30 days ahead".into(), 1);
        }
        // One node has its data on a separate file system that is small enough to be filled.
        let mut disk = None;
        if number.is_multiple_of(2) {
            let n = 1 + (number / 2 % 3) as usize;
            let dir =
                std::env::temp_dir().join(format!("baton-nemesis-disk-{}", std::process::id()));
            disk = SmallDisk::mount(&dir, DISK_MIB).map(|d| (n, d));
            if disk.is_some() {
                hosts[n - 1].data = Some(dir.join("node"));
            }
        }
        let name = format!("nemesis-{number}");
        let here = net.map_or("127.0.0.1".to_string(), |_| address(HUB));
        let mut cluster = ProcessCluster::start_on(&name, PARTITIONS, SESSION, hosts, &here);
        for i in 0..3 {
            let args = ["--members", "4", "--turn-ms", "50", "--commit-every-ms", "50"];
            cluster.worker(&format!("w{i}"), &args);
        }
        cluster.wait_until_assigned(Duration::from_secs(30), "12 members have joined");
        Episode {
            cluster,
            random: Lcg(number.wrapping_mul(0x9e37_79b9_7f4a_7c15)),
            net,
            disk,
            slow_syncs: SlowSyncs::possible(),
            result,
            leader_kills: Vec::new(),
            other_kills: Vec::new(),
        }
    }

    fn wait_ready(&self) {
        (1..=3).for_each(|n| self.cluster.wait_ready(n));
    }

    fn upgrade(&mut self, n: usize) -> &'static str {
        self.cluster.stop_node(n);
        self.cluster.hosts[n - 1].baton = baton_path();
        self.cluster.start_node(n);
        "upgrade"
    }

    fn take_back(&mut self, n: usize, old: &Path) -> &'static str {
        self.cluster.stop_node(n);
        self.cluster.hosts[n - 1].baton = old.to_path_buf();
        self.cluster.start_node(n);
        "upgrade taken back"
    }

    /// The cluster uses the formats of the new version from now on.
    fn finish_upgrade(&mut self) -> &'static str {
        let limit = Duration::from_secs(5);
        let finish = || call(&self.cluster.http[0], "POST", "/v1/upgrade/finish", "", limit);
        // A node reports its version to the others once a second.
        let finished = (0..60).any(|_| {
            pause(500);
            matches!(finish(), Ok((200, ..)))
        });
        assert!(finished, "the upgrade is not finished: {:?}", finish());
        "new formats"
    }

    /// Runs a fault that mostly affects `node` and returns its name.
    fn run_fault(
        &mut self,
        kind: u64,
        node: usize,
        leads: bool,
        leader: usize,
    ) -> Result<&'static str> {
        let w = &mut self.cluster;
        Ok(match kind {
            1 => {
                for n in 1..=3 {
                    w.stop_node(n);
                    w.start_node(n);
                    w.wait_ready(n);
                }
                "rolling restart"
            }
            2 => {
                for n in 1..=3 {
                    w.kill_node(n);
                }
                self.result.kills += 3;
                self.result.leader_kills += 1;
                (1..=3).for_each(|n| w.start_node(n));
                "all nodes killed"
            }
            3 | 4 => {
                w.signal_node(node, libc::SIGSTOP);
                pause(700 + self.random.below(2_300));
                w.signal_node(node, libc::SIGCONT);
                if leads { "leader paused past its lease" } else { "follower paused" }
            }
            5..=7 if self.net.is_some() => self.disconnect(node, leads, kind == 7)?,
            8 if self.slow_syncs => {
                let delay = Duration::from_millis(20 + self.random.below(300));
                let syncs = SlowSyncs::start(w.pid(node), delay).context("slow disk")?;
                pause(1_000 + self.random.below(2_000));
                drop(syncs);
                if leads { "slow disk of the leader" } else { "slow disk of a follower" }
            }
            9 if self.disk.is_some() => {
                let (n, disk) = self.disk.as_ref().context("no small disk")?;
                disk.fill()?;
                pause(700 + self.random.below(1_500));
                disk.free()?;
                if *n == leader { "full disk of the leader" } else { "full disk of a follower" }
            }
            19 | 20 if self.net.is_some() && slow_link::possible() => {
                self.slow_link(node, leads)?
            }
            21 | 22 => self.crash_loop(node, leads),
            _ => {
                let at = w.kill_node(node);
                self.result.kills += 1;
                self.result.leader_kills += u64::from(leads);
                if leads {
                    self.leader_kills.push(at)
                } else {
                    self.other_kills.push(at)
                }
                pause(self.random.below(1_500));
                w.start_node(node);
                if leads { "leader killed" } else { "follower killed" }
            }
        })
    }

    /// Delays a node's traffic with the other nodes, but not with the workers.
    fn slow_link(&mut self, node: usize, leads: bool) -> Result<&'static str> {
        let net = self.net.context("no network namespaces")?;
        let round_trip = ROUND_TRIPS_MS[self.random.below(ROUND_TRIPS_MS.len() as u64) as usize];
        let length = SESSION + Duration::from_millis(self.random.below(4_000));
        println!("slow link of node {node}: round trips of {round_trip} ms for {length:.1?}");
        let packets = slow_link::delay(net, node, Duration::from_millis(round_trip), length)?;
        ensure!(packets > 0, "the slow link has delayed no packet");
        Ok(if leads { "slow link of the leader" } else { "slow link of a follower" })
    }

    /// Kills a node repeatedly, sometimes before it is ready.
    fn crash_loop(&mut self, node: usize, leads: bool) -> &'static str {
        self.result.leader_kills += u64::from(leads);
        for _ in 0..3 + self.random.below(3) {
            self.cluster.assert_nodes_alive();
            self.cluster.kill_node(node);
            self.result.kills += 1;
            pause(self.random.below(1_000));
            self.cluster.start_node(node);
            pause(100 + self.random.below(4_000));
        }
        if leads { "crash loop of the leader" } else { "crash loop of a follower" }
    }

    /// Disconnects a node from the other nodes, but not from the workers.
    fn disconnect(&mut self, node: usize, leads: bool, one_way: bool) -> Result<&'static str> {
        let net = self.net.context("no network namespaces")?;
        let others = || (1..=3).filter(|n| *n != node);
        for n in others() {
            net.disconnect(node, n)?;
            if !one_way {
                net.disconnect(n, node)?;
            }
        }
        pause(700 + self.random.below(2_300));
        for n in others() {
            net.reconnect(node, n)?;
            if !one_way {
                net.reconnect(n, node)?;
            }
        }
        Ok(match (one_way, leads) {
            (true, _) => "node disconnected in one direction",
            (false, true) => "leader disconnected from the nodes",
            (false, false) => "follower disconnected from the nodes",
        })
    }

    /// Runs the checks and stores the results.
    fn check(&mut self, fault_times: &[u64]) {
        let report =
            process_run::check_run(&self.cluster.worker_logs(), &self.cluster.committed_offsets());
        let (sink, e) = (self.cluster.sink(), &mut self.result);
        e.violations.extend(report.violations.iter().map(ToString::to_string));
        e.violations.extend(sink.violations);
        e.fenced.extend(report.fenced);
        e.ordered = report.linearizability.calls as u64;
        let undecided = report.linearizability.undecided.iter();
        e.incomplete.extend(undecided.map(|o| format!("linearizability not decided: {o}")));
        let acks = report.acks;
        // The window of a kill is 4 s, or shorter if another fault follows. Times that start with
        // the next fault belong to that one.
        let longest_gap = |at: &u64| {
            let next = fault_times.iter().filter(|t| *t > at).min().copied();
            let end = next.unwrap_or(u64::MAX).min(at + 4_000_000_000);
            let gaps = acks
                .windows(2)
                .filter(|p| p[1] > *at && p[0] + MAX_ACK_AGE_NS < end)
                .map(|p| p[1] - p[0].max(*at));
            gaps.max().unwrap_or(0) / 1_000_000
        };
        e.gaps_leader_ms = self.leader_kills.iter().map(longest_gap).collect();
        e.gaps_other_ms = self.other_kills.iter().map(longest_gap).collect();
        (e.beliefs, e.acknowledged, e.writes) =
            (report.beliefs.len() as u64, acks.len() as u64, sink.writes);
        if report.beliefs.len() < PARTITIONS || report.committed < PARTITIONS / 2 {
            e.incomplete.push("too few grants and commits for a valid test".into());
        }
    }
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
