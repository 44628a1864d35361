//! Starts, moves and stops the leader's timers after replayed batches and changes of leadership,
//! and runs the retention sweep.

use super::{
    actions::{Now, ShardStats},
    health,
    leader_state::{LeaderState, ReplayedBatch},
    load,
    long_polls::requeue_long_polls,
};
use crate::{
    budget::Budget,
    decide::{self, offload::JobKind},
    records::{ClassicRecord, *},
    timer::Timer,
    types::{config::Limits, ids::*, state::*, tombstones::Tombstones, topics::Metadata},
};
use std::collections::BTreeSet;

/// A job reports that the assignor failed. The old target stays in force until the next attempt.
pub(super) fn assignor_failed(
    leader: &mut LeaderState,
    state: &ShardState,
    stats: &mut ShardStats,
    id: &GroupId,
    now: Now,
) {
    stats.failed_assignments += 1;
    leader.group_mut(id).assigned_at = Some(now.mono_ms);
    let group = state.groups.get(id).map(|g| &**g);
    arm_assign(
        leader,
        id,
        group,
        now.mono_ms + group.map_or(0, |g| g.config.assignment_interval_ms.max(FAILED_AGAIN_MS)),
    );
}

/// The minimum time between a failed run of the assignor and the next one.
const FAILED_AGAIN_MS: Millis = 1_000;

/// Schedules the next computation of the target, if the group needs one. While a job computes it,
/// the timer only covers the loss of that job.
pub(super) fn arm_assign(
    leader: &mut LeaderState,
    group: &GroupId,
    stored_group: Option<&Group>,
    at: Millis,
) {
    let at = leader.group(group).jobs.get(&JobKind::Assign).map_or(at, |o| at.max(o.lost_at()));
    let is_due = |g: &Group| g.pause.is_none() && g.epoch > g.target_epoch;
    // Members without long polls compute the target with their next heartbeat.
    if stored_group
        .is_some_and(|g| is_due(g) && (leader.has_long_poll(group) || g.has_http_members()))
    {
        leader.timers.arm(group, Timer::Refresh, at);
    }
}

/// Queues a refresh if an input of the group's target changed, and its members wait for news.
pub(super) fn refresh_group(
    leader: &mut LeaderState,
    id: &GroupId,
    group: &Group,
    image: &Metadata,
    limits: &Limits,
    now: Now,
) {
    // Groups without long polls read the metadata at heartbeats, where several changes cause one
    // rebalance.
    let (has_http, waits) = (group.has_http_members(), leader.has_long_poll(id));
    let regexes_are_old = !group.regex_subscribers.is_empty()
        && group.regexes.values().any(|r| r.revision < image.topics_made_at);
    if regexes_are_old && has_http {
        let at = leader
            .group(id)
            .regexes_at
            .map_or(now.mono_ms, |at| at + decide::regexes::REFRESH_MIN_MS + 1);
        leader.timers.arm(id, Timer::Refresh, at.max(now.mono_ms));
    } else if regexes_are_old && waits {
        // Kafka members have their expressions resolved at their own heartbeats.
        requeue_long_polls(leader, id, now);
    }
    let settings_differ = image.config_of(id) != group.config;
    let recorded = group.as_streams().map_or(&group.topics, |streams| &streams.topics);
    let differs = |topic: &TopicName| group.current_topic(image, topic) != recorded.get(topic);
    let inputs_differ = group.subscribed_topics().iter().any(differs)
        || decide::changed_input(group, image, limits).is_some();
    if settings_differ || (inputs_differ && (has_http || waits)) {
        leader.queue_timer(id, Timer::Refresh, now);
    }
    // The difference can outlast this call: the image may be behind the group, or a member may
    // start a long poll later.
    if settings_differ || regexes_are_old || (inputs_differ && group.members_count() > 0) {
        leader.topic_index.mark_group(id);
    }
}

/// Starts all timers of a group at full length, as a new leader does (`safety.md` 19).
pub(super) fn arm_group(leader: &mut LeaderState, id: &GroupId, group: &Group, now: Now) {
    for (m, member) in &group.members {
        let session = member.session_enforced_ms;
        leader.timers.arm(id, Timer::ExpireSession { member: m.clone() }, now.mono_ms + session);
        arm_member(leader, id, m, member, now);
        for x in member.upcoming.moves.values().filter(|x| !x.has_ended()) {
            let timer = Timer::ExpirePreparation { member: m.clone(), asked_at: x.asked_at };
            leader.timers.arm_if_absent(id, timer, now.mono_ms + group.config.prepare_timeout.0);
        }
    }
    for (t, hold_ms) in hold_timers(group) {
        leader.timers.arm(id, t, now.mono_ms + hold_ms);
    }
    arm_pause(leader, id, group, now);
    load::arm_slot(leader, id, group, now);
    health::arm_timers(leader, id, group, now);
    if group.history.keys.is_some() {
        leader.timers.arm(id, Timer::ReviewKeys, now.mono_ms + decide::REVIEW_KEYS_MS);
    }
    arm_summary(leader, id, group, now);
    follow_withheld(leader, id, group, now);
    arm_next_moves(leader, id, group, now);
    arm_assign(leader, id, Some(group), now.mono_ms);
}

/// Starts the timer of the history's next summary, if key changes have been omitted.
fn arm_summary(leader: &mut LeaderState, id: &GroupId, group: &Group, now: Now) {
    if let Some(due_ms) = group.history.keys.as_ref().and_then(|keys| keys.summary_due_ms()) {
        let at = now.mono_ms + due_ms.saturating_sub(leader.shard_time(now));
        leader.timers.arm_if_absent(id, Timer::SummarizeKeys, at);
    }
}

/// Notes what the group's target leaves out, and starts the timer that waits for room.
fn follow_withheld(leader: &mut LeaderState, id: &GroupId, group: &Group, now: Now) {
    let withheld = decide::find_withheld(group);
    if withheld != leader.group(id).withheld {
        leader.group_mut(id).withheld = withheld;
    }
    if withheld.is_some() {
        leader.timers.arm_if_absent(id, Timer::CheckRoom, now.mono_ms + decide::ROOM_CHECK_MS);
    }
}

/// Schedules the next round of moves, if it can start. The test searches the group, so it runs
/// after each batch and not at each heartbeat.
fn arm_next_moves(leader: &mut LeaderState, id: &GroupId, group: &Group, now: Now) {
    if group.can_continue_moves() {
        leader.timers.arm_if_absent(id, Timer::ContinueMoves, now.mono_ms);
    }
}

/// Starts the timer that ends the group's pause, unless it runs.
fn arm_pause(leader: &mut LeaderState, id: &GroupId, group: &Group, now: Now) {
    let Some(pause) = group.pause else { return };
    let at = now.mono_ms + pause.remaining_ms(now.wall_us / 1_000);
    leader.timers.arm_if_absent(id, Timer::EndPause { until_ms: pause.until_ms }, at);
}

/// The timers of all holds, with their full length: one enforced session (`safety.md` 12). The
/// holds of one process began together, so they have one timer.
fn hold_timers(group: &Group) -> Vec<(Timer, Millis)> {
    let timer = |((member, incarnation), newest): ((&MemberId, Incarnation), &Hold)| {
        let (member, newest_token) = (member.clone(), newest.token);
        let release = Timer::ReleaseHolds { member, incarnation, newest: newest_token };
        (release, newest.enforced_session_ms)
    };
    group.newest_holds().into_iter().map(timer).collect()
}

/// Starts the timers of a member other than its session. Running timers stay.
fn arm_member(leader: &mut LeaderState, group: &GroupId, id: &MemberId, member: &Member, now: Now) {
    let revocations = || member.pending.iter().map(|(p, x)| Timer::revocation(id, member, p, x));
    let limits: BTreeSet<(Timer, Millis)> = match member.kind() {
        MemberKind::Http | MemberKind::Consumer => revocations().collect(),
        // Such a member is asked to join again instead, within the same time limit.
        MemberKind::Classic(_) => BTreeSet::new(),
        MemberKind::Streams(s) => {
            let timer = Timer::ExpireRebalance { member: id.clone(), revoked_at: s.revoked_at };
            let standby = (!s.revoked_standby.is_empty()).then(|| (timer, member.revocation_ms()));
            revocations().chain(standby).collect()
        }
    };
    for (timer, ms) in limits {
        leader.timers.arm_if_absent(group, timer, now.mono_ms + ms);
    }
    // Only a timer for the session that is advertised now may lower the enforced one.
    let lower = |advertised_ms: u64| Timer::LowerSession { member: id.clone(), advertised_ms };
    let lowering = member.session_enforced_ms > member.session_advertised_ms;
    if lowering && member.session_advertised_ms > 0 {
        leader.timers.cancel_between(group, lower(0), lower(member.session_advertised_ms - 1));
        leader.timers.cancel_between(
            group,
            lower(member.session_advertised_ms + 1),
            lower(u64::MAX),
        );
    } else {
        leader.timers.cancel_between(group, lower(0), lower(u64::MAX));
    }
    if lowering {
        let at = now.mono_ms + member.session_enforced_ms;
        leader.timers.arm_if_absent(group, lower(member.session_advertised_ms), at);
    }
}

/// The time between two retention sweeps.
const SWEEP_EVERY_MS: Millis = 600_000;
/// The number of groups in one step of the retention sweep, and the time until the next step.
const SWEEP_STEP: (usize, Millis) = (500, 20);

/// One step of the retention sweep: queues a command for groups with expired offsets. After the
/// last group the shard's time is written, so that it also advances in an idle shard.
pub(super) fn sweep_retention(
    leader: &mut LeaderState,
    state: &ShardState,
    image: &Metadata,
    limits: &Limits,
    budget: Budget,
    now: Now,
) {
    let time_ms = leader.shard_time(now);
    let from = leader.swept.take().map_or(std::ops::Bound::Unbounded, std::ops::Bound::Excluded);
    let mut checked = 0;
    for (id, g) in state.groups.range((from, std::ops::Bound::Unbounded)) {
        if checked == SWEEP_STEP.0 {
            break;
        }
        checked += 1;
        leader.swept = Some(id.clone());
        if decide::needs_sweep(id, g, image, time_ms) {
            leader.queue_timer(id, Timer::Sweep, now);
        }
        if budget.free < budget.limit / 2 {
            // Departures cannot be refused, so their tombstones could keep the state above a full
            // budget until they expire.
            let keep_ms = if budget.free == 0 { 0 } else { limits.tombstone_ms };
            sweep_tombstones(leader, id, g, keep_ms, now);
        }
    }
    if checked == SWEEP_STEP.0 {
        leader.sweep_at = now.mono_ms + SWEEP_STEP.1;
        return;
    }
    leader.swept = None;
    leader.sweep_at = now.mono_ms + SWEEP_EVERY_MS.min(limits.tombstone_ms);
    leader.persist_time |=
        !state.groups.is_empty() && time_ms >= state.time_ms + SWEEP_EVERY_MS / 2;
}

/// Notes the tombstones of a group, and expires them in a sweep at least `keep_ms` later.
fn sweep_tombstones(
    leader: &mut LeaderState,
    id: &GroupId,
    group: &Group,
    keep_ms: Millis,
    now: Now,
) {
    if leader.group(id).tombstones.is_none() {
        if let Some(found) = Tombstones::of(group) {
            leader.group_mut(id).tombstones = Some((now.mono_ms, Box::new(found)));
        }
    } else if let Some((_, expired)) =
        leader.group_mut(id).tombstones.take_if(|(since, _)| *since + keep_ms <= now.mono_ms)
    {
        leader.queue_timer(id, Timer::ExpireTombstones(expired), now);
    }
}

/// Updates the timers of a group after a batch.
pub(super) fn follow_group(
    leader: &mut LeaderState,
    batch: &ReplayedBatch,
    group: Option<&Group>,
    now: Now,
) {
    let ReplayedBatch { group: id, members, renewed, .. } = batch;
    let Some(g) = group else {
        leader.timers.cancel_if(id, |_| true);
        return leader.forget_jobs(id);
    };
    for m in members {
        let session = Timer::ExpireSession { member: m.clone() };
        match g.members.get(m) {
            Some(member) => {
                let at = now.mono_ms + member.session_enforced_ms;
                if renewed.contains(m)
                    && leader.timers.deadline(id, &session).is_none_or(|old| old < at)
                {
                    leader.timers.renew(id, session, now.mono_ms, member.session_enforced_ms);
                }
                arm_member(leader, id, m, member, now);
            }
            None => {
                leader.group_mut(id).forget_member(m);
                leader.timers.cancel(id, &session);
                leader.timers.cancel(id, &Timer::ExpireMemberJoin { member: m.clone() });
                leader.timers.cancel(id, &Timer::ExpireMemberSync { member: m.clone() });
            }
        }
    }
    arm_pause(leader, id, g, now);
    load::arm_slot(leader, id, g, now);
    health::follow_batch(leader, id, g, members, now);
    arm_summary(leader, id, g, now);
    follow_withheld(leader, id, g, now);
    arm_next_moves(leader, id, g, now);
    for (timer, hold_ms) in hold_timers(g) {
        leader.timers.arm_if_absent(id, timer, now.mono_ms + hold_ms);
    }
}

/// The members whose timers or responses may change with this batch.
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
            Record::Keys(change) => {
                out.extend(change.placed.keys().cloned());
                true
            }
            Record::Classic(c) => match &**c {
                ClassicRecord::Upgraded { members, .. } => {
                    out.extend(members.iter().map(|m| m.member.clone()));
                    true
                }
                ClassicRecord::MemberProtocolChanged { member, .. } => out.insert(member.clone()),
                _ => false,
            },
            Record::Upcoming(_)
            | Record::Prepared(_)
            | Record::Unseen { .. }
            | Record::Seen { .. }
            | Record::Created
            | Record::HoldReleased { .. }
            | Record::Epoch { .. }
            | Record::Target { .. }
            | Record::TargetChanged(_)
            | Record::KeyHistory(_)
            | Record::Suspended { .. }
            | Record::Claimants { .. }
            | Record::TombstonesExpired(_)
            | Record::DeclaredDead { .. }
            | Record::Abandoned { .. }
            | Record::RemovedKeysExpired { .. }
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
            | Record::EpochInherited { .. }
            | Record::RebalanceCompleted
            | Record::Instance { .. }
            | Record::StaticMemberLeft { .. }
            | Record::Regex { .. } => false,
        };
    }
    out
}
