//! The join phase and the sync phase. Each ends when all members are there, or at its time limit.

use super::{generation::*, volatile_state::*};
use crate::{
    command::{GroupError, Response, Ticket, classic::*},
    records::ClassicRecord,
    timer::Timer,
    types::{
        classic::*,
        history::{self, list_members},
        history_kind::HistoryKind,
        ids::*,
    },
};

/// Starts a join phase, or ends the current one if all members have joined.
pub fn prepare_or_complete_join(transition: &mut Transition, reason: String) {
    match transition.phase() {
        ClassicPhase::Preparing => end_if_complete(transition),
        ClassicPhase::Empty | ClassicPhase::Completing | ClassicPhase::Stable => {
            prepare_rebalance(transition, reason)
        }
    }
}

/// An administrator asks for a rebalance. If a join phase is already running, it counts as that
/// rebalance.
pub fn requested(transition: &mut Transition, ticket: Ticket) {
    let Some(c) = transition.classic().filter(|c| !c.members.is_empty()) else {
        let error = GroupError::EmptyGroup { group: transition.group.clone() };
        return transition.respond(ticket, Err(error));
    };
    let response = Response::RebalanceStarted { epoch: c.generation };
    if c.phase != ClassicPhase::Preparing {
        let cause = transition.draft.rebalance_request();
        prepare_rebalance(transition, cause);
    }
    transition.respond(ticket, Ok(response));
}

/// Ends the join phase if all members have joined. A first join phase also lasts for its delay,
/// unless the number of its members is known.
pub fn end_if_complete(transition: &mut Transition) {
    let waits = match (transition.volatile.initial, transition.volatile.expected) {
        (None, _) => false,
        (Some(_), Some(expected)) => transition.volatile.joining.len() < expected,
        (Some(_), None) => true,
    };
    if transition.phase() == ClassicPhase::Preparing && !waits && transition.all_joined() {
        end_join_phase(transition);
    }
}

/// Starts a join phase. Members that wait for the assignment of the previous generation must join
/// again.
pub fn prepare_rebalance(transition: &mut Transition, reason: String) {
    let initial = transition.phase() == ClassicPhase::Empty;
    let syncing_members = std::mem::take(&mut transition.volatile.syncing);
    for (id, ticket) in syncing_members {
        transition.refuse(ticket, ClassicCode::RebalanceInProgress, None);
        transition.restart_session(&id);
    }
    transition.volatile.pending_sync.clear();
    transition.volatile.returned = None;
    transition.cancel(Timer::EndSyncPhase);
    transition.add_record(ClassicRecord::Preparing);
    transition.add_history(HistoryKind::Rebalance, reason, None);
    let timeout = transition.classic().map_or(0, ClassicGroup::rebalance_timeout_ms);
    transition.volatile.initial = None;
    if initial {
        // The group is new. The delay gives all members of a deployment time to join, so that they
        // need only one rebalance.
        let delay_ms = transition.draft.context.limits.classic.initial_rebalance_delay_ms;
        transition.volatile.initial =
            Some(Initial { delay_ms, remaining_ms: timeout.saturating_sub(delay_ms) });
        transition.arm(Timer::EndJoinPhase, delay_ms);
    } else if !transition.all_joined() {
        transition.arm(Timer::EndJoinPhase, timeout);
    }
    end_if_complete(transition);
}

/// The time limit of the join phase has passed. A first join phase is extended while members join,
/// up to the rebalance timeout.
pub fn join_phase_timed_out(transition: &mut Transition) {
    if transition.phase() != ClassicPhase::Preparing {
        return;
    }
    if let Some(i) = transition.volatile.initial
        && transition.volatile.extend
        && i.remaining_ms > 0
    {
        let delay_ms =
            transition.draft.context.limits.classic.initial_rebalance_delay_ms.min(i.remaining_ms);
        transition.volatile.extend = false;
        transition.volatile.initial =
            Some(Initial { delay_ms, remaining_ms: i.remaining_ms.saturating_sub(i.delay_ms) });
        return transition.arm(Timer::EndJoinPhase, delay_ms);
    }
    end_join_phase(transition);
}

/// Ends the join phase. Dynamic members that have not joined are removed, static ones stay. The
/// members form the next generation.
pub fn end_join_phase(transition: &mut Transition) {
    transition.cancel(Timer::EndJoinPhase);
    let Some(c) = transition.classic() else { return };
    let late: Vec<MemberId> = c
        .members
        .iter()
        .filter(|(id, m)| m.instance_id.is_none() && !transition.volatile.joining.contains_key(*id))
        .map(|(id, _)| id.clone())
        .collect();
    remove_late(transition, &late, "join again");
    let Some(c) = transition.classic() else { return };
    let timeout = c.rebalance_timeout_ms();
    // The assigning member must have joined.
    let here = |id: &&MemberId| transition.volatile.joining.contains_key(*id);
    let assigning_member =
        c.assigning_member.as_ref().filter(here).or_else(|| c.members.keys().find(here)).cloned();
    if assigning_member.is_none() && !c.members.is_empty() {
        // All members are static and none has joined. The phase continues until their sessions
        // expire.
        if let Some(i) = &mut transition.volatile.initial {
            i.remaining_ms = 0;
        }
        return transition.arm(Timer::EndJoinPhase, timeout);
    }
    let generation = c.generation + 1;
    let protocol = c.elect_protocol();
    let members = c.members.len();
    let cause = match &protocol {
        Some(p) => format!("generation {generation} has {members} members and the strategy {p}"),
        None => format!("generation {generation} has no members"),
    };
    let time_ms = transition.draft.context.time_ms;
    transition.add_record(ClassicRecord::Generation {
        generation,
        time_ms,
        protocol,
        assigning_member,
    });
    transition.add_history(HistoryKind::Generation, cause, None);
    transition.volatile.pending_sync.clear();
    (transition.volatile.initial, transition.volatile.expected) = (None, None);
    begin_sync_phase(transition, timeout);
}

/// Sends the generation to all waiting members. The assigning member also receives the list of
/// members.
fn begin_sync_phase(transition: &mut Transition, timeout: u64) {
    let waiting = std::mem::take(&mut transition.volatile.joining);
    let Some(c) = transition.classic().filter(|c| !c.members.is_empty()) else { return };
    let members: Vec<MemberId> = c.members.keys().cloned().collect();
    // A static member that has not joined may be dead, so its session keeps running.
    let joined_members: Vec<MemberId> = waiting.keys().cloned().collect();
    let response = |(id, ticket)| {
        (
            ticket,
            joined(c, &id, if c.is_assigning(&id) { generation_members(c) } else { Vec::new() }),
        )
    };
    for (ticket, response) in waiting.into_iter().map(response).collect::<Vec<_>>() {
        transition.reply(ticket, response);
    }
    for id in &joined_members {
        transition.restart_session(id);
    }
    transition.volatile.pending_sync.extend(members);
    transition.volatile.new_members.clear();
    transition.arm(Timer::EndSyncPhase, timeout);
}

/// The time limit of the sync phase has passed. Members that have not synced are removed.
pub fn sync_phase_timed_out(transition: &mut Transition) {
    if !matches!(transition.phase(), ClassicPhase::Completing | ClassicPhase::Stable)
        || transition.volatile.all_synced()
    {
        return;
    }
    let late: Vec<MemberId> = transition.volatile.pending_sync.iter().cloned().collect();
    remove_late(transition, &late, "sync");
    prepare_rebalance(transition, format!("{} members did not sync", late.len()));
}

/// Removes the members that missed the time limit of a phase, with one history record.
fn remove_late(transition: &mut Transition, late: &[MemberId], action: &str) {
    let Some(first) = late.first() else { return };
    let cause = format!("{} did not {action} within the rebalance timeout", list_members(late));
    transition.add_history(HistoryKind::Expired, cause, (late.len() == 1).then_some(first));
    for id in late {
        remove(transition, id, ClassicCode::UnknownMemberId);
    }
}

/// A session has expired: of a member, or of an id that was assigned but not used yet. `cause`: why it
/// ended before its time.
pub fn session_timed_out(transition: &mut Transition, member: &MemberId, cause: Option<String>) {
    if transition.volatile.pending_joins.remove(member).is_some() {
        return;
    }
    let Some(m) = transition.classic().and_then(|c| c.members.get(member)) else { return };
    // A member that waits for a response cannot send heartbeats. A new member's session expires
    // anyway, because its client may have given up silently.
    let is_waiting = transition.volatile.joining.contains_key(member)
        || transition.volatile.syncing.contains_key(member);
    if is_waiting && !transition.volatile.new_members.contains(member) {
        return;
    }
    let cause = cause.unwrap_or_else(|| history::session_expired(member, m.session_timeout_ms));
    transition.add_history(HistoryKind::Expired, cause.clone(), Some(member));
    remove(transition, member, ClassicCode::UnknownMemberId);
    match transition.phase() {
        ClassicPhase::Completing | ClassicPhase::Stable => prepare_rebalance(transition, cause),
        ClassicPhase::Preparing if transition.all_joined() => end_join_phase(transition),
        ClassicPhase::Preparing | ClassicPhase::Empty => {}
    }
}

/// Removes a member. Its waiting requests are refused with `code`.
pub fn remove(transition: &mut Transition, id: &MemberId, code: ClassicCode) {
    for waiting in [transition.volatile.joining.remove(id), transition.volatile.syncing.remove(id)]
        .into_iter()
        .flatten()
    {
        transition.refuse(waiting, code, None);
    }
    transition.volatile.new_members.remove(id);
    transition.volatile.pending_sync.remove(id);
    transition.cancel(Timer::ExpireClassicSession { member: id.clone() });
    let Some(c) = transition.classic() else { return };
    let next = if c.is_assigning(id) {
        c.members.keys().find(|m| *m != id).cloned()
    } else {
        c.assigning_member.clone()
    };
    transition.add_record(ClassicRecord::Removed { member: id.clone(), assigning_member: next });
}
