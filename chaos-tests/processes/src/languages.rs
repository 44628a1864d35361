//! Workers of the client libraries in Python and TypeScript under the faults of a worker. They share
//! one group with a Rust worker, which takes over what they lose. In a warm fleet, workers in
//! Rust, Go and Java have the same faults as the others.

use crate::{
    ProcessCluster, Sink,
    launcher::{Process, sibling},
    warm::WarmGroup,
};
use baton_checkers::{belief::BeliefEnd, process_run};
use baton_testkit::{PATIENCE, try_eventually};
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

/// The session of the group. Faults last longer.
pub const SESSION: Duration = Duration::from_secs(3);
const LONG: Duration = Duration::from_secs(4);
const SHORT: Duration = Duration::from_millis(500);
/// Longer than the takeover timeout, and shorter than the session.
const BRIEF_CUT: Duration = Duration::from_secs(1);
const GO_WORKER: &str = "go-worker";
const PARTITIONS: usize = 24;

/// A library, and how the functions of its members run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Kind {
    PythonThreads,
    PythonAsyncio,
    TypeScript,
    // These are only in a warm fleet.
    Rust,
    Go,
    Java,
}

impl Kind {
    pub const ALL: [Kind; 3] = [Kind::PythonThreads, Kind::PythonAsyncio, Kind::TypeScript];

    /// Whether a worker of this kind can have the fault.
    pub fn can_have(self, fault: Fault) -> bool {
        !matches!(
            (self, fault),
            (Kind::TypeScript | Kind::Java, Fault::Forked)
                | (Kind::Rust | Kind::Go, Fault::Forked | Fault::Blocked)
        )
    }

    fn name(self) -> &'static str {
        match self {
            Kind::PythonThreads => "threads",
            Kind::PythonAsyncio => "asyncio",
            Kind::TypeScript => "typescript",
            Kind::Rust => "rust",
            Kind::Go => "go",
            Kind::Java => "java",
        }
    }

    fn program(self) -> PathBuf {
        clients().join(match self {
            Kind::PythonThreads | Kind::PythonAsyncio => "python/tests/worker.py",
            Kind::TypeScript => "typescript/test/worker.js",
            Kind::Java => "java/src/test/worker",
            Kind::Rust => return "worker".into(),
            Kind::Go => return GO_WORKER.into(),
        })
    }
}

fn clients() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../clients")
}

fn build_workers() {
    let (mut go, mut maven) = (Command::new("go"), Command::new("mvn"));
    go.args(["build", "-o"]).arg(sibling(GO_WORKER)).arg("./internal/chaosworker");
    maven.args(["--batch-mode", "--quiet", "test-compile"]);
    for (mut build, folder) in [(go, "go"), (maven, "java")] {
        let status = Process::spawn(build.current_dir(clients().join(folder)))
            .and_then(|mut build| build.wait_within(10 * PATIENCE));
        assert!(status.as_ref().is_ok_and(|s| s.success()), "{build:?}: {status:?}");
    }
}

/// What the workers need and this machine does not have.
pub fn missing() -> Option<&'static str> {
    let runs = |program: &str| Command::new(program).arg("--version").output().is_ok();
    if !runs("python3") {
        return Some("python3");
    }
    if !runs("node") {
        return Some("node");
    }
    let built = clients().join("typescript/dist/index.js").is_file();
    (!built).then_some("clients/typescript/dist, which `npm run build` writes there")
}

/// What can happen to a worker.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Fault {
    /// The process stands still for longer than its session.
    Frozen,
    Killed,
    /// The event loop is blocked. A worker with threads blocks all of them, also the one that renews
    /// the lease.
    Blocked,
    /// The child tries to use the partitions of its parent. Node.js has no such call.
    Forked,
    Stopped,
    /// Its relay closes all connections, for longer than the session. Only in a warm fleet.
    CutOff,
    /// The same, but the worker is back before its lease expires.
    CutOffBriefly,
}

/// What the checks of a fleet have found.
pub struct Findings {
    pub violations: Vec<String>,
    /// Why the test is not valid.
    pub incomplete: Vec<String>,
    pub grants: u64,
    pub commits: u64,
    pub writes: u64,
}

/// Two workers of each kind, and what has happened to them.
pub struct Fleet {
    pub cluster: ProcessCluster,
    /// The names of the running workers.
    names: BTreeMap<(Kind, usize), String>,
    started: usize,
    pub kinds: Vec<Kind>,
    warm: Option<WarmGroup>,
}

impl Fleet {
    pub const SLOTS: usize = 2;

    pub fn start(name: &str) -> Fleet {
        let mut cluster = ProcessCluster::start(name, PARTITIONS, SESSION);
        cluster.worker("rust", &["--members", "1", "--turn-ms", "50"]);
        Fleet::start_workers(cluster, Kind::ALL.into(), None)
    }

    /// With standbys, quick takeover and a maximum of partitions. Two of three workers prepare.
    pub fn start_warm(name: &str) -> Fleet {
        build_workers();
        let cluster = ProcessCluster::start(name, PARTITIONS, SESSION);
        let warm = WarmGroup::configure(&cluster);
        Fleet::start_workers(
            cluster,
            [&Kind::ALL[..], &[Kind::Rust, Kind::Go, Kind::Java]].concat(),
            Some(warm),
        )
    }

    fn start_workers(cluster: ProcessCluster, kinds: Vec<Kind>, warm: Option<WarmGroup>) -> Fleet {
        let mut fleet = Fleet { cluster, names: BTreeMap::new(), started: 0, kinds, warm };
        for kind in fleet.kinds.clone() {
            (0..Fleet::SLOTS).for_each(|slot| fleet.start_worker(kind, slot));
        }
        fleet.wait_until_working();
        fleet
    }

    /// Waits until every worker has had a partition.
    fn wait_until_working(&self) {
        for name in self.names.values() {
            let records = &self.cluster.workers[name].file;
            let has_grant =
                || fs::read_to_string(records).is_ok_and(|text| text.contains("grant "));
            try_eventually(&format!("{name} gets a partition"), 2 * PATIENCE, has_grant)
                .unwrap_or_else(|e| panic!("{e}"));
        }
    }

    fn start_worker(&mut self, kind: Kind, slot: usize) {
        self.started += 1;
        let name = format!("{}{}", kind.name(), self.started);
        let program = kind.program();
        let mut options = String::new();
        if let Some(warm) = &mut self.warm {
            self.names.get(&(kind, slot)).into_iter().for_each(|old| warm.remove_worker(old));
            options = warm.add_worker(&name, &self.cluster.http, !self.started.is_multiple_of(3));
        }
        let mut args = vec!["--turn-ms", "50", "--commit-every-ms", "200"];
        args.extend(options.split_whitespace());
        if kind == Kind::PythonAsyncio {
            args.push("--asyncio");
        }
        self.cluster.start_worker(&program.to_string_lossy(), &name, &args);
        self.names.insert((kind, slot), name);
    }

    /// Lets these faults begin at the same time, and waits until they are over.
    pub fn round(&mut self, faults: &[(Kind, usize, Fault)]) {
        println!("{faults:?}");
        for (kind, slot, fault) in faults {
            let name = self.names[&(*kind, *slot)].clone();
            match fault {
                Fault::Frozen => self.cluster.signal_worker(&name, libc::SIGSTOP),
                Fault::Killed => {
                    self.warm.iter_mut().for_each(|w| w.allow_takeover(&name, Duration::ZERO));
                    self.cluster.kill_worker(&name);
                }
                Fault::CutOff => self.warm().disconnect(&name, LONG),
                Fault::CutOffBriefly => self.warm().disconnect(&name, BRIEF_CUT),
                Fault::Blocked => self.cluster.signal_worker(&name, libc::SIGUSR2),
                Fault::Forked => self.cluster.signal_worker(&name, libc::SIGHUP),
                Fault::Stopped => self.cluster.stop_worker(&name),
            }
        }
        let is_short = faults.iter().all(|(.., fault)| *fault == Fault::Stopped);
        std::thread::sleep(if is_short { SHORT } else { LONG });
        self.observe();
        for (kind, slot, fault) in faults {
            let name = self.names[&(*kind, *slot)].clone();
            match fault {
                Fault::Frozen => self.cluster.signal_worker(&name, libc::SIGCONT),
                Fault::Killed => self.start_worker(*kind, *slot),
                Fault::Stopped => {
                    self.cluster.wait_for_exit(&name);
                    self.start_worker(*kind, *slot);
                }
                Fault::Blocked | Fault::Forked | Fault::CutOff | Fault::CutOffBriefly => {}
            }
        }
        self.wait_until_working();
    }

    /// Closes the connections of all workers of a warm fleet for a moment.
    pub fn restart_proxy(&mut self) {
        println!("the proxy of all workers restarts");
        self.warm().disconnect_all(BRIEF_CUT);
        std::thread::sleep(2 * BRIEF_CUT);
    }

    fn warm(&mut self) -> &mut WarmGroup {
        self.warm.as_mut().expect("only a warm fleet has relays")
    }

    fn observe(&mut self) {
        self.warm.iter_mut().for_each(|warm| warm.observe(&self.cluster));
    }

    /// Stops everything, and runs the checks.
    pub fn check(mut self) -> Findings {
        self.cluster.wait_until_assigned(PATIENCE, "every partition has an owner");
        self.cluster.assert_nodes_alive();
        self.observe();
        self.cluster.stop_workers();
        self.observe();
        let takeovers = self.warm.as_ref().map(WarmGroup::takeovers).unwrap_or_default();
        let (logs, offsets) = (self.cluster.worker_logs(), self.cluster.committed_offsets());
        let report = process_run::check_run_with_takeovers(&logs, &offsets, &takeovers);
        let sink: Sink = self.cluster.sink();
        let violations = report.violations.iter().map(ToString::to_string);
        let mut found = Findings {
            violations: violations.chain(sink.violations).collect(),
            incomplete: Vec::new(),
            grants: report.beliefs.len() as u64,
            commits: report.acks.len() as u64,
            writes: sink.writes,
        };
        let ended = |end: BeliefEnd| report.beliefs.iter().filter(|b| b.end == end).count();
        println!(
            "{} grants lapsed, {} ended by a kill, {} writes were refused",
            ended(BeliefEnd::Lapsed),
            ended(BeliefEnd::Killed),
            sink.refused
        );
        if let Some(warm) = &self.warm {
            warm.check(&report.beliefs, &mut found);
            println!(
                "{} prepared states were outdated, {} grants outlasted a takeover",
                sink.outdated_reads, report.excused
            );
            if sink.outdated_reads == 0 {
                found.incomplete.push("no owner wrote during a preparation".into());
            }
        }
        for kind in &self.kinds {
            let grants = report.beliefs.iter().filter(|b| b.member.starts_with(kind.name()));
            if grants.count() < Fleet::SLOTS {
                found.incomplete.push(format!("{kind:?} had too few grants"));
            }
        }
        if found.violations.is_empty() && found.incomplete.is_empty() {
            self.cluster.delete_files();
        }
        found
    }
}

/// The Rust programs of the pages for users.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/workers/guide.md")]
#[doc = include_str!("../../../docs/getting-started/first-worker.md")]
struct Pages;
