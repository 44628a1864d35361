//! Requests and timers of classic groups.
//!
//! A transition of a classic group changes the leader's [`VolatileState`] at once and cannot be
//! undone. So while an entry is in flight only heartbeats, which write no records, are decided. If
//! a batch is lost, the volatile state is lost with it: waiting requests are refused with a
//! retriable error, and the leader continues like a new leader.

use super::{entry_builder::*, leader_state::*, long_polls::*, responses::*, timers::Timer, *};
use crate::{
    budget::Room,
    classic::{Transition, VolatileState, join, leave, rebalance, sync},
    command::classic::*,
    decide::{TimerCommand, disconnected},
    draft::{ClassicEffect, ClassicTimer, Context, Draft, FinishedDraft, NoTimers},
    footprint,
    types::classic::ClassicGroup,
};

/// Whether the command is for a classic group, or for a group that may become one. Commands of
/// classic members in a consumer group are not.
pub(super) fn is_classic_command(source: &CommandSource, group: Option<&Group>) -> bool {
    match source {
        CommandSource::Request(Command::Classic(_)) => {
            group.is_none_or(|g| g.classic.is_some() || g.members.is_empty())
        }
        CommandSource::Request(Command::Rebalance)
        | CommandSource::Timer(TimerCommand::Disconnected { .. }) => {
            group.is_some_and(|g| g.classic.is_some())
        }
        CommandSource::Timer(TimerCommand::Classic(
            ClassicTimer::Session { .. } | ClassicTimer::Join | ClassicTimer::Sync,
        )) => true,
        CommandSource::Request(_) | CommandSource::Timer(_) | CommandSource::JobOutput(_) => false,
    }
}

pub(super) fn timer(group: &GroupId, timer: &ClassicTimer) -> Timer {
    Timer::Command(group.clone(), TimerCommand::Classic(timer.clone()))
}

/// An OffsetCommit to a classic group as a command of the classic protocol. Only the group shows
/// whether the number in the request is an epoch or a generation.
pub(super) fn generation_commit(w: &QueuedCommand, group: Option<&Group>) -> Option<QueuedCommand> {
    let CommandSource::Request(Command::KafkaCommit(c)) = &w.source else { return None };
    group.filter(|g| g.classic.is_some())?;
    let commit = GenerationCommit {
        member: c.member.clone(),
        instance_id: c.instance_id.clone(),
        generation: c.epoch,
        offsets: c.offsets.clone(),
    };
    let source = CommandSource::Request(Command::Classic(ClassicCommand::Commit(commit)));
    Some(QueuedCommand { source, ..w.clone() })
}

/// Decides one command of a classic group. Returns false if it must wait for the entry in flight.
pub(super) fn decide(view: &mut LeaderView, builder: &mut EntryBuilder, w: &QueuedCommand) -> bool {
    let is_heartbeat =
        matches!(&w.source, CommandSource::Request(Command::Classic(ClassicCommand::Heartbeat(_))));
    if view.leader.in_flight.is_some() && !is_heartbeat {
        return false;
    }
    if view.leader.timer_was_renewed(w) {
        return true;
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
    if let (false, Some(c)) = (
        view.leader.classic.contains_key(&w.group),
        group.as_ref().and_then(|g| g.classic.as_deref()),
    ) {
        rebuild(view.leader, &w.group, c, view.limits, builder.now);
    }
    let mut volatile = view.leader.classic.remove(&w.group).unwrap_or_default();
    let (draft, mut effects) = run_transition(view, builder, w, group.clone(), &mut volatile);
    w.without_renewal(&mut effects);
    let FinishedDraft { group: after, records, last_token, growth } = match draft {
        Ok(draft) => draft,
        Err(why) => {
            let waiting = waiting_tickets(w, &volatile, effects);
            tell_to_retry(view.out, waiting);
            refuse_broken(view, builder, w, group.as_ref(), why);
            if let Some(c) = group.as_ref().and_then(|g| g.classic.as_deref()) {
                rebuild(view.leader, &w.group, c, view.limits, builder.now);
            }
            return true;
        }
    };
    if after.as_ref().is_some_and(|g| g.classic.is_some()) {
        view.leader.classic.insert(w.group.clone(), volatile);
    }
    if !records.is_empty() {
        view.leader.refused.remove(&w.group);
        builder.last_token = last_token;
        builder.spend(&w.group, growth);
        builder.add_records(view.state, &w.group, records);
        builder.drafts.insert(w.group.clone(), after);
    }
    apply_effects(view, builder, w, effects);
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
) -> (Result<FinishedDraft, String>, Vec<ClassicEffect>) {
    let context = Context {
        metadata: view.metadata,
        limits: view.limits,
        principal: w.principal.as_deref(),
        wall_us: builder.now.wall_us,
        time_ms: builder.time_ms,
        may_assign: false,
        metadata_checked: true,
        now_ms: builder.now.mono_ms,
        regexes_at: None,
        resolving: false,
        step_max: usize::MAX,
        continues: false,
        timing: &NoTimers,
        room: Room::UNLIMITED,
    };
    let mut draft = Draft::of(group, builder.last_token, &context);
    let effects = draft.try_decide(|draft| dispatch(&w.group, draft, volatile, w));
    (draft.finish().map_err(|v| v.to_string()).and_then(check_invariants), effects)
}

fn dispatch(
    group: &GroupId,
    draft: &mut Draft,
    volatile: &mut VolatileState,
    w: &QueuedCommand,
) -> Vec<ClassicEffect> {
    let mut t = Transition::new(group, draft, volatile);
    match (&w.source, w.ticket) {
        (CommandSource::Request(Command::Classic(command)), Some(ticket)) => match command {
            ClassicCommand::Join(j) => join::join(&mut t, ticket, j),
            ClassicCommand::Sync(s) => sync::sync(&mut t, ticket, s),
            ClassicCommand::Heartbeat(b) => sync::heartbeat(&mut t, ticket, b),
            ClassicCommand::Leave(leavers) => leave::leave(&mut t, ticket, leavers),
            ClassicCommand::Commit(c) => sync::commit(&mut t, ticket, c),
        },
        (CommandSource::Request(Command::Rebalance), Some(ticket)) => {
            rebalance::requested(&mut t, ticket)
        }
        (CommandSource::Timer(TimerCommand::Classic(timer)), _) => match timer {
            ClassicTimer::Session { member } => rebalance::session_timed_out(&mut t, member, None),
            ClassicTimer::Join => rebalance::join_phase_timed_out(&mut t),
            ClassicTimer::Sync => rebalance::sync_phase_timed_out(&mut t),
            ClassicTimer::MemberJoin { .. }
            | ClassicTimer::MemberSync { .. }
            | ClassicTimer::FirstTarget => {}
        },
        (CommandSource::Timer(TimerCommand::Disconnected { member, after_ms, .. }), _) => {
            let cause = disconnected(member, *after_ms);
            rebalance::session_timed_out(&mut t, member, Some(cause));
        }
        (CommandSource::Request(_) | CommandSource::Timer(_) | CommandSource::JobOutput(_), _) => {}
    }
    t.effects
}

/// Timers start at once. Responses wait for the group's batch in this entry, if there is one,
/// because they reveal what it writes.
fn apply_effects(
    view: &mut LeaderView,
    builder: &mut EntryBuilder,
    w: &QueuedCommand,
    effects: Vec<ClassicEffect>,
) {
    let group = &w.group;
    let has_batch = builder.batches.contains_key(group);
    for effect in effects {
        match effect {
            ClassicEffect::Reply(ticket, result) => {
                let until = hold_until(w, builder.group_ref(view.state, group), &result);
                let hold = until.map(|until| (Arc::new(w.clone()), until));
                let pending = PendingResponse { ticket, group: group.clone(), hold, result };
                if has_batch {
                    builder.replies.push(pending);
                } else {
                    respond_or_hold(view.leader, view.out, pending);
                }
            }
            ClassicEffect::Arm(t, after_ms) => {
                let (t, at) = (timer(group, &t), builder.now.mono_ms + after_ms);
                view.leader.timers.arm(t.clone(), at);
                if has_batch {
                    builder.armed.push((t, at));
                }
            }
            ClassicEffect::Cancel(t) => view.leader.timers.cancel(&timer(group, &t)),
            // Only members of consumer groups have these effects.
            ClassicEffect::ArmIfAbsent(..)
            | ClassicEffect::RenewSession(_)
            | ClassicEffect::Remember(_) => {}
        }
    }
}

/// Starts and stops the timers of classic members in a consumer group. Refused requests have
/// effects too: a member that is asked to join again is refused, but its session continues.
pub(super) fn apply_member_effects(
    view: &mut LeaderView,
    builder: &mut EntryBuilder,
    group: &GroupId,
    after: Option<&Group>,
    effects: Vec<ClassicEffect>,
) {
    let (timers, now_ms) = (&mut view.leader.timers, builder.now.mono_ms);
    for effect in effects {
        let (t, at) = match effect {
            ClassicEffect::Arm(t, after_ms) => (timer(group, &t), now_ms + after_ms),
            ClassicEffect::ArmIfAbsent(t, after_ms)
                if timers.deadline(&timer(group, &t)).is_none() =>
            {
                (timer(group, &t), now_ms + after_ms)
            }
            ClassicEffect::RenewSession(member) => {
                let Some(m) = after.and_then(|g| g.members.get(&member)) else { continue };
                let session = TimerCommand::ExpireSession { member };
                (Timer::Command(group.clone(), session), now_ms + m.session_enforced_ms)
            }
            ClassicEffect::Cancel(t) => {
                timers.cancel(&timer(group, &t));
                continue;
            }
            ClassicEffect::Remember(memory) => {
                view.leader.streams.insert(group.clone(), *memory);
                continue;
            }
            ClassicEffect::ArmIfAbsent(..) | ClassicEffect::Reply(..) => continue,
        };
        timers.arm(t.clone(), at);
        if builder.batches.contains_key(group) {
            builder.armed.push((t, at));
        }
    }
}

/// The requests, other than the current one, that a failed transition would have answered or held.
fn waiting_tickets(
    w: &QueuedCommand,
    volatile: &VolatileState,
    effects: Vec<ClassicEffect>,
) -> BTreeSet<Ticket> {
    let answered = effects
        .into_iter()
        .filter_map(|e| if let ClassicEffect::Reply(ticket, _) = e { Some(ticket) } else { None });
    let waiting = answered.chain(volatile.pending_tickets());
    waiting.filter(|ticket| w.ticket != Some(*ticket)).collect()
}

fn tell_to_retry(out: &mut VecDeque<Action>, tickets: impl IntoIterator<Item = Ticket>) {
    for ticket in tickets {
        let reason = "the rebalance of the group started again".into();
        reply(out, Some(ticket), Err(GroupError::Unavailable { reason }));
    }
}

/// Creates the volatile state and starts all timers, as a new leader does.
fn rebuild(l: &mut LeaderState, id: &GroupId, c: &ClassicGroup, limits: &Limits, now: Now) {
    l.classic.insert(id.clone(), VolatileState::rebuild_from(c));
    restart_timers(l, id, c, limits, now);
}

fn restart_timers(l: &mut LeaderState, id: &GroupId, c: &ClassicGroup, limits: &Limits, now: Now) {
    let Some(volatile) = l.classic.get(id) else { return };
    for (t, after_ms) in volatile.timers(c, limits.classic.first_join_timeout_ms) {
        l.timers.arm(timer(id, &t), now.mono_ms + after_ms);
    }
}

/// Starts all timers at full length, for a new leader or after a lapse of the lease. Requests that
/// wait at this node continue to wait.
pub(super) fn take_over(l: &mut LeaderState, id: &GroupId, g: &Group, limits: &Limits, now: Now) {
    let Some(c) = g.classic.as_deref() else { return };
    if l.classic.contains_key(id) {
        restart_timers(l, id, c, limits, now)
    } else {
        rebuild(l, id, c, limits, now)
    }
}

/// Follows a replayed entry of this leader. Timers that start with its responses run from now on.
/// The volatile state that belongs to a lost batch is created again.
pub(super) fn finish_entry(
    l: &mut LeaderState,
    out: &mut VecDeque<Action>,
    state: &ShardState,
    limits: &Limits,
    now: Now,
) {
    for (t, at, decided_at) in std::mem::take(&mut l.armed) {
        if l.timers.deadline(&t) == Some(at) {
            l.timers.arm(t, at + now.mono_ms.saturating_sub(decided_at));
        }
    }
    for id in std::mem::take(&mut l.rejected) {
        let Some(volatile) = l.classic.remove(&id) else { continue };
        tell_to_retry(out, volatile.pending_tickets().collect::<Vec<_>>());
        disarm(l, &id);
        if let Some(c) = state.groups.get(&id).and_then(|g| g.classic.as_deref()) {
            rebuild(l, &id, c, limits, now);
        }
    }
}

/// Stops the timers of the classic group.
fn disarm(l: &mut LeaderState, id: &GroupId) {
    let timers: Vec<Timer> = l
        .timers
        .of_group(id)
        .filter(|t| {
            matches!(t, Timer::Command(_, TimerCommand::Classic(_))) && !outlives_conversion(t)
        })
        .cloned()
        .collect();
    timers.iter().for_each(|t| l.timers.cancel(t));
}

/// The time limits for joining and syncing in a consumer group continue if the group is converted
/// to a classic one and back, as in Kafka. A classic group ignores them.
fn outlives_conversion(t: &Timer) -> bool {
    matches!(
        t,
        Timer::Command(
            _,
            TimerCommand::Classic(
                ClassicTimer::MemberJoin { .. } | ClassicTimer::MemberSync { .. }
            )
        )
    )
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
    match group.and_then(|g| g.classic.as_deref()) {
        Some(c) if !l.classic.contains_key(id) => {
            let consumer_timers: Vec<Timer> =
                l.timers.of_group(id).filter(|t| !outlives_conversion(t)).cloned().collect();
            consumer_timers.iter().for_each(|t| l.timers.cancel(t));
            rebuild(l, id, c, limits, now);
        }
        Some(c) => l.forget_polls(id, |member| c.members.contains_key(member)),
        None => {
            let Some(volatile) = l.classic.remove(id) else { return };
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
