//! Removal of a group's data from a node that has left the group (`safety.md` 33).
//!
//! The removal is announced in the log first, so that an interrupted one continues at the next
//! start. Then the snapshot and the checkpoint are deleted, and the log last. The vote stays, and so
//! does the announcement, which explains a checkpoint that returns after a power loss.

use std::collections::BTreeMap;
use std::io;

use baton_storage::wal::{GroupLog, WalRecord};
use tokio::sync::oneshot;

use super::GroupLogStore;
use crate::ids::GroupNo;
use crate::log_slots::{
    Removal, SLOT_COMMITTED, SLOT_INSTALL, SLOT_PURGED, SLOT_REMOVAL, SLOT_VOTE,
};
use crate::log_writer::{LogWriter, WriteCallback, stopped};
use crate::types::{LogId, encode};

impl Removal {
    /// Adds the entries up to `last` to those of an `earlier` removal, and deletes nothing.
    pub(super) fn completed(earlier: Option<Removal>, last: LogId) -> Removal {
        let earlier = earlier.unwrap_or(Removal { offset: 0, last: None, done: true });
        Removal { last: earlier.last.max(Some(last)), ..earlier }
    }

    /// The removal that a stored log announces, if it is not complete.
    pub fn pending(log: &GroupLog) -> io::Result<Option<Removal>> {
        Ok(Removal::of(&log.meta)?.filter(|removal| !removal.done))
    }

    /// Removes the log, after everything else is removed. Returns what is left.
    pub async fn finish(
        self,
        group: GroupNo,
        vote: Option<Vec<u8>>,
        writer: &LogWriter,
    ) -> io::Result<GroupLog> {
        let done = encode(&Removal { done: true, ..self })?;
        let meta = |slot, body| WalRecord::Meta { group, slot, body };
        let mut records = vec![WalRecord::Purge { group, upto: self.offset }];
        records.extend([SLOT_PURGED, SLOT_COMMITTED, SLOT_INSTALL].map(|s| meta(s, Vec::new())));
        // Last: if a crash keeps only a part of these records, the removal is still pending.
        records.push(meta(SLOT_REMOVAL, done.clone()));
        let (tx, rx) = oneshot::channel();
        writer.submit(group, records, WriteCallback::Reply(tx))?;
        rx.await.map_err(|_| stopped())??;
        let vote = vote.map(|vote| (SLOT_VOTE, vote));
        Ok(GroupLog {
            purged: self.offset,
            last: self.offset,
            entries: BTreeMap::new(),
            meta: vote.into_iter().chain([(SLOT_REMOVAL, done)]).collect(),
        })
    }
}

impl GroupLogStore {
    /// Announces the removal of all data, after the group has stopped. Returns the log with which
    /// the group starts again.
    pub async fn announce_removal(&self) -> io::Result<GroupLog> {
        let (vote, removal) = {
            let cache = self.lock();
            let offset = cache.offset() + cache.last().map_or(0, |last| last.index + 1);
            // A snapshot may be installed although the log has not been purged up to it.
            let last = cache.last().max(cache.announced);
            let last = last.max(cache.removal.and_then(|earlier| earlier.last));
            (cache.vote, Removal { offset, last, done: false })
        };
        self.write_durably(vec![self.meta(SLOT_REMOVAL, &removal)?]).await?;
        let mut meta = BTreeMap::from([(SLOT_REMOVAL, encode(&removal)?)]);
        if let Some(vote) = vote {
            meta.insert(SLOT_VOTE, encode(&vote)?);
        }
        Ok(GroupLog { last: removal.offset, meta, ..GroupLog::default() })
    }

    pub fn has_entries(&self) -> bool {
        self.lock().last().is_some()
    }

    /// Whether this node has removed an entry, and has not received it again.
    pub fn has_removed(&self, id: LogId) -> bool {
        let cache = self.lock();
        cache.last() < Some(id) && cache.removal.is_some_and(|removal| Some(id) <= removal.last)
    }

    /// Whether entries were removed that this node has not received again. It may have acknowledged
    /// them, so it must not take part in elections.
    pub fn lacks_removed_entries(&self) -> bool {
        let cache = self.lock();
        cache.removal.is_some_and(|removal| cache.last() < removal.last)
    }
}
