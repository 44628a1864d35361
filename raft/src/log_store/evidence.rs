//! What a log proves about rewound disks (`safety.md` 26). openraft assumes that no log ever loses
//! a durable entry, and does not check it.

use super::{Cache, GroupLogStore};
use crate::types::{LogId, Vote};

impl Cache {
    /// The newest entry that is known to be committed.
    pub(super) fn last_committed(&self) -> Option<LogId> {
        self.committed.max(self.purged).max(self.committed_at_start)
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

    pub fn committed_at_start(&self) -> Option<LogId> {
        self.lock().committed_at_start
    }

    /// Whether another node has led the term of `leader`, which takes a forgotten vote.
    pub fn knows_rival_of(&self, leader: Vote) -> bool {
        self.lock().vote.is_some_and(|own| own.committed && own.partial_cmp(&leader).is_none())
    }

    /// Whether an entry that this node had in the term of `leader` is gone, although neither a
    /// later leader nor a removal can have deleted it.
    pub fn has_lost(&self, entry: LogId, leader: Vote) -> bool {
        let cache = self.lock();
        let removed = cache.removal.and_then(|removal| removal.last);
        cache.vote.is_none_or(|own| own.leader_id.term <= leader.leader_id.term)
            && cache.last().max(removed) < Some(entry)
    }
}
