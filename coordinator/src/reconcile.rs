//! Reconciliation: moves one member one step towards its target, at its own heartbeat (KIP-848).
//!
//! Revoke before assign is enforced in two places:
//!
//! 1. [`confirmed_revocations`] decides which revocations a heartbeat confirms.
//! 2. [`reconcile`] grants a partition only if the owner map has no entry for it.
//!
//! Let T be the member's target among the topics that it subscribes to, and A its assigned
//! partitions. A step of an HTTP member revokes A − T, and grants the partitions of T − A that are
//! free. A release thus holds back no other partition. It is never cancelled either: a pending
//! partition that returns to T is granted in the step that releases it.
//!
//! Kafka's members follow Kafka's rule instead, and get nothing while they revoke (`consumer`).

mod consumer;
pub mod reports;
mod step;

pub use consumer::{ReportedPartitions, reconcile_consumer};
pub use step::{record_step, unchanged_step};

use crate::{
    command::Heartbeat,
    draft::Draft,
    records::Reconciled,
    types::{encoding::FeatureLevel, ids::*, state::*},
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
    let Some(step) = next_step(group, id, member, released, draft) else { return };
    record_step(draft, id, step);
}

/// Whether the member's unsettled partitions are all that a step can concern. Every other change of
/// what it can have raises the group epoch or revokes partitions at once, except for a regular
/// expression that is not resolved yet.
fn is_current(group: &Group, member: &Member) -> bool {
    member.epoch == group.target_epoch
        && group.epoch == group.target_epoch
        && !member.hands_over()
        && member.regex.as_ref().is_none_or(|r| group.regexes.contains_key(r))
}

/// A − T and T − A, in order.
#[derive(Debug, PartialEq)]
struct Difference<'a> {
    unwanted: Vec<&'a Partition>,
    missing: Vec<&'a Partition>,
}

impl<'a> Difference<'a> {
    /// Searches the whole target only once per rebalance, and while a new one is due.
    fn of(group: &'a Group, id: &MemberId, member: &'a Member) -> Self {
        if !is_current(group, member) {
            return Self::search(group, id, member);
        }
        let (unwanted, missing): (Vec<_>, Vec<_>) =
            group.unsettled_at(id).partition(|p| member.assigned.contains_key(p));
        let missing = ReachableTarget::among(group, member, missing.into_iter()).iter().collect();
        let difference = Self { unwanted, missing };
        debug_assert_eq!(difference, Self::search(group, id, member), "{id} is current");
        difference
    }

    fn search(group: &'a Group, id: &MemberId, member: &'a Member) -> Self {
        let target = ReachableTarget::of(group, id, member);
        let mut is_assigned = contains_in_order(member.assigned.keys());
        let missing = target.iter().filter(|p| !is_assigned(p)).collect();
        Self { unwanted: find_unwanted(group, member, &target), missing }
    }
}

fn next_step(
    group: &Group,
    id: &MemberId,
    member: &Member,
    released: Vec<Partition>,
    draft: &Draft,
) -> Option<Reconciled> {
    let Difference { unwanted, missing } = Difference::of(group, id, member);
    // Nothing waits for the partitions that were taken.
    let is_owed = |p: &&Partition| released.binary_search(p).is_err() && member.taken(p).is_none();
    let owed: Vec<&Partition> = member.pending.keys().filter(is_owed).collect();
    let revoked = choose_revoked(group, member, &unwanted, !owed.is_empty(), draft);

    // I21 maximum: the member may still be working on a partition that it owes.
    let room = member.profile.room_beside(member.assigned.len() + owed.len());
    // I1 one-owner: a partition with an entry in the owner map is not free, unless this step
    // releases it.
    let is_free =
        |p: &&Partition| !group.owners.contains_key(p) || released.binary_search(p).is_ok();
    let granted: Vec<(Partition, FencingToken)> = missing
        .iter()
        .copied()
        .filter(is_free)
        .take(room.min(draft.context.step_max))
        .zip(1..)
        .map(|(p, drawn)| (p.clone(), FencingToken(draft.next_token(drawn))))
        .collect();

    // A member that confirms each partition separately is at the target once it knows all its
    // revocations. Removed and restarting keys do not count, or a busy group would never be stable.
    let knows_all = member.statements().is_some() && revoked.len() == unwanted.len();
    let restarts = |p: &&Partition| {
        member.pending.get(p).is_some_and(|x| x.is_outdated)
            && missing.binary_search(p).is_ok()
            && draft.has_level(FeatureLevel::V0_10)
    };
    let is_revoking = |p: &&Partition| !(knows_all && (group.is_removed_key(p) || restarts(p)));
    // Only a key change gives a stable member something to do within its epoch (`safety.md` 54).
    let state = if member.state == MemberState::Stable && is_current(group, member) {
        MemberState::Stable
    } else if owed.iter().chain(&unwanted).any(is_revoking) {
        MemberState::UnrevokedPartitions
    } else if granted.len() + owed.iter().copied().filter(restarts).count() < missing.len() {
        MemberState::UnreleasedPartitions
    } else {
        MemberState::Stable
    };
    let epoch = match knows_all || state != MemberState::UnrevokedPartitions {
        true => group.target_epoch,
        false => revoking_epoch(group, member, !owed.is_empty() || draft.context.continues),
    };
    let revision = match revoked.is_empty() && granted.is_empty() {
        true => member.assignment_revision,
        false => AssignmentRevision(draft.next_token(0)),
    };
    let unchanged = unchanged_step(id, member);
    let step = Reconciled {
        epoch,
        previous_epoch: previous_epoch(member, epoch),
        state,
        revision,
        released,
        revoked,
        granted,
        ..unchanged.clone()
    };
    (step != unchanged).then_some(step)
}

/// The epoch of a member that has revocations to confirm before it is at the target.
fn revoking_epoch(group: &Group, member: &Member, is_same_revocation: bool) -> Epoch {
    match member.epoch {
        // A static member that has just returned. Its first response must not contain epoch 0.
        0 => group.target_epoch,
        epoch if member.state == MemberState::UnrevokedPartitions && !is_same_revocation => {
            (epoch + 1).min(group.target_epoch)
        }
        epoch => epoch,
    }
}

/// The assigned partitions that the member must not keep.
fn find_unwanted<'a>(
    group: &Group,
    member: &'a Member,
    target: &ReachableTarget,
) -> Vec<&'a Partition> {
    // A topic may have been deleted and created again while a static member was away.
    let older =
        |p: &Partition, x: &Grant| group.topics.get(&p.topic).is_some_and(|t| t.id != x.topic_id);
    let mut is_wanted = contains_in_order(target.iter());
    member.assigned.iter().filter(|(p, x)| !is_wanted(p) || older(p, x)).map(|(p, _)| p).collect()
}

/// The unwanted partitions that this step revokes. The rest of a large revocation follows in the
/// next entry (`safety.md` 30).
///
/// A member without `obeys_taken` confirms only revisions that it has applied completely, which
/// overlapping revocations could prevent indefinitely. While it owes a revocation, further ones wait.
fn choose_revoked(
    group: &Group,
    member: &Member,
    unwanted: &[&Partition],
    owes: bool,
    draft: &Draft,
) -> Vec<Partition> {
    let is_newest = |x: &Pending| x.revoked_at == member.assignment_revision;
    let continues = draft.context.continues && member.pending.values().any(is_newest);
    let must_wait = owes && member.statements().is_none() && !continues;
    let limit = if must_wait { 0 } else { draft.context.step_max };
    let exceeds_limit = unwanted.len() > limit && has_deleted_topic(group, member);
    let count = if exceeds_limit { unwanted.len() } else { limit };
    unwanted.iter().copied().take(count).cloned().collect()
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

fn previous_epoch(member: &Member, epoch: Epoch) -> Epoch {
    if epoch == member.epoch { member.previous_epoch } else { member.epoch }
}
