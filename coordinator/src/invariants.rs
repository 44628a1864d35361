//! The invariants of `docs/internals/invariants.md` that the state of one group can prove. The
//! leader checks every draft before it proposes it, and the simulations check every applied entry.

use crate::types::{
    classic::ClassicPhase, ids::*, keys::key_partition, partition_map::PartitionMap,
    shared::Shared, state::*,
};
use std::collections::BTreeMap;

/// Describes every broken invariant. Empty if all hold.
pub fn check_group(group: &Group) -> Vec<String> {
    let mut broken = Vec::new();
    one_owner(group, &mut broken);
    epochs(group, &mut broken);
    classic_group(group, &mut broken);
    keys(group, group.owners.keys(), &mut broken);
    broken
}

/// Describes the invariants that a change of the valid group `before` has broken. Reads only what
/// the two groups do not share, so that a small change of a large group is checked fast.
pub fn check_change(before: &Group, after: &Group) -> Vec<String> {
    if before.is_classic() || after.is_classic() {
        return check_group(after);
    }
    let mut broken = Vec::new();
    changed_owners(before, after, &mut broken);
    group_epochs(after, &mut broken);
    let had = before.keys.iter().flat_map(|table| match &after.keys {
        Some(now) => table.all().changed_since(now.all()).collect::<Vec<_>>(),
        None => table.all().iter().collect(),
    });
    let had: Vec<Partition> = had.map(|(number, _)| key_partition(*number)).collect();
    let granted = after.owners.differences(&before.owners, Owner::eq).map(|(p, _)| p);
    keys(after, granted.chain(&had), &mut broken);
    for (id, m) in changed_members(after, before) {
        member_epoch(after, id, m, &mut broken);
    }
    broken
}

/// The members of `group` that `other` does not share.
fn changed_members<'a>(
    group: &'a Group,
    other: &'a Group,
) -> impl Iterator<Item = (&'a MemberId, &'a Shared<Member>)> {
    group.members.differences(&other.members, Shared::is_same)
}

/// I1 one-owner: a partition is assigned, pending revocation or held at most once, and the owner
/// map agrees.
pub fn one_owner(group: &Group, broken: &mut Vec<String>) {
    for (id, m) in &group.members {
        m.assigned.iter().for_each(|(p, x)| assigned(group, id, p, x, broken));
        m.pending.iter().for_each(|(p, x)| pending(group, id, p, x, broken));
    }
    group.holds.iter().for_each(|(p, h)| held(group, p, h, broken));
    let claimed = claims(group.members.iter()) + group.holds.len();
    if claimed != group.owners.len() {
        broken.push(format!(
            "I1 one-owner: {claimed} partitions are claimed, the owner map has {}",
            group.owners.len()
        ));
    }
}

/// The same for what a change touched. A partition with two claims was granted while its owner had
/// it, so it is found through the owner map of `before`.
fn changed_owners(before: &Group, after: &Group, broken: &mut Vec<String>) {
    let (no_grants, none_pending) = (PartitionMap::default(), PartitionMap::default());
    for (id, m) in changed_members(after, before) {
        let old = before.members.get(id);
        let grants = old.map_or(&no_grants, |old| &old.assigned);
        m.assigned.changed_since(grants).for_each(|(p, x)| assigned(after, id, p, x, broken));
        let revoked = old.map_or(&none_pending, |old| &old.pending);
        m.pending.changed_since(revoked).for_each(|(p, x)| pending(after, id, p, x, broken));
    }
    after.holds.changed_since(&before.holds).for_each(|(p, h)| held(after, p, h, broken));
    for (p, o) in after.owners.differences(&before.owners, Owner::eq) {
        if !has_claim(after, p, &o.member) {
            broken.push(format!("I1 one-owner: {p} is not at {}, its owner", o.member));
        }
    }
    for (p, old) in before.owners.differences(&after.owners, Owner::eq) {
        let owner = after.owners.get(p).map(|o| &o.member);
        if owner != Some(&old.member) && has_claim(after, p, &old.member) {
            broken.push(format!("I1 one-owner: {p} is at {}, but owned by {owner:?}", old.member));
        }
    }
    let claimed = (claims(changed_members(after, before)) + after.holds.len())
        .wrapping_sub(claims(changed_members(before, after)) + before.holds.len());
    if claimed != after.owners.len().wrapping_sub(before.owners.len()) {
        broken.push(format!(
            "I1 one-owner: the owner map changed from {} to {} partitions, unlike the claims",
            before.owners.len(),
            after.owners.len()
        ));
    }
}

fn assigned(
    group: &Group,
    member: &MemberId,
    partition: &Partition,
    grant: &Grant,
    broken: &mut Vec<String>,
) {
    agrees(group, partition, member, grant.token, OwnerState::Assigned, broken);
}
fn pending(
    group: &Group,
    member: &MemberId,
    partition: &Partition,
    pending: &Pending,
    broken: &mut Vec<String>,
) {
    agrees(group, partition, member, pending.grant.token, OwnerState::PendingRevocation, broken);
}
fn held(group: &Group, partition: &Partition, hold: &Hold, broken: &mut Vec<String>) {
    agrees(group, partition, &hold.member, hold.token, OwnerState::Held, broken);
}
fn agrees(
    group: &Group,
    partition: &Partition,
    member: &MemberId,
    token: FencingToken,
    state: OwnerState,
    broken: &mut Vec<String>,
) {
    match group.owners.get(partition) {
        Some(o) if o.member == *member && o.token == token && o.state == state => {}
        other => broken.push(format!(
            "I1 one-owner: {partition} is {state:?} at {member} under token {}, but the owner map has \
             {other:?}",
            token.0
        )),
    }
}

/// The number of partitions that are assigned or pending at these members.
fn claims<'a>(members: impl Iterator<Item = (&'a MemberId, &'a Shared<Member>)>) -> usize {
    members.map(|(_, m)| m.assigned.len() + m.pending.len()).sum()
}

/// Whether the partition is assigned to, pending at or held for the member.
fn has_claim(group: &Group, partition: &Partition, member: &MemberId) -> bool {
    let has = |m: &Shared<Member>| {
        m.assigned.contains_key(partition) || m.pending.contains_key(partition)
    };
    group.members.get(member).is_some_and(has)
        || group.holds.get(partition).is_some_and(|h| h.member == *member)
}

/// I4 epochs: member epoch ≤ target epoch ≤ group epoch. The target epoch of an empty group equals
/// its epoch, and no member has epoch 0.
pub fn epochs(group: &Group, broken: &mut Vec<String>) {
    group_epochs(group, broken);
    group.members.iter().for_each(|(id, m)| member_epoch(group, id, m, broken));
}

fn group_epochs(group: &Group, broken: &mut Vec<String>) {
    if group.target_epoch > group.epoch {
        broken
            .push(format!("I4 epochs: target {} above group {}", group.target_epoch, group.epoch));
    }
    if group.members.is_empty() && group.target_epoch != group.epoch {
        broken.push(format!(
            "I4 epochs: an empty group has target {} and epoch {}",
            group.target_epoch, group.epoch
        ));
    }
}

fn member_epoch(group: &Group, id: &MemberId, member: &Member, broken: &mut Vec<String>) {
    let has_left = member.epoch == STATIC_LEAVE_EPOCH
        && member.instance_id.is_some()
        && member.pending.is_empty();
    if member.epoch > group.target_epoch || (member.epoch <= 0 && !has_left) {
        broken.push(format!(
            "I4 epochs: member {id} at {} with target {}",
            member.epoch, group.target_epoch
        ));
    }
}

/// I1 one-owner for names: a key keeps its name while it has an owner, so the name cannot get a
/// second number. Checks those of `partitions` that are keys.
fn keys<'a>(
    group: &Group,
    partitions: impl Iterator<Item = &'a Partition>,
    broken: &mut Vec<String>,
) {
    for p in partitions.filter(|p| p.topic.is_keys()) {
        if group.key_of(p).is_none() && group.owners.contains_key(p) {
            broken.push(format!("I1 one-owner: {p} has an owner, but no name"));
        }
    }
    if group.keys.is_some() && group.kind() != GroupKind::Consumer {
        broken.push("a classic or streams group has keys".into());
    }
}

/// Checks that the parts of a classic group agree.
pub fn classic_group(group: &Group, broken: &mut Vec<String>) {
    let Some(c) = group.as_classic() else { return };
    if !group.members.is_empty() || !group.owners.is_empty() || !group.holds.is_empty() {
        broken.push("a classic group has members, owners or holds of the consumer protocol".into());
    }
    let empty = c.members.is_empty();
    if (c.phase == ClassicPhase::Empty && !empty)
        || (matches!(c.phase, ClassicPhase::Completing | ClassicPhase::Stable) && empty)
    {
        broken.push(format!("classic: {} members in phase {:?}", c.members.len(), c.phase));
    }
    if c.assigning_member.is_none() != empty
        || c.assigning_member.as_ref().is_some_and(|m| !c.members.contains_key(m))
    {
        broken.push(format!(
            "classic: {:?} assigns for {} members",
            c.assigning_member,
            c.members.len()
        ));
    }
    let statics: BTreeMap<_, _> = c
        .members
        .iter()
        .filter_map(|(id, m)| m.instance_id.clone().map(|i| (i, id.clone())))
        .collect();
    if statics != c.static_members {
        broken.push(format!(
            "classic: the static members are {statics:?}, recorded are {:?}",
            c.static_members
        ));
    }
    if matches!(c.phase, ClassicPhase::Completing | ClassicPhase::Stable)
        && c.protocol.as_ref().is_none_or(|p| c.offered.get(p).copied() != Some(c.members.len()))
    {
        broken.push(format!(
            "classic: not every member has the strategy {:?} of generation {}",
            c.protocol, c.generation
        ));
    }
}
