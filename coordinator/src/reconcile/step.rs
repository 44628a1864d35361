//! What the reconciliation of HTTP members and of Kafka members has in common.

use crate::{
    draft::Draft,
    records::{Reconciled, Record},
    types::{history_kind::HistoryKind, ids::*, state::*},
};

/// The part of a member's target that it can have now, in order.
pub struct ReachableTarget<'a>(Vec<&'a Partition>);

impl<'a> ReachableTarget<'a> {
    /// The member's target, without partitions of topics that it no longer subscribes to, without
    /// partitions that no longer exist, and without those that it has just given up. A key outside
    /// its pools stays until it is handed over, but is never granted (`safety.md` 51).
    pub fn of(group: &'a Group, id: &MemberId, member: &Member) -> Self {
        Self::among(group, member, group.target.get(id).into_iter().flatten())
    }
    /// The same for a sorted part of the member's target.
    pub fn among(
        group: &'a Group,
        member: &Member,
        targeted: impl Iterator<Item = &'a Partition>,
    ) -> Self {
        let mut topic: Option<(&'a TopicName, i32)> = None;
        let exists = |p: &&'a Partition| {
            // The target is sorted, so each topic is looked up once.
            let (_, partitions) = match topic {
                Some(same) if *same.0 == p.topic => same,
                _ => *topic.insert((&p.topic, usable_partitions(group, member, &p.topic))),
            };
            let exists = match group.keys.is_some() && p.topic.is_keys() {
                true => partitions > 0 && group.is_assignable(p),
                false => p.partition < partitions,
            };
            let is_barred =
                group.is_foreign(&member.profile, p) && !member.assigned.contains_key(p);
            exists && !is_barred && !group.awaits_other_owner(member, p)
        };
        Self(targeted.filter(exists).collect())
    }
    pub fn iter(&self) -> impl Iterator<Item = &'a Partition> {
        self.0.iter().copied()
    }
}

/// Tells whether a sorted sequence has a partition. The partitions must be asked for in ascending
/// order: a large sequence is then read once instead of searched for each of them.
pub fn contains_in_order<'a>(
    sorted: impl Iterator<Item = &'a Partition>,
) -> impl FnMut(&Partition) -> bool {
    let mut sorted = sorted.peekable();
    move |p| {
        while sorted.next_if(|x| *x < p).is_some() {}
        sorted.peek().is_some_and(|x| *x == p)
    }
}

/// The number of partitions of a topic that the member can have. 0 if it does not subscribe to the
/// topic, or if the target was computed for an earlier topic of this name.
fn usable_partitions(group: &Group, member: &Member, topic: &TopicName) -> i32 {
    let target_id = group.target_topics.get(topic).map(|t| t.id);
    let current = group.topics.get(topic).filter(|t| target_id == Some(t.id));
    current.filter(|_| group.subscribes(member, topic)).map_or(0, |t| t.partitions)
}

/// A step that changes nothing.
pub fn unchanged_step(id: &MemberId, member: &Member) -> Reconciled {
    Reconciled {
        member: id.clone(),
        epoch: member.epoch,
        previous_epoch: member.previous_epoch,
        state: member.state,
        revision: member.assignment_revision,
        released: Vec::new(),
        revoked: Vec::new(),
        granted: Vec::new(),
        standby: None,
    }
}

/// Records a step, also in the history.
pub fn record_step(draft: &mut Draft, id: &MemberId, step: Reconciled) {
    let has_moves = !step.granted.is_empty() || !step.released.is_empty();
    let revoked = step.revoked.len();
    let largest = revoked.max(step.released.len()).max(step.granted.len());
    draft.unfinished |= largest >= draft.context.step_max;
    draft.add_record(Record::Reconciled(Box::new(step)));
    if revoked > 0 {
        let partitions = if revoked == 1 { "partition is" } else { "partitions are" };
        let cause = format!("{revoked} {partitions} revoked from {id}");
        draft.add_history(HistoryKind::Revoking, cause, Some(id));
    }
    if has_moves {
        draft.add_history(HistoryKind::Moved, format!("{id} moved towards the target"), Some(id));
    }
}
