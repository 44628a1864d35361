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
    group: &mut Group,
    record: &ClassicRecord,
    last_token: &mut u64,
) -> Result<(), Violation> {
    match record {
        ClassicRecord::Opened { time_ms } => return opened(group, *time_ms),
        ClassicRecord::Closed => return closed(group),
        ClassicRecord::MemberProtocolChanged { member, metadata } => {
            let m = group.members.get_mut(member).filter(|m| m.is_kafka());
            m.ok_or_else(|| unknown_member(member))?.classic = metadata.clone().map(Box::new);
            return Ok(());
        }
        ClassicRecord::Upgraded { revision, members, topics, metadata_revision } => {
            (group.topics, group.target_topics, group.metadata_revision) =
                (topics.clone(), topics.clone(), *metadata_revision);
            return upgraded(group, *revision, members, last_token)
                .map(|()| group.rebuild_unsettled());
        }
        ClassicRecord::Downgraded(new) => return downgraded(group, new),
        _ => {}
    }
    let c = group.classic.as_deref_mut().ok_or_else(|| broken("the group is not a classic one"))?;
    match record {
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

fn opened(group: &mut Group, time_ms: u64) -> Result<(), Violation> {
    if !group.members.is_empty() || !group.holds.is_empty() || group.classic.is_some() {
        return Err(broken(
            "a group with members, holds or a generation was opened as a classic one",
        ));
    }
    let generation = group.inherited_epoch.unwrap_or(0);
    group.classic = Some(Box::new(ClassicGroup {
        generation,
        empty_since_ms: time_ms,
        ..ClassicGroup::default()
    }));
    reset_epochs(group);
    Ok(())
}

fn closed(group: &mut Group) -> Result<(), Violation> {
    if group.classic.take().is_none_or(|c| !c.members.is_empty()) {
        return Err(broken("a classic group with members was closed"));
    }
    reset_epochs(group);
    Ok(())
}

/// A static member returned under a new id.
fn replaced(classic: &mut ClassicGroup, old: &MemberId, new: &MemberId) -> Result<(), Violation> {
    let m = classic.members.remove(old).ok_or_else(|| unknown_member(old))?;
    let instance =
        m.instance_id.clone().ok_or_else(|| broken(format!("{old} is not a static member")))?;
    classic.static_members.insert(instance, new.clone());
    if classic.is_assigning(old) {
        classic.assigning_member = Some(new.clone());
    }
    match classic.members.insert(new.clone(), m) {
        None => Ok(()),
        Some(_) => Err(broken(format!("{new} is a member already"))),
    }
}

fn join_phase_started(classic: &mut ClassicGroup) -> Result<(), Violation> {
    if classic.phase == ClassicPhase::Preparing {
        return Err(broken("the join phase began twice"));
    }
    if classic.phase == ClassicPhase::Completing {
        // No member has received an assignment of the unfinished generation. A cooperative member
        // reported its partitions in its join.
        for m in classic.members.values_mut().filter(|m| !m.assignment.0.is_empty()) {
            Arc::make_mut(m).assignment = Opaque::default();
        }
    }
    classic.phase = ClassicPhase::Preparing;
    Ok(())
}

fn generation_started(
    classic: &mut ClassicGroup,
    generation: i32,
    time_ms: u64,
    protocol: &Option<String>,
) -> Result<(), Violation> {
    if classic.phase != ClassicPhase::Preparing || generation != classic.generation + 1 {
        return Err(broken(format!(
            "generation {generation} after {} in phase {:?}",
            classic.generation, classic.phase
        )));
    }
    if protocol.is_some() == classic.members.is_empty() {
        return Err(broken(format!(
            "generation {generation} with strategy {protocol:?} and {} members",
            classic.members.len()
        )));
    }
    (classic.generation, classic.protocol) = (generation, protocol.clone());
    if classic.members.is_empty() {
        (classic.phase, classic.empty_since_ms) = (ClassicPhase::Empty, time_ms);
    } else {
        classic.phase = ClassicPhase::Completing;
    }
    Ok(())
}

fn assigned(
    classic: &mut ClassicGroup,
    generation: i32,
    assignments: &BTreeMap<MemberId, Opaque>,
) -> Result<(), Violation> {
    if classic.phase != ClassicPhase::Completing || generation != classic.generation {
        return Err(broken(format!(
            "an assignment of generation {generation} in phase {:?} of {}",
            classic.phase, classic.generation
        )));
    }
    for (id, m) in &mut classic.members {
        let assignment = assignments.get(id).cloned().unwrap_or_default();
        if m.assignment != assignment {
            Arc::make_mut(m).assignment = assignment;
        }
    }
    classic.phase = ClassicPhase::Stable;
    Ok(())
}

/// The classic group becomes a consumer group. Its members keep their partitions under new tokens.
fn upgraded(
    group: &mut Group,
    revision: AssignmentRevision,
    members: &[ConvertedMember],
    last_token: &mut u64,
) -> Result<(), Violation> {
    let c = group
        .classic
        .take()
        .ok_or_else(|| broken("a group that is no classic one was converted"))?;
    if members.len() != c.members.len()
        || !members.iter().all(|m| c.members.contains_key(&m.member))
    {
        return Err(broken("a conversion names other members than the group has"));
    }
    advance_token(revision.0, last_token)?;
    // Epoch 0 is possible only without members. The next join raises it, so no member receives it.
    let epoch = c.generation.max(i32::from(!members.is_empty()));
    (group.epoch, group.target_epoch) = (epoch, epoch);
    group.target.clear();
    for x in members {
        let assigned = grant_converted(group, x, revision, epoch, last_token)?;
        group.target.insert(x.member.clone(), assigned.keys().cloned().collect());
        if let Some(i) = &x.instance_id {
            group.instances.insert(i.clone(), x.member.clone());
        }
        group
            .members
            .insert(x.member.clone(), converted_member(x, assigned, revision, epoch).into());
    }
    Ok(())
}

/// Adds the partitions of a converted member to the owner map.
fn grant_converted(
    group: &mut Group,
    converted: &ConvertedMember,
    revision: AssignmentRevision,
    epoch: Epoch,
    last_token: &mut u64,
) -> Result<PartitionMap<Grant>, Violation> {
    let mut assigned = PartitionMap::default();
    for (p, topic_id, token) in &converted.assigned {
        advance_token(token.0, last_token)?;
        let owner = Owner {
            member: converted.member.clone(),
            incarnation: Incarnation::default(),
            token: *token,
            state: OwnerState::Assigned,
        };
        if let Some(other) = group.owners.insert(p.clone(), owner) {
            return Err(Violation::SecondOwner {
                partition: p.clone(),
                owner: other.member,
                member: converted.member.clone(),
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
    converted: &ConvertedMember,
    assigned: PartitionMap<Grant>,
    revision: AssignmentRevision,
    epoch: Epoch,
) -> Member {
    let (metadata, session_ms) =
        (converted.metadata.clone(), converted.classic_metadata.session_timeout_ms);
    Member {
        protocol: Protocol::Consumer,
        incarnation: Incarnation::default(),
        instance_id: converted.instance_id.clone(),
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
        classic: Some(Box::new(converted.classic_metadata.clone())),
        draining: false,
        stated: None,
        streams: None,
        profile: Default::default(),
        upcoming: Default::default(),
        recent_grants: Default::default(),
    }
}

/// The consumer group becomes a classic group. All its members already use the classic protocol.
fn downgraded(group: &mut Group, new: &DowngradedGroup) -> Result<(), Violation> {
    if group.classic.is_some()
        || !group.holds.is_empty()
        || group.members.len() != new.members.len()
        || group.members.iter().any(|(id, m)| m.classic.is_none() || !new.members.contains_key(id))
    {
        return Err(broken(
            "a group with holds or with consumer members was converted to a classic one",
        ));
    }
    let mut c = ClassicGroup {
        phase: ClassicPhase::Stable,
        empty_since_ms: new.time_ms,
        generation: group.epoch,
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
    group.classic = Some(Box::new(c));
    group.target_epoch = group.epoch;
    group.rebalancing_since = None;
    group.pause = None;
    group.members.clear();
    group.instances.clear();
    group.regex_subscribers.clear();
    group.regexes.clear();
    group.owners.clear();
    group.target.clear();
    group.unsettled.clear();
    group.target_topics.clear();
    group.topics.clear();
    Ok(())
}

/// An empty group that changes its protocol starts again at its first epoch. Offsets, history and
/// fenced incarnations stay.
fn reset_epochs(group: &mut Group) {
    group.epoch = group.first_epoch();
    group.target_epoch = group.epoch;
    group.pause = None;
    group.streams = None;
    group.target.clear();
    group.topics.clear();
}

fn joined(
    classic: &mut ClassicGroup,
    member: &MemberId,
    protocol_type: &str,
    state: &ClassicMember,
) -> Result<(), Violation> {
    if classic.members.is_empty() {
        classic.protocol_type = Some(protocol_type.to_string());
    }
    if classic.protocol_type.as_deref() != Some(protocol_type) {
        return Err(broken(format!(
            "{member} speaks {protocol_type}, the group {:?}",
            classic.protocol_type
        )));
    }
    let mut m = state.clone();
    if let Some(old) = classic.members.remove(member) {
        count_protocols(classic, &old.protocols, false);
        m.assignment = old.assignment.clone();
    }
    if let Some(i) = &m.instance_id
        && classic
            .static_members
            .insert(i.clone(), member.clone())
            .is_some_and(|before| before != *member)
    {
        return Err(broken(format!("instance {i} has another member")));
    }
    count_protocols(classic, &m.protocols, true);
    classic.members.insert(member.clone(), Arc::new(m));
    classic.assigning_member.get_or_insert_with(|| member.clone());
    Ok(())
}

/// Updates the number of members that support each strategy. A strategy that one member names twice
/// counts once.
fn count_protocols(classic: &mut ClassicGroup, protocols: &[(String, Opaque)], more: bool) {
    for (i, (name, _)) in protocols.iter().enumerate() {
        if protocols[..i].iter().any(|(n, _)| n == name) {
            continue;
        }
        let n = classic.offered.entry(name.clone()).or_default();
        *n = if more { *n + 1 } else { n.saturating_sub(1) };
        if *n == 0 {
            classic.offered.remove(name);
        }
    }
}

fn set_assigning_member(
    classic: &mut ClassicGroup,
    member: &Option<MemberId>,
) -> Result<(), Violation> {
    if member.is_none() != classic.members.is_empty()
        || member.as_ref().is_some_and(|m| !classic.members.contains_key(m))
    {
        return Err(broken(format!("{member:?} assigns for {} members", classic.members.len())));
    }
    classic.assigning_member = member.clone();
    Ok(())
}

fn unknown_member(member: &MemberId) -> Violation {
    Violation::Missing { what: format!("classic member {member}") }
}
