//! Replay of records about members: joins, leaves, removals, and static members that return.

use super::{assignment::regranted, keys::free_removed_keys, violation::*};
use crate::{
    records::*,
    types::{
        ids::*,
        state::*,
        streams::StreamsMember,
        tombstones::{Tombstones, fingerprint},
    },
};

/// The maximum number of fenced incarnations of a group.
const FENCED_MAX: usize = 1_000;

/// A member is gone. Its partitions are free or held, and its incarnation is fenced or may rejoin.
pub(super) fn removed(
    group: &mut Group,
    member: &MemberId,
    freed: &[Partition],
    held: &[Partition],
    fence_it: bool,
    keeps_topic_ids: bool,
) -> Result<(), Violation> {
    let m = group.members.remove(member).ok_or_else(|| missing(format!("member {member}")))?;
    if m.assigned.len() + m.pending.len() != freed.len() + held.len() {
        return Err(Violation::Broken {
            what: format!("the removal of {member} does not name all its partitions"),
        });
    }
    let granted = |p: &Partition| m.assigned.get(p).or(m.pending.get(p).map(|x| &x.grant));
    for p in freed {
        granted(p).ok_or_else(|| missing(format!("{p} of {member}")))?;
        group.owners.remove(p);
    }
    for p in held {
        let grant = granted(p).ok_or_else(|| missing(format!("{p} of {member}")))?;
        let hold = Hold {
            member: member.clone(),
            incarnation: m.incarnation,
            token: grant.token,
            granted_at: grant.granted_at,
            enforced_session_ms: m.session_enforced_ms,
            topic_id: keeps_topic_ids.then_some(grant.topic_id),
        };
        group.holds.insert(p.clone(), hold);
        if let Some(o) = group.owners.get_mut(p) {
            o.state = OwnerState::Held;
        }
    }
    free_removed_keys(group, freed.iter());
    if group.pause.is_none() {
        group.target.remove(member);
    } else if let Some(place) = group.target.get(member) {
        // A successor with the same pools must fit into the place.
        let own = place.iter().filter(|p| !group.is_foreign(&m.profile, p));
        group.target.insert(member.clone(), own.cloned().collect());
    }
    group.unsettled.remove(member);
    forget_instance(group, m.instance_id.as_ref(), member);
    count_regex_subscriber(group, m.regex.as_ref(), None);
    if m.is_kafka() {
        return Ok(()); // Kafka members have no incarnation
    }
    if fence_it {
        fence(group, member, m.incarnation);
    } else {
        group.departed.push_back((member.clone(), m.incarnation));
        if group.departed.len() > FENCED_MAX {
            group.departed.pop_front();
        }
    }
    Ok(())
}

/// A static member left temporarily. It keeps its assigned partitions and gives up pending ones.
pub(super) fn static_member_left(group: &mut Group, member: &MemberId) -> Result<(), Violation> {
    let m = member_mut(group, member)?;
    if m.instance_id.is_none() {
        return Err(Violation::Broken {
            what: format!("{member} left as a static member, but it has no instance id"),
        });
    }
    (m.epoch, m.upcoming) = (STATIC_LEAVE_EPOCH, Default::default());
    // KIP-1251: the process that takes this place may commit at any of its epochs. Late commits
    // under the old member id are refused because of the id.
    for x in m.assigned.values_mut() {
        x.epoch = 0;
    }
    if let Some(s) = &mut m.streams {
        s.revoked_standby.clear();
    }
    let (is_kafka, incarnation) = (m.is_kafka(), m.incarnation);
    let pending = std::mem::take(&mut m.pending);
    for p in pending.keys() {
        group.owners.remove(p);
    }
    free_removed_keys(group, pending.keys());
    if !is_kafka {
        fence(group, member, incarnation); // a late copy of a join must not bring the process back
    }
    Ok(())
}

/// A static member returned, perhaps under another member id.
pub(super) fn replaced(
    group: &mut Group,
    replaced: &Replaced,
    last_token: &mut u64,
) -> Result<(), Violation> {
    let mut m = group
        .members
        .remove(&replaced.old)
        .ok_or_else(|| missing(format!("member {}", replaced.old)))?;
    if m.epoch != STATIC_LEAVE_EPOCH
        || (replaced.old != replaced.new && group.members.contains_key(&replaced.new))
    {
        return Err(Violation::Broken {
            what: format!(
                "{} at epoch {} cannot take the place of {}",
                replaced.new, m.epoch, replaced.old
            ),
        });
    }
    if let Some(t) = group.target.remove(&replaced.old) {
        group.target.insert(replaced.new.clone(), t);
    }
    if let Some(t) = group.target_inputs.standbys.remove(&replaced.old) {
        group.target_inputs.standbys.insert(replaced.new.clone(), t);
    }
    if let Some(i) = &m.instance_id {
        group.instances.insert(i.clone(), replaced.new.clone());
    }
    (m.epoch, m.previous_epoch, m.joined_at) = (0, 0, replaced.revision);
    (m.incarnation, m.draining, m.upcoming) = (replaced.incarnation, false, Default::default());
    (m.session_advertised_ms, m.session_enforced_ms) = (replaced.session_ms, replaced.session_ms);
    group.members.insert(replaced.new.clone(), m);
    group.unsettled.remove(&replaced.old);
    group.rebuild_unsettled_at(&replaced.new);
    regranted(group, &replaced.new, replaced.revision, &replaced.tokens, last_token)
}

/// Maps an instance id to its member. An instance id has one member at a time.
fn set_instance(
    group: &mut Group,
    instance: Option<&InstanceId>,
    member: &MemberId,
) -> Result<(), Violation> {
    match instance.map(|i| group.instances.insert(i.clone(), member.clone())) {
        Some(Some(other)) if other != *member => Err(Violation::Broken {
            what: format!("the instance id of {member} belongs to {other}"),
        }),
        _ => Ok(()),
    }
}

fn forget_instance(group: &mut Group, instance: Option<&InstanceId>, member: &MemberId) {
    if let Some(i) = instance
        && group.instances.get(i) == Some(member)
    {
        group.instances.remove(i);
    }
}

fn fence(group: &mut Group, member: &MemberId, incarnation: Incarnation) {
    group.fenced.push_back((member.clone(), incarnation));
    while group.fenced.len() > FENCED_MAX {
        group.fenced.pop_front();
    }
}

pub(super) fn declared_dead(group: &mut Group, member: &MemberId, incarnation: Incarnation) {
    group.departed.retain(|(id, i)| id != member || *i != incarnation);
    if !group.is_fenced(member, incarnation) {
        fence(group, member, incarnation);
    }
}

pub(super) fn claimants_added(group: &mut Group, fingerprints: &[u32]) {
    let all = group.claimants.get_or_insert_default();
    all.extend(fingerprints);
    // As many processes as the tombstones and the members can name.
    let excess = all.len().saturating_sub(2 * FENCED_MAX + group.members.len());
    all.drain(..excess);
}

pub(super) fn tombstones_expired(group: &mut Group, expired: &Tombstones) {
    for (list, expired) in
        [(&mut group.fenced, &expired.fenced), (&mut group.departed, &expired.departed)]
    {
        list.retain(|(id, i)| expired.binary_search(&fingerprint(id, *i)).is_err());
        list.shrink_to_fit();
    }
}

/// An accepted join. Partitions that the join does not free stay with the member until it confirms
/// their revocation.
pub(super) fn joined(
    group: &mut Group,
    joined: &Joined,
    last_token: &mut u64,
) -> Result<(), Violation> {
    advance_token(joined.joined_at.0, last_token)?;
    let old = group.members.remove(&joined.member);
    let mut m = Member {
        protocol: joined.protocol,
        incarnation: joined.incarnation,
        instance_id: joined.instance_id.clone(),
        rack: None,
        capacity: None,
        rebalance_timeout_ms: 0,
        subscribed: Default::default(),
        regex: None,
        assignor: None,
        client: Default::default(),
        session_advertised_ms: joined.session_advertised_ms,
        session_enforced_ms: joined.session_enforced_ms,
        epoch: 0,
        previous_epoch: 0,
        state: MemberState::Stable,
        assigned: Default::default(),
        pending: Default::default(),
        assignment_revision: joined.joined_at,
        joined_at: joined.joined_at,
        classic: None,
        draining: false,
        stated: None,
        streams: None,
        profile: Default::default(),
        upcoming: Default::default(),
        recent_grants: Default::default(),
    };
    set_metadata(&mut m, &joined.metadata);
    if let Some(other) = group.members.values().next().filter(|o| o.subscribed == m.subscribed) {
        m.subscribed = other.subscribed.clone();
    }
    if let Some(old) = old {
        let old = old.take();
        m.draining = old.draining && old.incarnation == joined.incarnation;
        (m.assigned, m.pending, m.previous_epoch) = (old.assigned, old.pending, old.epoch);
        count_regex_subscriber(group, old.regex.as_ref(), None);
        forget_instance(group, old.instance_id.as_ref(), &joined.member);
    }
    set_instance(group, m.instance_id.as_ref(), &joined.member)?;
    count_regex_subscriber(group, None, m.regex.as_ref());
    revoke_unfreed_partitions(group, &mut m, joined)?;
    group.members.insert(joined.member.clone(), m.into());
    group.rebuild_unsettled_at(&joined.member);
    if joined.protocol == Protocol::Consumer {
        return Ok(()); // Kafka members have no incarnation
    }
    fence_earlier_incarnations(group, joined);
    free_removed_keys(group, joined.freed.iter());
    Ok(())
}

/// Frees the partitions that the join gives up. Partitions granted after the join was sent stay
/// with the member and are revoked under the join's own revision.
fn revoke_unfreed_partitions(
    group: &mut Group,
    member: &mut Member,
    joined: &Joined,
) -> Result<(), Violation> {
    for p in &joined.freed {
        if member.assigned.remove(p).is_none() && member.pending.remove(p).is_none() {
            return Err(missing(format!("{p} of {}", joined.member)));
        }
        group.owners.remove(p);
    }
    for (p, grant) in std::mem::take(&mut member.assigned) {
        member.pending.insert(p, Pending::new(grant, joined.joined_at));
    }
    for (p, x) in member.pending.iter_mut() {
        x.revoked_at = joined.joined_at;
        if let Some(o) = group.owners.get_mut(p) {
            o.state = OwnerState::PendingRevocation;
        }
    }
    if !member.pending.is_empty() {
        (member.state, member.epoch) = (MemberState::UnrevokedPartitions, group.target_epoch);
    }
    Ok(())
}

/// Fences every other incarnation of the member id. A late copy of its join must not replace the
/// new process (`safety.md` 6).
fn fence_earlier_incarnations(group: &mut Group, joined: &Joined) {
    if let Some(old) = joined.replaces {
        fence(group, &joined.member, old);
    }
    if group.departed.iter().any(|(id, _)| *id == joined.member) {
        for (id, incarnation) in std::mem::take(&mut group.departed) {
            if id != joined.member {
                group.departed.push_back((id, incarnation));
            } else if incarnation != joined.incarnation {
                fence(group, &joined.member, incarnation);
            }
        }
    }
}

pub(super) fn member_updated(
    group: &mut Group,
    member: &MemberId,
    metadata: &MemberMetadata,
) -> Result<(), Violation> {
    let m = member_mut(group, member)?;
    let old_regex = m.regex.clone();
    set_metadata(m, metadata);
    count_regex_subscriber(group, old_regex.as_ref(), metadata.regex.as_ref());
    Ok(())
}

pub(super) fn instance_changed(
    group: &mut Group,
    member: &MemberId,
    instance: &InstanceId,
) -> Result<(), Violation> {
    let old = member_mut(group, member)?.instance_id.replace(instance.clone());
    forget_instance(group, old.as_ref(), member);
    set_instance(group, Some(instance), member)
}

pub(super) fn session_changed(
    group: &mut Group,
    member: &MemberId,
    advertised_ms: u64,
    enforced_ms: u64,
) -> Result<(), Violation> {
    if enforced_ms < advertised_ms {
        return Err(broken(format!(
            "the session of {member} is advertised as {advertised_ms} ms and enforced as \
             {enforced_ms} ms"
        )));
    }
    let m = member_mut(group, member)?;
    (m.session_advertised_ms, m.session_enforced_ms) = (advertised_ms, enforced_ms);
    Ok(())
}

fn set_metadata(member: &mut Member, new: &MemberMetadata) {
    if *member.subscribed != new.subscribed {
        member.subscribed = new.subscribed.clone().into();
    }
    (member.regex, member.assignor, member.rack) =
        (new.regex.clone(), new.assignor.clone(), new.rack.clone());
    member.stated = new.stated.clone();
    member.profile = new.profile.clone();
    member.streams = new.streams.as_deref().map(|metadata| {
        let before = member.streams.take().unwrap_or_default();
        Box::new(StreamsMember { metadata: metadata.clone(), ..*before })
    });
    (member.rebalance_timeout_ms, member.client, member.capacity) =
        (new.rebalance_timeout_ms, new.client.clone(), new.capacity);
}

/// Updates the number of members that use each regular expression.
fn count_regex_subscriber(group: &mut Group, before: Option<&String>, now: Option<&String>) {
    if let Some(n) = before.and_then(|r| group.regex_subscribers.get_mut(r)) {
        *n -= 1;
    }
    group.regex_subscribers.retain(|_, n| *n > 0);
    if let Some(r) = now {
        *group.regex_subscribers.entry(r.clone()).or_default() += 1;
    }
}
