//! Replay of records about classic groups, and of conversions between the two kinds of groups.

use super::violation::*;
use crate::{
    consumer_protocol::CONSUMER_PROTOCOL_TYPE,
    records::*,
    types::{classic::*, ids::*, partition_map::PartitionMap, state::*},
};
use std::{collections::BTreeMap, sync::Arc};

/// Applies one record about a classic group.
pub fn apply_classic_record(
    g: &mut Group,
    r: &ClassicRecord,
    last_token: &mut u64,
) -> Result<(), Violation> {
    match r {
        ClassicRecord::Opened { time_ms } => return opened(g, *time_ms),
        ClassicRecord::Closed => return closed(g),
        ClassicRecord::MemberProtocolChanged { member, metadata } => {
            let m = g.members.get_mut(member).filter(|m| m.is_kafka());
            m.ok_or_else(|| unknown_member(member))?.classic = metadata.clone().map(Box::new);
            return Ok(());
        }
        ClassicRecord::Upgraded { revision, members, topics, metadata_revision } => {
            (g.topics, g.target_topics, g.metadata_revision) =
                (topics.clone(), topics.clone(), *metadata_revision);
            return upgraded(g, *revision, members, last_token);
        }
        ClassicRecord::Downgraded(new) => return downgraded(g, new),
        _ => {}
    }
    let c = g.classic.as_deref_mut().ok_or_else(|| broken("the group is not a classic one"))?;
    match r {
        ClassicRecord::Joined { member, protocol_type, state } => {
            joined(c, member, protocol_type, state)
        }
        ClassicRecord::Replaced { old, new } => replaced(c, old, new),
        ClassicRecord::Removed { member, assigning_member } => {
            let m = c.members.remove(member).ok_or_else(|| unknown_member(member))?;
            count_protocols(c, &m.protocols, false);
            if let Some(i) = &m.instance_id {
                c.static_members.remove(i);
            }
            set_assigning_member(c, assigning_member)
        }
        ClassicRecord::Preparing => join_phase_started(c),
        ClassicRecord::Generation { generation, time_ms, protocol, assigning_member } => {
            generation_started(c, *generation, *time_ms, protocol)?;
            set_assigning_member(c, assigning_member)
        }
        ClassicRecord::Assigned { generation, assignments } => {
            assigned(c, *generation, assignments)
        }
        ClassicRecord::Opened { .. }
        | ClassicRecord::Closed
        | ClassicRecord::MemberProtocolChanged { .. }
        | ClassicRecord::Upgraded { .. }
        | ClassicRecord::Downgraded(_) => Ok(()), // applied above
    }
}

fn opened(g: &mut Group, time_ms: u64) -> Result<(), Violation> {
    if !g.members.is_empty() || !g.holds.is_empty() || g.classic.is_some() {
        return Err(broken(
            "a group with members, holds or a generation was opened as a classic one",
        ));
    }
    let generation = g.inherited_epoch.unwrap_or(0);
    g.classic = Some(Box::new(ClassicGroup {
        generation,
        empty_since_ms: time_ms,
        ..ClassicGroup::default()
    }));
    reset_epochs(g);
    Ok(())
}

fn closed(g: &mut Group) -> Result<(), Violation> {
    if g.classic.take().is_none_or(|c| !c.members.is_empty()) {
        return Err(broken("a classic group with members was closed"));
    }
    reset_epochs(g);
    Ok(())
}

/// A static member returned under a new id.
fn replaced(c: &mut ClassicGroup, old: &MemberId, new: &MemberId) -> Result<(), Violation> {
    let m = c.members.remove(old).ok_or_else(|| unknown_member(old))?;
    let instance =
        m.instance_id.clone().ok_or_else(|| broken(format!("{old} is not a static member")))?;
    c.static_members.insert(instance, new.clone());
    if c.is_assigning(old) {
        c.assigning_member = Some(new.clone());
    }
    match c.members.insert(new.clone(), m) {
        None => Ok(()),
        Some(_) => Err(broken(format!("{new} is a member already"))),
    }
}

fn join_phase_started(c: &mut ClassicGroup) -> Result<(), Violation> {
    if c.phase == ClassicPhase::Preparing {
        return Err(broken("the join phase began twice"));
    }
    if c.phase == ClassicPhase::Completing {
        // No member has received an assignment of the unfinished generation. A cooperative member
        // reported its partitions in its join.
        for m in c.members.values_mut().filter(|m| !m.assignment.0.is_empty()) {
            Arc::make_mut(m).assignment = Opaque::default();
        }
    }
    c.phase = ClassicPhase::Preparing;
    Ok(())
}

fn generation_started(
    c: &mut ClassicGroup,
    generation: i32,
    time_ms: u64,
    protocol: &Option<String>,
) -> Result<(), Violation> {
    if c.phase != ClassicPhase::Preparing || generation != c.generation + 1 {
        return Err(broken(format!(
            "generation {generation} after {} in phase {:?}",
            c.generation, c.phase
        )));
    }
    if protocol.is_some() == c.members.is_empty() {
        return Err(broken(format!(
            "generation {generation} with strategy {protocol:?} and {} members",
            c.members.len()
        )));
    }
    (c.generation, c.protocol) = (generation, protocol.clone());
    if c.members.is_empty() {
        (c.phase, c.empty_since_ms) = (ClassicPhase::Empty, time_ms);
    } else {
        c.phase = ClassicPhase::Completing;
    }
    Ok(())
}

fn assigned(
    c: &mut ClassicGroup,
    generation: i32,
    assignments: &BTreeMap<MemberId, Opaque>,
) -> Result<(), Violation> {
    if c.phase != ClassicPhase::Completing || generation != c.generation {
        return Err(broken(format!(
            "an assignment of generation {generation} in phase {:?} of {}",
            c.phase, c.generation
        )));
    }
    for (id, m) in &mut c.members {
        let assignment = assignments.get(id).cloned().unwrap_or_default();
        if m.assignment != assignment {
            Arc::make_mut(m).assignment = assignment;
        }
    }
    c.phase = ClassicPhase::Stable;
    Ok(())
}

/// The classic group becomes a consumer group. Its members keep their partitions under new tokens.
fn upgraded(
    g: &mut Group,
    revision: AssignmentRevision,
    members: &[ConvertedMember],
    last_token: &mut u64,
) -> Result<(), Violation> {
    let c =
        g.classic.take().ok_or_else(|| broken("a group that is no classic one was converted"))?;
    if members.len() != c.members.len()
        || !members.iter().all(|m| c.members.contains_key(&m.member))
    {
        return Err(broken("a conversion names other members than the group has"));
    }
    advance_token(revision.0, last_token)?;
    // Epoch 0 is possible only without members. The next join raises it, so no member receives it.
    let epoch = c.generation.max(i32::from(!members.is_empty()));
    (g.epoch, g.target_epoch) = (epoch, epoch);
    g.target.clear();
    for x in members {
        let assigned = grant_converted(g, x, revision, epoch, last_token)?;
        g.target.insert(x.member.clone(), assigned.keys().cloned().collect());
        if let Some(i) = &x.instance_id {
            g.instances.insert(i.clone(), x.member.clone());
        }
        g.members.insert(x.member.clone(), converted_member(x, assigned, revision, epoch).into());
    }
    Ok(())
}

/// Adds the partitions of a converted member to the owner map.
fn grant_converted(
    g: &mut Group,
    x: &ConvertedMember,
    revision: AssignmentRevision,
    epoch: Epoch,
    last_token: &mut u64,
) -> Result<PartitionMap<Grant>, Violation> {
    let mut assigned = PartitionMap::default();
    for (p, topic_id, token) in &x.assigned {
        advance_token(token.0, last_token)?;
        let owner = Owner {
            member: x.member.clone(),
            incarnation: Incarnation::default(),
            token: *token,
            state: OwnerState::Assigned,
        };
        if let Some(other) = g.owners.insert(p.clone(), owner) {
            return Err(Violation::SecondOwner {
                partition: p.clone(),
                owner: other.member,
                member: x.member.clone(),
            });
        }
        let grant = Grant {
            token: *token,
            granted_at: revision,
            topic_id: *topic_id,
            epoch,
            is_unseen: false,
        };
        assigned.insert(p.clone(), grant);
    }
    Ok(assigned)
}

fn converted_member(
    x: &ConvertedMember,
    assigned: PartitionMap<Grant>,
    revision: AssignmentRevision,
    epoch: Epoch,
) -> Member {
    let (metadata, session_ms) = (x.metadata.clone(), x.classic_metadata.session_timeout_ms);
    Member {
        protocol: Protocol::Consumer,
        incarnation: Incarnation::default(),
        instance_id: x.instance_id.clone(),
        rack: metadata.rack,
        capacity: metadata.capacity,
        rebalance_timeout_ms: metadata.rebalance_timeout_ms,
        subscribed: metadata.subscribed.into(),
        regex: None,
        assignor: None,
        client: metadata.client,
        session_advertised_ms: session_ms,
        session_enforced_ms: session_ms,
        epoch,
        previous_epoch: epoch,
        state: MemberState::Stable,
        assigned,
        pending: PartitionMap::default(),
        assignment_revision: revision,
        joined_at: revision,
        classic: Some(Box::new(x.classic_metadata.clone())),
        draining: false,
        stated: None,
        streams: None,
        profile: Default::default(),
        upcoming: Default::default(),
    }
}

/// The consumer group becomes a classic group. All its members already use the classic protocol.
fn downgraded(g: &mut Group, new: &DowngradedGroup) -> Result<(), Violation> {
    if g.classic.is_some()
        || !g.holds.is_empty()
        || g.members.len() != new.members.len()
        || g.members.iter().any(|(id, m)| m.classic.is_none() || !new.members.contains_key(id))
    {
        return Err(broken(
            "a group with holds or with consumer members was converted to a classic one",
        ));
    }
    let mut c = ClassicGroup {
        phase: ClassicPhase::Stable,
        empty_since_ms: new.time_ms,
        generation: g.epoch,
        protocol_type: Some(CONSUMER_PROTOCOL_TYPE.into()),
        protocol: Some(new.protocol.clone()),
        ..ClassicGroup::default()
    };
    for (id, m) in &new.members {
        count_protocols(&mut c, &m.protocols, true);
        if let Some(i) = &m.instance_id {
            c.static_members.insert(i.clone(), id.clone());
        }
        c.members.insert(id.clone(), Arc::new(m.clone()));
    }
    set_assigning_member(&mut c, &Some(new.assigning_member.clone()))?;
    g.classic = Some(Box::new(c));
    g.target_epoch = g.epoch;
    g.rebalancing_since = None;
    g.pause = None;
    g.members.clear();
    g.instances.clear();
    g.regex_subscribers.clear();
    g.regexes.clear();
    g.owners.clear();
    g.target.clear();
    g.target_topics.clear();
    g.topics.clear();
    Ok(())
}

/// An empty group that changes its protocol starts again at its first epoch. Offsets, history and
/// fenced incarnations stay.
fn reset_epochs(g: &mut Group) {
    g.epoch = g.first_epoch();
    g.target_epoch = g.epoch;
    g.pause = None;
    g.streams = None;
    g.target.clear();
    g.topics.clear();
}

fn joined(
    c: &mut ClassicGroup,
    member: &MemberId,
    protocol_type: &str,
    state: &ClassicMember,
) -> Result<(), Violation> {
    if c.members.is_empty() {
        c.protocol_type = Some(protocol_type.to_string());
    }
    if c.protocol_type.as_deref() != Some(protocol_type) {
        return Err(broken(format!(
            "{member} speaks {protocol_type}, the group {:?}",
            c.protocol_type
        )));
    }
    let mut m = state.clone();
    if let Some(old) = c.members.remove(member) {
        count_protocols(c, &old.protocols, false);
        m.assignment = old.assignment.clone();
    }
    if let Some(i) = &m.instance_id
        && c.static_members
            .insert(i.clone(), member.clone())
            .is_some_and(|before| before != *member)
    {
        return Err(broken(format!("instance {i} has another member")));
    }
    count_protocols(c, &m.protocols, true);
    c.members.insert(member.clone(), Arc::new(m));
    c.assigning_member.get_or_insert_with(|| member.clone());
    Ok(())
}

/// Updates the number of members that support each strategy. A strategy that one member names twice
/// counts once.
fn count_protocols(c: &mut ClassicGroup, protocols: &[(String, Opaque)], more: bool) {
    for (i, (name, _)) in protocols.iter().enumerate() {
        if protocols[..i].iter().any(|(n, _)| n == name) {
            continue;
        }
        let n = c.offered.entry(name.clone()).or_default();
        *n = if more { *n + 1 } else { n.saturating_sub(1) };
        if *n == 0 {
            c.offered.remove(name);
        }
    }
}

fn set_assigning_member(c: &mut ClassicGroup, member: &Option<MemberId>) -> Result<(), Violation> {
    if member.is_none() != c.members.is_empty()
        || member.as_ref().is_some_and(|m| !c.members.contains_key(m))
    {
        return Err(broken(format!("{member:?} assigns for {} members", c.members.len())));
    }
    c.assigning_member = member.clone();
    Ok(())
}

fn unknown_member(member: &MemberId) -> Violation {
    Violation::Missing { what: format!("classic member {member}") }
}
