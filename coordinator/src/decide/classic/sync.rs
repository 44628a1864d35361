//! SyncGroup, Heartbeat and OffsetCommit by members of a generation.

use super::{generation::validate_member, rebalance, volatile_state::*};
use crate::{
    command::{Response, Ticket, classic::*},
    consumer_protocol::{ConsumerProtocolAssignment, ConsumerProtocolSubscription},
    decide::offsets::commit_without_token,
    records::ClassicRecord,
    timer::Timer,
    types::{classic::*, history_kind::HistoryKind, ids::*, state::Group},
};
use std::collections::BTreeSet;

pub fn sync(t: &mut Transition, ticket: Ticket, s: &SyncGroup) {
    let Some(c) = t.classic().filter(|c| c.phase != ClassicPhase::Empty) else {
        return t.refuse(ticket, ClassicCode::UnknownMemberId, None);
    };
    if let Err(code) = in_generation(c, &s.member, s.instance_id.as_ref(), s.generation) {
        return t.refuse(ticket, code, None);
    }
    let differs = |asked: &Option<String>, have: &Option<String>| {
        asked.is_some() && have.is_some() && asked != have
    };
    if differs(&s.protocol_type, &c.protocol_type) || differs(&s.protocol, &c.protocol) {
        return t.refuse(ticket, ClassicCode::InconsistentGroupProtocol, None);
    }
    match c.phase {
        ClassicPhase::Empty | ClassicPhase::Preparing => {
            t.refuse(ticket, ClassicCode::RebalanceInProgress, None)
        }
        ClassicPhase::Completing => {
            let assigning = c.is_assigning(&s.member);
            synced(t, &s.member);
            let earlier = t.volatile.syncing.insert(s.member.clone(), ticket);
            t.superseded(earlier);
            if assigning {
                assign(t, s);
            }
        }
        ClassicPhase::Stable => {
            let response = assignment(c, &s.member);
            if has_found_partitions(t, s) {
                t.refuse(ticket, ClassicCode::RebalanceInProgress, None);
                let reason = format!("{} has found new partitions", s.member);
                return rebalance::prepare_rebalance(t, reason);
            }
            synced(t, &s.member);
            t.reply(ticket, response);
        }
    }
}

/// Whether the assigning member has restarted, and assigns partitions that no member has.
fn has_found_partitions(t: &mut Transition, s: &SyncGroup) -> bool {
    let returned = t.volatile.returned.as_mut().filter(|r| r.member == s.member);
    let classic = t.draft.group().and_then(|g| g.as_classic());
    returned.zip(classic).is_some_and(|(returned, c)| returned.compare_assignment(c, s))
}

/// The assigning member submitted the assignment. All waiting members receive their part.
fn assign(t: &mut Transition, s: &SyncGroup) {
    let Some(c) = t.classic() else { return };
    let assignments = s
        .assignments
        .iter()
        .filter(|(id, _)| c.members.contains_key(*id))
        .map(|(id, a)| (id.clone(), a.clone()))
        .collect();
    t.add_record(ClassicRecord::Assigned { generation: s.generation, assignments });
    t.add_history(
        HistoryKind::Assigned,
        format!("{} assigned generation {}", s.member, s.generation),
        Some(&s.member),
    );
    for (id, ticket) in std::mem::take(&mut t.volatile.syncing) {
        let Some(c) = t.classic() else { return };
        let response = assignment(c, &id);
        t.reply(ticket, response);
        t.restart_session(&id);
    }
}

fn assignment(c: &ClassicGroup, id: &MemberId) -> ClassicResponse {
    let assignment = c.members.get(id).map(|m| m.assignment.clone()).unwrap_or_default();
    ClassicResponse::Synced {
        protocol_type: c.protocol_type.clone(),
        protocol: c.protocol.clone(),
        assignment,
    }
}

/// Whether a member of a cooperative rebalance has claimed partitions that it was not given. It
/// releases them and then joins again, which franz-go does only between two heartbeats.
pub fn has_to_join_again(c: &ClassicGroup, m: &ClassicMember) -> bool {
    let strategy = c.protocol.as_deref().filter(|name| name.contains("cooperative"));
    let Some(metadata) = strategy.and_then(|name| m.metadata(name)) else { return false };
    let subscription = ConsumerProtocolSubscription::decode(&metadata.0);
    let assignment = ConsumerProtocolAssignment::decode(&m.assignment.0);
    let (Ok(subscription), Ok(assignment)) = (subscription, assignment) else { return false };
    let assigned: BTreeSet<_> = assignment.partitions.iter().collect();
    subscription.owned.iter().any(|p| !assigned.contains(p))
}

fn synced(t: &mut Transition, id: &MemberId) {
    // The member may have joined while the group was a consumer group.
    t.cancel(Timer::ExpireMemberSync { member: id.clone() });
    t.volatile.pending_sync.remove(id);
    if t.volatile.all_synced() {
        t.cancel(Timer::EndSyncPhase);
    }
}

fn in_generation(
    c: &ClassicGroup,
    member: &MemberId,
    instance: Option<&InstanceId>,
    generation: i32,
) -> Result<(), ClassicCode> {
    validate_member(c, member, instance)?;
    if generation == c.generation { Ok(()) } else { Err(ClassicCode::IllegalGeneration) }
}

/// Renews the member's session, also if the member must join again.
pub fn heartbeat(t: &mut Transition, ticket: Ticket, b: &ClassicHeartbeat) {
    let Some(c) = t.classic() else {
        return t.refuse(ticket, ClassicCode::UnknownMemberId, None);
    };
    if let Err(code) = in_generation(c, &b.member, b.instance_id.as_ref(), b.generation) {
        return t.refuse(ticket, code, None);
    }
    let phase = c.phase;
    t.restart_session(&b.member);
    match phase {
        ClassicPhase::Empty | ClassicPhase::Preparing => {
            t.refuse(ticket, ClassicCode::RebalanceInProgress, None)
        }
        ClassicPhase::Completing | ClassicPhase::Stable => {
            t.reply(ticket, ClassicResponse::Heartbeat)
        }
    }
}

/// A commit with a generation, or by a client without a group while the group is empty. It renews
/// the member's session.
pub fn commit(t: &mut Transition, ticket: Ticket, commit: &GenerationCommit) {
    let anonymous =
        commit.generation < 0 && commit.member.as_str().is_empty() && commit.instance_id.is_none();
    let code = match t.classic() {
        // Anyone may commit to an empty group with a negative generation.
        _ if commit.generation < 0
            && t.phase() == ClassicPhase::Empty
            && t.draft.group().is_none_or(|g| g.members.is_empty()) =>
        {
            None
        }
        None => Some(ClassicCode::IllegalGeneration),
        Some(_) if anonymous => Some(ClassicCode::UnknownMemberId),
        Some(c) => {
            match in_generation(c, &commit.member, commit.instance_id.as_ref(), commit.generation) {
                Err(code) => Some(code),
                // The member has the generation but no assignment yet.
                Ok(()) if c.phase == ClassicPhase::Completing => {
                    Some(ClassicCode::RebalanceInProgress)
                }
                Ok(()) => None,
            }
        }
    };
    if let Some(code) = code {
        return t.refuse(ticket, code, None);
    }
    let group = t.group;
    let results = commit_without_token(t.draft, &commit.offsets, |draft| {
        if draft.group().is_none() {
            draft.open_classic_group(group);
        }
    });
    if matches!(t.phase(), ClassicPhase::Stable | ClassicPhase::Preparing) {
        t.restart_session(&commit.member);
    }
    t.respond(ticket, Ok(Response::Committed(results)));
}

/// The wait ends just before a whole second, because the client sends its next heartbeat at a
/// multiple of its own interval. During a rebalance, the member needs the response now.
pub fn longest_wait_ms(g: &Group, member: &MemberId) -> Option<Millis> {
    let session_ms = match g.as_classic() {
        Some(c) if c.phase != ClassicPhase::Stable => return None,
        Some(c) => c.members.get(member).filter(|m| !has_to_join_again(c, m))?.session_timeout_ms,
        None => g.members.get(member)?.session_enforced_ms,
    };
    Some((session_ms / 3_000 * 1_000).saturating_sub(100))
}
