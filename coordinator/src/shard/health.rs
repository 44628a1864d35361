//! Passes heartbeats and replayed batches to the [`Health`](crate::health::Health) of their groups.

use super::{actions::Now, fields::Shard, leader_state::LeaderState};
use crate::{
    command::*,
    decide::group_stalls,
    health::REVIEW_MS,
    timer::Timer,
    types::{ids::*, state::*},
};
use std::collections::{BTreeMap, BTreeSet};

/// Notes what a heartbeat reports when it arrives, and not again if it waits as a long poll.
pub(super) fn note_report(
    leader: &mut LeaderState,
    state: &ShardState,
    request: &Request,
    now: Now,
) {
    let Command::Heartbeat(h) = &request.command else { return };
    let is_quiet = leader
        .group(&request.group)
        .health
        .as_ref()
        .is_none_or(|health| health.is_quiet(now.mono_ms));
    if is_quiet && h.stalled.is_empty() && h.give_up.is_empty() {
        return;
    }
    if let Some(group) = state.groups.get(&request.group)
        && group.members.get(&h.member).is_some_and(|m| m.incarnation == h.incarnation)
        && leader.group_mut(&request.group).health.get_or_insert_default().note_heartbeat(
            group,
            h,
            now.mono_ms,
            now.wall_us / 1_000,
        )
    {
        leader.timers.arm(&request.group, Timer::ReviewHealth, now.mono_ms);
    }
}

pub(super) fn follow_batch(
    leader: &mut LeaderState,
    id: &GroupId,
    group: &Group,
    members: &BTreeSet<MemberId>,
    now: Now,
) {
    if let Some(health) = &mut leader.group_mut(id).health {
        health.follow(group, members);
    }
    if group.target_inputs.is_provisional() {
        leader.timers.arm_if_absent(id, Timer::ReviewHealth, now.mono_ms + REVIEW_MS);
    }
}

/// Starts the timers of a new leader. It waits one session, so that every member has reported its
/// failures.
pub(super) fn arm_timers(leader: &mut LeaderState, id: &GroupId, group: &Group, now: Now) {
    if group.target_inputs.is_provisional() {
        let complete_at = now.mono_ms + group.config.session_timeout_ms;
        if !group.target_inputs.passed_over.is_empty() {
            let time_ms = leader.shard_time(now);
            let health = leader.group_mut(id).health.get_or_insert_default();
            health.complete_at = complete_at;
            health.inherit_failures(group, now.mono_ms, time_ms, now.wall_us / 1_000);
        }
        leader.timers.arm(id, Timer::ReviewHealth, complete_at);
    }
    for (member, m) in &group.members {
        if m.upcoming.moves.values().any(|x| x.has_ended()) {
            let timer = Timer::RetryPreparation { member: member.clone() };
            leader.timers.arm(id, timer, now.mono_ms + REVIEW_MS);
        }
    }
    for (at_ms, until_ms) in group.suspensions().filter_map(|(_, s)| Some((s.at_ms, s.until_ms?))) {
        let remaining_ms = until_ms.saturating_sub(at_ms.max(now.wall_us / 1_000));
        leader.timers.arm_if_absent(
            id,
            Timer::EndSuspensions { until_ms },
            now.mono_ms + remaining_ms,
        );
    }
}

impl Shard {
    /// The groups with loading or failing partitions, or one of them. Empty unless this node leads.
    pub fn stalled_groups(&self, only: Option<&GroupId>, now: Now) -> BTreeMap<GroupId, Stalls> {
        let Some(leader) = &self.leader_state else { return BTreeMap::new() };
        let stalls = |id: &GroupId| {
            let health = leader.group(id).health.as_ref()?;
            Some((id.clone(), group_stalls(self.state.groups.get(id)?, health, now.mono_ms)?))
        };
        match only {
            Some(id) => stalls(id).into_iter().collect(),
            None => leader.groups.keys().filter_map(stalls).collect(),
        }
    }
}
