//! Carries out the [`Effect`]s of a decision, for every protocol.

use super::{
    actions::Now,
    entry_builder::EntryBuilder,
    leader_state::{ArmedTimer, LeaderState, LeaderView, PendingResponse},
    long_polls::{long_poll_until, respond_or_wait},
    queued::QueuedCommand,
};
use crate::{
    draft::Effect,
    health::HealthChange,
    timer::Timer,
    types::{ids::*, state::*},
};
use std::sync::Arc;

/// Timers start at once. Responses wait for the group's batch in this entry, if there is one,
/// because they reveal what it writes. `group` is the group after the decision.
///
/// Refused requests have effects too: a member that is asked to join again is refused, but its
/// session continues.
pub(super) fn apply_effects(
    view: &mut LeaderView,
    builder: &mut EntryBuilder,
    queued: &QueuedCommand,
    group: Option<&Group>,
    effects: Vec<Effect>,
) {
    let id = &queued.group;
    for effect in effects {
        match effect {
            Effect::Reply(ticket, result) => {
                let until = long_poll_until(queued, group, view.limits, &result);
                let long_poll = until.map(|until| (Arc::new(queued.clone()), until));
                let pending = PendingResponse { ticket, group: id.clone(), long_poll, result };
                if builder.batches.contains_key(id) {
                    builder.replies.push(pending);
                } else {
                    respond_or_wait(view.leader, view.out, pending);
                }
            }
            Effect::Arm(timer, after_ms) => arm(view.leader, builder, id, timer, after_ms),
            Effect::ArmIfAbsent(timer, after_ms) => {
                if view.leader.timers.deadline(id, &timer).is_none() {
                    arm(view.leader, builder, id, timer, after_ms);
                }
            }
            Effect::Cancel(timer) => {
                view.leader.timers.cancel(id, &timer);
                builder.cancelled.insert((id.clone(), timer));
            }
            Effect::RenewSession(member) => {
                if let Some(m) = group.and_then(|g| g.members.get(&member)) {
                    builder.note_sender(id, &member);
                    let timer = Timer::ExpireSession { member };
                    arm(view.leader, builder, id, timer, m.session_enforced_ms);
                }
            }
            Effect::RememberStreams(memory) => view.leader.group_mut(id).streams = Some(memory),
            Effect::NoteHealth(HealthChange::Joined(m))
                if !group.is_some_and(|g| g.has_member(&m)) => {}
            Effect::NoteHealth(change) => view
                .leader
                .group_mut(id)
                .health
                .get_or_insert_default()
                .change(change, builder.now.mono_ms),
            Effect::NoteMoves(moves) => {
                let memory = view.leader.group_mut(id).load.get_or_insert_default();
                memory.moves += moves.len() as u64;
                let left = moves.into_iter().map(|(p, from)| (p, (from, builder.now.mono_ms)));
                memory.measured.left.extend(left);
            }
        }
    }
}

fn arm(
    leader: &mut LeaderState,
    builder: &mut EntryBuilder,
    id: &GroupId,
    timer: Timer,
    ms: Millis,
) {
    let at = builder.now.mono_ms + ms;
    leader.timers.arm(id, timer.clone(), at);
    if builder.batches.contains_key(id) {
        builder.armed.push(ArmedTimer { group: id.clone(), timer, at });
    }
}

/// Restarts the timers that an applied entry has started: its members learn of them only now.
pub(super) fn restart_armed_timers(leader: &mut LeaderState, now: Now) {
    for (ArmedTimer { group, timer, at }, decided_at) in std::mem::take(&mut leader.armed) {
        if leader.timers.deadline(&group, &timer) == Some(at) {
            leader.timers.arm(&group, timer, at + now.mono_ms.saturating_sub(decided_at));
        }
    }
}
