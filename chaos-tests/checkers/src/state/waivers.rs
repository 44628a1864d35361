//! The grants that are exempt from `one-believer`, because the manual admits a second owner
//! ("Exemptions" in `docs/internals/invariants.md`).

use super::StateChecker;
use crate::{CheckResult, GroupPartition, belief};
use baton_coordinator::{
    records::{Batch, Record},
    types::{ids::*, state::Group},
};
use std::collections::BTreeSet;

/// The tokens and names of two believers.
type Pair = [(u64, String); 2];

#[derive(Default)]
pub(super) struct Waivers {
    /// A token identifies its grant.
    tokens: BTreeSet<u64>,
    late_joins: BTreeSet<(GroupId, Incarnation)>,
    /// The pairs of believers that have shared a partition under some exemption.
    overlaps: BTreeSet<(GroupPartition, Pair)>,
}

/// A process that thinks it owns a partition.
pub struct Believer<'a> {
    pub group: &'a GroupId,
    pub partition: &'a Partition,
    /// 0 for a Kafka client.
    pub token: u64,
    pub name: &'a str,
    /// The caller knows a reason why the guarantee does not cover it.
    pub is_exempt: bool,
}

impl StateChecker {
    /// Records a dead process whose first join arrives only now (`safety.md` 6).
    pub fn note_late_join(&mut self, group: &GroupId, incarnation: Incarnation) {
        self.waivers.late_joins.insert((group.clone(), incarnation));
    }

    pub(super) fn is_waived(&self, token: u64) -> bool {
        self.waivers.tokens.contains(&token)
    }

    pub fn waived_overlaps(&self) -> u64 {
        self.waivers.overlaps.len() as u64
    }

    /// Waives what a record frees early: by a forced deletion, a takeover or a late join. `g` is the
    /// group before the record.
    pub(super) fn waive(&mut self, b: &Batch, r: &Record, g: &Group, force: bool) {
        let is_late = |r: &Record| {
            let incarnation = match r {
                Record::Joined(j) => j.incarnation,
                Record::Replaced(x) => x.incarnation,
                _ => return false,
            };
            self.waivers.late_joins.contains(&(b.group.clone(), incarnation))
        };
        let is_taken_over = |member: &MemberId| {
            let names_it = |r: &Record| {
                let Record::History(h) = r else { return false };
                h.kind.as_str() == "takeover" && h.member.as_ref() == Some(member)
            };
            g.config.takeover_timeout_ms > 0 && b.records.iter().any(names_it)
        };
        let has_late_join = || b.records.iter().any(is_late);
        let owned_by = |member: &MemberId| {
            g.owners.iter().filter(|(_, o)| o.member == *member).map(|(p, _)| p).collect()
        };
        let freed: BTreeSet<&Partition> = match r {
            Record::Deleted if force => g.holds.keys().collect(),
            Record::Removed { member, .. } if is_taken_over(member) || has_late_join() => {
                owned_by(member)
            }
            Record::HoldReleased { partition, .. } if has_late_join() => [partition].into(),
            Record::Joined(j) if is_late(r) => owned_by(&j.member),
            Record::Replaced(x) if is_late(r) => owned_by(&x.old),
            _ => return,
        };
        // The owner may still use an earlier token of a partition that was given back to it.
        let is_freed = |(token, group, p): &&(u64, GroupId, Partition)| {
            *group == b.group
                && freed.contains(p)
                && g.owners.get(p).is_some_and(|o| *token <= o.token.0)
        };
        self.waivers.tokens.extend(self.granted.iter().filter(is_freed).map(|(token, ..)| *token));
    }

    /// Checks that no two processes believe that they own the same partition, and counts the
    /// overlaps that are waived.
    pub fn check_believers<'a>(
        &mut self,
        now: u64,
        believers: impl Iterator<Item = Believer<'a>>,
    ) -> CheckResult {
        let (mut covered, mut exempt) = (Vec::new(), Vec::new());
        for b in believers {
            let all =
                if b.is_exempt || self.is_waived(b.token) { &mut exempt } else { &mut covered };
            all.push(((b.group, self.keys.resource(b.partition, b.token)), b.token, b.name));
        }
        while let Some(one @ ((group, p), ..)) = exempt.pop() {
            for other in covered.iter().chain(&exempt).filter(|other| other.0 == one.0) {
                let mut pair = [&one, other].map(|(_, token, name)| (*token, name.to_string()));
                pair.sort();
                self.waivers.overlaps.insert(((group.clone(), p.clone()), pair));
            }
        }
        belief::check_single_believer(now, covered.into_iter())
    }
}
