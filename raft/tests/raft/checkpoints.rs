//! Checkpoints of a group: crashes at every operation of checkpoint, log and snapshot, damaged
//! stores, and a log that is older than the state.

use std::collections::BTreeMap;
use std::sync::Arc;

use baton_raft::internal::{
    GroupCheckpoint, GroupLogStore, LogWriter, SnapshotDir, StateMachineAdapter, TypeConfig,
    group_checkpoint, payload,
};
use baton_raft::{CheckpointReader, CheckpointStore, FrozenChanges, RaftStartError, StateMachine};
use baton_storage::{Crash, KvLocation, SimDisk, SimKv, SledLocation};
use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage, RaftStateMachine};
use openraft::vote::RaftLeaderId;
use openraft::{EntryPayload, RaftSnapshotBuilder};

use crate::common::{Machine, open};

mod recovery;

type Entry = openraft::alias::EntryOf<TypeConfig>;
type LogId = openraft::alias::LogIdOf<TypeConfig>;

const IDENT: [u8; 24] = [7; 24];

struct Rng(u64);
impl Rng {
    fn below(&mut self, n: u64) -> u64 {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % n.max(1)
    }
}

fn log_id(index: u64) -> LogId {
    LogId::new(openraft::impls::leader_id_std::LeaderId::new(1, 1).to_committed(), index)
}

/// Some of them are stored in several parts.
fn content(index: u64) -> Vec<u8> {
    let size = if index % 16 == 5 { 9_000 } else { 0 };
    format!("entry {index} {}", "x".repeat(size)).into_bytes()
}

fn entry(index: u64) -> Entry {
    let content = payload(content(index));
    Entry { log_id: log_id(index), payload: EntryPayload::Normal(content) }
}

/// Expected chain hash after `entries` entries, from a full replay.
fn chain(entries: u64) -> u64 {
    let mut m = Machine::default();
    for i in 0..entries {
        m.apply(i + 1, 1, &content(i));
        m.on_applied(i + 1, 1);
    }
    m.state.lock().unwrap().chain
}

/// A machine whose feature level is raised by entry [`RAISED_AT`]: its checkpoints are in parts from
/// then on.
struct RaisedMachine(Machine, Option<CheckpointReader>);

const RAISED_AT: u64 = 30;

impl StateMachine for RaisedMachine {
    fn apply(&mut self, index: u64, term: u64, payload: &[u8]) -> Vec<u8> {
        self.0.apply(index, term, payload)
    }
    fn freeze(&mut self) -> FrozenChanges {
        if self.0.state.lock().unwrap().index >= RAISED_AT {
            self.1.as_ref().unwrap().allow_parts();
        }
        self.0.freeze()
    }
    fn load(&mut self, stored: &CheckpointReader) -> Result<(), String> {
        self.0.load(stored)
    }
    fn attach_checkpoint(&mut self, stored: CheckpointReader) {
        self.1 = Some(stored);
    }
    fn on_applied(&mut self, index: u64, term: u64) {
        self.0.on_applied(index, term);
    }
}

/// Log, snapshot and checkpoint of one node.
#[derive(Clone, Default)]
struct Disks {
    log: SimDisk,
    snapshots: SimDisk,
    state: SimKv,
}

struct Process {
    store: GroupLogStore,
    adapter: StateMachineAdapter,
    machine: Machine,
}

impl Disks {
    /// Loads the checkpoint or the snapshot, as a node does before it starts openraft.
    async fn load(&self) -> Result<Process, RaftStartError> {
        let (wal, logs) = open(self.log.mount());
        let store = GroupLogStore::open(
            0,
            &logs.get(&0).cloned().unwrap_or_default(),
            LogWriter::start(wal, 4, Arc::default()).unwrap(),
        )
        .unwrap();
        let machine = Machine::default();
        let checkpoints = CheckpointStore::open(&self.state.mount(), IDENT, 0..1).unwrap();
        let file = Arc::new(SnapshotDir::new(self.snapshots.mount(), 0));
        let mut adapter = StateMachineAdapter::open(
            0,
            Box::new(RaisedMachine(machine.clone(), None)),
            group_checkpoint(&checkpoints, 0).unwrap(),
            file,
            store.clone(),
        )
        .await?;
        store.repair(1, adapter.applied_state().await.unwrap().0).await.unwrap();
        Ok(Process { store, adapter, machine })
    }

    /// Starts a process: loads its state, then replays the log after it.
    async fn start(&self) -> Result<Process, RaftStartError> {
        let mut process = self.load().await?;
        let (applied, _) = process.adapter.applied_state().await.unwrap();
        let from = applied.map_or(0, |id| id.index + 1);
        {
            let state = process.machine.state.lock().unwrap();
            assert_eq!(
                (state.index, state.chain),
                (from, chain(from)),
                "the state does not match entry {from}"
            );
        }
        let last = process.last().await;
        process.apply(from, last).await;
        Ok(process)
    }

    fn crash(&self, r: &mut Rng) {
        let kinds = [
            Crash::LoseUnsynced,
            Crash::KeepAll,
            Crash::KeepPrefix,
            Crash::KeepSome,
            Crash::KillProcess,
        ];
        self.log.crash(kinds[r.below(5) as usize], &mut |n| r.below(n));
        self.snapshots.crash(kinds[r.below(5) as usize], &mut |n| r.below(n));
        // The newest checkpoint survives in about half of the cases.
        self.state.crash(r.below(2 * self.state.unsynced() as u64 + 1) as usize);
    }
}

impl Process {
    /// Number of entries in the log.
    async fn last(&mut self) -> u64 {
        self.store.get_log_state().await.unwrap().last_log_id.map_or(0, |id| id.index + 1)
    }

    async fn apply(&mut self, from: u64, to: u64) {
        let entries = self.store.try_get_log_entries(from..to).await.unwrap();
        assert_eq!(entries.len() as u64, to - from, "missing log entries in {from}..{to}");
        let entries = futures_util::stream::iter(entries.into_iter().map(|e| Ok((e, None))));
        self.adapter.apply(Box::pin(entries)).await.unwrap();
    }

    /// Appends and applies entries and writes checkpoints and snapshots, until something fails.
    /// Entries are applied even if they are not durable in the local log, as if the other nodes
    /// were faster.
    async fn run(&mut self, entries: u64, r: &mut Rng) -> std::io::Result<()> {
        let from = self.last().await;
        let mut applied = from;
        for i in from..from + entries {
            self.store.append([entry(i)], IOFlushed::noop()).await?;
            if r.below(3) > 0 {
                // An error means that the disk has crashed. The entry may still be applied.
                let _ = self.store.barrier().await;
            }
            if i % 3 == 2 {
                self.apply(applied, i + 1).await;
                applied = i + 1;
            }
            if i % 7 == 6 {
                self.adapter.checkpoint().await?;
            }
            if i % 20 == 19 {
                let snapshot = self.adapter.get_snapshot_builder().await.build_snapshot().await?;
                self.store.purge(snapshot.meta.last_log_id.unwrap()).await?;
            }
        }
        Ok(())
    }
}

enum CrashedDisk {
    Log,
    Snapshots,
    State,
}

/// Crashes one of the disks at operation `at`, and verifies the state after two restarts.
async fn crash_once(at: u64, disk: &CrashedDisk, seed: u64) -> Result<(), String> {
    let (disks, mut r) = (Disks::default(), Rng(seed * 1_000 + at));
    let mut process = disks.start().await.map_err(|e| e.to_string())?;
    match disk {
        CrashedDisk::Log => disks.log.crash_at(at),
        CrashedDisk::Snapshots => disks.snapshots.crash_at(at),
        CrashedDisk::State => disks.state.crash_at(at),
    }
    // An error means that the disk has crashed.
    let _ = process.run(60, &mut r).await;
    drop(process);
    disks.crash(&mut r);
    for round in 0..2 {
        let mut process = disks.start().await.map_err(|e| format!("refused: {e}"))?;
        if disks.state.set_aside_count() > 0 {
            return Err("the checkpoint was damaged".into());
        }
        let last = process.last().await;
        if process.machine.state.lock().unwrap().chain != chain(last) {
            return Err(format!("round {round}: wrong state after the replay up to {last}"));
        }
        process.run(10, &mut r).await.map_err(|e| e.to_string())?;
        drop(process);
        disks.crash(&mut r);
    }
    Ok(())
}

async fn crash_everywhere(seed: u64) -> Result<u64, String> {
    let mut crashes = 0;
    for (disk, name, most) in [
        (CrashedDisk::State, "state", 60),
        (CrashedDisk::Log, "log", 70),
        (CrashedDisk::Snapshots, "snapshots", 20),
    ] {
        for at in 1..=most {
            crash_once(at, &disk, seed)
                .await
                .map_err(|why| format!("seed {seed}, {name}, operation {at}: {why}"))?;
            crashes += 1;
        }
    }
    Ok(crashes)
}

#[tokio::test]
async fn crash_at_any_operation_leaves_a_valid_checkpoint_behind_the_log() {
    let mut crashes = 0;
    for seed in 1..=3 {
        crashes += crash_everywhere(seed).await.unwrap();
    }
    println!("{crashes} crashes");
    assert_eq!(crashes, 450);
}

/// Runs a process with snapshots to its regular end and returns its disks.
async fn disks_after_a_run() -> Disks {
    let disks = Disks::default();
    let mut process = disks.start().await.unwrap();
    process.run(50, &mut Rng(1)).await.unwrap();
    process.adapter.checkpoint().await.unwrap();
    process.store.barrier().await.unwrap();
    disks
}

#[tokio::test]
async fn damaged_checkpoint_is_restored_from_snapshot_and_log() {
    type Damage = fn(&mut BTreeMap<Vec<u8>, Vec<u8>>);
    let damages: [(&str, Damage); 5] = [
        ("a part is missing", |m| drop(m.remove(&m.keys().nth(3).unwrap().clone()))),
        ("a value has changed", |m| m.values_mut().nth(5).unwrap()[0] ^= 1),
        ("an additional pair", |m| drop(m.insert(vec![0, 0, 1, 9], vec![1]))),
        ("the header is missing", |m| drop(m.remove(&[0u8, 0, 0][..]))),
        ("the header is truncated", |m| m.get_mut(&[0u8, 0, 0][..]).unwrap().truncate(9)),
    ];
    for (what, damage) in damages {
        let disks = disks_after_a_run().await;
        disks.state.damage(damage);
        let mut process = disks.start().await.unwrap();
        assert_eq!(disks.state.set_aside_count(), 1, "{what}");
        assert_eq!(process.last().await, 50);
        assert_eq!(process.machine.state.lock().unwrap().chain, chain(50), "{what}");
        process.adapter.checkpoint().await.unwrap();
        drop(process);
        disks.start().await.unwrap();
        assert_eq!(disks.state.set_aside_count(), 1, "the new store is damaged");
    }
    let disks = disks_after_a_run().await;
    disks.state.set_damaged();
    let process = disks.start().await.unwrap();
    assert_eq!(
        (disks.state.set_aside_count(), process.machine.state.lock().unwrap().chain),
        (1, chain(50))
    );
}

/// The log has lost entries, so the node must not vote (`safety.md` 28).
#[tokio::test]
async fn log_that_ends_before_the_state_is_refused() {
    let disks = Disks::default();
    let mut process = disks.start().await.unwrap();
    process.run(10, &mut Rng(1)).await.unwrap();
    process.store.barrier().await.unwrap();
    let old = disks.log.copy();
    process.run(30, &mut Rng(1)).await.unwrap();
    process.adapter.checkpoint().await.unwrap();
    drop(process);
    let restored = Disks { log: old, ..disks.clone() };
    let refused = restored.start().await.err().expect("refused");
    assert!(
        matches!(&refused, RaftStartError::LogBehindState { .. })
            && refused.to_string().contains("the log ends with entry 10"),
        "{refused}"
    );
    let lost = Disks { log: SimDisk::new(), ..disks };
    let refused = lost.start().await.err().expect("refused");
    assert!(
        matches!(&refused, RaftStartError::LogBehindState { .. })
            && refused.to_string().contains("the log ends with nothing"),
        "{refused}"
    );
}

#[tokio::test]
async fn unfinished_checkpoint_still_reveals_a_shortened_log() {
    let disks = Disks::default();
    let mut process = disks.start().await.unwrap();
    process.run(3, &mut Rng(1)).await.unwrap();
    process.store.barrier().await.unwrap();
    let old = disks.log.copy();
    process.run(6, &mut Rng(1)).await.unwrap();
    disks.state.write_back();
    disks.state.crash_at(2);
    process.run(6, &mut Rng(1)).await.unwrap_err();
    drop(process);
    disks.state.crash(1);
    assert!(
        GroupCheckpoint::open(Arc::new(disks.state.mount()), 0, IDENT).unwrap().is_unfinished()
    );
    let restored = Disks { log: old, ..disks };
    assert!(matches!(restored.start().await, Err(RaftStartError::LogBehindState { .. })));
}

/// The snapshot of a leader is accepted beyond the end of the log if the log announced it
/// (`safety.md` 28). Crashes at every operation of the installation.
#[tokio::test]
async fn announced_snapshot_may_be_beyond_the_log() {
    let source = disks_after_a_run().await;
    let mut process = source.start().await.unwrap();
    let snapshot = process.adapter.get_snapshot_builder().await.build_snapshot().await.unwrap();
    let intact = Disks::default();
    let mut follower = intact.start().await.unwrap();
    follower.adapter.install_snapshot(&snapshot.meta, snapshot.snapshot.clone()).await.unwrap();
    assert_eq!(follower.machine.state.lock().unwrap().index, 50);
    let mut installed = 0;
    for at in 0..75 {
        let disks = Disks::default();
        let mut follower = disks.start().await.unwrap();
        follower.run(5, &mut Rng(at)).await.unwrap();
        follower.store.barrier().await.unwrap();
        let disk = match at % 3 {
            0 => &disks.log,
            1 => &disks.snapshots,
            _ => {
                disks.state.crash_at(at / 3);
                &SimDisk::new()
            }
        };
        disk.crash_at(at / 3);
        let _ = follower.adapter.install_snapshot(&snapshot.meta, snapshot.snapshot.clone()).await;
        drop(follower);
        disks.crash(&mut Rng(at));
        let follower = disks.start().await;
        let mut follower = follower.unwrap_or_else(|e| panic!("at {at}: {e}"));
        let (applied, _) = follower.adapter.applied_state().await.unwrap();
        let applied = applied.map_or(0, |id| id.index + 1);
        assert!(applied == 50 || applied == 5, "{applied}");
        installed += u64::from(applied == 50);
        assert_eq!(follower.machine.state.lock().unwrap().chain, chain(applied));
    }
    assert!(installed > 5 && installed < 75, "{installed}");
    // Without the announcement the same file proves that the log has lost entries.
    let disks = Disks { snapshots: source.snapshots.clone(), ..Disks::default() };
    assert!(matches!(disks.start().await, Err(RaftStartError::LogBehindState { .. })));
}

/// Last log index of the stored checkpoint.
fn stored(disks: &Disks) -> Option<u64> {
    group_checkpoint(&CheckpointStore::open(&disks.state.mount(), IDENT, 0..1).unwrap(), 0)
        .unwrap()
        .applied_position()
        .last
        .map(|id| id.index)
}

/// A snapshot contains the state at its start, so the checkpoint must not advance while it is
/// built.
#[tokio::test]
async fn checkpoints_pause_while_a_snapshot_is_built() {
    let disks = Disks::default();
    let mut process = disks.start().await.unwrap();
    process.run(6, &mut Rng(1)).await.unwrap();
    for round in 0..3u64 {
        let begun = 5 + 6 * round;
        let (mut one, mut two) = (
            process.adapter.get_snapshot_builder().await,
            process.adapter.get_snapshot_builder().await,
        );
        process.run(6, &mut Rng(1)).await.unwrap();
        process.adapter.checkpoint().await.unwrap();
        assert_eq!(stored(&disks), if round == 0 { None } else { Some(begun) });
        assert_eq!(
            one.build_snapshot().await.unwrap().meta.last_log_id.map(|id| id.index),
            Some(begun)
        );
        drop(one);
        process.adapter.checkpoint().await.unwrap();
        assert_eq!(stored(&disks), Some(begun), "the second snapshot is still being built");
        two.build_snapshot().await.unwrap();
        drop(two);
        process.adapter.checkpoint().await.unwrap();
        assert_eq!(stored(&disks), Some(begun + 6));
    }
    process.store.barrier().await.unwrap();
    drop(process);
    disks.start().await.unwrap();
}

/// sled does not survive a full disk.
#[tokio::test]
async fn checkpoint_is_skipped_on_a_full_disk() {
    let disks = Disks::default();
    let stored = || stored(&disks);
    let mut process = disks.start().await.unwrap();
    process.run(6, &mut Rng(1)).await.unwrap();
    process.adapter.checkpoint().await.unwrap();
    assert_eq!(stored(), Some(5));
    process.run(6, &mut Rng(1)).await.unwrap();
    disks.state.set_full(true);
    process.adapter.checkpoint().await.unwrap();
    assert_eq!(stored(), Some(5));
    disks.state.set_full(false);
    process.adapter.checkpoint().await.unwrap();
    assert_eq!(stored(), Some(11));
    assert_eq!(process.machine.state.lock().unwrap().chain, chain(12));
}

/// Size of the files below a directory.
fn size(dir: &std::path::Path) -> u64 {
    let entries = std::fs::read_dir(dir).unwrap().map(|e| e.unwrap());
    let size = |e: std::fs::DirEntry| match e.metadata() {
        Ok(m) if m.is_dir() => size(&e.path()),
        // A file can disappear while its directory is read.
        m => m.map_or(0, |m| m.len()),
    };
    entries.map(size).sum()
}

/// sled keeps the files of large values that were overwritten. The values of a store that was
/// written before the feature level was raised are replaced, too.
#[test]
fn size_of_the_store_does_not_grow_with_the_number_of_changes() {
    let dir = std::env::temp_dir().join(format!("baton-checkpoints-{}", std::process::id()));
    let kv = SledLocation(dir.clone()).open().unwrap();
    let mut checkpoint = GroupCheckpoint::open(kv, 1, IDENT).unwrap();
    let mut r = Rng(1);
    // As large as eight groups with 1,000 partitions, and one group with a very long name.
    let keys: Vec<_> = (0..8).map(|k| vec![k; if k == 0 { 1_000 } else { 8 }]).collect();
    for round in 0..80 {
        if round == 20 {
            checkpoint.stored().allow_parts();
        }
        let changes = keys.iter().map(|key| {
            let value = (0..140_000 + r.below(9_000)).map(|i| (i / 1_000 + round) as u8).collect();
            (key.clone(), Some(value))
        });
        checkpoint.advance(checkpoint.applied_position(), changes.collect()).unwrap();
        checkpoint.flush().unwrap();
        let size = size(&dir);
        assert!(round < 25 || size < 8 * 8 * 140_000 + (16 << 20), "round {round}: {size} bytes");
    }
    let _ = std::fs::remove_dir_all(&dir);
}
