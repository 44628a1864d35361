//! Log storage of openraft (`RaftLogStorage`): entries, vote and committed position of each group,
//! stored in the write-ahead log that all groups share.
//!
//! Each group keeps its entries in memory, where they are visible immediately. `log_writer` makes
//! them durable.
//!
//! Entry `i` of openraft has index `i + 1` in the write-ahead log, where 0 means "none". After the
//! data of a group was removed (`removal`), the indexes in the write-ahead log continue instead of
//! starting again. The log therefore never seems to lose entries (`safety.md` 22).

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use baton_storage::wal::{GroupLog, WalRecord};
use futures_util::FutureExt;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::{EntryPayload, OptionalSend};
use tokio::sync::oneshot;

use crate::api::RaftStartError;
use crate::election::LeaderContact;
use crate::log_slots::{
    Removal, SLOT_COMMITTED, SLOT_INSTALL, SLOT_PURGED, SLOT_USED, SLOT_VOTE, read_slot,
};
use crate::log_writer::{Admission, LogWriter, WriteCallback, stopped};
use crate::types::{Entry, LogId, TypeConfig, Vote, decode, encode};

mod evidence;
mod removal;
mod repair;

/// A message to a follower contains no further entry after this many bytes.
const MESSAGE_BYTES: usize = 1 << 20;

/// Whether the stored log of a group contains a vote. This node may then have made a promise before
/// it restarted (`safety.md` 21).
pub fn has_vote(log: &GroupLog) -> bool {
    log.meta.contains_key(&SLOT_VOTE)
}

/// Marks the log as used. It no longer counts as empty.
pub async fn mark_used(writer: &LogWriter) -> io::Result<()> {
    let (tx, rx) = oneshot::channel();
    writer.submit(
        0,
        vec![WalRecord::Meta { group: 0, slot: SLOT_USED, body: Vec::new() }],
        WriteCallback::Reply(tx),
    )?;
    rx.await.map_err(|_| stopped())?
}

#[derive(Default)]
struct Cache {
    entries: BTreeMap<u64, Entry>,
    purged: Option<LogId>,
    vote: Option<Vote>,
    committed: Option<LogId>,
    /// The last committed position that was submitted to the writer.
    committed_submitted: Option<LogId>,
    announced: Option<LogId>,
    /// Includes the stored state, which can be ahead of the stored committed position.
    committed_at_start: Option<LogId>,
    /// The index up to which the write-ahead log was purged.
    purged_at_start: u64,
    removal: Option<Removal>,
    /// Total size of all entries that were loaded or appended, in bytes.
    appended: u64,
    /// The part of it that was loaded.
    loaded: u64,
    /// The memory that `entries` take.
    bytes: u64,
}

fn payload_size(entry: &Entry) -> usize {
    if let EntryPayload::Normal(payload) = &entry.payload { payload.bytes.len() } else { 0 }
}

/// The memory of an entry in a map, whose nodes are half full.
fn cached_size(entry: &Entry) -> u64 {
    (2 * size_of::<Entry>() + payload_size(entry)) as u64
}

impl Cache {
    fn insert(&mut self, entry: Entry) {
        self.bytes += cached_size(&entry);
        self.bytes -=
            self.entries.insert(entry.log_id.index, entry).as_ref().map_or(0, cached_size);
    }

    /// Returns whether there were any such entries.
    fn remove(&mut self, indexes: impl RangeBounds<u64>) -> bool {
        let removed = self.entries.extract_if(indexes, |_, _| true);
        let bytes: u64 = removed.map(|(_, entry)| cached_size(&entry)).sum();
        self.bytes -= bytes;
        bytes > 0
    }

    fn last(&self) -> Option<LogId> {
        self.entries.last_key_value().map(|(_, e)| e.log_id).or(self.purged)
    }

    /// The difference between indexes in the write-ahead log and in the group.
    fn offset(&self) -> u64 {
        self.removal.map_or(0, |r| r.offset)
    }
}

/// Log store of one group. Clones share the same log; openraft uses them as readers.
#[derive(Clone)]
pub struct GroupLogStore {
    group: u16,
    cache: Arc<Mutex<Cache>>,
    writer: LogWriter,
    /// Learns of every stored vote.
    pub(crate) leader_contact: Arc<LeaderContact>,
}

impl GroupLogStore {
    /// Loads the recovered log of a group.
    pub fn open(group: u16, stored: &GroupLog, writer: LogWriter) -> io::Result<GroupLogStore> {
        let mut cache = Cache { removal: Removal::of(&stored.meta)?, ..Cache::default() };
        for (index, body) in &stored.entries {
            let entry: Entry = decode(body)?;
            if entry.log_id.index + 1 + cache.offset() != *index {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    format!("group {group}: entry {} at position {index}", entry.log_id.index),
                ));
            }
            cache.appended += body.len() as u64;
            cache.insert(entry);
        }
        cache.loaded = cache.appended;
        cache.purged_at_start = stored.purged;
        cache.vote = read_slot(&stored.meta, SLOT_VOTE)?;
        cache.committed = read_slot(&stored.meta, SLOT_COMMITTED)?;
        cache.committed_submitted = cache.committed;
        cache.purged = read_slot(&stored.meta, SLOT_PURGED)?;
        cache.announced = read_slot(&stored.meta, SLOT_INSTALL)?;
        Ok(GroupLogStore {
            group,
            cache: Arc::new(Mutex::new(cache)),
            writer,
            leader_contact: Arc::default(),
        })
    }

    /// Admits a proposal of this size. `None`: the disk is full.
    pub(crate) fn admit(&self, bytes: usize) -> Option<Admission<'_>> {
        self.writer.health().admit(1, bytes)
    }

    /// Admits the entries of a leader's message of this size. A new leader resends entries while it
    /// searches for the end of this log, and those need no space.
    pub(crate) fn admit_message(&self, entries: &[Entry], bytes: usize) -> Option<Admission<'_>> {
        let cache = self.lock();
        let has = |id: LogId| match cache.entries.get(&id.index) {
            Some(own) => own.log_id == id,
            None => cache.purged.is_some_and(|purged| id.index <= purged.index),
        };
        let (resent, new) = entries.split_at(entries.partition_point(|entry| has(entry.log_id)));
        let resent_bytes = resent.iter().map(payload_size).sum();
        self.writer.health().admit(new.len(), bytes.saturating_sub(resent_bytes))
    }

    /// Waits while the log is larger than its limit.
    pub async fn wait_for_log_space(&self) {
        self.writer.health().wait_for_log_space().await;
    }

    /// Whether new entries wait for the log to shrink.
    pub fn is_oversized(&self) -> bool {
        self.wait_for_log_space().now_or_never().is_none()
    }

    /// Total size of all entries that were loaded or appended, in bytes. Never decreases.
    pub fn appended(&self) -> u64 {
        self.lock().appended
    }

    /// Total size of the entries that were appended since the start, in bytes.
    pub fn written(&self) -> u64 {
        let cache = self.lock();
        cache.appended - cache.loaded
    }

    /// The memory that the entries take, in bytes.
    pub fn cached(&self) -> u64 {
        self.lock().bytes
    }

    /// Whether this node has ever taken part in the group.
    pub fn is_used(&self) -> bool {
        let cache = self.lock();
        cache.vote.is_some() || cache.purged.is_some() || !cache.entries.is_empty()
    }

    /// Waits until everything that was submitted before this call is durable. Writes nothing
    /// itself.
    pub async fn barrier(&self) -> io::Result<()> {
        self.write_durably(Vec::new()).await
    }

    /// Durably announces a snapshot of the leader that replaces all entries up to `last`
    /// (`safety.md` 28).
    pub async fn announce_snapshot(&self, last: Option<LogId>) -> io::Result<()> {
        let Some(id) = last else { return Ok(()) };
        let rec = self.meta(SLOT_INSTALL, &id)?;
        self.write_durably(vec![rec]).await?;
        self.lock().announced = last;
        Ok(())
    }

    async fn write_durably(&self, records: Vec<WalRecord>) -> io::Result<()> {
        let (tx, rx) = oneshot::channel();
        self.writer.submit(self.group, records, WriteCallback::Reply(tx))?;
        rx.await.map_err(|_| stopped())?
    }

    /// Verifies at startup that this log could have led to the state on disk (`safety.md` 28).
    /// Checkpoints and local snapshots never contain entries that are not durable in the log. If
    /// one is beyond the end of the log, the log has lost entries. The only exception is an
    /// announced snapshot of the leader.
    pub fn verify_state(&self, state: Option<LogId>) -> Result<(), RaftStartError> {
        let mut cache = self.lock();
        cache.committed_at_start = cache.last_committed().max(state);
        let last = cache.last();
        let refuse =
            |reason: String| Err(RaftStartError::LogBehindState { group: self.group, reason });
        let shown =
            |id: Option<LogId>| id.map_or("nothing".into(), |id| format!("entry {}", id.index + 1));
        if let Some(at) = state {
            if last.is_none_or(|l| l.index < at.index) && cache.announced != state {
                return refuse(format!(
                    "the state on disk is at {}, but the log ends with {}",
                    shown(state),
                    shown(last)
                ));
            }
            if let Some(entry) = cache.entries.get(&at.index).filter(|e| e.log_id != at) {
                return refuse(format!(
                    "the state on disk is at {} of term {}, but the log has that of term {}",
                    shown(state),
                    at.leader_id.term,
                    entry.log_id.leader_id.term
                ));
            }
        }
        if cache.purged.map(|p| p.index) > state.map(|s| s.index) {
            return Err(RaftStartError::Snapshot {
                group: self.group,
                reason: format!(
                    "the log begins after {}, but the newest state on disk is at {}",
                    shown(cache.purged),
                    shown(state)
                ),
            });
        }
        Ok(())
    }

    // The cache is consistent after every statement, so a panic elsewhere does not corrupt it.
    fn lock(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn meta<T: serde::Serialize>(&self, slot: u8, value: &T) -> io::Result<WalRecord> {
        Ok(WalRecord::Meta { group: self.group, slot, body: encode(value)? })
    }

    /// Adds the committed position to a write that happens anyway. It only shortens the replay
    /// after a restart.
    fn with_committed(&self, cache: &mut Cache, records: &mut Vec<WalRecord>) -> io::Result<()> {
        if cache.committed != cache.committed_submitted {
            if let Some(committed) = &cache.committed {
                records.push(self.meta(SLOT_COMMITTED, committed)?);
            }
            cache.committed_submitted = cache.committed;
        }
        Ok(())
    }
}

impl RaftLogReader<TypeConfig> for GroupLogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let from = match range.start_bound() {
            Bound::Included(i) => *i,
            Bound::Excluded(i) => *i + 1,
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(i) => i.saturating_add(1),
            Bound::Excluded(i) => *i,
            Bound::Unbounded => u64::MAX,
        };
        if from >= to {
            return Ok(Vec::new());
        }
        Ok(self.lock().entries.range(from..to).map(|(_, e)| e.clone()).collect())
    }

    /// Returns the entries for one message to a follower.
    async fn limited_get_log_entries(&mut self, from: u64, to: u64) -> io::Result<Vec<Entry>> {
        let mut bytes = 0;
        let cache = self.lock();
        let entries = cache.entries.range(from..to).map(|(_, entry)| entry);
        Ok(entries
            .take_while(|entry| {
                let fits = bytes < MESSAGE_BYTES;
                bytes += payload_size(entry);
                fits
            })
            .cloned()
            .collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.lock().vote)
    }
}

impl RaftLogStorage<TypeConfig> for GroupLogStore {
    type LogReader = GroupLogStore;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let cache = self.lock();
        Ok(LogState { last_purged_log_id: cache.purged, last_log_id: cache.last() })
    }

    async fn get_log_reader(&mut self) -> GroupLogStore {
        self.clone()
    }

    /// Returns after the vote is durable, because a vote is a promise.
    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let (tx, rx) = oneshot::channel();
        {
            let mut cache = self.lock();
            let mut records = vec![self.meta(SLOT_VOTE, vote)?];
            self.with_committed(&mut cache, &mut records)?;
            cache.vote = Some(*vote);
            self.writer.submit(self.group, records, WriteCallback::Reply(tx))?;
        }
        rx.await.map_err(|_| stopped())??;
        self.leader_contact.record_vote(tokio::time::Instant::now());
        crate::failpoint!("vote durable, not answered", self.group);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.lock().committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut cache = self.lock();
        let offset = cache.offset();
        let mut records = Vec::new();
        for entry in entries {
            // Tells the write-ahead log that the entries before the first one never existed.
            // openraft starts at 0 or purges first; only its test suite starts in the middle.
            if cache.entries.is_empty() && cache.purged.is_none() && entry.log_id.index > 0 {
                records.push(WalRecord::Purge {
                    group: self.group,
                    upto: entry.log_id.index + offset,
                });
            }
            let body = encode(&entry)?;
            cache.appended += body.len() as u64;
            records.push(WalRecord::Entry {
                group: self.group,
                index: entry.log_id.index + 1 + offset,
                body,
            });
            cache.insert(entry);
        }
        self.with_committed(&mut cache, &mut records)?;
        // Submitted under the lock, so that records have the same order as changes in memory.
        self.writer.submit(self.group, records, WriteCallback::Append(callback))
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let mut cache = self.lock();
        let keep = last.map_or(0, |l| l.index + 1);
        if !cache.remove(keep..) {
            return Ok(());
        }
        self.writer.submit(
            self.group,
            vec![WalRecord::TruncateAfter { group: self.group, after: keep + cache.offset() }],
            WriteCallback::Ignore,
        )
    }

    /// Called only after the snapshot that replaces these entries is durable.
    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        crate::failpoint!("log about to be purged", self.group);
        let mut cache = self.lock();
        cache.remove(..=upto.index);
        cache.purged = cache.purged.max(Some(upto));
        let mut records = vec![
            self.meta(SLOT_PURGED, &cache.purged.unwrap_or(upto))?,
            WalRecord::Purge { group: self.group, upto: upto.index + 1 + cache.offset() },
        ];
        self.with_committed(&mut cache, &mut records)?;
        self.writer.submit(self.group, records, WriteCallback::Ignore)
    }
}

#[cfg(all(test, not(madsim)))]
mod tests;
