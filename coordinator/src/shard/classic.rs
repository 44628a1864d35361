//! Requests and timers of classic groups.
//!
//! A transition of a classic group changes the leader's [`VolatileState`] at once and cannot be
//! undone. So while an entry is in flight only heartbeats, which write no records, are decided. If
//! a batch is lost, the volatile state is lost with it: waiting requests are refused with a
//! retriable error, and the leader continues like a new leader.

use super::{
    actions::{Action, Now},
    effects::apply_effects,
    entry_builder::{EntryBuilder, check_invariants, refuse_broken},
    leader_state::{LeaderState, LeaderView, plain_context},
    queued::{CommandSource, QueuedCommand},
    responses::reply,
};
use crate::{
    command::{
        classic::{ClassicCommand, *},
        *,
    },
    decide::classic::{self, Transition, VolatileState},
    draft::{Context, Draft, Effect, FinishedDraft},
    footprint,
    timer::Timer,
    types::{classic::ClassicGroup, config::Limits, ids::*, state::*},
};
use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
};

/// Whether the command is for a classic group, or for a group that may become one. Commands of
/// classic members in a consumer group are not.
pub(super) fn is_classic_command(source: &CommandSource, group: Option<&Group>) -> bool {
    match source {
        CommandSource::Request(Command::Classic(_)) => {
            group.is_none_or(|g| g.is_classic() || g.members.is_empty())
        }
        CommandSource::Request(Command::Rebalance)
        | CommandSource::Timer(Timer::Disconnected { .. }) => group.is_some_and(Group::is_classic),
        CommandSource::Timer(timer) => timer.is_of_classic_group(),
        CommandSource::Request(_) | CommandSource::JobOutput(_) => false,
    }
}

/// An OffsetCommit to a classic group as a command of the classic protocol.
pub(super) fn generation_commit(
    queued: &QueuedCommand,
    group: Option<&Group>,
) -> Option<QueuedCommand> {
    let CommandSource::Request(Command::KafkaCommit(c)) = &queued.source else { return None };
    group?.as_classic()?;
    let source = CommandSource::Request(Command::Classic(ClassicCommand::Commit(c.into())));
    Some(QueuedCommand { source, ..queued.clone() })
}

/// Decides one command of a classic group. Returns false if it must wait for the entry in flight.
pub(super) fn decide(
    view: &mut LeaderView,
    builder: &mut EntryBuilder,
    queued: &QueuedCommand,
) -> bool {
    let is_heartbeat = matches!(
        &queued.source,
        CommandSource::Request(Command::Classic(ClassicCommand::Heartbeat(_)))
    );
    if view.leader.in_flight.is_some() && !is_heartbeat {
        return false;
    }
    let group = builder.group(view.state, &queued.group);
    if let Some(reason) = group.as_ref().and_then(|g| g.quarantined.clone()) {
        reply(view.out, queued.ticket, Err(GroupError::Quarantined { reason }));
        return true;
    }
    let refusal = builder.refusal(view.state, view.limits, queued, group.as_deref());
    if let Some(error) =
        refusal.or_else(|| check_growth(view, builder, queued, group.as_deref()).err())
    {
        reply(view.out, queued.ticket, Err(error));
        return true;
    }
    // The group became a classic one in this entry: the leader has no volatile state for it yet.
    let classic = group.as_deref().and_then(Group::as_classic);
    if let Some(c) = classic.filter(|_| view.leader.group(&queued.group).classic.is_none()) {
        rebuild(view.leader, &queued.group, c, view.limits, builder.now);
    }
    let mut volatile = take_volatile(view.leader, &queued.group).unwrap_or_default();
    let (draft, mut effects) = run_transition(view, builder, queued, group.clone(), &mut volatile);
    queued.without_renewal(&mut effects);
    let FinishedDraft { group: after, records, last_token, growth } = match draft {
        Ok(draft) => draft,
        Err(why) => {
            let waiting = waiting_tickets(queued, &volatile, effects);
            tell_to_retry(view.out, waiting);
            refuse_broken(view, builder, queued, group.as_ref(), why);
            if let Some(c) = classic {
                rebuild(view.leader, &queued.group, c, view.limits, builder.now);
            }
            return true;
        }
    };
    if after.as_deref().is_some_and(Group::is_classic) {
        view.leader.group_mut(&queued.group).classic = Some(volatile);
    }
    if !records.is_empty() {
        view.leader.group_mut(&queued.group).refused = 0;
        builder.last_token = last_token;
        builder.spend(&queued.group, growth);
        builder.add_records(view.state, &queued.group, records);
        builder.drafts.insert(queued.group.clone(), after.clone());
    }
    apply_effects(view, builder, queued, after.as_deref(), effects);
    true
}

/// Checks the state budget before the transition, which cannot be undone.
fn check_growth(
    view: &LeaderView,
    builder: &EntryBuilder,
    queued: &QueuedCommand,
    group: Option<&Group>,
) -> Result<(), GroupError> {
    let CommandSource::Request(Command::Classic(command)) = &queued.source else { return Ok(()) };
    builder
        .room(view.state, view.leader, &queued.group)
        .check(footprint::classic_growth(group, command))
}

/// Runs the transition on a draft of the group and checks the result.
fn run_transition(
    view: &LeaderView,
    builder: &EntryBuilder,
    queued: &QueuedCommand,
    group: Option<Arc<Group>>,
    volatile: &mut VolatileState,
) -> (Result<FinishedDraft, String>, Vec<Effect>) {
    let context = Context {
        principal: queued.principal.as_deref(),
        ..plain_context(view.metadata, view.limits, builder.now, builder.time_ms)
    };
    let mut draft = Draft::of(group, builder.last_token, &context);
    draft
        .try_decide(|draft| dispatch(&mut Transition::new(&queued.group, draft, volatile), queued));
    let effects = std::mem::take(&mut draft.effects);
    (draft.finish().map_err(|v| v.to_string()).and_then(check_invariants), effects)
}

fn dispatch(transition: &mut Transition, queued: &QueuedCommand) {
    match (&queued.source, queued.ticket) {
        (CommandSource::Request(Command::Classic(command)), Some(ticket)) => {
            classic::decide_request(transition, ticket, command)
        }
        (CommandSource::Request(Command::Rebalance), Some(ticket)) => {
            classic::decide_rebalance(transition, ticket)
        }
        (CommandSource::Timer(timer), _) => classic::decide_timer(transition, timer),
        (CommandSource::Request(_) | CommandSource::JobOutput(_), _) => {}
    }
}

/// The requests, other than the current one, that a failed transition would have answered or kept
/// waiting.
fn waiting_tickets(
    queued: &QueuedCommand,
    volatile: &VolatileState,
    effects: Vec<Effect>,
) -> BTreeSet<Ticket> {
    let answered = effects
        .into_iter()
        .filter_map(|e| if let Effect::Reply(ticket, _) = e { Some(ticket) } else { None });
    let waiting = answered.chain(volatile.pending_tickets());
    waiting.filter(|ticket| queued.ticket != Some(*ticket)).collect()
}

fn tell_to_retry(out: &mut VecDeque<Action>, tickets: impl IntoIterator<Item = Ticket>) {
    for ticket in tickets {
        let reason = "the rebalance of the group started again".into();
        reply(out, Some(ticket), Err(GroupError::Unavailable { reason }));
    }
}

fn take_volatile(leader: &mut LeaderState, id: &GroupId) -> Option<Box<VolatileState>> {
    leader.groups.get_mut(id)?.classic.take()
}

/// Creates the volatile state and starts all timers, as a new leader does.
fn rebuild(
    leader: &mut LeaderState,
    id: &GroupId,
    classic: &ClassicGroup,
    limits: &Limits,
    now: Now,
) {
    leader.group_mut(id).classic = Some(Box::new(VolatileState::rebuild_from(classic)));
    restart_timers(leader, id, classic, limits, now);
}

fn restart_timers(
    leader: &mut LeaderState,
    id: &GroupId,
    classic: &ClassicGroup,
    limits: &Limits,
    now: Now,
) {
    let Some(volatile) = &leader.group(id).classic else { return };
    for (t, after_ms) in volatile.timers(classic, limits.classic.first_join_timeout_ms) {
        leader.timers.arm(id, t, now.mono_ms + after_ms);
    }
}

/// Starts all timers at full length, for a new leader or after a lapse of the lease. Requests that
/// wait at this node continue to wait.
pub(super) fn take_over(
    leader: &mut LeaderState,
    id: &GroupId,
    group: &Group,
    limits: &Limits,
    now: Now,
) {
    let Some(c) = group.as_classic() else { return };
    if leader.group(id).classic.is_some() {
        restart_timers(leader, id, c, limits, now)
    } else {
        rebuild(leader, id, c, limits, now)
    }
}

/// Rebuilds the volatile state of each group whose batch was lost.
pub(super) fn restart_rejected(
    leader: &mut LeaderState,
    out: &mut VecDeque<Action>,
    state: &ShardState,
    limits: &Limits,
    now: Now,
) {
    for id in std::mem::take(&mut leader.rejected) {
        let Some(volatile) = take_volatile(leader, &id) else { continue };
        tell_to_retry(out, volatile.pending_tickets().collect::<Vec<_>>());
        disarm(leader, &id);
        if let Some(c) = state.groups.get(&id).and_then(|g| g.as_classic()) {
            rebuild(leader, &id, c, limits, now);
        }
    }
}

/// Stops the timers of the classic group.
fn disarm(leader: &mut LeaderState, id: &GroupId) {
    leader.timers.cancel_if(id, |t| t.is_of_classic_group() || *t == Timer::EndInitialDelay);
}

/// The time limits for joining and syncing in a consumer group continue if the group is converted
/// to a classic one and back, as in Kafka. While the group is classic, they remove no member, and
/// are cancelled once the member joins or syncs.
fn outlives_conversion(timer: &Timer) -> bool {
    matches!(timer, Timer::ExpireMemberJoin { .. } | Timer::ExpireMemberSync { .. })
}

/// Gives the classic members of a converted group the rest of their sessions.
fn continue_classic_sessions(
    leader: &mut LeaderState,
    id: &GroupId,
    group: &Group,
    volatile: &VolatileState,
) {
    let waits = |m: &MemberId| volatile.joining.contains_key(m) || volatile.syncing.contains_key(m);
    for (member, _) in group.members.iter().filter(|(id, m)| m.is_classic() && !waits(id)) {
        let classic_session = Timer::ExpireClassicSession { member: member.clone() };
        if let Some(at) = leader.timers.deadline(id, &classic_session) {
            leader.timers.arm(id, Timer::ExpireSession { member: member.clone() }, at);
        }
    }
}

/// Follows an applied batch. A group that became a classic one gets its volatile state. If it is a
/// consumer group now, waiting members must join again. Sessions keep running through either
/// conversion, except those of members that waited for a response (`safety.md` 53).
pub(super) fn follow_batch(
    leader: &mut LeaderState,
    out: &mut VecDeque<Action>,
    id: &GroupId,
    group: Option<&Group>,
    limits: &Limits,
    now: Now,
) {
    match group.and_then(|g| g.as_classic()) {
        Some(c) if leader.group(id).classic.is_none() => {
            let deadline = |m: &MemberId| Some((m.clone(), leader.timers.session(id, m)?.0));
            let sessions: Vec<(MemberId, Millis)> = c.members.keys().filter_map(deadline).collect();
            leader.timers.cancel_if(id, |t| !outlives_conversion(t));
            rebuild(leader, id, c, limits, now);
            for (member, at) in sessions {
                leader.timers.arm(id, Timer::ExpireClassicSession { member }, at);
            }
        }
        Some(c) => leader.group_mut(id).retain_members(|member| c.members.contains_key(member)),
        None => {
            let Some(volatile) = take_volatile(leader, id) else { return };
            if let Some(group) = group {
                continue_classic_sessions(leader, id, group, &volatile);
            }
            disarm(leader, id);
            let code = if group.is_some() {
                ClassicCode::RebalanceInProgress
            } else {
                ClassicCode::UnknownMemberId
            };
            for (member, ticket) in volatile.joining.into_iter().chain(volatile.syncing) {
                reply(out, Some(ticket), Err(GroupError::Classic { code, member: Some(member) }));
            }
        }
    }
}
