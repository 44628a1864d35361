//! Restarts of a node: from its checkpoint and the log after it, from the whole log, and with a
//! damaged checkpoint. The state is the same each time.

use crate::common::*;
use baton_coordinator::{command::*, types::ids::*};
use baton_node::{Node, NodeConfig, StartError, StoppedNodes};
use baton_storage::{Crash, Disk, Kv, KvLocation, RealDisk, SimDisk, SimKv, SledLocation};
use baton_testkit::eventually_async;
use std::{
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

const GROUPS: [&str; 4] = ["g1", "g2", "g3", "g4"];

fn config(snapshot_every: u64) -> NodeConfig {
    let mut config = NodeConfig { shards: 2, ..NodeHarness::stopped(1).config(1) };
    config.raft.checkpoint_ms = 50;
    config.raft.snapshot_every = snapshot_every;
    config
}

async fn start<D: Disk + Clone + Sync>(
    config: &NodeConfig,
    (wal, snapshots): (&D, &D),
    state: &dyn KvLocation,
) -> Node {
    let node = Node::start_with_state(config.clone(), wal.clone(), snapshots.clone(), state)
        .await
        .unwrap();
    eventually_async("the node is ready", async || node.ready()).await;
    node
}

async fn history(node: &Node, group: &str) -> Vec<HistoryRecord> {
    match ask_until_available(node, group, Command::History { since: 0, key: None, until: None })
        .await
    {
        Response::History(records) => records,
        other => panic!("unexpected response: {other:?}"),
    }
}

/// In each round a new member of every group joins and commits. It leaves, except in the last round.
async fn change_groups(node: &Node, rounds: u32) {
    declare(node, 6).await;
    for round in 0..rounds {
        for group in GROUPS {
            let mut member = Member::new(&format!("m{round}"));
            let join = Command::Heartbeat(member.next_heartbeat());
            member.receive(ask_until_available(node, group, join).await);
            let commit = member.commit(1, member.owned.clone(), 5, "");
            ask_until_available(node, group, commit).await;
            if round + 1 < rounds {
                let leave = Leave {
                    member: MemberId::from(member.id.as_str()),
                    incarnation: member.incarnation,
                    assignment_revision: member.revision,
                    is_static: false,
                };
                ask_until_available(node, group, Command::Leave(leave)).await;
            }
        }
    }
}

/// The digest of each shard and the history of each group.
async fn replicated_state(node: &Node) -> (Vec<u64>, Vec<Vec<HistoryRecord>>) {
    // The leader may still have to record a delayed assignment.
    eventually_async("all assignments are recorded", async || {
        let groups = node.list_groups().await.unwrap_or_default();
        let assigned = groups.iter().filter(|g| g.state != GroupState::Assigning).count();
        if assigned == GROUPS.len() { Ok(()) } else { Err(groups) }
    })
    .await;
    let mut histories = Vec::new();
    for group in GROUPS {
        histories.push(history(node, group).await);
    }
    let digests = (0..2).map(|s| node.inspect(s, |shard| shard.digest()).unwrap().1).collect();
    (digests, histories)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn checkpoint_and_log_restore_the_same_state_as_the_whole_log() {
    let config = config(1_000_000);
    let (wal, snapshots, state) = (SimDisk::new(), SimDisk::new(), SimKv::default());
    let node = start(&config, (&wal, &snapshots), &state).await;
    change_groups(&node, 3).await;
    eventually_async("the checkpoint contains the history", async || {
        match metric(&node, "baton_history_unwritten_records", "") {
            0.0 => Ok(()),
            unwritten => Err(unwritten),
        }
    })
    .await;
    assert!(history(&node, "g1").await.len() >= 6, "the history is read from disk");
    state.write_back();
    change_groups(&node, 2).await;
    let before = replicated_state(&node).await;
    let mut running = Some(node);
    for kept_writes in [0, 1, usize::MAX] {
        wal.crash(Crash::LoseUnsynced, &mut |_| 0);
        snapshots.crash(Crash::LoseUnsynced, &mut |_| 0);
        state.crash(kept_writes);
        if let Some(crashed) = running.take() {
            crashed.shutdown().await;
        }
        let disks = (&wal.mount(), &snapshots.mount());
        let node = start(&config, disks, &state.mount()).await;
        assert!(replicated_state(&node).await == before, "checkpoint, {kept_writes} writes kept");
        node.shutdown().await;
        let node = start(&config, disks, &SimKv::default()).await;
        assert!(replicated_state(&node).await == before, "whole log");
        node.shutdown().await;
    }
    assert_eq!(state.set_aside_count(), 0);
    // The checkpoint shows that the log was lost (`safety.md` 28).
    let (lost, state) = (SimDisk::new(), state.mount());
    let refused = Node::start_with_state(config, lost, snapshots.mount(), &state).await;
    assert!(matches!(refused, Err(StartError::LogLost)), "{:?}", refused.err());
}

/// A store that does not open at the first attempt, as sled on a full disk.
struct FullAtFirst(SimKv, AtomicBool);

impl KvLocation for FullAtFirst {
    fn open(&self) -> io::Result<Arc<dyn Kv>> {
        if self.1.swap(false, Ordering::SeqCst) {
            return Err(io::ErrorKind::QuotaExceeded.into());
        }
        self.0.open()
    }
    fn set_aside(&self) -> io::Result<String> {
        self.0.set_aside()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn start_waits_until_the_checkpoint_store_has_space() {
    let state = FullAtFirst(SimKv::default(), AtomicBool::new(true));
    let node = start(&config(1_000), (&SimDisk::new(), &SimDisk::new()), &state).await;
    assert_eq!(state.0.set_aside_count(), 0, "a full disk is no damage");
    node.shutdown().await;
}

/// A temporary directory, removed at the end.
struct DataDir(PathBuf);

impl DataDir {
    fn new(name: &str) -> DataDir {
        let dir = std::env::temp_dir().join(format!("baton-restart-{name}-{}", std::process::id()));
        let _ = std::fs::remove_dir_all(&dir);
        DataDir(dir)
    }
    fn disk(&self, name: &str) -> RealDisk {
        RealDisk::open(&self.0.join(name)).unwrap()
    }
    fn state(&self) -> SledLocation {
        SledLocation(self.0.join("state"))
    }
    fn files(&self, name: &str) -> Vec<PathBuf> {
        std::fs::read_dir(self.0.join(name)).unwrap().map(|f| f.unwrap().path()).collect()
    }
}

impl Drop for DataDir {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// Damages the sled database: truncates its file, or changes its settings, its snapshots or bytes
/// of its file.
fn corrupt(state: &Path, variant: usize) {
    let edit = |file: &Path, edit: &dyn Fn(&mut Vec<u8>)| {
        let mut bytes = std::fs::read(file).unwrap();
        edit(&mut bytes);
        std::fs::write(file, bytes).unwrap();
    };
    let flip_all = |b: &mut Vec<u8>| b.iter_mut().for_each(|b| *b ^= 0x55);
    match variant {
        0 => edit(&state.join("db"), &|b| b.truncate(100)),
        // A missing tail is an older state, not damage. The log after it is replayed.
        1 => edit(&state.join("db"), &|b| b.truncate(b.len() * 9 / 10)),
        2 => edit(&state.join("conf"), &flip_all),
        3 => {
            let files = std::fs::read_dir(state).unwrap().map(|f| f.unwrap().path());
            files
                .filter(|f| f.to_string_lossy().contains("snap."))
                .for_each(|file| edit(&file, &flip_all));
        }
        _ => edit(&state.join("db"), &|b| {
            let interval = 100_000 >> (2 * variant);
            b.iter_mut().filter(|b| **b != 0).step_by(interval).for_each(|b| *b ^= 0x55)
        }),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_checkpoint_is_set_aside_and_rebuilt() {
    let dir = DataDir::new("damage");
    let config = config(40);
    let (wal, snapshots) = (dir.disk("wal"), dir.disk("snapshots"));
    let node = start(&config, (&wal, &snapshots), &dir.state()).await;
    change_groups(&node, 12).await;
    // The log alone does not contain the state from then on.
    eventually_async("a snapshot", async || !dir.files("snapshots").is_empty()).await;
    let before = replicated_state(&node).await;
    node.shutdown().await;
    drop(node);
    let mut set_aside = 0;
    for variant in 0..8 {
        corrupt(&dir.0.join("state"), variant);
        let node = start(&config, (&wal, &snapshots), &dir.state()).await;
        assert!(replicated_state(&node).await == before, "damage {variant}");
        node.shutdown().await;
        drop(node);
        println!("damage {variant}: {:?}", dir.files(""));
        set_aside += u32::from(dir.0.join(format!("state.damaged-{}", set_aside + 1)).exists());
    }
    println!("{set_aside} of 8 databases were set aside; sled recovered the others itself");
    assert!(set_aside >= 2, "{set_aside}");
    let node = start(&config, (&wal, &snapshots), &dir.state()).await;
    assert!(replicated_state(&node).await == before, "the rebuilt checkpoint is valid");
    assert!(!dir.0.join(format!("state.damaged-{}", set_aside + 1)).exists());
    node.shutdown().await;
}

/// The state that a backup reads from the storage of these stopped nodes.
fn read_stopped(w: &NodeHarness, ids: &[u64]) -> StoppedNodes {
    let mut stopped = StoppedNodes::default();
    for id in ids {
        let Disks { wal, snapshots, directory, .. } = &w.disks[id];
        stopped.add((*id, *directory), 1 << 20, wal, snapshots).unwrap();
    }
    stopped
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopped_nodes_yield_the_newest_copy_of_each_shard() {
    let mut w = NodeHarness::stopped(3);
    let starts = [1, 2, 3].map(|id| {
        let mut config = w.config(id);
        config.raft.snapshot_every = 10;
        let Disks { wal, snapshots, .. } = &w.disks[&id];
        (id, tokio::spawn(Node::start(config, wal.clone(), snapshots.clone())))
    });
    for (id, start) in starts {
        w.nodes.insert(id, start.await.unwrap().unwrap());
    }
    w.wait_until_ready().await;
    declare(w.any(0), 1).await;
    w.stop(3).await;
    let shard = baton_coordinator::shard::shard_of(&"g".into(), 4);
    for offset in 1..=35 {
        ask_until_available(w.any(0), "g", admin_commit(1, offset, "")).await;
    }
    let snapshot = format!("snapshot-{:05}", shard + 1);
    eventually_async("a snapshot", async || {
        let files = w.disks[&1].snapshots.list().unwrap();
        if files.contains(&snapshot) { Ok(()) } else { Err(files) }
    })
    .await;
    // No later write tells the disks that this one is committed.
    ask_until_available(w.any(0), "g", admin_commit(1, 4711, "")).await;
    w.stop_all().await;

    let offset = |ids: &[u64]| {
        let state = read_stopped(&w, ids).take_shard(shard).ok()?;
        Some(state.groups.get(&"g".into())?.offsets.values().next()?.offset)
    };
    assert_eq!(offset(&[3]), None);
    for ids in [&[1][..], &[2], &[3, 1], &[2, 3]] {
        assert_eq!(offset(ids), Some(4711), "{ids:?}");
    }
    let mut survivor = read_stopped(&w, &[1]);
    assert_eq!(survivor.take_metadata().unwrap().topics.len(), 1);
    assert!(survivor.missing_shards(4).is_empty());
}
