//! Stalled partitions, doubtful members and suspended keys, as operators see them.

use crate::{
    command::*,
    health::{Checkup, Doubt, FAILING_MS, Findings, Health, Stall},
    types::{ids::*, keys::key_partition, state::Group},
};
use std::collections::BTreeMap;

/// The one place that decides whether stalls and postponed moves need attention. None if nothing is
/// stalled, and no move has been postponed for long.
pub fn group_stalls(group: &Group, health: &Health, now: Millis) -> Option<Stalls> {
    let (failing, loading): (Vec<_>, Vec<_>) =
        health.stalls(group).partition(|(_, x)| x.error.is_some());
    let describe = |stalls: &[(&Partition, &Stall)], tolerated_ms| {
        let (p, oldest) = stalls.iter().min_by_key(|(_, x)| x.since)?;
        let who = match stalls.len() - 1 {
            0 => format!("{} is", group.label(p)),
            more => format!("{} and {more} more are", group.label(p)),
        };
        let text = match &oldest.error {
            Some(error) => format!("{who} failing: {error}"),
            None => format!("{who} still loading"),
        };
        (now >= oldest.since + tolerated_ms).then(|| (text, now - oldest.since))
    };
    let problem = describe(&failing, FAILING_MS)
        .or_else(|| describe(&loading, group.config.prepare_timeout.0));
    let (failing, loading) = (failing.len() as u64, loading.len() as u64);
    if failing + loading > 0 {
        return Some(Stalls { failing, loading, problem });
    }
    // After a single failure, the second attempt may just be slow.
    let lasting = health.postponed.iter().filter(|(id, x)| {
        x.attempts != 1 && now >= x.since + FAILING_MS && waiting_moves(group, id) > 0
    });
    let (id, oldest) = lasting.min_by_key(|(_, x)| x.since)?;
    let text = format!("moves to {id} are postponed: {}", oldest.reason);
    Some(Stalls { problem: Some((text, now - oldest.since)), ..Stalls::default() })
}

fn waiting_moves(group: &Group, id: &MemberId) -> u64 {
    let moves = group.members.get(id).into_iter().flat_map(|m| m.upcoming.moves.keys());
    moves.filter(|p| !group.targets(id, p)).count() as u64
}

/// Describes the group's health, except for its problem. `retries` is the time until each member
/// prepares again.
pub fn health_view(
    group: &Group,
    checkup: &Checkup,
    retries: &BTreeMap<MemberId, u64>,
) -> HealthView {
    let Checkup { health, now, .. } = checkup;
    let mut stalls: Vec<_> = health.stalls(group).collect();
    stalls.sort_by_key(|(_, x)| (x.error.is_none(), x.since));
    let failing = stalls.partition_point(|(_, x)| x.error.is_some());
    let Findings { mut doubts, probes, .. } = checkup.findings(group);
    // No member gets a working partition until the probe, or another partition, has started.
    for (id, member) in group.members.iter().filter(|_| failing > 0) {
        if member.profile.served_pools().all(|pool| probes.get(pool) == Some(&0)) {
            doubts.entry(id.clone()).or_insert(Doubt::Failed);
        }
    }
    let members = |on_probation| {
        let chosen =
            doubts.iter().filter(|(_, doubt)| (**doubt == Doubt::Probation) == on_probation);
        chosen.take(NAMED_KEYS_MAX).map(|(id, _)| id.clone()).collect()
    };
    let postponed = health.postponed.iter().filter_map(|(id, x)| {
        Some(PostponedView {
            member: id.clone(),
            partitions: Some(waiting_moves(group, id)).filter(|count| *count > 0)?,
            reason: x.reason.clone(),
            retry_in_ms: retries.get(id).copied().unwrap_or(0),
        })
    });
    let suspended = group
        .suspensions()
        .filter_map(|(n, s)| Some((group.key_of(&key_partition(n))?.clone(), s.clone())));
    HealthView {
        problem: None,
        failing: failing as u64,
        loading: (stalls.len() - failing) as u64,
        stalls: stalls.iter().take(NAMED_KEYS_MAX).map(|(p, x)| x.view(p, *now)).collect(),
        suspended_count: group.suspensions().count() as u64,
        suspended: suspended.take(NAMED_KEYS_MAX).collect(),
        postponed: postponed.take(NAMED_KEYS_MAX).collect(),
        failing_members: members(false),
        on_probation: members(true),
        suspects: health.crashes.suspects(group, *now),
    }
}
