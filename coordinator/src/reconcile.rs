//! Reconciliation: moves one member one step towards its target, at its own heartbeat (KIP-848).
//!
//! Revoke before assign is enforced in two places:
//!
//! 1. [`confirmed_revocations`] decides which revocations a heartbeat confirms.
//! 2. [`reconcile`] grants a partition only if the owner map has no entry for it.
//!
//! Let T be the member's target among the topics that it subscribes to, and A its assigned
//! partitions. A step revokes A − T. When nothing is left to revoke, a step grants the partitions
//! of T − A that are free. While some of them are not, the member is in state
//! `UnreleasedPartitions`.

mod consumer;
pub mod reports;
mod step;

pub use consumer::{ReportedPartitions, reconcile_consumer};
pub use step::{record_step, unchanged_step};

use crate::{
    command::Heartbeat,
    draft::Draft,
    records::Reconciled,
    types::{ids::*, state::*},
};
use std::{borrow::Cow, collections::BTreeSet};
use step::*;

/// The pending partitions that this heartbeat confirms as stopped.
///
/// The heartbeat must carry the assignment revision that requested the revocation, or a later one,
/// and its owned partitions must not contain the partition. A heartbeat without owned partitions
/// confirms nothing, and neither does an older message (`safety.md` 8).
pub fn confirmed_revocations(member: &Member, heartbeat: &Heartbeat) -> Vec<Partition> {
    let owned = match &heartbeat.owned {
        Some(owned) => owned,
        None => return Vec::new(),
    };
    let owned = with_misspelled(member, owned);
    member
        .pending
        .iter()
        .filter(|(p, x)| !owned.contains(*p) && heartbeat.assignment_revision >= x.revoked_at)
        .map(|(p, _)| p.clone())
        .collect()
}

/// Adds the pending partitions whose numbers `owned` lists under a topic that the member does not
/// have. Its client has probably misspelled the topic, and still works on them.
fn with_misspelled<'a>(
    member: &Member,
    owned: &'a BTreeSet<Partition>,
) -> Cow<'a, BTreeSet<Partition>> {
    let is_foreign = |p: &&Partition| {
        !member.subscribed.contains(&p.topic)
            && !member.assigned.contains_key(p)
            && !member.pending.contains_key(p)
    };
    let mut owned = Cow::Borrowed(owned);
    if !member.pending.is_empty() {
        let numbers: BTreeSet<i32> = owned.iter().filter(is_foreign).map(|p| p.partition).collect();
        for p in member.pending.keys().filter(|p| numbers.contains(&p.partition)) {
            owned.to_mut().insert(p.clone());
        }
    }
    owned
}

/// Whether the heartbeat is decided in the same way without `owned`, which can be long.
///
/// `group` may be an outdated replica: a later revocation has a later assignment revision, which the
/// heartbeat cannot confirm.
pub fn owned_is_needless(group: &Group, heartbeat: &Heartbeat) -> bool {
    let is_settled =
        |m: &Member| m.assignment_revision == heartbeat.assignment_revision && m.pending.is_empty();
    heartbeat.epoch > 0
        && heartbeat.give_up.is_empty()
        && group.members.get(&heartbeat.member).is_some_and(|m| is_settled(m))
}

/// Records the next step of an HTTP member, if there is one. `released` are the revocations that it
/// has just confirmed, in order.
pub fn reconcile(draft: &mut Draft, id: &MemberId, released: Vec<Partition>) {
    let Some(group) = draft.group() else { return };
    let Some(member) = group.members.get(id) else { return };
    if released.is_empty() && has_reached_target(group, member) {
        debug_assert_eq!(
            next_step(group, id, member, Vec::new(), draft),
            None,
            "{id} has its target"
        );
        return;
    }
    let Some(step) = next_step(group, id, member, released, draft) else { return };
    record_step(draft, id, step);
}

/// Whether the member has its whole target, without a search through its partitions. Every change
/// of what it can have raises the group epoch or revokes partitions at once, except for a regular
/// expression that is not resolved yet.
fn has_reached_target(group: &Group, member: &Member) -> bool {
    member.state == MemberState::Stable
        && member.epoch == group.target_epoch
        && group.epoch == group.target_epoch
        && member.pending.is_empty()
        && !member.hands_over()
        && member.regex.as_ref().is_none_or(|r| group.regexes.contains_key(r))
}

fn next_step(
    group: &Group,
    id: &MemberId,
    member: &Member,
    released: Vec<Partition>,
    draft: &Draft,
) -> Option<Reconciled> {
    let target = ReachableTarget::of(group, id, member);
    let revision = AssignmentRevision(draft.next_token(0));
    let is_released = |p: &Partition| released.binary_search(p).is_ok();
    // The member's other partitions do not wait for those that were taken.
    let awaits = |p: &&Partition| !is_released(p) && member.taken(p).is_none();
    let unconfirmed: Vec<&Partition> = member.pending.keys().filter(awaits).collect();
    // Pending partitions that a newer target gives back to the member. It owns them again at once,
    // under new tokens, so a late confirmation of the older revision frees nothing (KAFKA-16147,
    // `safety.md` 15).
    let may_return = |p: &Partition| target.contains(p) && !member.pending[p].is_outdated;
    let given_back: Vec<(Partition, FencingToken)> = unconfirmed
        .iter()
        .filter(|p| may_return(p))
        .take(draft.context.step_max)
        .enumerate()
        .map(|(i, p)| ((*p).clone(), FencingToken(draft.next_token(1 + i as u64))))
        .collect();
    let must_confirm = unconfirmed.iter().any(|p| !may_return(p));
    // A topic may have been deleted and created again while a static member was away.
    let older =
        |p: &Partition, x: &Grant| group.topics.get(&p.topic).is_some_and(|t| t.id != x.topic_id);
    let mut is_wanted = contains_in_order(target.iter());
    // Further revocations wait until the member has confirmed the pending ones, except for the rest
    // of a large one. A topic that it has subscribed to again may have been deleted meanwhile.
    let may_revoke = !must_confirm || draft.context.continues || has_deleted_topic(group, member);
    let mut revoked: Vec<Partition> = member
        .assigned
        .iter()
        .filter(|_| may_revoke)
        .filter(|(p, x)| !is_wanted(p) || older(p, x))
        .map(|(p, _)| p.clone())
        .collect();
    if revoked.len() > draft.context.step_max && !has_deleted_topic(group, member) {
        revoked.truncate(draft.context.step_max); // the rest follows in the next entry
    }
    // The epoch stays until the member has confirmed every revocation.
    if must_confirm && revoked.is_empty() {
        let revision = if given_back.is_empty() { member.assignment_revision } else { revision };
        let step =
            Reconciled { released, granted: given_back, revision, ..unchanged_step(id, member) };
        return (!step.released.is_empty() || !step.granted.is_empty()).then_some(step);
    }
    if revoked.is_empty() {
        return grant_free_partitions(group, id, member, released, &target, draft);
    }
    let epoch = match member.epoch {
        // A static member that has just returned. Its first response must not contain epoch 0.
        0 => group.target_epoch,
        e if must_confirm || draft.context.continues => e,
        e if member.state == MemberState::UnrevokedPartitions => (e + 1).min(group.target_epoch),
        e => e,
    };
    Some(Reconciled {
        epoch,
        previous_epoch: previous_epoch(member, epoch),
        state: MemberState::UnrevokedPartitions,
        revision,
        released,
        revoked,
        granted: given_back,
        ..unchanged_step(id, member)
    })
}

/// Whether the member has partitions of a topic that was deleted. It gives them up all at once
/// (`safety.md` 13).
fn has_deleted_topic(group: &Group, member: &Member) -> bool {
    let ids: BTreeSet<(&TopicName, u128)> =
        member.assigned.iter().map(|(p, x)| (&p.topic, x.topic_id)).collect();
    ids.into_iter().any(|(topic, id)| match group.topics.get(topic) {
        Some(t) => t.id != id,
        // The group stores no metadata of topics without subscribers.
        None => group.members.values().any(|m| group.subscribes(m, topic)),
    })
}

/// The member has nothing to revoke. It reaches the target epoch and receives every partition of
/// its target that is free.
fn grant_free_partitions(
    group: &Group,
    id: &MemberId,
    member: &Member,
    released: Vec<Partition>,
    target: &ReachableTarget,
    draft: &Draft,
) -> Option<Reconciled> {
    let (mut granted, mut unreleased) = (Vec::new(), false);
    let is_released = |p: &Partition| released.binary_search(p).is_ok();
    let mut is_assigned = contains_in_order(member.assigned.keys());
    // During a pause the target may be that of a process with a higher maximum.
    let max = member.profile.max_partitions.map_or(usize::MAX, |max| max as usize);
    for p in target.iter().filter(|p| !is_assigned(p)) {
        // I1 one-owner: a partition with an entry in the owner map is not free, unless this step
        // releases it or it is pending at this member, and was not taken from it.
        let returns = || member.pending.contains_key(p) && member.taken(p).is_none();
        let free = !group.owners.contains_key(p) || is_released(p) || returns();
        let free = free && (member.assigned.len() + granted.len() < max || returns());
        if free && granted.len() == draft.context.step_max {
            unreleased = true; // the rest follows in the next entry
            break;
        } else if free {
            granted.push((p.clone(), FencingToken(draft.next_token(1 + granted.len() as u64))));
        } else {
            unreleased = true;
        }
    }
    let state = if unreleased { MemberState::UnreleasedPartitions } else { MemberState::Stable };
    let epoch = group.target_epoch;
    if granted.is_empty() && released.is_empty() && state == member.state && epoch == member.epoch {
        return None;
    }
    let revision = if granted.is_empty() {
        member.assignment_revision
    } else {
        AssignmentRevision(draft.next_token(0))
    };
    Some(Reconciled {
        epoch,
        previous_epoch: previous_epoch(member, epoch),
        state,
        revision,
        released,
        granted,
        ..unchanged_step(id, member)
    })
}

fn previous_epoch(member: &Member, epoch: Epoch) -> Epoch {
    if epoch == member.epoch { member.previous_epoch } else { member.epoch }
}
