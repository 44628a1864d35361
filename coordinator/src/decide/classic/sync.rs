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

pub fn sync(transition: &mut Transition, ticket: Ticket, sync: &SyncGroup) {
    let Some(c) = transition.classic().filter(|c| c.phase != ClassicPhase::Empty) else {
        return transition.refuse(ticket, ClassicCode::UnknownMemberId, None);
    };
    if let Err(code) = in_generation(c, &sync.member, sync.instance_id.as_ref(), sync.generation) {
        return transition.refuse(ticket, code, None);
    }
    let differs = |asked: &Option<String>, have: &Option<String>| {
        asked.is_some() && have.is_some() && asked != have
    };
    if differs(&sync.protocol_type, &c.protocol_type) || differs(&sync.protocol, &c.protocol) {
        return transition.refuse(ticket, ClassicCode::InconsistentGroupProtocol, None);
    }
    match c.phase {
        ClassicPhase::Empty | ClassicPhase::Preparing => {
            transition.refuse(ticket, ClassicCode::RebalanceInProgress, None)
        }
        ClassicPhase::Completing => {
            let assigning = c.is_assigning(&sync.member);
            synced(transition, &sync.member);
            let earlier = transition.volatile.syncing.insert(sync.member.clone(), ticket);
            transition.superseded(earlier);
            if assigning {
                assign(transition, sync);
            }
        }
        ClassicPhase::Stable => {
            let response = assignment(c, &sync.member);
            if has_found_partitions(transition, sync) {
                transition.refuse(ticket, ClassicCode::RebalanceInProgress, None);
                let reason = format!("{} has found new partitions", sync.member);
                return rebalance::prepare_rebalance(transition, reason);
            }
            synced(transition, &sync.member);
            transition.reply(ticket, response);
        }
    }
}

/// Whether the assigning member has restarted, and assigns partitions that no member has.
fn has_found_partitions(transition: &mut Transition, sync: &SyncGroup) -> bool {
    let returned = transition.volatile.returned.as_mut().filter(|r| r.member == sync.member);
    let classic = transition.draft.group().and_then(|g| g.as_classic());
    returned.zip(classic).is_some_and(|(returned, c)| returned.compare_assignment(c, sync))
}

/// The assigning member submitted the assignment. All waiting members receive their part.
fn assign(transition: &mut Transition, sync: &SyncGroup) {
    let Some(c) = transition.classic() else { return };
    let assignments = sync
        .assignments
        .iter()
        .filter(|(id, _)| c.members.contains_key(*id))
        .map(|(id, a)| (id.clone(), a.clone()))
        .collect();
    transition.add_record(ClassicRecord::Assigned { generation: sync.generation, assignments });
    transition.add_history(
        HistoryKind::Assigned,
        format!("{} assigned generation {}", sync.member, sync.generation),
        Some(&sync.member),
    );
    for (id, ticket) in std::mem::take(&mut transition.volatile.syncing) {
        let Some(c) = transition.classic() else { return };
        let response = assignment(c, &id);
        transition.reply(ticket, response);
        transition.restart_session(&id);
    }
}

fn assignment(classic: &ClassicGroup, id: &MemberId) -> ClassicResponse {
    let assignment = classic.members.get(id).map(|m| m.assignment.clone()).unwrap_or_default();
    ClassicResponse::Synced {
        protocol_type: classic.protocol_type.clone(),
        protocol: classic.protocol.clone(),
        assignment,
    }
}

/// Whether a member of a cooperative rebalance has claimed partitions that it was not given. It
/// releases them and then joins again, which franz-go does only between two heartbeats.
pub fn has_to_join_again(classic: &ClassicGroup, member: &ClassicMember) -> bool {
    let strategy = classic.protocol.as_deref().filter(|name| name.contains("cooperative"));
    let Some(metadata) = strategy.and_then(|name| member.metadata(name)) else { return false };
    let subscription = ConsumerProtocolSubscription::decode(&metadata.0);
    let assignment = ConsumerProtocolAssignment::decode(&member.assignment.0);
    let (Ok(subscription), Ok(assignment)) = (subscription, assignment) else { return false };
    let assigned: BTreeSet<_> = assignment.partitions.iter().collect();
    subscription.owned.iter().any(|p| !assigned.contains(p))
}

fn synced(transition: &mut Transition, id: &MemberId) {
    // The member may have joined while the group was a consumer group.
    transition.cancel(Timer::ExpireMemberSync { member: id.clone() });
    transition.volatile.pending_sync.remove(id);
    if transition.volatile.all_synced() {
        transition.cancel(Timer::EndSyncPhase);
    }
}

fn in_generation(
    classic: &ClassicGroup,
    member: &MemberId,
    instance: Option<&InstanceId>,
    generation: i32,
) -> Result<(), ClassicCode> {
    validate_member(classic, member, instance)?;
    if generation == classic.generation { Ok(()) } else { Err(ClassicCode::IllegalGeneration) }
}

/// Renews the member's session, also if the member must join again.
pub fn heartbeat(transition: &mut Transition, ticket: Ticket, heartbeat: &ClassicHeartbeat) {
    let Some(c) = transition.classic() else {
        return transition.refuse(ticket, ClassicCode::UnknownMemberId, None);
    };
    if let Err(code) =
        in_generation(c, &heartbeat.member, heartbeat.instance_id.as_ref(), heartbeat.generation)
    {
        return transition.refuse(ticket, code, None);
    }
    let phase = c.phase;
    transition.restart_session(&heartbeat.member);
    match phase {
        ClassicPhase::Empty | ClassicPhase::Preparing => {
            transition.refuse(ticket, ClassicCode::RebalanceInProgress, None)
        }
        ClassicPhase::Completing | ClassicPhase::Stable => {
            transition.reply(ticket, ClassicResponse::Heartbeat)
        }
    }
}

/// A commit with a generation, or by a client without a group while the group is empty. It renews
/// the member's session.
pub fn commit(transition: &mut Transition, ticket: Ticket, commit: &GenerationCommit) {
    let anonymous =
        commit.generation < 0 && commit.member.as_str().is_empty() && commit.instance_id.is_none();
    let code = match transition.classic() {
        // Anyone may commit to an empty group with a negative generation.
        _ if commit.generation < 0
            && transition.phase() == ClassicPhase::Empty
            && transition.draft.group().is_none_or(|g| g.members.is_empty()) =>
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
        return transition.refuse(ticket, code, None);
    }
    let group = transition.group;
    let results = commit_without_token(transition.draft, &commit.offsets, |draft| {
        if draft.group().is_none() {
            draft.open_classic_group(group);
        }
    });
    if matches!(transition.phase(), ClassicPhase::Stable | ClassicPhase::Preparing) {
        transition.restart_session(&commit.member);
    }
    transition.respond(ticket, Ok(Response::Committed(results)));
}

/// The wait ends just before a whole second, because the client sends its next heartbeat at a
/// multiple of its own interval. During a rebalance, the member needs the response now.
pub fn longest_wait_ms(group: &Group, member: &MemberId) -> Option<Millis> {
    let session_ms = match group.as_classic() {
        Some(c) if c.phase != ClassicPhase::Stable => return None,
        Some(c) => c.members.get(member).filter(|m| !has_to_join_again(c, m))?.session_timeout_ms,
        None => group.members.get(member)?.session_enforced_ms,
    };
    Some((session_ms / 3_000 * 1_000).saturating_sub(100))
}
