//! A member that applies differences arrives at the server's assignment (`safety.md` 55).

use super::StateChecker;
use crate::{CheckResult, violation};
use baton_coordinator::types::{ids::*, partition_map::PartitionMap, state::*};
use std::collections::BTreeMap;

/// What a member knows of its grants: their tokens and values.
pub type KnownGrants = BTreeMap<Partition, (FencingToken, Option<KeyValue>)>;

/// The grants at each assignment revision. No two members share one.
#[derive(Default)]
pub(super) struct AssignmentChecker(BTreeMap<AssignmentRevision, PartitionMap<Grant>>);

impl AssignmentChecker {
    /// `g` is the group after a record.
    pub(super) fn follow_record(&mut self, g: &Group) {
        for m in g.members.values().filter(|m| m.has_lease()) {
            self.0.entry(m.assignment_revision).or_insert_with(|| m.assigned.clone());
        }
    }
}

impl StateChecker {
    /// Checks what a member has derived from a response, before it compares the count.
    pub fn check_same_assignment(
        &self,
        who: &str,
        revision: AssignmentRevision,
        known: &KnownGrants,
    ) -> CheckResult {
        let real = self.assignments.0.get(&revision).into_iter().flat_map(PartitionMap::iter);
        let real = Vec::from_iter(real.map(|(p, grant)| (p, grant.token)));
        let has_values =
            known.values().all(|(token, value)| self.key_options.is_value(token, value));
        if has_values && real.iter().copied().eq(known.iter().map(|(p, (token, _))| (p, *token))) {
            return Ok(());
        }
        let text = format!("{who} has {known:?} at revision {}, not {real:?}", revision.0);
        violation("same-assignment", text)
    }
}
