//! The grants that are exempt from `one-believer`, because the manual admits a second owner
//! ("Exemptions" in `docs/internals/invariants.md`).

use super::StateChecker;
use crate::{CheckResult, GroupPartition, belief};
use baton_coordinator::{
    records::{Batch, Record},
    types::{ids::*, state::Group},
};
use std::collections::{BTreeMap, BTreeSet};

/// Why the guarantee does not cover a believer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Waiver {
    /// A Kafka client was removed or replaced, or its group was deleted, and it has not rejoined
    /// yet (`safety.md` 12).
    KafkaRemoved,
    /// A static classic member has missed a rebalance (`safety.md` 12).
    KafkaMissedRebalance,
    /// A Kafka client did not report its grant before its rebalance timeout, or before the topic
    /// was deleted (`safety.md` 46).
    KafkaUnreported,
    /// A member keeps working after its lease has expired. The sink must reject its writes
    /// (`safety.md` 9).
    IgnoredLease,
    /// The same, because the member's clock has stopped.
    StoppedClock,
    /// The member was removed early. I22 checks the removal (`safety.md` 44).
    Takeover,
    /// A forced deletion has released the member's holds (`safety.md` 13).
    ForcedDeletion,
    /// The late join of an unknown, dead process has freed the grant with `predecessor_dead`
    /// (`safety.md` 6).
    LateJoin,
}

impl Waiver {
    /// Completes the sentence "An overlap is waived because …".
    pub fn cause(self) -> &'static str {
        match self {
            Waiver::KafkaRemoved => "a Kafka client was removed, replaced or timed out",
            Waiver::KafkaMissedRebalance => "a static Kafka client missed a rebalance",
            Waiver::KafkaUnreported => "a Kafka client did not report its grant in time",
            Waiver::IgnoredLease => "a worker ignored the expiry of its lease",
            Waiver::StoppedClock => "a worker's clock had stopped",
            Waiver::Takeover => "quick takeover removed a running worker",
            Waiver::ForcedDeletion => "a forced deletion released a hold",
            Waiver::LateJoin => "a join with predecessor_dead arrived late",
        }
    }

    /// Whether the believer is a Kafka client, which has no fence.
    pub fn is_for_kafka(self) -> bool {
        matches!(
            self,
            Waiver::KafkaRemoved | Waiver::KafkaMissedRebalance | Waiver::KafkaUnreported
        )
    }
}

/// The tokens and names of two believers.
type Pair = [(u64, String); 2];

#[derive(Default)]
pub(super) struct Waivers {
    /// Nothing is waived.
    is_strict: bool,
    /// A token identifies its grant.
    tokens: BTreeMap<u64, Waiver>,
    late_joins: BTreeSet<(GroupId, Incarnation)>,
    /// The pairs of believers that have shared a partition under some exemption.
    overlaps: BTreeMap<(GroupPartition, Pair), Waiver>,
}

/// A process that thinks it owns a partition.
pub struct Believer<'a> {
    pub group: &'a GroupId,
    pub partition: &'a Partition,
    /// 0 for a Kafka client.
    pub token: u64,
    pub name: &'a str,
    /// A reason that only the caller knows.
    pub waiver: Option<Waiver>,
}

impl StateChecker {
    /// Records a dead process whose first join arrives only now (`safety.md` 6).
    pub fn note_late_join(&mut self, group: &GroupId, incarnation: Incarnation) {
        self.waivers.late_joins.insert((group.clone(), incarnation));
    }

    /// Turns every exemption off, so that any second owner is a violation.
    pub fn waive_nothing(&mut self) {
        self.waivers.is_strict = true;
    }

    /// Why the guarantee does not cover a grant: for the caller's reason, or because of a record.
    pub(super) fn waiver(&self, token: u64, known: Option<Waiver>) -> Option<Waiver> {
        let waiver = known.or_else(|| self.waivers.tokens.get(&token).copied());
        waiver.filter(|_| !self.waivers.is_strict)
    }

    /// The cause of each overlap that was waived.
    pub fn waived_overlaps(&self) -> impl Iterator<Item = Waiver> {
        self.waivers.overlaps.values().copied()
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
        let (waiver, freed): (Waiver, BTreeSet<&Partition>) = match r {
            Record::Deleted if force => (Waiver::ForcedDeletion, g.holds.keys().collect()),
            Record::Removed { member, .. } if is_taken_over(member) => {
                (Waiver::Takeover, owned_by(member))
            }
            Record::Removed { member, .. } if has_late_join() => {
                (Waiver::LateJoin, owned_by(member))
            }
            Record::HoldReleased { partition, .. } if has_late_join() => {
                (Waiver::LateJoin, [partition].into())
            }
            Record::Joined(j) if is_late(r) => (Waiver::LateJoin, owned_by(&j.member)),
            Record::Replaced(x) if is_late(r) => (Waiver::LateJoin, owned_by(&x.old)),
            _ => return,
        };
        // The owner may still use an earlier token of a partition that was given back to it.
        let is_freed = |(token, group, p): &&(u64, GroupId, Partition)| {
            *group == b.group
                && freed.contains(p)
                && g.owners.get(p).is_some_and(|o| *token <= o.token.0)
        };
        for (token, ..) in self.granted.iter().filter(is_freed) {
            self.waivers.tokens.entry(*token).or_insert(waiver);
        }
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
            let belief = ((b.group, self.keys.resource(b.partition, b.token)), b.token, b.name);
            match self.waiver(b.token, b.waiver) {
                Some(waiver) => exempt.push((belief, waiver)),
                None => covered.push(belief),
            }
        }
        while let Some((one @ ((group, p), ..), waiver)) = exempt.pop() {
            let others = covered.iter().chain(exempt.iter().map(|(belief, _)| belief));
            for other in others.filter(|other| other.0 == one.0) {
                let mut pair = [&one, other].map(|(_, token, name)| (*token, name.to_string()));
                pair.sort();
                self.waivers.overlaps.entry(((group.clone(), p.clone()), pair)).or_insert(waiver);
            }
        }
        belief::check_single_believer(now, covered.into_iter())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks two believers of one partition, of which the first ignores its lease.
    fn check_overlap(checker: &mut StateChecker) -> CheckResult {
        let (group, partition) = (&GroupId::from("g"), &Partition::new(TopicName::from("t"), 0));
        let believers = [(1, "a", Some(Waiver::IgnoredLease)), (2, "b", None)]
            .map(|(token, name, waiver)| Believer { group, partition, token, name, waiver });
        checker.check_believers(0, believers.into_iter())
    }

    #[test]
    fn a_waived_overlap_is_counted_once_with_its_cause() {
        let mut checker = StateChecker::default();
        assert_eq!(check_overlap(&mut checker), Ok(()));
        assert_eq!(check_overlap(&mut checker), Ok(()));
        assert_eq!(Vec::from_iter(checker.waived_overlaps()), [Waiver::IgnoredLease]);
    }

    #[test]
    fn a_strict_checker_waives_nothing() {
        let mut checker = StateChecker::default();
        checker.waive_nothing();
        assert!(check_overlap(&mut checker).is_err_and(|why| why.invariant == "one-believer"));

        let partition = (GroupId::from("g"), Partition::new(TopicName::from("t"), 0));
        assert_eq!(checker.check_write(&partition, 2, None, "b"), Ok(true));
        let stale = checker.check_write(&partition, 1, Some(Waiver::IgnoredLease), "a");
        assert!(stale.is_err_and(|why| why.invariant == "fencing"));
    }
}
