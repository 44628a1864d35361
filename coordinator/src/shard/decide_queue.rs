//! The leader's main step: it decides all queued commands and proposes their records as one entry.

use super::{
    actions::{Action, Now},
    decide_command::decide_command,
    entry_builder::EntryBuilder,
    leader_state::{LeaderState, LeaderView},
    queued::{CommandSource, QueuedCommand},
    responses::reply,
};
use crate::{
    budget::Budget,
    command::*,
    invariants,
    records::*,
    types::{ids::*, state::*},
};
use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
};

/// A timer's command yields to requests for at most this time, ms. Without the limit no session
/// would expire while requests arrive faster than they are decided.
const TIMER_YIELDS_MS: Millis = 5_000;

/// Decides all queued commands. Commands that must wait stay in the queue.
///
/// Those that wait for the entry in flight are not looked at again before it is applied. Otherwise
/// each new request would cost a pass through the whole queue.
pub(super) fn decide_queue(view: &mut LeaderView, budget: Budget, now: Now) {
    view.leader.polled_at = now.mono_ms;
    let persist_time = view.leader.persist_time && view.leader.in_flight.is_none();
    let (deferred, blocked) = match view.leader.in_flight {
        Some(_) => std::mem::take(&mut view.leader.deferred),
        None => Default::default(),
    };
    let new = view.leader.queue.split_off(deferred);
    let mut queue = std::mem::replace(&mut view.leader.queue, new);
    if view.leader.queue.is_empty() && !persist_time {
        (view.leader.queue, view.leader.deferred) = (queue, (deferred, blocked));
        return;
    }
    let mut builder = EntryBuilder::new(view.state, view.leader.shard_time(now), budget, now);
    builder.blocked = blocked;
    let (mut waiting, mut waiting_timers) = (VecDeque::new(), VecDeque::new());
    while let Some(w) = view.leader.queue.pop_front() {
        if decide_if_possible(view, &mut builder, &w) {
            continue;
        }
        // Requests that arrived meanwhile are decided before the timer. A member whose heartbeat is
        // in the queue must not expire because an entry took long (`safety.md` 19).
        let yields = matches!(w.source, CommandSource::Timer(_))
            && now.mono_ms < w.arrived + TIMER_YIELDS_MS;
        if yields { waiting_timers.push_back(w) } else { waiting.push_back(w) }
    }
    let mut rejected = check_drafts(view, &mut builder);
    mark_unfinished(view.leader, &builder, queue.iter().chain(&rejected).chain(&waiting));
    // A large change takes several entries, and so do many small ones. The commands of other groups
    // go first in the next one, so that they do not wait for all. Within a group order is
    // preserved.
    let filled = builder.batches.keys().filter(|_| builder.is_full(view.limits));
    let continued: BTreeSet<&GroupId> =
        builder.unfinished.iter().chain(&rejected).map(|w| &w.group).chain(filled).collect();
    let (mut later, others): (VecDeque<_>, VecDeque<_>) =
        waiting.into_iter().partition(|w| continued.contains(&w.group));
    queue.extend(others);
    queue.append(&mut std::mem::take(&mut builder.unfinished));
    queue.append(&mut rejected);
    queue.append(&mut later);
    view.leader.deferred = (queue.len(), std::mem::take(&mut builder.blocked));
    queue.append(&mut waiting_timers);
    view.leader.queue = queue;
    if let Some((entry, in_flight)) = builder.close(view.leader, view.state.sequence, persist_time)
    {
        view.leader.persist_time = false;
        view.leader.in_flight = Some(in_flight);
        view.out.push_back(Action::Propose(entry));
    }
}

/// Notes which requests have taken their first steps. `waiting` are those that took no step in this
/// pass.
fn mark_unfinished<'a>(
    leader: &mut LeaderState,
    builder: &EntryBuilder,
    waiting: impl Iterator<Item = &'a Arc<QueuedCommand>>,
) {
    if !leader.continuing.is_empty() {
        let waiting: BTreeSet<Ticket> = waiting.filter_map(|w| w.ticket).collect();
        leader.continuing.retain(|ticket| waiting.contains(ticket));
    }
    leader.continuing.extend(builder.unfinished.iter().filter_map(|w| w.ticket));
}

/// Decides or refuses one command. Returns false if it must wait.
fn decide_if_possible(
    view: &mut LeaderView,
    builder: &mut EntryBuilder,
    queued: &Arc<QueuedCommand>,
) -> bool {
    // An outdated expiry is dropped even if its group must wait, because it could look valid again
    // in a later pass (`safety.md` 19).
    if view.leader.timer_was_renewed(queued) || builder.timer_was_cancelled(queued) {
        return true;
    }
    let is_late = || queued.budget_ms.is_some_and(|b| builder.now.mono_ms > queued.arrived + b);
    if queued.ticket.is_some() && !view.leader.continues(queued) && is_late() {
        let reason =
            "the request was decided later than its timeout_ms: nothing was changed".into();
        reply(view.out, queued.ticket, Err(GroupError::Unavailable { reason }));
        return true;
    }
    if splits_revision(builder, queued) {
        builder.blocked.insert(queued.group.clone());
    }
    if builder.waits_for_unfinished(queued) {
        return false;
    }
    // A group has at most one batch in flight. Every command for it waits, even a heartbeat that
    // changes nothing (`safety.md` 1).
    let blocked =
        builder.blocked.contains(&queued.group) || view.leader.is_in_flight(&queued.group);
    if blocked || builder.is_full(view.limits) || !decide_command(view, builder, queued) {
        builder.blocked.insert(queued.group.clone());
        return false;
    }
    true
}

/// Whether the command would read the history in the middle of a batch. The records of a batch
/// share one revision, so a reader that continues after that revision would miss the rest.
fn splits_revision(builder: &EntryBuilder, queued: &QueuedCommand) -> bool {
    matches!(queued.source, CommandSource::Request(Command::History { .. }))
        && builder.batches.contains_key(&queued.group)
}

/// Checks the drafts that were changed in place, each once for all its commands. Returns the
/// commands that must wait for the next entry.
///
/// If a draft breaks an invariant, all decisions on it are dropped and its commands are decided
/// again one by one, each with its own check. So only the command that breaks the invariant is
/// refused.
fn check_drafts(view: &mut LeaderView, builder: &mut EntryBuilder) -> VecDeque<Arc<QueuedCommand>> {
    let mut waiting = VecDeque::new();
    for (id, unchecked) in builder.take_unchecked() {
        // No invariant concerns committed offsets.
        let is_valid = || {
            let draft = || builder.drafts.get(&id).and_then(Option::as_deref);
            let broken = |g: &Group| match view.state.groups.get(&id) {
                Some(before) => invariants::check_change(before, g),
                None => invariants::check_group(g),
            };
            builder.batches.get(&id).is_some_and(|b| only_offsets(&b.records))
                || draft().is_none_or(|g| broken(g).is_empty())
        };
        if !unchecked.broken && is_valid() {
            view.leader.group_mut(&id).refused = 0;
            continue;
        }
        builder.drop_decisions(&id);
        unchecked.saved.restore(view.leader, &id);
        view.leader.group_mut(&id).jobs.clear();
        for w in unchecked.commands {
            if builder.blocked.contains(&id)
                || builder.waits_for_unfinished(&w)
                || !decide_command(view, builder, &w)
            {
                waiting.push_back(w);
            }
        }
    }
    waiting
}
