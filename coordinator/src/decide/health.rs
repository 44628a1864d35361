//! Starts a rebalance when the health of the members no longer fits the target.

use crate::{
    assign::working_owner,
    draft::{Draft, Effect},
    health::{Checkup, PROOF_MS, REVIEW_MS, SETTLE_MS},
    timer::Timer,
    types::{history_kind::HistoryKind, ids::*, state::*, upcoming::Readiness},
};

pub fn review(draft: &mut Draft) {
    let Some(group) = draft.group() else { return };
    let checkup = draft.checkup();
    let can_assign = group.pause.is_none() && group.epoch == group.target_epoch;
    match needless_wait(group, &checkup).or_else(|| changed_findings(group, &checkup)) {
        Some(cause) if can_assign => draft.bump_epoch(HistoryKind::Balancing, cause, None),
        None if !group.target_inputs.is_provisional() && held_back(group).next().is_none() => {}
        _ => draft.effects.push(Effect::Arm(Timer::ReviewHealth, REVIEW_MS)),
    }
}

/// The prepared moves that have not happened, because starts were failing.
fn held_back(group: &Group) -> impl Iterator<Item = &Partition> {
    group.members.iter().flat_map(|(id, m)| {
        let prepared = m.upcoming.moves.iter().filter(|(_, x)| x.state == Readiness::Prepared);
        prepared.map(|(p, _)| p).filter(|p| !group.targets(id, p))
    })
}

/// A planned move need not wait while its owner is loading or failing.
fn needless_wait(group: &Group, checkup: &Checkup) -> Option<String> {
    let probes = checkup.probes(group);
    if let Some(p) = held_back(group).find(|p| probes.get(group.pool_of(p)) != Some(&0)) {
        return Some(format!("{} is prepared, and can move", group.label(p)));
    }
    let mut planned = group.members.values().flat_map(|m| m.upcoming.moves.keys());
    let is_idle = |p: &&Partition| group.working_member(p) != working_owner(group, checkup, p);
    planned
        .find(is_idle)
        .map(|p| format!("nobody is working on {}, so it moves at once", group.label(p)))
}

fn changed_findings(group: &Group, checkup: &Checkup) -> Option<String> {
    // A new target could restart preparations that a stopping process waits for.
    if group.members.values().any(|m| m.hands_over() && !m.assigned.is_empty()) {
        return None;
    }
    // After an outage, partitions recover one after another, and those that lag need not move.
    let quiet_at = checkup.health.recovered_at.map_or(0, |at| at + PROOF_MS);
    if !group.target_inputs.is_provisional()
        || checkup.now < checkup.health.complete_at.max(quiet_at)
    {
        return None;
    }
    let Some((before, at)) = &checkup.health.target_findings else {
        return Some("a new leader has checked the health of the members".into());
    };
    let now = checkup.findings(group);
    if let Some((id, _)) =
        before.doubts.iter().find(|(id, doubt)| now.doubts.get(*id) < Some(doubt))
    {
        return Some(format!("{id} is no longer failing or on probation"));
    }
    if before.waiting_pools().any(|pool| now.probes.get(pool) != Some(&0)) {
        return Some("working partitions can move again".into());
    }
    let is_due = now.failing != before.failing && checkup.now >= at + SETTLE_MS;
    (is_due || now.expiring < before.expiring).then(|| "failures have begun or ended".into())
}
