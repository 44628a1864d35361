//! Starts, moves and stops the leader's timers after replayed batches and changes of leadership,
//! and runs the retention sweep.

use super::{classic, leader_state::*, long_polls::requeue_long_polls, timers::Timer, *};
use crate::{
    decide::{self, TimerCommand},
    draft::ClassicTimer,
    records::ClassicRecord,
};

/// A job reports that the assignor failed. The old target stays in force until the next attempt.
pub(super) fn assignor_failed(
    l: &mut LeaderState,
    state: &ShardState,
    stats: &mut ShardStats,
    id: &GroupId,
    now: Now,
) {
    stats.failed_assignments += 1;
    l.assigned_at.insert(id.clone(), now.mono_ms);
    let g = state.groups.get(id).map(|g| &**g);
    arm_assign(
        l,
        id,
        g,
        now.mono_ms + g.map_or(0, |g| g.config.assignment_interval_ms.max(FAILED_AGAIN_MS)),
    );
}

/// The minimum time between a failed run of the assignor and the next one.
const FAILED_AGAIN_MS: Millis = 1_000;

/// Schedules the next computation of the target, if the group needs one. While a job computes it,
/// the timer only covers the loss of that job.
pub(super) fn arm_assign(l: &mut LeaderState, group: &GroupId, g: Option<&Group>, at: Millis) {
    let at =
        l.running_jobs.get(&(group.clone(), JobKind::Assign)).map_or(at, |o| at.max(o.lost_at()));
    let is_due =
        |g: &Group| g.pause.is_none() && (g.epoch > g.target_epoch || g.can_continue_moves());
    // Members without long polls compute the target with their next heartbeat.
    if g.is_some_and(|g| is_due(g) && (l.has_long_poll(group) || g.has_conforming())) {
        l.timers.arm(Timer::Command(group.clone(), TimerCommand::Refresh), at);
    }
}

/// Queues a refresh if an input of the group's target changed, and its members wait for news.
pub(super) fn refresh_group(
    l: &mut LeaderState,
    id: &GroupId,
    g: &Group,
    image: &Metadata,
    limits: &Limits,
    now: Now,
) {
    // Groups without long polls read the metadata at heartbeats, where several changes cause one
    // rebalance.
    let (conforming, waits) = (g.has_conforming(), l.has_long_poll(id));
    let topics_differ = || {
        (conforming || waits)
            && g.subscribed_topics().iter().any(|t| image.topics.get(t) != g.topics.get(t))
    };
    let regexes_are_old = (conforming || waits)
        && !g.regex_subscribers.is_empty()
        && g.regexes.values().any(|r| r.revision < image.topics_made_at);
    if regexes_are_old && conforming {
        let at =
            l.regexes_at.get(id).map_or(now.mono_ms, |at| at + decide::regexes::REFRESH_MIN_MS + 1);
        l.timers.arm(Timer::Command(id.clone(), TimerCommand::Refresh), at.max(now.mono_ms));
    } else if regexes_are_old {
        // Kafka members have their expressions resolved at their own heartbeats.
        requeue_long_polls(l, id, now);
    }
    let input_changed =
        || (conforming || waits) && decide::changed_input(g, image, limits).is_some();
    if image.config_of(id) != g.config || topics_differ() || input_changed() {
        l.queue_timer(id, TimerCommand::Refresh, now);
    }
}

/// Starts all timers of a group at full length, as a new leader does (`safety.md` 19).
pub(super) fn arm_group(l: &mut LeaderState, id: &GroupId, g: &Group, now: Now) {
    for (m, member) in &g.members {
        let session = member.session_enforced_ms;
        l.timers.arm(
            Timer::Command(id.clone(), TimerCommand::ExpireSession { member: m.clone() }),
            now.mono_ms + session,
        );
        arm_member(l, id, m, member, now);
    }
    for (t, hold_ms) in hold_timers(id, g) {
        l.timers.arm(t, now.mono_ms + hold_ms);
    }
    arm_pause(l, id, g, now);
    arm_assign(l, id, Some(g), now.mono_ms);
}

/// Starts the timer that ends the group's pause, unless it runs.
fn arm_pause(l: &mut LeaderState, id: &GroupId, g: &Group, now: Now) {
    let Some(pause) = g.pause else { return };
    let timer = Timer::Command(id.clone(), TimerCommand::EndPause { until_ms: pause.until_ms });
    if l.timers.deadline(&timer).is_none() {
        l.timers.arm(timer, now.mono_ms + pause.remaining_ms(now.wall_us / 1_000));
    }
}

/// The timers of all holds, with their full length: one enforced session (`safety.md` 12). The
/// holds of one process began together, so they have one timer.
fn hold_timers(id: &GroupId, g: &Group) -> Vec<(Timer, Millis)> {
    let timer = |((member, incarnation), newest): ((&MemberId, Incarnation), &Hold)| {
        let (member, newest_token) = (member.clone(), newest.token);
        let release = TimerCommand::ReleaseHolds { member, incarnation, newest: newest_token };
        (Timer::Command(id.clone(), release), newest.enforced_session_ms)
    };
    g.newest_holds().into_iter().map(timer).collect()
}

/// Starts the timers of a member other than its session. Running timers stay.
fn arm_member(l: &mut LeaderState, group: &GroupId, id: &MemberId, m: &Member, now: Now) {
    // A classic member is asked to join again instead, within the same time.
    let pending = m.pending.iter().filter(|_| m.classic.is_none());
    let ends: BTreeSet<(TimerCommand, Millis)> = pending
        .map(|(p, x)| match m.taken(p) {
            // Its last lease ends within one enforced session.
            Some(taken) => (
                TimerCommand::ReleaseTaken { member: id.clone(), at: taken.at },
                m.session_enforced_ms,
            ),
            None => (
                TimerCommand::ExpireRebalance { member: id.clone(), revoked_at: x.revoked_at },
                m.revocation_ms(),
            ),
        })
        .collect();
    let standby = m.streams.iter().filter(|s| !s.revoked_standby.is_empty()).map(|s| {
        let (member, revoked_at) = (id.clone(), s.revoked_at);
        (TimerCommand::ExpireRebalance { member, revoked_at }, m.revocation_ms())
    });
    for (command, ms) in ends.into_iter().chain(standby) {
        let t = Timer::Command(group.clone(), command);
        if l.timers.deadline(&t).is_none() {
            l.timers.arm(t, now.mono_ms + ms);
        }
    }
    // Only a timer for the session that is advertised now may lower the enforced one.
    let lower = |advertised_ms: u64| {
        Timer::Command(
            group.clone(),
            TimerCommand::LowerSession { member: id.clone(), advertised_ms },
        )
    };
    let lowering = m.session_enforced_ms > m.session_advertised_ms;
    if lowering && m.session_advertised_ms > 0 {
        l.timers.cancel_between(lower(0), lower(m.session_advertised_ms - 1));
        l.timers.cancel_between(lower(m.session_advertised_ms + 1), lower(u64::MAX));
    } else {
        l.timers.cancel_between(lower(0), lower(u64::MAX));
    }
    if lowering {
        let t = lower(m.session_advertised_ms);
        if l.timers.deadline(&t).is_none() {
            l.timers.arm(t, now.mono_ms + m.session_enforced_ms);
        }
    }
}

/// The time between two retention sweeps.
const SWEEP_EVERY_MS: Millis = 600_000;
/// The number of groups in one step of the retention sweep, and the time until the next step.
const SWEEP_STEP: (usize, Millis) = (500, 20);

/// One step of the retention sweep: queues a command for groups with expired offsets. After the
/// last group the shard's time is written, so that it also advances in an idle shard.
pub(super) fn sweep_retention(l: &mut LeaderState, state: &ShardState, image: &Metadata, now: Now) {
    let time_ms = l.shard_time(now);
    let from = l.swept.take().map_or(std::ops::Bound::Unbounded, std::ops::Bound::Excluded);
    let mut checked = 0;
    for (id, g) in state.groups.range((from, std::ops::Bound::Unbounded)) {
        if checked == SWEEP_STEP.0 {
            break;
        }
        checked += 1;
        l.swept = Some(id.clone());
        if decide::offsets::to_sweep(id, g, image, time_ms) {
            l.queue_timer(id, TimerCommand::Sweep, now);
        }
    }
    if checked == SWEEP_STEP.0 {
        l.sweep_at = now.mono_ms + SWEEP_STEP.1;
        return;
    }
    l.swept = None;
    l.sweep_at = now.mono_ms + SWEEP_EVERY_MS;
    l.persist_time = !state.groups.is_empty() && time_ms >= state.time_ms + SWEEP_EVERY_MS / 2;
}

/// Updates the timers of a group after a batch. `members` are those that the batch names.
pub(super) fn follow_group(
    l: &mut LeaderState,
    id: &GroupId,
    group: Option<&Group>,
    members: &BTreeSet<MemberId>,
    now: Now,
) {
    let Some(g) = group else {
        let timers: Vec<Timer> = l.timers.of_group(id).cloned().collect();
        timers.iter().for_each(|t| l.timers.cancel(t));
        l.assigned_at.remove(id);
        l.behind.remove(id);
        l.checked_revisions.remove(id);
        l.regexes_at.remove(id);
        l.streams.remove(id);
        l.forget_polls(id, |_| false);
        l.forget_jobs(id);
        return;
    };
    for m in members {
        match g.members.get(m) {
            Some(member) => {
                let session =
                    Timer::Command(id.clone(), TimerCommand::ExpireSession { member: m.clone() });
                // A new member, or one that has just sent a heartbeat. Any other member learns of
                // the change within its session, so a full session is safe for it too.
                let at = now.mono_ms + member.session_enforced_ms;
                if l.timers.deadline(&session).is_none_or(|old| old < at) {
                    l.timers.arm(session, at);
                }
                arm_member(l, id, m, member, now);
            }
            None => {
                let key = (id.clone(), m.clone());
                l.answered_polls.remove(&key);
                l.released.remove(&key);
                l.timers.cancel(&Timer::Command(
                    id.clone(),
                    TimerCommand::ExpireSession { member: m.clone() },
                ));
                for timer in [
                    ClassicTimer::MemberJoin { member: m.clone() },
                    ClassicTimer::MemberSync { member: m.clone() },
                ] {
                    l.timers.cancel(&classic::timer(id, &timer));
                }
            }
        }
    }
    arm_pause(l, id, g, now);
    for (t, hold_ms) in hold_timers(id, g) {
        if l.timers.deadline(&t).is_none() {
            l.timers.arm(t, now.mono_ms + hold_ms);
        }
    }
}

/// The members whose timers may change with this batch.
pub(super) fn members_of(records: &[Record]) -> BTreeSet<MemberId> {
    let mut out = BTreeSet::new();
    for r in records {
        match r {
            Record::Joined(j) => out.insert(j.member.clone()),
            Record::Reconciled(r) => out.insert(r.member.clone()),
            Record::Removed { member, .. }
            | Record::Session { member, .. }
            | Record::MemberUpdated { member, .. }
            | Record::Regranted { member, .. } => out.insert(member.clone()),
            Record::Replaced(r) => {
                out.insert(r.old.clone());
                out.insert(r.new.clone())
            }
            Record::Classic(c) => match &**c {
                ClassicRecord::Upgraded { members, .. } => {
                    out.extend(members.iter().map(|m| m.member.clone()));
                    true
                }
                ClassicRecord::MemberProtocolChanged { member, .. } => out.insert(member.clone()),
                _ => false,
            },
            Record::Created
            | Record::HoldReleased { .. }
            | Record::Epoch { .. }
            | Record::Target { .. }
            | Record::Topics { .. }
            | Record::Config { .. }
            | Record::Offset(_)
            | Record::OffsetsRemoved { .. }
            | Record::OffsetsExpired { .. }
            | Record::History(_)
            | Record::Deleted
            | Record::Quarantined { .. }
            | Record::Repaired
            | Record::Paused(_)
            | Record::Resumed
            | Record::PlaceTaken { .. }
            | Record::Draining { .. }
            | Record::RebalanceCompleted
            | Record::Instance { .. }
            | Record::StaticMemberLeft { .. }
            | Record::Regex { .. } => false,
        };
    }
    out
}
