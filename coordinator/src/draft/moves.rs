//! Derives the history's moves from the records that change owners, so that no decision omits one.

use crate::{
    records::{ClassicRecord, Record},
    types::{history::Moved, ids::*, state::Group},
};
use std::collections::BTreeSet;

/// The maximum number of moves that the history lists for one cause. It bounds the log entry.
const LISTED_MAX: usize = 25_000;

/// Moves that wait for the history record with their cause.
#[derive(Default)]
pub struct Moves {
    pub listed: Vec<Moved>,
    pub count: usize,
    /// Key changes do not explain all moves and revocations.
    pub has_other_cause: bool,
}

impl Moves {
    /// Adds the moves of a record. `group` is the group before it.
    pub fn add(&mut self, group: &Group, record: &Record) {
        let key_history = group.history.keys.as_ref();
        let has_other_cause = |p: &Partition| key_history.is_none_or(|h| !h.explains(group, p));
        let mut add = |p: &Partition, from: Option<&MemberId>, to: Option<&MemberId>| {
            self.count += 1;
            self.has_other_cause = self.has_other_cause || has_other_cause(p);
            if self.count <= LISTED_MAX {
                self.listed.push(Moved::new(group, p, from, to));
            }
        };
        let owner = |p: &Partition| group.owners.get(p).map(|o| &o.member);
        let mut free = |p: &Partition| add(p, owner(p), None);
        match record {
            Record::Joined(j) => j.freed.iter().for_each(free),
            Record::Removed { freed, .. } => freed.iter().for_each(free),
            Record::HoldReleased { partition, .. } => free(partition),
            Record::StaticMemberLeft { member } => {
                group.members.get(member).iter().flat_map(|m| m.pending.keys()).for_each(free)
            }
            Record::Reconciled(r) => {
                let granted: BTreeSet<&Partition> = r.granted.iter().map(|(p, _)| p).collect();
                r.released.iter().filter(|p| !granted.contains(p)).for_each(free);
                granted.into_iter().for_each(|p| add(p, owner(p), Some(&r.member)));
                self.has_other_cause |= r.revoked.iter().any(has_other_cause);
            }
            Record::Replaced(r) if r.old != r.new => {
                r.tokens.iter().for_each(|(p, _)| add(p, Some(&r.old), Some(&r.new)))
            }
            // The members keep their partitions, which the history has not known so far.
            Record::Classic(c) => {
                let ClassicRecord::Upgraded { members, .. } = &**c else { return };
                for m in members {
                    m.assigned.iter().for_each(|(p, ..)| add(p, Some(&m.member), Some(&m.member)));
                }
            }
            Record::Deleted => *self = Moves::default(),
            _ => {}
        }
    }
}
