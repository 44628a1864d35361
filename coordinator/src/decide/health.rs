//! Starts a rebalance when the health of the members no longer fits the target.

use crate::{
    assign::working_owner,
    draft::{Draft, Effect},
    health::Checkup,
    timer::Timer,
    types::{history_kind::HistoryKind, ids::*, state::*},
};

/// The time between two reviews while a target passes members over.
pub const REVIEW_MS: Millis = 1_000;

pub fn review(draft: &mut Draft) {
    let (Some(g), Some(checkup)) = (draft.group(), draft.checkup()) else { return };
    let can_assign = g.pause.is_none() && g.epoch == g.target_epoch;
    match needless_wait(g, &checkup).or_else(|| ended_doubt(g, &checkup)) {
        Some(cause) if can_assign => draft.bump_epoch(HistoryKind::Balancing, cause, None),
        None if !g.target_inputs.is_provisional() => {}
        _ => draft.effects.push(Effect::Arm(Timer::ReviewHealth, REVIEW_MS)),
    }
}

/// A planned move need not wait while its owner is loading or failing.
fn needless_wait(g: &Group, checkup: &Checkup) -> Option<String> {
    let mut planned = g.members.values().flat_map(|m| m.upcoming.moves.keys());
    let is_idle = |p: &&Partition| g.working_member(p) != working_owner(g, Some(checkup), p);
    planned
        .find(is_idle)
        .map(|p| format!("nobody is working on {}, so it moves at once", g.label(p)))
}

fn ended_doubt(g: &Group, checkup: &Checkup) -> Option<String> {
    // A new target could restart preparations that a stopping process waits for.
    if g.members.values().any(|m| m.hands_over() && !m.assigned.is_empty()) {
        return None;
    }
    if g.target_inputs.uneven_until_ms.is_some_and(|until_ms| until_ms <= checkup.time_ms) {
        return Some("members can try again what they have given up".into());
    }
    let is_trusted =
        |id: &&MemberId| g.members.get(id).is_none_or(|m| checkup.doubt(g, id, m).is_none());
    let id = g.target_inputs.passed_over.iter().find(is_trusted)?;
    Some(format!("{id} is no longer failing or on probation"))
}
