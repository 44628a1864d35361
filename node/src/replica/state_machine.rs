//! The replicated state of this node: the state machines that Raft drives, for the shards and for
//! the metadata.
//!
//! A node that cannot apply an entry stops the shard or the meta group and never skips the entry
//! (`safety.md` 27). It keeps this entry and all later ones, also in checkpoints, until a version
//! that can apply them has started.

mod metadata;
mod reported;

pub use metadata::{MetaStateMachine, SharedMetadata, decode_meta_reply, encode_meta};

use crate::{
    locks::lock,
    replica::{
        changes::RecentChanges,
        checksums::Checksums,
        history::{History, Sizes},
        latency::ShardLatency,
        queue::ShardQueue,
        retries::Retries,
        step_time::LongestStep,
    },
};
use baton_coordinator::{
    decide::offload::JobKind,
    panics,
    records::LogEntry,
    replay::HistoryChange,
    shard::Shard,
    types::{
        config::Limits,
        encoding::{self, FeatureLevel},
        ids::{GroupId, Millis, Term},
        state::{Group, ShardState},
    },
};
use baton_raft::{CheckpointReader, FrozenChanges, StateMachine};
use reported::ReportedChange;
use std::{
    io,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicU16, AtomicU64, Ordering},
    },
};
use tokio::sync::Notify;

/// A shard of this node, shared by its state machine, its driver and readers of its groups.
pub struct SharedShard {
    /// Counts from 0.
    pub id: u16,
    shard: Mutex<Shard>,
    pub history: Mutex<History>,
    pub changes: Mutex<RecentChanges>,
    pub checksums: Mutex<Checksums>,
    applied: AtomicU64,
    /// The highest feature level of an applied entry.
    feature_level: AtomicU16,
    /// The wall clock minus the shard's time, at the last history record.
    clock_offset_ms: AtomicU64,
    stopped: Mutex<Option<String>>,
    /// Wakes the driver.
    pub wake: Notify,
    /// The last lease check of the driver. None if it failed or this node has stepped down since.
    pub lease: Mutex<Option<LeaseCheck>>,
    pub latency: ShardLatency,
    pub longest_step: LongestStep,
    pub retries: Arc<Retries>,
    /// The estimated size of the state, for readers without the lock.
    pub bytes: AtomicU64,
    /// The same for the removed keys, which are not part of that.
    pub removed_bytes: AtomicU64,
    /// The size of the history about a second ago, for readers that must not wait for its lock.
    pub history_bytes: AtomicU64,
    /// The number of groups, for readers without the lock.
    pub groups: AtomicU64,
    /// Held while a job runs, for each kind of job.
    pub job_turns: [tokio::sync::Mutex<()>; JobKind::COUNT],
    /// The term in which the leader of the shard reports that this node has no vote in it, or 0.
    pub moved_in: AtomicU64,
    pub queue: ShardQueue,
}

/// A successful lease check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseCheck {
    pub term: Term,
    pub began: Millis,
    /// The number of leadership transfers when this node began to serve the term.
    pub transfers: u64,
}

impl SharedShard {
    /// An empty shard. `id` counts from 0.
    pub fn new(id: u16, limits: Limits) -> Arc<Self> {
        Arc::new(Self {
            id,
            retries: Arc::default(),
            shard: Mutex::new(Shard::new(id, limits)),
            history: Mutex::default(),
            changes: Mutex::default(),
            checksums: Mutex::default(),
            applied: AtomicU64::new(0),
            feature_level: AtomicU16::new(FeatureLevel::default().0),
            clock_offset_ms: AtomicU64::new(0),
            stopped: Mutex::new(None),
            wake: Notify::new(),
            lease: Mutex::default(),
            latency: ShardLatency::default(),
            longest_step: LongestStep::default(),
            bytes: AtomicU64::new(0),
            removed_bytes: AtomicU64::new(0),
            history_bytes: AtomicU64::new(0),
            groups: AtomicU64::new(0),
            job_turns: Default::default(),
            moved_in: AtomicU64::new(0),
            queue: ShardQueue::default(),
        })
    }

    /// Replaces the whole state, for example with one from a checkpoint.
    fn replace_state(&self, state: ShardState, level: FeatureLevel, history: Sizes) {
        let sequence = state.sequence;
        // Each group gives a lower bound on the clock offset, so take the largest.
        let offset = state
            .groups
            .values()
            .filter_map(|g| Some(g.history.named.values().max()?.saturating_sub(g.changed_at_ms)));
        self.clock_offset_ms.store(offset.max().unwrap_or(0), Ordering::Release);
        self.shard().replace_state(state);
        lock(&self.changes).reset(sequence);
        self.feature_level.store(level.0, Ordering::Release);
        lock(&self.history).reset(history);
        *lock(&self.stopped) = None;
    }

    /// Removes the state of a shard that this node has left.
    pub fn clear(&self) {
        self.replace_state(ShardState::default(), FeatureLevel::default(), Sizes::default());
        self.applied.store(0, Ordering::Release);
        *lock(&self.checksums) = Checksums::default();
    }

    /// Locks the shard. Never hold the lock across an await.
    pub fn shard(&self) -> MutexGuard<'_, Shard> {
        lock(&self.shard)
    }

    /// The last applied log index.
    pub fn applied(&self) -> u64 {
        self.applied.load(Ordering::Acquire)
    }

    /// The highest feature level of an applied entry. No later entry has a lower one.
    pub fn feature_level(&self) -> FeatureLevel {
        FeatureLevel(self.feature_level.load(Ordering::Acquire))
    }

    /// The shard's approximate time at a wall-clock time in ms. Only its leader knows it exactly.
    pub fn time_at(&self, wall_ms: u64) -> u64 {
        wall_ms.saturating_sub(self.clock_offset_ms.load(Ordering::Acquire))
    }

    /// Why the shard has stopped applying entries.
    pub fn stopped(&self) -> Option<String> {
        lock(&self.stopped).clone()
    }
}

/// Keys of a stored shard: one for everything except the groups, and one prefix for the groups. The
/// history has its own keys.
const HEAD: &[u8] = b"a";
const GROUP: &[u8] = b"g";

/// Lets a checkpoint at this feature level store large values so that sled can reuse their space.
/// Versions from before level 4 cannot read that, and a node can go back to one until the cluster
/// has raised its level.
fn choose_layout(stored: &CheckpointReader, level: FeatureLevel) {
    if level >= FeatureLevel::V0_2 {
        stored.allow_parts();
    }
}

/// Index, term and payload of a committed entry that this version cannot apply.
type UnappliedEntry = (u64, Term, Vec<u8>);

/// What a checksum covers of the state itself.
fn counters(state: &ShardState) -> [u64; 3] {
    [state.sequence, state.revision, state.last_token]
}

/// Applies the log of a shard.
pub struct ShardStateMachine {
    shared: Arc<SharedShard>,
    /// The feature level of the last checkpoint.
    stored_level: FeatureLevel,
    stored: Option<CheckpointReader>,
    unapplied: Vec<UnappliedEntry>,
}

impl ShardStateMachine {
    pub fn new(shared: Arc<SharedShard>) -> Self {
        let stored_level = FeatureLevel::default();
        Self { shared, stored_level, stored: None, unapplied: Vec::new() }
    }

    fn replay(&mut self, index: u64, term: Term, payload: &[u8]) {
        if self.unapplied.is_empty() {
            let Err(reason) = self.replay_entry(term, payload) else {
                let (level, counters) =
                    (self.shared.feature_level(), counters(self.shared.shard().state()));
                return lock(&self.shared.checksums).add((index, term, payload), level, &counters);
            };
            let reason = format!("entry {index}: {reason}");
            let shard = self.shared.shard().id();
            tracing::error!(shard, %reason, "shard stopped on this node: cannot apply a log entry");
            *lock(&self.shared.stopped) = Some(reason);
        }
        self.unapplied.push((index, term, payload.to_vec()));
    }

    fn replay_entry(&self, term: Term, payload: &[u8]) -> Result<(), String> {
        let (level, entry) = LogEntry::decode(payload)?;
        #[cfg(madsim)]
        if !baton_raft::faults::knows(level.0) {
            return Err(format!("this node does not support feature level {level} of the entry"));
        }
        self.shared.feature_level.fetch_max(level.0, Ordering::AcqRel);
        // Decided in an earlier term than appended: the leader of this term may already have
        // responded without regard to the entry (`safety.md` 1, 4).
        if entry.term != term {
            return Ok(());
        }
        let mut shard = self.shared.shard();
        let before = shard.state().sequence;
        let result = panics::catch(|| shard.replay(&entry))
            .map_err(|_| "replaying it panicked: report this as a bug".to_string());
        // Under the lock of the shard, so that no response can refer to a record that is missing.
        let (history, sequence) = (shard.take_history(), shard.state().sequence);
        if sequence > before {
            let exists = |group: &GroupId| shard.group(group).is_some();
            lock(&self.shared.changes).add(sequence, &entry, &history, exists);
            let last_at = history.iter().rev().find_map(|change| match change {
                HistoryChange::Added { record, .. } => Some(record.at_ms),
                HistoryChange::Dropped { .. } => None,
            });
            if let Some(at_ms) = last_at {
                let offset = at_ms.saturating_sub(entry.time_ms);
                self.shared.clock_offset_ms.store(offset, Ordering::Release);
            }
        }
        // The leader alone reports a change, so that it is logged and counted once.
        let reported: Vec<ReportedChange> = match shard.leading_term() {
            Some(_) => history.iter().filter_map(ReportedChange::of).collect(),
            None => Vec::new(),
        };
        lock(&self.shared.history).apply_changes(level, history);
        drop(shard);
        for change in reported {
            change.report(&self.shared);
        }
        result
    }
}

impl StateMachine for ShardStateMachine {
    fn apply(&mut self, index: u64, term: u64, payload: &[u8]) -> Vec<u8> {
        let shared = self.shared.clone();
        shared.longest_step.measure(shared.id, || self.replay(index, term, payload));
        Vec::new()
    }

    fn freeze(&mut self) -> FrozenChanges {
        let level = self.shared.feature_level();
        let mut shard = self.shared.shard();
        let raised = level != std::mem::replace(&mut self.stored_level, level);
        if raised {
            self.stored.iter().for_each(|stored| choose_layout(stored, level));
            // The stored head contains the level of all groups, so they must have the same level.
            shard.mark_all_changed();
        }
        let (head, groups) = shard.take_changes();
        drop(shard);
        let history = lock(&self.shared.history).freeze(level, raised);
        let unapplied = self.unapplied.clone();
        let checksum = lock(&self.shared.checksums).freeze();
        Box::new(move || {
            let mut changes = history.changes();
            changes.extend(checksum);
            changes.push((HEAD.to_vec(), Some(encoding::encode(level, &(head, unapplied)))));
            changes.extend(groups.into_iter().map(|(id, group)| {
                let key = [GROUP, id.as_str().as_bytes()].concat();
                (key, group.map(|g| level.encode_body(&*g)))
            }));
            changes
        })
    }

    fn on_changes_persisted(&mut self) {
        lock(&self.shared.history).drop_persisted_layer();
    }

    fn attach_checkpoint(&mut self, stored: CheckpointReader) {
        self.stored = Some(stored.clone());
        lock(&self.shared.history).attach(stored);
    }

    fn load(&mut self, stored: &CheckpointReader) -> Result<(), String> {
        let head = stored.get(HEAD).map_err(|e| e.to_string())?.ok_or("the shard has no head")?;
        let (level, (mut state, unapplied)): (_, (ShardState, Vec<UnappliedEntry>)) =
            encoding::decode(&head).map_err(|e| format!("cannot read the head: {e}"))?;
        let read = stored.visit(GROUP, GROUP, &mut |key, value| {
            let name = String::from_utf8_lossy(&key[GROUP.len()..]);
            let group: Group = level.decode_body(value).map_err(|e| {
                let error = format!("cannot read group {name}: {e}");
                io::Error::new(io::ErrorKind::InvalidData, error)
            })?;
            state.groups.insert(GroupId::from(&*name), Arc::new(group));
            Ok(())
        });
        read.map_err(|e| e.to_string())?;
        choose_layout(stored, level);
        let history = Sizes::read(stored).map_err(|e| format!("cannot read the history: {e}"))?;
        let checksums = Checksums::load(stored, level, &counters(&state))?;
        self.shared.replace_state(state, level, history);
        lock(&self.shared.checksums).replace(checksums);
        self.stored_level = level;
        self.unapplied.clear();
        // This version may support entries that the writer of the checkpoint could not apply.
        for (index, term, payload) in unapplied {
            self.replay(index, term, &payload);
        }
        self.shared.wake.notify_one();
        Ok(())
    }

    fn on_applied(&mut self, index: u64, _term: u64) {
        lock(&self.shared.checksums).note_applied(index, !self.unapplied.is_empty());
        self.shared.applied.store(index, Ordering::Release);
        let shard = self.shared.shard();
        self.shared.publish_bytes(&shard);
        // The driver of a follower has nothing to do.
        let has_work = shard.leading_term().is_some() || shard.has_ready_action();
        drop(shard);
        if has_work {
            self.shared.wake.notify_one();
        }
    }
}

#[cfg(all(test, not(madsim)))]
mod tests;
