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
pub(super) fn generation_commit(w: &QueuedCommand, group: Option<&Group>) -> Option<QueuedCommand> {
    let CommandSource::Request(Command::KafkaCommit(c)) = &w.source else { return None };
    group?.as_classic()?;
    let source = CommandSource::Request(Command::Classic(ClassicCommand::Commit(c.into())));
    Some(QueuedCommand { source, ..w.clone() })
}

/// Decides one command of a classic group. Returns false if it must wait for the entry in flight.
pub(super) fn decide(view: &mut LeaderView, builder: &mut EntryBuilder, w: &QueuedCommand) -> bool {
    let is_heartbeat =
        matches!(&w.source, CommandSource::Request(Command::Classic(ClassicCommand::Heartbeat(_))));
    if view.leader.in_flight.is_some() && !is_heartbeat {
        return false;
    }
    let group = builder.group(view.state, &w.group);
    if let Some(reason) = group.as_ref().and_then(|g| g.quarantined.clone()) {
        reply(view.out, w.ticket, Err(GroupError::Quarantined { reason }));
        return true;
    }
    let refusal = builder.refusal(view.state, view.limits, w, group.as_deref());
    if let Some(error) = refusal.or_else(|| check_growth(view, builder, w, group.as_deref()).err())
    {
        reply(view.out, w.ticket, Err(error));
        return true;
    }
    // The group became a classic one in this entry: the leader has no volatile state for it yet.
    let classic = group.as_deref().and_then(Group::as_classic);
    if let Some(c) = classic.filter(|_| view.leader.group(&w.group).classic.is_none()) {
        rebuild(view.leader, &w.group, c, view.limits, builder.now);
    }
    let mut volatile = take_volatile(view.leader, &w.group).unwrap_or_default();
    let (draft, mut effects) = run_transition(view, builder, w, group.clone(), &mut volatile);
    w.without_renewal(&mut effects);
    let FinishedDraft { group: after, records, last_token, growth } = match draft {
        Ok(draft) => draft,
        Err(why) => {
            let waiting = waiting_tickets(w, &volatile, effects);
            tell_to_retry(view.out, waiting);
            refuse_broken(view, builder, w, group.as_ref(), why);
            if let Some(c) = classic {
                rebuild(view.leader, &w.group, c, view.limits, builder.now);
            }
            return true;
        }
    };
    if after.as_deref().is_some_and(Group::is_classic) {
        view.leader.group_mut(&w.group).classic = Some(volatile);
    }
    if !records.is_empty() {
        view.leader.group_mut(&w.group).refused = 0;
        builder.last_token = last_token;
        builder.spend(&w.group, growth);
        builder.add_records(view.state, &w.group, records);
        builder.drafts.insert(w.group.clone(), after.clone());
    }
    apply_effects(view, builder, w, after.as_deref(), effects);
    true
}

/// Checks the state budget before the transition, which cannot be undone.
fn check_growth(
    view: &LeaderView,
    builder: &EntryBuilder,
    w: &QueuedCommand,
    group: Option<&Group>,
) -> Result<(), GroupError> {
    let CommandSource::Request(Command::Classic(command)) = &w.source else { return Ok(()) };
    builder.room(view.state, view.leader, &w.group).check(footprint::classic_growth(group, command))
}

/// Runs the transition on a draft of the group and checks the result.
fn run_transition(
    view: &LeaderView,
    builder: &EntryBuilder,
    w: &QueuedCommand,
    group: Option<Arc<Group>>,
    volatile: &mut VolatileState,
) -> (Result<FinishedDraft, String>, Vec<Effect>) {
    let context = Context {
        principal: w.principal.as_deref(),
        ..plain_context(view.metadata, view.limits, builder.now, builder.time_ms)
    };
    let mut draft = Draft::of(group, builder.last_token, &context);
    draft.try_decide(|draft| dispatch(&mut Transition::new(&w.group, draft, volatile), w));
    let effects = std::mem::take(&mut draft.effects);
    (draft.finish().map_err(|v| v.to_string()).and_then(check_invariants), effects)
}

fn dispatch(t: &mut Transition, w: &QueuedCommand) {
    match (&w.source, w.ticket) {
        (CommandSource::Request(Command::Classic(command)), Some(ticket)) => {
            classic::decide_request(t, ticket, command)
        }
        (CommandSource::Request(Command::Rebalance), Some(ticket)) => {
            classic::decide_rebalance(t, ticket)
        }
        (CommandSource::Timer(timer), _) => classic::decide_timer(t, timer),
        (CommandSource::Request(_) | CommandSource::JobOutput(_), _) => {}
    }
}

/// The requests, other than the current one, that a failed transition would have answered or kept
/// waiting.
fn waiting_tickets(
    w: &QueuedCommand,
    volatile: &VolatileState,
    effects: Vec<Effect>,
) -> BTreeSet<Ticket> {
    let answered = effects
        .into_iter()
        .filter_map(|e| if let Effect::Reply(ticket, _) = e { Some(ticket) } else { None });
    let waiting = answered.chain(volatile.pending_tickets());
    waiting.filter(|ticket| w.ticket != Some(*ticket)).collect()
}

fn tell_to_retry(out: &mut VecDeque<Action>, tickets: impl IntoIterator<Item = Ticket>) {
    for ticket in tickets {
        let reason = "the rebalance of the group started again".into();
        reply(out, Some(ticket), Err(GroupError::Unavailable { reason }));
    }
}

fn take_volatile(l: &mut LeaderState, id: &GroupId) -> Option<Box<VolatileState>> {
    l.groups.get_mut(id)?.classic.take()
}

/// Creates the volatile state and starts all timers, as a new leader does.
fn rebuild(l: &mut LeaderState, id: &GroupId, c: &ClassicGroup, limits: &Limits, now: Now) {
    l.group_mut(id).classic = Some(Box::new(VolatileState::rebuild_from(c)));
    restart_timers(l, id, c, limits, now);
}

fn restart_timers(l: &mut LeaderState, id: &GroupId, c: &ClassicGroup, limits: &Limits, now: Now) {
    let Some(volatile) = &l.group(id).classic else { return };
    for (t, after_ms) in volatile.timers(c, limits.classic.first_join_timeout_ms) {
        l.timers.arm(id, t, now.mono_ms + after_ms);
    }
}

/// Starts all timers at full length, for a new leader or after a lapse of the lease. Requests that
/// wait at this node continue to wait.
pub(super) fn take_over(l: &mut LeaderState, id: &GroupId, g: &Group, limits: &Limits, now: Now) {
    let Some(c) = g.as_classic() else { return };
    if l.group(id).classic.is_some() {
        restart_timers(l, id, c, limits, now)
    } else {
        rebuild(l, id, c, limits, now)
    }
}

/// Creates the volatile state again that belongs to a lost batch.
pub(super) fn restart_rejected(
    l: &mut LeaderState,
    out: &mut VecDeque<Action>,
    state: &ShardState,
    limits: &Limits,
    now: Now,
) {
    for id in std::mem::take(&mut l.rejected) {
        let Some(volatile) = take_volatile(l, &id) else { continue };
        tell_to_retry(out, volatile.pending_tickets().collect::<Vec<_>>());
        disarm(l, &id);
        if let Some(c) = state.groups.get(&id).and_then(|g| g.as_classic()) {
            rebuild(l, &id, c, limits, now);
        }
    }
}

/// Stops the timers of the classic group.
fn disarm(l: &mut LeaderState, id: &GroupId) {
    l.timers.cancel_if(id, |t| t.is_of_classic_group() || *t == Timer::EndInitialDelay);
}

/// The time limits for joining and syncing in a consumer group continue if the group is converted
/// to a classic one and back, as in Kafka. A classic group removes no member for them, but cancels
/// those that a member meets.
fn outlives_conversion(t: &Timer) -> bool {
    matches!(t, Timer::ExpireMemberJoin { .. } | Timer::ExpireMemberSync { .. })
}

/// Follows an applied batch. A group that became a classic one gets its volatile state. If it is a
/// consumer group now, waiting members must join again.
pub(super) fn follow_batch(
    l: &mut LeaderState,
    out: &mut VecDeque<Action>,
    id: &GroupId,
    group: Option<&Group>,
    limits: &Limits,
    now: Now,
) {
    match group.and_then(|g| g.as_classic()) {
        Some(c) if l.group(id).classic.is_none() => {
            l.timers.cancel_if(id, |t| !outlives_conversion(t));
            rebuild(l, id, c, limits, now);
        }
        Some(c) => l.group_mut(id).retain_members(|member| c.members.contains_key(member)),
        None => {
            let Some(volatile) = take_volatile(l, id) else { return };
            disarm(l, id);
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
