//! Whether a member may take a partition (`safety.md` 47). `docs/internals/assignors.md` has the
//! order of precedence.

use super::AssignmentInput;
use crate::{
    health::{Checkup, Doubt, Findings, Stall},
    types::{ids::*, state::*},
};
use std::collections::BTreeMap;

/// How well a member suits a partition, the best first. Each is a last resort for those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Access {
    Yes,
    /// The member is broken or on probation, but nobody works on the partition.
    Doubted,
    NoCapacity,
    GivenUp,
    /// The member would fail: it is idle after failures, or it has had its turn.
    LastChoice,
    /// The member is draining, and still has the partition.
    Draining,
    /// The move would stop work that may not start again, or put a failing key in a crash loop.
    Unsafe,
    Never,
}

/// The constraints of one target.
#[derive(Clone)]
pub(super) struct Constraints<'a> {
    pub input: &'a AssignmentInput,
    pub group: &'a Group,
    pub checkup: &'a Checkup,
    pub findings: Findings,
    /// The working partition of each pool that this target moves although starts fail.
    pub probe: BTreeMap<PoolName, Partition>,
    pub keeps_numbers_together: bool,
}

impl AssignmentInput {
    /// Whether a member with `count` partitions may get another one.
    pub(super) fn has_room(&self, member_id: &MemberId, count: usize) -> bool {
        self.maximums.get(member_id).is_none_or(|max| count < *max)
    }

    pub(super) fn subscribes(&self, member_id: &MemberId, partition: &Partition) -> bool {
        self.subscriptions
            .get(member_id)
            .is_some_and(|topics| topics.contains(self.topic_of(partition)))
    }

    /// Whether the member asks for the partition. That is enough to prepare it.
    pub(super) fn accepts(&self, member_id: &MemberId, partition: &Partition) -> bool {
        self.subscribes(member_id, partition)
            && self.given_up.get(member_id).is_none_or(|all| !all.contains(partition))
    }
}

impl<'a> Constraints<'a> {
    /// Whether every result of an assignor satisfies them.
    pub fn are_absent(&self) -> bool {
        self.input.maximums.is_empty()
            && self.input.given_up.is_empty()
            && self.findings == Findings::default()
    }

    /// Whether the member may take the partition, if it has room.
    pub fn access(&self, id: &MemberId, partition: &Partition, has_capacity: bool) -> Access {
        let (g, m) = (self.group, self.group.members.get(id));
        if !self.input.subscribes(id, partition) {
            let has_it = g
                .serving_member(partition)
                .is_some_and(|(o, m)| o == id && g.may_get(m, partition));
            return if has_it { Access::Draining } else { Access::Never };
        }
        let owner = self.owner(partition);
        let doubt = self.findings.doubts.get(id).filter(|_| !is_promised(g, id, partition));
        let is_distrusted = doubt.is_some_and(|doubt| *doubt != Doubt::Failed);
        let is_unsafe = owner.filter(|owner| *owner != id).is_some_and(|owner| {
            is_distrusted
                || doubt.is_some() && !g.members[owner].draining
                // Staging holds back the moves to members that prepare.
                || m.is_some_and(|m| !m.profile.prepares && !self.may_stop(m, partition))
        });
        let would_get_strikes = doubt == Some(&Doubt::Probation)
            && self.failure(partition).is_some_and(|x| x.is_widespread);
        let has_given_up = !self.input.accepts(id, partition) && owner != Some(id);
        // A move that can wait is harmless, and shows when the member has recovered. Once it has
        // begun it continues, or frequent targets would call off every such move.
        let is_arriving = || g.targets(id, partition) && self.failure(partition).is_none();
        let would_fail = owner.is_none() && self.findings.idle.contains(id) && !is_arriving()
            || has_given_up && self.failure(partition).is_some_and(|x| x.has_had_turn(id));
        if is_unsafe || would_get_strikes {
            Access::Unsafe
        } else if would_fail && !m.is_some_and(|m| m.assigned.contains_key(partition)) {
            Access::LastChoice
        } else if has_given_up {
            Access::GivenUp
        } else if !has_capacity {
            Access::NoCapacity
        } else if is_distrusted {
            Access::Doubted
        } else {
            Access::Yes
        }
    }

    /// Whether nothing counts against the member, so that a move for balance may go there.
    pub fn is_trusted(&self, id: &MemberId) -> bool {
        !self.findings.doubts.contains_key(id)
    }

    /// Whether the member, which has `count` partitions, may be a standby for the topic. In a crash
    /// loop, the keys that a member on probation prepares would get strikes.
    pub fn may_stand_by(&self, id: &MemberId, topic: &TopicName, count: usize) -> bool {
        self.group.members.get(id).is_some_and(|m| m.profile.prepares && !m.draining)
            && self.input.subscriptions.get(id).is_some_and(|topics| topics.contains(topic))
            && self.input.has_room(id, count)
            && self.findings.doubts.get(id) != Some(&Doubt::Probation)
    }

    /// Whether a prepared member may work on the partition until its next owner is prepared.
    pub fn may_stand_in(&self, id: &MemberId, partition: &Partition) -> bool {
        self.findings.doubts.get(id) < Some(&Doubt::Broken)
            && self
                .failure(partition)
                .is_none_or(|stall| stall.member != *id && !stall.is_widespread)
    }

    pub fn given_up_until(&self, id: &MemberId, partition: &Partition) -> Option<u64> {
        Some(self.group.members.get(id)?.statements()?.given_up.get(partition)?.until_ms)
    }

    /// The member whose work on the partition is protected.
    pub fn owner(&self, partition: &Partition) -> Option<&'a MemberId> {
        staying_owner(self.group, self.checkup, partition)
    }

    pub fn failure(&self, partition: &Partition) -> Option<&'a Stall> {
        self.checkup.health.stall(self.group, partition).filter(|stall| stall.counts_as_failure())
    }

    /// A Kafka member would never report how the start went.
    fn needs_probe(&self, to: &Member, partition: &Partition) -> bool {
        let is_part = |probe: &Partition| {
            probe.partition == partition.partition
                && (self.keeps_numbers_together || probe == partition)
        };
        let pool = self.group.pool_of(partition);
        self.findings.probes.contains_key(pool)
            && !to.is_kafka()
            && !to.assigned.contains_key(partition)
            && self.owner(partition).is_some()
            && self.failure(partition).is_none()
            && !self.probe.get(pool).is_some_and(is_part)
    }

    fn may_stop(&self, to: &Member, partition: &Partition) -> bool {
        self.findings.probes.get(self.group.pool_of(partition)) != Some(&0)
            || !self.needs_probe(to, partition)
    }

    /// Whether the work on `partition` may stop for a move to this member. If so, the move counts.
    pub fn try_stop(&mut self, to: &Member, partition: &Partition) -> bool {
        let may_stop = self.may_stop(to, partition);
        if may_stop && self.needs_probe(to, partition) {
            let pool = self.group.pool_of(partition);
            self.findings.probes.insert(pool.clone(), 0);
            self.probe.insert(pool.clone(), partition.clone());
        }
        may_stop
    }
}

/// The member that works on the partition, and can continue to do so.
pub fn staying_owner<'a>(
    group: &'a Group,
    checkup: &Checkup,
    partition: &Partition,
) -> Option<&'a MemberId> {
    working_owner(group, checkup, partition).filter(|id| group.members[*id].stays())
}

/// An owner that is loading or failing has no work to protect.
pub fn working_owner<'a>(
    group: &'a Group,
    checkup: &Checkup,
    partition: &Partition,
) -> Option<&'a MemberId> {
    group.working_member(partition).filter(|_| !checkup.is_stalled(group, partition))
}

/// Whether the member has the partition, returns to it as a static member, or prepares it for an
/// owner that is shutting down and has no time for a second preparation.
fn is_promised(group: &Group, id: &MemberId, partition: &Partition) -> bool {
    let member = &group.members[id];
    member.assigned.contains_key(partition)
        || member.instance_id.is_some()
            && group.targets(id, partition)
            && !group.owners.contains_key(partition)
        || member.upcoming.moves.contains_key(partition)
            && group.serving_member(partition).is_none_or(|(_, o)| !o.stays())
}
