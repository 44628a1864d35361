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
pub(super) fn note_report(l: &mut LeaderState, state: &ShardState, r: &Request, now: Now) {
    let Command::Heartbeat(h) = &r.command else { return };
    let is_quiet =
        l.group(&r.group).health.as_ref().is_none_or(|health| health.is_quiet(now.mono_ms));
    if is_quiet && h.stalled.is_empty() && h.give_up.is_empty() {
        return;
    }
    if let Some(g) = state.groups.get(&r.group)
        && g.members.get(&h.member).is_some_and(|m| m.incarnation == h.incarnation)
        && l.group_mut(&r.group).health.get_or_insert_default().note_heartbeat(
            g,
            h,
            now.mono_ms,
            now.wall_us / 1_000,
        )
    {
        l.timers.arm(&r.group, Timer::ReviewHealth, now.mono_ms);
    }
}

pub(super) fn follow_batch(
    l: &mut LeaderState,
    id: &GroupId,
    g: &Group,
    members: &BTreeSet<MemberId>,
    now: Now,
) {
    if let Some(health) = &mut l.group_mut(id).health {
        health.follow(g, members);
    }
    if g.target_inputs.is_provisional() {
        l.timers.arm_if_absent(id, Timer::ReviewHealth, now.mono_ms + REVIEW_MS);
    }
}

/// Starts the timers of a new leader. It hears from every member before it trusts any more of them.
pub(super) fn arm_timers(l: &mut LeaderState, id: &GroupId, g: &Group, now: Now) {
    if g.target_inputs.is_provisional() {
        let complete_at = now.mono_ms + g.config.session_timeout_ms;
        if !g.target_inputs.passed_over.is_empty() {
            let time_ms = l.shard_time(now);
            let health = l.group_mut(id).health.get_or_insert_default();
            health.complete_at = complete_at;
            health.inherit_failures(g, now.mono_ms, time_ms, now.wall_us / 1_000);
        }
        l.timers.arm(id, Timer::ReviewHealth, complete_at);
    }
    for (member, m) in &g.members {
        if m.upcoming.moves.values().any(|x| x.has_ended()) {
            let timer = Timer::RetryPreparation { member: member.clone() };
            l.timers.arm(id, timer, now.mono_ms + REVIEW_MS);
        }
    }
    for (at_ms, until_ms) in g.suspensions().filter_map(|(_, s)| Some((s.at_ms, s.until_ms?))) {
        let remaining_ms = until_ms.saturating_sub(at_ms.max(now.wall_us / 1_000));
        l.timers.arm_if_absent(id, Timer::EndSuspensions { until_ms }, now.mono_ms + remaining_ms);
    }
}

impl Shard {
    /// The groups with loading or failing partitions, or one of them. Empty unless this node leads.
    pub fn stalled_groups(&self, only: Option<&GroupId>, now: Now) -> BTreeMap<GroupId, Stalls> {
        let Some(l) = &self.leader_state else { return BTreeMap::new() };
        let stalls = |id: &GroupId| {
            let health = l.group(id).health.as_ref()?;
            Some((id.clone(), group_stalls(self.state.groups.get(id)?, health, now.mono_ms)?))
        };
        match only {
            Some(id) => stalls(id).into_iter().collect(),
            None => l.groups.keys().filter_map(stalls).collect(),
        }
    }
}
