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

pub fn join(transition: &mut Transition, ticket: Ticket, join: &JoinGroup) {
    let config = &transition.draft.context.limits.classic;
    if !config.allows_session(join.session_timeout_ms) {
        return transition.refuse(ticket, ClassicCode::InvalidSessionTimeout, Some(&join.member));
    }
    let (first, members_max) = (join.member.as_str().is_empty(), config.members_max);
    if transition.classic().is_none() {
        // If the member has an id, it belonged to a group that no longer exists.
        if !first {
            reset_empty_group(transition);
            return transition.refuse(ticket, ClassicCode::UnknownMemberId, Some(&join.member));
        }
        if let Some(code) = refuse_new_group(transition, join) {
            return transition.refuse(ticket, code, None);
        }
        transition.draft.open_classic_group(transition.group);
    }
    let Some(c) = transition.classic() else { return };
    // A static member that returns without its id takes the place of its earlier process.
    let holder = join.instance_id.as_ref().filter(|_| first).and_then(|i| c.static_members.get(i));
    let member = holder.unwrap_or(&join.member).clone();
    if !has_room(c, transition.volatile, &member, members_max) {
        // The group limit was lowered, and this member joined too late for a place.
        if c.members.contains_key(&member) {
            rebalance::remove(transition, &member, ClassicCode::GroupMaxSizeReached);
        }
        transition.volatile.pending_joins.remove(&member);
        return transition.refuse(ticket, ClassicCode::GroupMaxSizeReached, None);
    }
    if !c.supports(&join.protocol_type, &join.protocols) {
        return transition.refuse(
            ticket,
            ClassicCode::InconsistentGroupProtocol,
            if first { None } else { Some(&join.member) },
        );
    }
    if first {
        join_without_id(transition, ticket, join)
    } else {
        rejoin_member(transition, ticket, join)
    }
}

/// Why a join cannot turn this group into a classic one. None: it can.
fn refuse_new_group(transition: &Transition, join: &JoinGroup) -> Option<ClassicCode> {
    let taken =
        transition.draft.group().is_some_and(|g| !g.members.is_empty() || !g.holds.is_empty());
    (taken || !ClassicGroup::default().supports(&join.protocol_type, &join.protocols))
        .then_some(ClassicCode::InconsistentGroupProtocol)
}

/// Handles a member that returns with its id from a classic group that has since become an empty
/// consumer group. The group starts again at epoch 1, so that old epochs cannot be confused with
/// new ones. Kafka 4.3 deletes the group here.
///
/// Offsets, history and fenced incarnations stay. A group with holds is not reset (`safety.md` 13).
fn reset_empty_group(transition: &mut Transition) {
    if transition
        .draft
        .group()
        .is_some_and(|g| g.members.is_empty() && g.holds.is_empty() && !g.is_blank())
    {
        transition.draft.open_classic_group(transition.group);
        transition.add_record(ClassicRecord::Closed);
        transition.add_history(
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
fn has_room(
    classic: &ClassicGroup,
    volatile: &VolatileState,
    member: &MemberId,
    max: usize,
) -> bool {
    match classic.phase {
        ClassicPhase::Empty => true,
        ClassicPhase::Preparing if classic.members.contains_key(member) => {
            volatile.joining.contains_key(member) || volatile.joining.len() < max
        }
        ClassicPhase::Preparing | ClassicPhase::Completing | ClassicPhase::Stable => {
            classic.members.contains_key(member) || classic.members.len() < max
        }
    }
}

/// A member without an id. A static member takes its place, or replaces the earlier process there.
/// A dynamic member first receives its id.
fn join_without_id(transition: &mut Transition, ticket: Ticket, join: &JoinGroup) {
    let id = MemberId::generate(
        join.instance_id.as_ref().map_or(&*join.client_id, |i| i.as_str()),
        join.random,
    );
    if let Some(instance) = &join.instance_id {
        match transition.classic().and_then(|c| c.static_members.get(instance)).cloned() {
            Some(old) => replace(transition, ticket, join, old, id),
            None => add_member(transition, ticket, join, id),
        }
    } else if join.version >= MEMBER_ID_FIRST {
        transition.add_pending_join(&id, join.session_timeout_ms);
        transition.refuse(ticket, ClassicCode::MemberIdRequired, Some(&id));
    } else {
        add_member(transition, ticket, join, id);
    }
}

fn rejoin_member(transition: &mut Transition, ticket: Ticket, join: &JoinGroup) {
    // Only dynamic members receive an id before they join.
    if transition.volatile.pending_joins.contains_key(&join.member) && join.instance_id.is_none() {
        return add_member(transition, ticket, join, join.member.clone());
    }
    let Some(c) = transition.classic() else { return };
    if let Err(code) = validate_member(c, &join.member, join.instance_id.as_ref()) {
        return transition.refuse(ticket, code, Some(&join.member));
    }
    let same = c.members.get(&join.member).is_some_and(|m| m.protocols == join.protocols);
    let (assigning, id) = (c.is_assigning(&join.member), join.member.clone());
    let returned = transition.volatile.returned.as_ref().filter(|r| r.member == id);
    let has_learned_topics = returned.is_some_and(|r| r.has_learned_topics(c, &join.protocols));
    let phase = c.phase;
    // These timers may date from before a conversion, and would remove the member after the next
    // one.
    transition.cancel(Timer::ExpireMemberJoin { member: id.clone() });
    transition.cancel(Timer::ExpireMemberSync { member: id.clone() });
    match phase {
        ClassicPhase::Empty => transition.refuse(ticket, ClassicCode::UnknownMemberId, Some(&id)),
        ClassicPhase::Preparing => update(transition, ticket, join, format!("{id} joined again")),
        // The member may have missed the response.
        ClassicPhase::Completing if same => respond_with_current(transition, ticket, &id),
        // A repeated join of the assigning member starts a rebalance, because only that member may
        // know the reason, such as new partitions.
        ClassicPhase::Stable if same && !assigning => respond_with_current(transition, ticket, &id),
        // Its SyncGroup shows whether these topics have new partitions.
        ClassicPhase::Stable if has_learned_topics => respond_with_current(transition, ticket, &id),
        ClassicPhase::Stable if assigning => {
            update(transition, ticket, join, format!("the assigning member {id} joined again"))
        }
        ClassicPhase::Completing | ClassicPhase::Stable => {
            update(transition, ticket, join, format!("{id} changed its metadata"))
        }
    }
}

/// Responds with the current generation, without a rebalance.
fn respond_with_current(transition: &mut Transition, ticket: Ticket, id: &MemberId) {
    let Some(c) = transition.classic() else { return };
    let members = if c.is_assigning(id) { generation_members(c) } else { Vec::new() };
    transition.reply(ticket, joined(c, id, members));
}

fn new_state(join: &JoinGroup) -> Box<ClassicMember> {
    Box::new(ClassicMember {
        instance_id: join.instance_id.clone(),
        client_id: join.client_id.clone(),
        client_host: join.client_host.clone(),
        session_timeout_ms: join.session_timeout_ms,
        rebalance_timeout_ms: join.rebalance_timeout_ms,
        protocols: join.protocols.clone(),
        assignment: Opaque::default(),
    })
}

/// Adds a member. Its join starts a join phase, and the response waits for the end of it.
fn add_member(transition: &mut Transition, ticket: Ticket, join: &JoinGroup, id: MemberId) {
    transition.add_record(ClassicRecord::Joined {
        member: id.clone(),
        protocol_type: join.protocol_type.clone(),
        state: new_state(join),
    });
    let note = missing_topics(transition, join);
    transition.add_history(
        HistoryKind::Joined,
        with_reason(format!("{id} joined{note}"), join),
        Some(&id),
    );
    transition.volatile.extend |=
        transition.phase() == ClassicPhase::Preparing && transition.volatile.initial.is_some();
    transition.volatile.pending_joins.remove(&id);
    transition.volatile.new_members.insert(id.clone());
    transition.volatile.expected = join.expected.or(transition.volatile.expected);
    transition.volatile.joining.insert(id.clone(), ticket);
    let first_join = transition.draft.context.limits.classic.first_join_timeout_ms;
    transition.arm(Timer::ExpireClassicSession { member: id.clone() }, first_join);
    rebalance::prepare_or_complete_join(transition, format!("{id} joined"));
}

/// A current member joins again. The response waits for the end of the join phase.
fn update(transition: &mut Transition, ticket: Ticket, join: &JoinGroup, reason: String) {
    update_member(transition, join, &join.member);
    let earlier = transition.volatile.joining.insert(join.member.clone(), ticket);
    transition.superseded(earlier);
    rebalance::prepare_or_complete_join(transition, with_reason(reason, join));
}

/// Records the member's metadata and timeouts, if they changed.
fn update_member(transition: &mut Transition, join: &JoinGroup, id: &MemberId) {
    let Some(member) = transition.classic().and_then(|c| c.members.get(id)) else { return };
    let same = member.protocols == join.protocols
        && member.session_timeout_ms == join.session_timeout_ms
        && member.rebalance_timeout_ms == join.rebalance_timeout_ms;
    if !same {
        let (client_id, client_host, instance_id) =
            (member.client_id.clone(), member.client_host.clone(), member.instance_id.clone());
        let state =
            Box::new(ClassicMember { client_id, client_host, instance_id, ..*new_state(join) });
        transition.add_record(ClassicRecord::Joined {
            member: id.clone(),
            protocol_type: join.protocol_type.clone(),
            state,
        });
    }
}

/// A static member returned without its id. Waiting requests of the earlier process are fenced. If
/// the group is stable and its strategy stays, the new process takes over the assignment without a
/// rebalance (KIP-345), unless topics have grown while the assigning member was away.
fn replace(
    transition: &mut Transition,
    ticket: Ticket,
    join: &JoinGroup,
    old: MemberId,
    new: MemberId,
) {
    for waiting in
        [transition.volatile.joining.remove(&old), transition.volatile.syncing.remove(&old)]
            .into_iter()
            .flatten()
    {
        transition.refuse(waiting, ClassicCode::FencedInstanceId, Some(&old));
    }
    transition.volatile.new_members.remove(&old);
    // The new process must sync in place of the old id. Kafka keeps waiting for the old id.
    if transition.volatile.pending_sync.remove(&old) {
        transition.volatile.pending_sync.insert(new.clone());
    }
    transition.cancel(Timer::ExpireClassicSession { member: old.clone() });
    transition.add_record(ClassicRecord::Replaced { old: old.clone(), new: new.clone() });
    transition.add_history(
        HistoryKind::Replaced,
        with_reason(format!("{new} replaced {old}, which had the same instance id"), join),
        Some(&new),
    );
    transition.arm(Timer::ExpireClassicSession { member: new.clone() }, join.session_timeout_ms);
    update_member(transition, join, &new);
    let Some(c) = transition.classic() else { return };
    let is_assigning = c.is_assigning(&new);
    match c.phase {
        ClassicPhase::Stable
            if is_assigning && has_new_partitions(c, transition.draft.context.metadata) =>
        {
            transition.volatile.joining.insert(new.clone(), ticket);
            rebalance::prepare_rebalance(
                transition,
                format!("{new} assigns partitions that were created while it was away"),
            );
        }
        ClassicPhase::Stable if c.elect_protocol() == c.protocol => {
            let members = if is_assigning { generation_members(c) } else { Vec::new() };
            let mut response = joined(c, &new, members);
            if let ClassicResponse::Joined(generation) = &mut response {
                generation.skip_assignment = is_assigning && join.version >= SKIPS_ASSIGNMENT;
            }
            if is_assigning && join.version < SKIPS_ASSIGNMENT {
                transition.volatile.returned = Some(Returned::new(new));
            }
            transition.reply(ticket, response);
        }
        ClassicPhase::Stable | ClassicPhase::Preparing => {
            transition.volatile.joining.insert(new.clone(), ticket);
            rebalance::prepare_or_complete_join(
                transition,
                format!("{new} changed the strategy of the group"),
            );
        }
        // The assigning member may have received the old id. Its assignment for that id would be
        // lost.
        ClassicPhase::Completing | ClassicPhase::Empty => {
            transition.volatile.joining.insert(new.clone(), ticket);
            rebalance::prepare_rebalance(
                transition,
                format!("{new} returned while the group waited for its assignment"),
            );
        }
    }
}

/// Names the topics that a consumer subscribes to and that do not exist.
fn missing_topics(transition: &Transition, join: &JoinGroup) -> String {
    let subscription = join
        .protocols
        .first()
        .filter(|_| join.protocol_type == CONSUMER_PROTOCOL_TYPE)
        .and_then(|(_, metadata)| ConsumerProtocolSubscription::decode(&metadata.0).ok());
    let topics = subscription.iter().flat_map(|s| &s.topics);
    missing_topics_note(transition.draft.context.metadata, topics)
}

fn with_reason(cause: String, join: &JoinGroup) -> String {
    match &join.reason {
        Some(reason) if !reason.is_empty() => format!("{cause} ({reason})"),
        _ => cause,
    }
}
