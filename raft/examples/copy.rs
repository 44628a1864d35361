//! Copies the state of a group to a new node over a slow link, and reports how long it takes, how
//! much memory both nodes need, and whether the leader keeps its lease.
//!
//! ```sh
//! cargo run --release -p baton-raft --example copy -- --mib 1024 --mbit 20 --dir /var/tmp
//! ```
//!
//! It ends with an error if the leader lost its lease or its term.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio, exit};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use baton_raft::{
    Changes, CheckpointReader, CheckpointStore, FrozenChanges, RaftConfig, RaftNode, StateMachine,
};
use baton_storage::wal::{Wal, WalOptions};
use baton_storage::{RealDisk, SledLocation};
use baton_testkit::{PATIENCE, eventually_async, reserve_address, try_eventually};

// The tests also use the rest.
#[allow(dead_code)]
#[path = "../tests/common/link.rs"]
mod link;

const GROUP: u16 = 1;
const VALUE: usize = 64 << 10;
const SNAPSHOT_BYTES: u64 = 16 << 20;
/// Proposals at a time.
const WRITERS: u64 = 16;
const IDENT: [u8; 24] = [7; 24];

/// Keeps its values only in the checkpoint, so that the memory of a copy is visible.
#[derive(Default)]
struct Values {
    new: Changes,
    count: u64,
}

impl StateMachine for Values {
    fn apply(&mut self, index: u64, _: u64, payload: &[u8]) -> Vec<u8> {
        self.new.push((index.to_be_bytes().to_vec(), Some(payload.to_vec())));
        self.count += 1;
        Vec::new()
    }
    fn freeze(&mut self) -> FrozenChanges {
        let new = std::mem::take(&mut self.new);
        Box::new(|| new)
    }
    fn load(&mut self, stored: &CheckpointReader) -> Result<(), String> {
        self.count = 0;
        let count = &mut self.count;
        let counted = stored.visit(&[], &[], &mut |_, _| {
            *count += 1;
            Ok(())
        });
        counted.map_err(|e| e.to_string())
    }
}

async fn start(node: u64, listen: String, directory: &Path) -> RaftNode {
    let disk = |name: &str| RealDisk::open(&directory.join(name)).expect("the directory is usable");
    let state = SledLocation(directory.join("state"));
    let config = RaftConfig {
        node,
        listen,
        secret: "copy".into(),
        checkpoint_ms: 500,
        snapshot_bytes: SNAPSHOT_BYTES,
        ..RaftConfig::default()
    };
    let wal = Wal::open(disk("wal"), WalOptions::new(64 << 20, IDENT)).expect("an empty log");
    let checkpoints = CheckpointStore::open(&state, IDENT, 0..2).expect("an empty store");
    let machines = BTreeMap::from([(GROUP, Box::<Values>::default() as Box<dyn StateMachine>)]);
    let forward: baton_raft::ForwardHandler = Arc::new(|_, body| Box::pin(async { body }));
    let node = RaftNode::start(
        config,
        wal,
        disk("snapshots"),
        checkpoints,
        machines,
        BTreeMap::new(),
        forward,
    );
    node.await.expect("the node starts")
}

/// A value of `/proc/self/status` in MiB.
fn memory(name: &str) -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok()).unwrap_or(0) >> 10
}

/// Runs the new node until the standard input ends.
async fn receive(listen: String, directory: &Path) {
    let node = start(2, listen, directory).await;
    let ended = tokio::task::spawn_blocking(|| std::io::stdin().read_line(&mut String::new()));
    let _ = ended.await;
    println!("new node: at most {} MiB of memory", memory("VmHWM"));
    node.shutdown().await;
}

async fn copy(mib: u64, mbit: u64, directory: &Path) -> bool {
    let address = reserve_address();
    let node = start(1, address.clone(), &directory.join("1")).await;
    node.initialize(GROUP, BTreeMap::from([(1, address)])).await.expect("an empty group");
    let group = node.group(GROUP).expect("the group runs");
    eventually_async("the node leads", async || group.barrier().await).await;
    let mut writers = tokio::task::JoinSet::new();
    for _ in 0..WRITERS {
        let group = group.clone();
        writers.spawn(async move {
            for _ in 0..mib * (1 << 20) / VALUE as u64 / WRITERS {
                group.propose(vec![7; VALUE]).await.expect("the entry is written");
            }
        });
    }
    writers.join_all().await;
    // The new node has to get nearly everything in the snapshot.
    let snapshot = directory.join("1/snapshots/snapshot-00001");
    let length = || std::fs::metadata(&snapshot).map_or(0, |file| file.len());
    let (is_complete, limit) =
        (|| length() + 2 * SNAPSHOT_BYTES >= mib << 20, PATIENCE + Duration::from_secs(mib));
    try_eventually("the snapshot is complete", limit, is_complete).expect("a snapshot");
    tokio::time::sleep(Duration::from_secs(3)).await;
    let to = reserve_address();
    let mut receiver = Command::new(std::env::current_exe().expect("this program"))
        .args(["--receive", &to, "--dir"])
        .arg(directory.join("2"))
        .stdin(Stdio::piped())
        .spawn()
        .expect("the new node starts");
    let link = link::Link::open(to, mbit * 125_000).await;
    let (term, before) = (group.status().term, memory("VmRSS"));
    // Resets the highest value.
    let _ = std::fs::write("/proc/self/clear_refs", "5");
    let (done, lost) = (Arc::<AtomicBool>::default(), Arc::<AtomicU64>::default());
    let (checked, ended, misses) = (group.clone(), done.clone(), lost.clone());
    let checks = tokio::spawn(async move {
        while !ended.load(Relaxed) {
            misses.fetch_add(u64::from(checked.check_lease().await.is_err()), Relaxed);
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    });
    let began = Instant::now();
    group.add_learner(2, link.address.clone()).await.expect("the new node catches up");
    let took = began.elapsed();
    done.store(true, Relaxed);
    let _ = checks.await;
    let (lost, carried) = (lost.load(Relaxed), link.carried.load(Relaxed) >> 20);
    println!("{mib} MiB over {mbit} Mbit/s: {:.1} s, {carried} MiB sent", took.as_secs_f64());
    println!("leader: {before} MiB of memory before, at most {} MiB", memory("VmHWM"));
    println!("lease checks that failed: {lost}; term {term}, now {}", group.status().term);
    drop(receiver.stdin.take());
    let _ = receiver.wait();
    let kept = lost == 0 && group.status().term == term;
    node.shutdown().await;
    kept
}

#[tokio::main]
async fn main() {
    let mut options: BTreeMap<String, String> = BTreeMap::new();
    let mut words = std::env::args().skip(1);
    while let (Some(name), Some(value)) = (words.next(), words.next()) {
        options.insert(name, value);
    }
    let number = |name: &str, default| options.get(name).map_or(Some(default), |v| v.parse().ok());
    let directory = options.get("--dir").map_or_else(std::env::temp_dir, PathBuf::from);
    if let Some(listen) = options.get("--receive") {
        return receive(listen.clone(), &directory).await;
    }
    let (Some(mib), Some(mbit)) = (number("--mib", 256), number("--mbit", 20)) else {
        eprintln!("usage: copy [--mib N] [--mbit N] [--dir DIRECTORY]");
        exit(2);
    };
    let directory = directory.join(format!("baton-copy-{}", std::process::id()));
    let kept = copy(mib, mbit, &directory).await;
    let _ = std::fs::remove_dir_all(&directory);
    exit(i32::from(!kept));
}
