//! Repairs a log at startup, if its metadata is ahead of its entries.

use std::io;

use baton_storage::wal::WalRecord;
use openraft::vote::RaftLeaderId;

use super::{Cache, GroupLogStore};
use crate::ids::NodeId;
use crate::log_slots::{Removal, SLOT_COMMITTED, SLOT_PURGED, SLOT_REMOVAL, SLOT_VOTE};
use crate::types::{LogId, Vote};

impl Cache {
    /// The committed position, if neither the log nor `state` contains it.
    fn missing_commit(&self, state: Option<LogId>) -> Option<LogId> {
        let is_stored = |id: &LogId| self.entries.get(&id.index).is_some_and(|e| e.log_id == *id);
        self.committed.filter(|id| Some(*id) > state && !is_stored(id))
    }
}

impl GroupLogStore {
    /// Makes the log of `node` one that openraft can start with. `state` is the last entry in the
    /// checkpoint or the snapshot.
    pub async fn repair(&self, node: NodeId, state: Option<LogId>) -> io::Result<()> {
        let mut records = Vec::from_iter(self.finish_installation(state)?);
        records.extend(self.finish_purge());
        records.extend(self.note_missing_entries(node, state)?);
        if records.is_empty() { Ok(()) } else { self.write_durably(records).await }
    }

    /// Begins the purge of a log that ends before the leader's snapshot (`safety.md` 28). openraft
    /// would keep that log if its last entry has a later term than the snapshot.
    fn finish_installation(&self, state: Option<LogId>) -> io::Result<Option<WalRecord>> {
        let mut cache = self.lock();
        let is_beyond_log = |id: &LogId| cache.last().is_none_or(|last| last.index < id.index);
        let installed = state.filter(|id| cache.announced == state && is_beyond_log(id));
        let Some(installed) = installed else { return Ok(None) };
        cache.purged = Some(installed);
        self.meta(SLOT_PURGED, &installed).map(Some)
    }

    /// A purge has two records, and a crash may keep only the first if they are in different frames.
    fn finish_purge(&self) -> Option<WalRecord> {
        let mut cache = self.lock();
        let purged = cache.purged?;
        let upto = purged.index + 1 + cache.offset();
        cache.remove(..=purged.index);
        (cache.purged_at_start < upto).then_some(WalRecord::Purge { group: self.group, upto })
    }

    /// Up to version 0.5.0, a vote could overtake entries on a full disk (`safety.md` 48). This node
    /// may have acknowledged these entries, so they count as removed: it takes part in no election
    /// until it has them again. Every leader from the term of the vote on has those that were
    /// committed.
    fn note_missing_entries(
        &self,
        node: NodeId,
        state: Option<LogId>,
    ) -> io::Result<Vec<WalRecord>> {
        let mut cache = self.lock();
        let Some(committed) = cache.missing_commit(state) else { return Ok(Vec::new()) };
        #[cfg(madsim)]
        crate::faults::count("log lacks its committed entry");
        tracing::warn!(
            group = self.group,
            entry = committed.index + 1,
            "the log lacks entries that an earlier version could not store on a full disk. This \
             node does not vote until a leader has sent them again. If no leader is elected, start \
             all other nodes, or else restore the cluster from a backup"
        );
        let term = cache.vote.map_or(0, |vote| vote.leader_id.term);
        let start_of_term = LogId::new(Vote::new(term, node).leader_id.to_committed(), 0);
        let removal = Removal::completed(cache.removal, committed.max(start_of_term));
        // Deposes a leader that still counts on the acknowledgements.
        let vote = Vote::new(term + 1, node);
        (cache.removal, cache.vote) = (Some(removal), Some(vote));
        // The last entries of the log may be ones that a leader has replaced.
        (cache.committed, cache.committed_submitted) = (None, None);
        Ok(vec![
            self.meta(SLOT_REMOVAL, &removal)?,
            self.meta(SLOT_VOTE, &vote)?,
            // Last: if a crash keeps only a part of these records, the next start repeats them.
            WalRecord::Meta { group: self.group, slot: SLOT_COMMITTED, body: Vec::new() },
        ])
    }
}
