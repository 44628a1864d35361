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
    g: &mut Group,
    member: &MemberId,
    freed: &[Partition],
    held: &[Partition],
    fence_it: bool,
    keeps_topic_ids: bool,
) -> Result<(), Violation> {
    let m = g.members.remove(member).ok_or_else(|| missing(format!("member {member}")))?;
    if m.assigned.len() + m.pending.len() != freed.len() + held.len() {
        return Err(Violation::Broken {
            what: format!("the removal of {member} does not name all its partitions"),
        });
    }
    let granted = |p: &Partition| m.assigned.get(p).or(m.pending.get(p).map(|x| &x.grant));
    for p in freed {
        granted(p).ok_or_else(|| missing(format!("{p} of {member}")))?;
        g.owners.remove(p);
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
        g.holds.insert(p.clone(), hold);
        if let Some(o) = g.owners.get_mut(p) {
            o.state = OwnerState::Held;
        }
    }
    free_removed_keys(g, freed.iter());
    if g.pause.is_none() {
        g.target.remove(member);
    }
    forget_instance(g, m.instance_id.as_ref(), member);
    count_regex_subscriber(g, m.regex.as_ref(), None);
    if m.is_kafka() {
        return Ok(()); // Kafka members have no incarnation
    }
    if fence_it {
        fence(g, member, m.incarnation);
    } else {
        g.departed.push_back((member.clone(), m.incarnation));
        if g.departed.len() > FENCED_MAX {
            g.departed.pop_front();
        }
    }
    Ok(())
}

/// A static member left temporarily. It keeps its assigned partitions and gives up pending ones.
pub(super) fn static_member_left(g: &mut Group, member: &MemberId) -> Result<(), Violation> {
    let m = member_mut(g, member)?;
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
        g.owners.remove(p);
    }
    free_removed_keys(g, pending.keys());
    if !is_kafka {
        fence(g, member, incarnation); // a late copy of a join must not bring the process back
    }
    Ok(())
}

/// A static member returned, perhaps under another member id.
pub(super) fn replaced(g: &mut Group, r: &Replaced, last_token: &mut u64) -> Result<(), Violation> {
    let mut m = g.members.remove(&r.old).ok_or_else(|| missing(format!("member {}", r.old)))?;
    if m.epoch != STATIC_LEAVE_EPOCH || (r.old != r.new && g.members.contains_key(&r.new)) {
        return Err(Violation::Broken {
            what: format!("{} at epoch {} cannot take the place of {}", r.new, m.epoch, r.old),
        });
    }
    if let Some(t) = g.target.remove(&r.old) {
        g.target.insert(r.new.clone(), t);
    }
    if let Some(t) = g.target_inputs.standbys.remove(&r.old) {
        g.target_inputs.standbys.insert(r.new.clone(), t);
    }
    if let Some(i) = &m.instance_id {
        g.instances.insert(i.clone(), r.new.clone());
    }
    (m.epoch, m.previous_epoch, m.joined_at) = (0, 0, r.revision);
    (m.incarnation, m.draining, m.upcoming) = (r.incarnation, false, Default::default());
    (m.session_advertised_ms, m.session_enforced_ms) = (r.session_ms, r.session_ms);
    g.members.insert(r.new.clone(), m);
    regranted(g, &r.new, r.revision, &r.tokens, last_token)
}

/// Maps an instance id to its member. An instance id has one member at a time.
fn set_instance(
    g: &mut Group,
    instance: Option<&InstanceId>,
    member: &MemberId,
) -> Result<(), Violation> {
    match instance.map(|i| g.instances.insert(i.clone(), member.clone())) {
        Some(Some(other)) if other != *member => Err(Violation::Broken {
            what: format!("the instance id of {member} belongs to {other}"),
        }),
        _ => Ok(()),
    }
}

fn forget_instance(g: &mut Group, instance: Option<&InstanceId>, member: &MemberId) {
    if let Some(i) = instance
        && g.instances.get(i) == Some(member)
    {
        g.instances.remove(i);
    }
}

fn fence(g: &mut Group, member: &MemberId, incarnation: Incarnation) {
    g.fenced.push_back((member.clone(), incarnation));
    while g.fenced.len() > FENCED_MAX {
        g.fenced.pop_front();
    }
}

pub(super) fn declared_dead(g: &mut Group, member: &MemberId, incarnation: Incarnation) {
    g.departed.retain(|(id, i)| id != member || *i != incarnation);
    if !g.is_fenced(member, incarnation) {
        fence(g, member, incarnation);
    }
}

pub(super) fn claimants_added(g: &mut Group, fingerprints: &[u32]) {
    let all = g.claimants.get_or_insert_default();
    all.extend(fingerprints);
    // As many processes as the tombstones and the members can name.
    let excess = all.len().saturating_sub(2 * FENCED_MAX + g.members.len());
    all.drain(..excess);
}

pub(super) fn tombstones_expired(g: &mut Group, expired: &Tombstones) {
    for (list, expired) in [(&mut g.fenced, &expired.fenced), (&mut g.departed, &expired.departed)]
    {
        list.retain(|(id, i)| expired.binary_search(&fingerprint(id, *i)).is_err());
        list.shrink_to_fit();
    }
}

/// An accepted join. Partitions that the join does not free stay with the member until it confirms
/// their revocation.
pub(super) fn joined(g: &mut Group, j: &Joined, last_token: &mut u64) -> Result<(), Violation> {
    advance_token(j.joined_at.0, last_token)?;
    let old = g.members.remove(&j.member);
    let mut m = Member {
        protocol: j.protocol,
        incarnation: j.incarnation,
        instance_id: j.instance_id.clone(),
        rack: None,
        capacity: None,
        rebalance_timeout_ms: 0,
        subscribed: Default::default(),
        regex: None,
        assignor: None,
        client: Default::default(),
        session_advertised_ms: j.session_advertised_ms,
        session_enforced_ms: j.session_enforced_ms,
        epoch: 0,
        previous_epoch: 0,
        state: MemberState::Stable,
        assigned: Default::default(),
        pending: Default::default(),
        assignment_revision: j.joined_at,
        joined_at: j.joined_at,
        classic: None,
        draining: false,
        stated: None,
        streams: None,
        profile: Default::default(),
        upcoming: Default::default(),
    };
    set_metadata(&mut m, &j.metadata);
    if let Some(other) = g.members.values().next().filter(|o| o.subscribed == m.subscribed) {
        m.subscribed = other.subscribed.clone();
    }
    if let Some(old) = old {
        let old = old.take();
        m.draining = old.draining && old.incarnation == j.incarnation;
        (m.assigned, m.pending, m.previous_epoch) = (old.assigned, old.pending, old.epoch);
        count_regex_subscriber(g, old.regex.as_ref(), None);
        forget_instance(g, old.instance_id.as_ref(), &j.member);
    }
    set_instance(g, m.instance_id.as_ref(), &j.member)?;
    count_regex_subscriber(g, None, m.regex.as_ref());
    revoke_unfreed_partitions(g, &mut m, j)?;
    if j.protocol == Protocol::Consumer {
        g.members.insert(j.member.clone(), m.into());
        return Ok(()); // Kafka members have no incarnation
    }
    fence_earlier_incarnations(g, j);
    g.members.insert(j.member.clone(), m.into());
    free_removed_keys(g, j.freed.iter());
    Ok(())
}

/// Frees the partitions that the join gives up. Partitions granted after the join was sent stay
/// with the member and are revoked under the join's own revision.
fn revoke_unfreed_partitions(g: &mut Group, m: &mut Member, j: &Joined) -> Result<(), Violation> {
    for p in &j.freed {
        if m.assigned.remove(p).is_none() && m.pending.remove(p).is_none() {
            return Err(missing(format!("{p} of {}", j.member)));
        }
        g.owners.remove(p);
    }
    for (p, grant) in std::mem::take(&mut m.assigned) {
        m.pending.insert(p, Pending { grant, revoked_at: j.joined_at });
    }
    for (p, x) in m.pending.iter_mut() {
        x.revoked_at = j.joined_at;
        if let Some(o) = g.owners.get_mut(p) {
            o.state = OwnerState::PendingRevocation;
        }
    }
    if !m.pending.is_empty() {
        (m.state, m.epoch) = (MemberState::UnrevokedPartitions, g.target_epoch);
    }
    Ok(())
}

/// Fences every other incarnation of the member id. A late copy of its join must not replace the
/// new process (`safety.md` 6).
fn fence_earlier_incarnations(g: &mut Group, j: &Joined) {
    if let Some(old) = j.replaces {
        fence(g, &j.member, old);
    }
    if g.departed.iter().any(|(id, _)| *id == j.member) {
        for (id, incarnation) in std::mem::take(&mut g.departed) {
            if id != j.member {
                g.departed.push_back((id, incarnation));
            } else if incarnation != j.incarnation {
                fence(g, &j.member, incarnation);
            }
        }
    }
}

pub(super) fn member_updated(
    g: &mut Group,
    member: &MemberId,
    metadata: &MemberMetadata,
) -> Result<(), Violation> {
    let m = member_mut(g, member)?;
    let old_regex = m.regex.clone();
    set_metadata(m, metadata);
    count_regex_subscriber(g, old_regex.as_ref(), metadata.regex.as_ref());
    Ok(())
}

pub(super) fn instance_changed(
    g: &mut Group,
    member: &MemberId,
    instance: &InstanceId,
) -> Result<(), Violation> {
    let old = member_mut(g, member)?.instance_id.replace(instance.clone());
    forget_instance(g, old.as_ref(), member);
    set_instance(g, Some(instance), member)
}

pub(super) fn session_changed(
    g: &mut Group,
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
    let m = member_mut(g, member)?;
    (m.session_advertised_ms, m.session_enforced_ms) = (advertised_ms, enforced_ms);
    Ok(())
}

fn set_metadata(m: &mut Member, new: &MemberMetadata) {
    if *m.subscribed != new.subscribed {
        m.subscribed = new.subscribed.clone().into();
    }
    (m.regex, m.assignor, m.rack) = (new.regex.clone(), new.assignor.clone(), new.rack.clone());
    (m.stated, m.profile) = (new.stated.clone(), new.profile);
    m.streams = new.streams.as_deref().map(|metadata| {
        let before = m.streams.take().unwrap_or_default();
        Box::new(StreamsMember { metadata: metadata.clone(), ..*before })
    });
    (m.rebalance_timeout_ms, m.client, m.capacity) =
        (new.rebalance_timeout_ms, new.client.clone(), new.capacity);
}

/// Updates the number of members that use each regular expression.
fn count_regex_subscriber(g: &mut Group, before: Option<&String>, now: Option<&String>) {
    if let Some(n) = before.and_then(|r| g.regex_subscribers.get_mut(r)) {
        *n -= 1;
    }
    g.regex_subscribers.retain(|_, n| *n > 0);
    if let Some(r) = now {
        *g.regex_subscribers.entry(r.clone()).or_default() += 1;
    }
}
