//! Sends offset commits to one node on real files and measures the size of its data directory.
//!
//! The bound of the log is `(pin_segments + 6) · segment`. A Raft group that keeps more than
//! `pin_segments` old segments takes a snapshot, and its log is purged. With four segments more, new
//! entries wait for that. Entries that were already accepted can begin one further segment, and one
//! is the spare segment. See `docs/operations/storage.md`.

use crate::common::*;
use baton_coordinator::command::*;
use baton_node::{Node, NodeConfig};
use baton_storage::{RealDisk, SledLocation};
use baton_testkit::eventually_async;
use std::{
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

/// Bounds of the sled database: a multiple of its data, plus what it always allocates.
pub const SLED_FACTOR: u64 = 8;
pub const SLED_FLOOR: u64 = 16 << 20;
const GROUPS: usize = 64;
const PARTITIONS: i32 = 16;
/// Metadata of each offset, as some clients send it.
const METADATA: &str =
    "host=worker-07.example.net;pid=31337;batch=0000000000000042;checksum=deadbeefdeadbeef";

#[derive(Clone)]
pub struct Workload {
    pub dir: PathBuf,
    pub commits: u64,
    pub segment_bytes: u64,
}

/// The largest sizes during a run, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Peak {
    pub log: u64,
    pub snapshots: u64,
    pub state: u64,
    pub all: u64,
    pub rss: u64,
}

pub struct Report {
    pub commits: u64,
    pub seconds: f64,
    pub peak: Peak,
    pub log_bound: u64,
    pub all_bound: u64,
    /// Bytes of entries written to the log.
    pub written: u64,
    pub restart: Duration,
}

impl Report {
    pub fn print(&self) {
        let mib = |b: u64| format!("{:.1} MiB", b as f64 / f64::from(1 << 20));
        println!(
            "{} offset commits in {:.1} s ({:.0}/s), {} of entries through the log",
            self.commits,
            self.seconds,
            self.commits as f64 / self.seconds,
            mib(self.written)
        );
        println!("log, at most        {:>12}   bound {}", mib(self.peak.log), mib(self.log_bound));
        println!("snapshots, at most  {:>12}", mib(self.peak.snapshots));
        println!("checkpoint, at most {:>12}", mib(self.peak.state));
        println!("disk in all         {:>12}   bound {}", mib(self.peak.all), mib(self.all_bound));
        println!("memory (RSS)        {:>12}", mib(self.peak.rss));
        println!("restart             {:>12.2?}   every group has its last offsets", self.restart);
    }

    /// Panics if the log or the whole directory has exceeded its bound.
    pub fn check(&self) {
        let Report { peak, log_bound, all_bound, .. } = self;
        assert!(peak.log <= *log_bound, "{peak:?}: the log exceeds {log_bound} bytes");
        assert!(peak.all <= *all_bound, "{peak:?}: the directory exceeds {all_bound} bytes");
    }
}

/// Size of the files below a directory, in bytes.
pub fn size(dir: &Path) -> u64 {
    let Ok(entries) = std::fs::read_dir(dir) else { return 0 };
    // Files can disappear while their directory is read.
    entries
        .flatten()
        .map(|e| match e.metadata() {
            Ok(m) if m.is_dir() => size(&e.path()),
            Ok(m) => m.len(),
            Err(_) => 0,
        })
        .sum()
}

fn rss() -> u64 {
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    statm.split_whitespace().nth(1).and_then(|p| p.parse::<u64>().ok()).unwrap_or(0) * 4096
}

/// Records the peak sizes until `stop` is set.
fn measure(dir: PathBuf, stop: Arc<AtomicBool>) -> JoinHandle<Peak> {
    std::thread::spawn(move || {
        let mut peak = Peak::default();
        while !stop.load(Ordering::Acquire) {
            let [log, snapshots, state] =
                ["wal", "snapshots", "state"].map(|name| size(&dir.join(name)));
            peak = Peak {
                log: peak.log.max(log),
                snapshots: peak.snapshots.max(snapshots),
                state: peak.state.max(state),
                all: peak.all.max(log + snapshots + state),
                rss: peak.rss.max(rss()),
            };
            std::thread::sleep(Duration::from_millis(20));
        }
        peak
    })
}

/// Starts a node on the files in `dir`.
pub async fn start(config: &NodeConfig, dir: &Path) -> Node {
    let disk = |name: &str| RealDisk::open(&dir.join(name)).expect("the directory opens");
    let state = SledLocation(dir.join("state"));
    let node = Node::start_with_state(config.clone(), disk("wal"), disk("snapshots"), &state)
        .await
        .expect("the node starts");
    eventually_async("the node is ready", async || node.ready()).await;
    node
}

/// A single member that commits the offsets of all partitions of its group in each round.
async fn commit_rounds(node: Node, group: String, rounds: u64) {
    let mut member = Member::new("m");
    let mut last_heartbeat = None;
    for round in 1..=rounds {
        if last_heartbeat.is_none_or(|at: Instant| at.elapsed() > Duration::from_secs(2)) {
            let heartbeat = Command::Heartbeat(member.next_heartbeat());
            member.receive(ask_until_available(&node, &group, heartbeat).await);
            assert_eq!(member.owned.len(), PARTITIONS as usize);
            last_heartbeat = Some(Instant::now());
        }
        let commit = member.commit(round, member.owned.clone(), round as i64, METADATA);
        let response = ask_until_available(&node, &group, commit).await;
        assert!(
            matches!(&response, Response::Committed(c) if c.iter().all(|(_, r)| r.is_ok())),
            "{response:?}"
        );
    }
}

pub async fn run(workload: Workload) -> Report {
    let Workload { dir, commits, segment_bytes } = workload;
    let config = NodeConfig { shards: 8, segment_bytes, ..NodeHarness::stopped(1).config(1) };
    let pin_segments = config.raft.pin_segments;
    println!(
        "one node, 8 shards; segments of {} KiB; a snapshot after {} entries or {} MiB, or when a \
         group keeps more than {pin_segments} old segments",
        segment_bytes >> 10,
        config.raft.snapshot_every,
        config.raft.snapshot_bytes >> 20
    );
    let node = start(&config, &dir).await;
    declare(&node, PARTITIONS).await;

    let stop = Arc::new(AtomicBool::new(false));
    let measurement = measure(dir.clone(), stop.clone());
    let began = Instant::now();
    let rounds = commits.div_ceil(GROUPS as u64 * PARTITIONS as u64);
    let groups: Vec<String> = (0..GROUPS).map(|i| format!("group-{i}")).collect();
    let members: Vec<_> = groups
        .iter()
        .map(|g| tokio::spawn(commit_rounds(node.clone(), g.clone(), rounds)))
        .collect();
    for member in members {
        member.await.expect("every commit succeeds");
    }
    let seconds = began.elapsed().as_secs_f64();
    stop.store(true, Ordering::Release);
    let peak = measurement.join().expect("the measurement ends");
    let written = metric(&node, "baton_log_written_bytes_total", "") as u64;
    node.shutdown().await;
    drop(node);

    let began = Instant::now();
    let node = start(&config, &dir).await;
    let restart = began.elapsed();
    for group in &groups {
        let response = ask_until_available(&node, group, fetch_offsets()).await;
        let Response::Offsets(offsets) = &response else { panic!("{response:?}") };
        assert_eq!(offsets.len(), PARTITIONS as usize);
        assert!(offsets.iter().all(|o| o.offset == rounds as i64), "{group}: {offsets:?}");
    }
    node.shutdown().await;
    // A new snapshot is written before the old one is deleted.
    let log_bound = (pin_segments + 6) * segment_bytes;
    let all_bound =
        log_bound + 2 * peak.snapshots + SLED_FLOOR + SLED_FACTOR * peak.snapshots.max(1 << 20);
    let commits = rounds * GROUPS as u64 * PARTITIONS as u64;
    Report { commits, seconds, peak, log_bound, all_bound, written, restart }
}
