//! JoinGroup: checks the member and decides whether its join starts a new generation.

use super::{
    generation::*,
    rebalance,
    returned::{Returned, has_new_partitions},
    volatile_state::*,
};
use crate::{
    command::{Ticket, classic::*},
    consumer_protocol::{CONSUMER_PROTOCOL_TYPE, ConsumerProtocolSubscription},
    decide::topics::missing_topics_note,
    records::ClassicRecord,
    timer::Timer,
    types::{classic::*, history_kind::HistoryKind, ids::*},
};

/// From this version on a dynamic member receives its id before it joins (KIP-394).
const MEMBER_ID_FIRST: i16 = 4;
/// From this version on the response can say that the assigning member must not assign (KIP-814).
const SKIPS_ASSIGNMENT: i16 = 9;

pub fn join(t: &mut Transition, ticket: Ticket, j: &JoinGroup) {
    let config = &t.draft.context.limits.classic;
    if !config.allows_session(j.session_timeout_ms) {
        return t.refuse(ticket, ClassicCode::InvalidSessionTimeout, Some(&j.member));
    }
    let (first, members_max) = (j.member.as_str().is_empty(), config.members_max);
    if t.classic().is_none() {
        // A member with an id was in a group that no longer exists.
        if !first {
            reset_empty_group(t);
            return t.refuse(ticket, ClassicCode::UnknownMemberId, Some(&j.member));
        }
        if let Some(code) = refuse_new_group(t, j) {
            return t.refuse(ticket, code, None);
        }
        t.draft.open_classic_group(t.group);
    }
    let Some(c) = t.classic() else { return };
    // A static member that returns without its id takes the place of its earlier process.
    let holder = j.instance_id.as_ref().filter(|_| first).and_then(|i| c.static_members.get(i));
    let member = holder.unwrap_or(&j.member).clone();
    if !has_room(c, t.volatile, &member, members_max) {
        // The group limit was lowered, and this member joined too late for a place.
        if c.members.contains_key(&member) {
            rebalance::remove(t, &member, ClassicCode::GroupMaxSizeReached);
        }
        t.volatile.pending_joins.remove(&member);
        return t.refuse(ticket, ClassicCode::GroupMaxSizeReached, None);
    }
    if !c.supports(&j.protocol_type, &j.protocols) {
        return t.refuse(
            ticket,
            ClassicCode::InconsistentGroupProtocol,
            if first { None } else { Some(&j.member) },
        );
    }
    if first { join_without_id(t, ticket, j) } else { rejoin_member(t, ticket, j) }
}

/// Why a join cannot turn this group into a classic one. None: it can.
fn refuse_new_group(t: &Transition, j: &JoinGroup) -> Option<ClassicCode> {
    let taken = t.draft.group().is_some_and(|g| !g.members.is_empty() || !g.holds.is_empty());
    (taken || !ClassicGroup::default().supports(&j.protocol_type, &j.protocols))
        .then_some(ClassicCode::InconsistentGroupProtocol)
}

/// A member with an id looks for its classic group and finds a consumer group without members. The
/// group starts again at epoch 1, so that old epochs cannot be confused with new ones. Kafka 4.3
/// deletes the group here.
///
/// Offsets, history and fenced incarnations stay. A group with holds is not reset (`safety.md` 13).
fn reset_empty_group(t: &mut Transition) {
    if t.draft.group().is_some_and(|g| g.members.is_empty() && g.holds.is_empty() && !g.is_blank())
    {
        t.draft.open_classic_group(t.group);
        t.add_record(ClassicRecord::Closed);
        t.add_history(
            HistoryKind::Renewed,
            "a classic member rejoined a group without members: its epochs start again".into(),
            None,
        );
    }
}

/// Whether the group has room for the member. In the join phase current members compete only with
/// members that have joined, so that the last to join are refused after the limit was lowered. A
/// new member makes the group larger, so it has to leave room for all members that the group has.
/// In Kafka it may take the place of one that has not joined again yet (KAFKA-9885).
fn has_room(c: &ClassicGroup, volatile: &VolatileState, member: &MemberId, max: usize) -> bool {
    match c.phase {
        ClassicPhase::Empty => true,
        ClassicPhase::Preparing if c.members.contains_key(member) => {
            volatile.joining.contains_key(member) || volatile.joining.len() < max
        }
        ClassicPhase::Preparing | ClassicPhase::Completing | ClassicPhase::Stable => {
            c.members.contains_key(member) || c.members.len() < max
        }
    }
}

/// A member without an id. A static member takes its place, or replaces the earlier process there.
/// A dynamic member first receives its id.
fn join_without_id(t: &mut Transition, ticket: Ticket, j: &JoinGroup) {
    let id =
        MemberId::generate(j.instance_id.as_ref().map_or(&*j.client_id, |i| i.as_str()), j.random);
    if let Some(instance) = &j.instance_id {
        match t.classic().and_then(|c| c.static_members.get(instance)).cloned() {
            Some(old) => replace(t, ticket, j, old, id),
            None => add_member(t, ticket, j, id),
        }
    } else if j.version >= MEMBER_ID_FIRST {
        t.add_pending_join(&id, j.session_timeout_ms);
        t.refuse(ticket, ClassicCode::MemberIdRequired, Some(&id));
    } else {
        add_member(t, ticket, j, id);
    }
}

fn rejoin_member(t: &mut Transition, ticket: Ticket, j: &JoinGroup) {
    // Only dynamic members receive an id before they join.
    if t.volatile.pending_joins.contains_key(&j.member) && j.instance_id.is_none() {
        return add_member(t, ticket, j, j.member.clone());
    }
    let Some(c) = t.classic() else { return };
    if let Err(code) = validate_member(c, &j.member, j.instance_id.as_ref()) {
        return t.refuse(ticket, code, Some(&j.member));
    }
    let same = c.members.get(&j.member).is_some_and(|m| m.protocols == j.protocols);
    let (assigning, id) = (c.is_assigning(&j.member), j.member.clone());
    let returned = t.volatile.returned.as_ref().filter(|r| r.member == id);
    let has_learned_topics = returned.is_some_and(|r| r.has_learned_topics(c, &j.protocols));
    let phase = c.phase;
    // These may date from before a conversion, and would remove the member after the next one.
    t.cancel(Timer::ExpireMemberJoin { member: id.clone() });
    t.cancel(Timer::ExpireMemberSync { member: id.clone() });
    match phase {
        ClassicPhase::Empty => t.refuse(ticket, ClassicCode::UnknownMemberId, Some(&id)),
        ClassicPhase::Preparing => update(t, ticket, j, format!("{id} joined again")),
        // The member may have missed the response.
        ClassicPhase::Completing if same => respond_with_current(t, ticket, &id),
        // A repeated join of the assigning member may have a reason that only the member knows,
        // such as new partitions. So it starts a rebalance.
        ClassicPhase::Stable if same && !assigning => respond_with_current(t, ticket, &id),
        // Its SyncGroup shows whether these topics have new partitions.
        ClassicPhase::Stable if has_learned_topics => respond_with_current(t, ticket, &id),
        ClassicPhase::Stable if assigning => {
            update(t, ticket, j, format!("the assigning member {id} joined again"))
        }
        ClassicPhase::Completing | ClassicPhase::Stable => {
            update(t, ticket, j, format!("{id} changed its metadata"))
        }
    }
}

/// Responds with the current generation, without a rebalance.
fn respond_with_current(t: &mut Transition, ticket: Ticket, id: &MemberId) {
    let Some(c) = t.classic() else { return };
    let members = if c.is_assigning(id) { generation_members(c) } else { Vec::new() };
    t.reply(ticket, joined(c, id, members));
}

fn new_state(j: &JoinGroup) -> Box<ClassicMember> {
    Box::new(ClassicMember {
        instance_id: j.instance_id.clone(),
        client_id: j.client_id.clone(),
        client_host: j.client_host.clone(),
        session_timeout_ms: j.session_timeout_ms,
        rebalance_timeout_ms: j.rebalance_timeout_ms,
        protocols: j.protocols.clone(),
        assignment: Opaque::default(),
    })
}

/// Adds a member. Its join starts a join phase, and the response waits for the end of it.
fn add_member(t: &mut Transition, ticket: Ticket, j: &JoinGroup, id: MemberId) {
    t.add_record(ClassicRecord::Joined {
        member: id.clone(),
        protocol_type: j.protocol_type.clone(),
        state: new_state(j),
    });
    let note = missing_topics(t, j);
    t.add_history(HistoryKind::Joined, with_reason(format!("{id} joined{note}"), j), Some(&id));
    t.volatile.extend |= t.phase() == ClassicPhase::Preparing && t.volatile.initial.is_some();
    t.volatile.pending_joins.remove(&id);
    t.volatile.new_members.insert(id.clone());
    t.volatile.expected = j.expected.or(t.volatile.expected);
    t.volatile.joining.insert(id.clone(), ticket);
    let first_join = t.draft.context.limits.classic.first_join_timeout_ms;
    t.arm(Timer::ExpireClassicSession { member: id.clone() }, first_join);
    rebalance::prepare_or_complete_join(t, format!("{id} joined"));
}

/// A current member joins again. The response waits for the end of the join phase.
fn update(t: &mut Transition, ticket: Ticket, j: &JoinGroup, reason: String) {
    update_member(t, j, &j.member);
    let earlier = t.volatile.joining.insert(j.member.clone(), ticket);
    t.superseded(earlier);
    rebalance::prepare_or_complete_join(t, with_reason(reason, j));
}

/// Records the member's metadata and timeouts, if they changed.
fn update_member(t: &mut Transition, j: &JoinGroup, id: &MemberId) {
    let Some(m) = t.classic().and_then(|c| c.members.get(id)) else { return };
    let same = m.protocols == j.protocols
        && m.session_timeout_ms == j.session_timeout_ms
        && m.rebalance_timeout_ms == j.rebalance_timeout_ms;
    if !same {
        let (client_id, client_host, instance_id) =
            (m.client_id.clone(), m.client_host.clone(), m.instance_id.clone());
        let state =
            Box::new(ClassicMember { client_id, client_host, instance_id, ..*new_state(j) });
        t.add_record(ClassicRecord::Joined {
            member: id.clone(),
            protocol_type: j.protocol_type.clone(),
            state,
        });
    }
}

/// A static member returned without its id. Waiting requests of the earlier process are fenced. If
/// the group is stable and its strategy stays, the new process takes over the assignment without a
/// rebalance (KIP-345), unless topics have grown while the assigning member was away.
fn replace(t: &mut Transition, ticket: Ticket, j: &JoinGroup, old: MemberId, new: MemberId) {
    for waiting in
        [t.volatile.joining.remove(&old), t.volatile.syncing.remove(&old)].into_iter().flatten()
    {
        t.refuse(waiting, ClassicCode::FencedInstanceId, Some(&old));
    }
    t.volatile.new_members.remove(&old);
    // The new process must sync in place of the old id. Kafka keeps waiting for the old id.
    if t.volatile.pending_sync.remove(&old) {
        t.volatile.pending_sync.insert(new.clone());
    }
    t.cancel(Timer::ExpireClassicSession { member: old.clone() });
    t.add_record(ClassicRecord::Replaced { old: old.clone(), new: new.clone() });
    t.add_history(
        HistoryKind::Replaced,
        with_reason(format!("{new} replaced {old}, which had the same instance id"), j),
        Some(&new),
    );
    t.arm(Timer::ExpireClassicSession { member: new.clone() }, j.session_timeout_ms);
    update_member(t, j, &new);
    let Some(c) = t.classic() else { return };
    let is_assigning = c.is_assigning(&new);
    match c.phase {
        ClassicPhase::Stable if is_assigning && has_new_partitions(c, t.draft.context.metadata) => {
            t.volatile.joining.insert(new.clone(), ticket);
            rebalance::prepare_rebalance(
                t,
                format!("{new} assigns partitions that were created while it was away"),
            );
        }
        ClassicPhase::Stable if c.elect_protocol() == c.protocol => {
            let members = if is_assigning { generation_members(c) } else { Vec::new() };
            let mut response = joined(c, &new, members);
            if let ClassicResponse::Joined(generation) = &mut response {
                generation.skip_assignment = is_assigning && j.version >= SKIPS_ASSIGNMENT;
            }
            if is_assigning && j.version < SKIPS_ASSIGNMENT {
                t.volatile.returned = Some(Returned::new(new));
            }
            t.reply(ticket, response);
        }
        ClassicPhase::Stable | ClassicPhase::Preparing => {
            t.volatile.joining.insert(new.clone(), ticket);
            rebalance::prepare_or_complete_join(
                t,
                format!("{new} changed the strategy of the group"),
            );
        }
        // The assigning member may have received the old id. Its assignment for that id would be
        // lost.
        ClassicPhase::Completing | ClassicPhase::Empty => {
            t.volatile.joining.insert(new.clone(), ticket);
            rebalance::prepare_rebalance(
                t,
                format!("{new} returned while the group waited for its assignment"),
            );
        }
    }
}

/// Names the topics that a consumer subscribes to and that do not exist.
fn missing_topics(t: &Transition, j: &JoinGroup) -> String {
    let subscription = j
        .protocols
        .first()
        .filter(|_| j.protocol_type == CONSUMER_PROTOCOL_TYPE)
        .and_then(|(_, metadata)| ConsumerProtocolSubscription::decode(&metadata.0).ok());
    let topics = subscription.iter().flat_map(|s| &s.topics);
    missing_topics_note(t.draft.context.metadata, topics)
}

fn with_reason(cause: String, j: &JoinGroup) -> String {
    match &j.reason {
        Some(reason) if !reason.is_empty() => format!("{cause} ({reason})"),
        _ => cause,
    }
}
