//! What a log proves about rewound disks (`safety.md` 26). openraft assumes that no log ever loses
//! a durable entry, and does not check it.

use openraft::EntryPayload;

use super::{Cache, GroupLogStore};
use crate::ids::NodeId;
use crate::types::{LogId, Vote};

/// The length of a sample. The last few entries may have no payload.
const SAMPLE_ENTRIES: usize = 8;

/// Committed entries, each with the CRC-32C of its payload if that is known.
pub type Sample = Vec<(LogId, Option<u32>)>;

impl Cache {
    /// The newest entry that is known to be committed.
    pub(super) fn last_committed(&self) -> Option<LogId> {
        self.committed.max(self.purged).max(self.committed_at_start)
    }

    /// Removed entries count as present.
    fn ends_before(&self, id: LogId) -> bool {
        self.last().max(self.removal.and_then(|removal| removal.last)) < Some(id)
    }

    fn checksum(&self, id: LogId) -> Option<u32> {
        match &self.entries.get(&id.index).filter(|entry| entry.log_id == id)?.payload {
            EntryPayload::Normal(payload) => Some(crc32c::crc32c(&payload.bytes)),
            EntryPayload::Blank | EntryPayload::Membership(_) => Some(0),
        }
    }

    /// Whether no log can contain both `theirs` and the committed entries of this one.
    fn contradicts(&self, theirs: LogId) -> bool {
        let Some(committed) = self.last_committed() else { return false };
        let term_at = |index| self.entries.get(&index).map(|entry| entry.log_id.leader_id.term);
        // While a snapshot is being installed, the entries before it may be uncommitted ones.
        if theirs.index <= committed.index
            && term_at(committed.index) == Some(committed.leader_id.term)
            && let Some(term) = term_at(theirs.index)
        {
            return term != theirs.leader_id.term;
        }
        // Terms never decrease along a log.
        self.purged.into_iter().chain([committed]).any(|own| {
            let terms = theirs.leader_id.term.cmp(&own.leader_id.term);
            terms.is_ne() && terms != theirs.index.cmp(&own.index)
        })
    }
}

impl GroupLogStore {
    /// The first of these entries that contradicts a committed entry of this log.
    pub fn first_contradiction(&self, ids: impl IntoIterator<Item = LogId>) -> Option<LogId> {
        let cache = self.lock();
        ids.into_iter().find(|id| cache.contradicts(*id))
    }

    /// The last committed entries, for a peer to compare with its log.
    pub fn sample(&self) -> Sample {
        let cache = self.lock();
        let Some(last) = cache.last_committed() else { return Sample::new() };
        if cache.checksum(last).is_none() {
            return vec![(last, None)];
        }
        let entries = cache.entries.range(..=last.index).rev().take(SAMPLE_ENTRIES);
        entries.map(|(_, entry)| (entry.log_id, cache.checksum(entry.log_id))).collect()
    }

    /// The first of a peer's committed entries that this log of `node` can never contain: it has
    /// another one, or `node` leads that entry's term and has not written it.
    pub fn first_excluded(&self, node: NodeId, sample: Sample) -> Option<LogId> {
        let cache = self.lock();
        let is_excluded = |(id, checksum): &(LogId, Option<u32>)| {
            let leads = cache.vote == Some(Vote::new_committed(id.leader_id.term, node));
            cache.contradicts(*id)
                || cache.checksum(*id).zip(*checksum).is_some_and(|(own, theirs)| own != theirs)
                || leads && cache.ends_before(*id)
        };
        sample.into_iter().find(is_excluded).map(|(id, _)| id)
    }

    pub fn committed_at_start(&self) -> Option<LogId> {
        self.lock().committed_at_start
    }

    /// Whether another node has led the term of `leader`, which takes a forgotten vote.
    pub fn knows_rival_of(&self, leader: Vote) -> bool {
        self.lock().vote.is_some_and(|own| own.committed && own.partial_cmp(&leader).is_none())
    }

    /// Whether an entry that this node has acknowledged to `leader` is gone, although neither a
    /// later leader nor a removal can have deleted it.
    pub fn has_lost(&self, entry: LogId, leader: Vote) -> bool {
        let cache = self.lock();
        cache.vote.is_none_or(|own| own.leader_id.term <= leader.leader_id.term)
            && cache.ends_before(entry)
    }
}
