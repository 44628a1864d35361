//! Pauses of rebalancing, for example during a deployment.
//!
//! During a pause a group gets no new target. A member that joins takes the place of one that left:
//! its own, or else another one with the same topics. All other partitions stay where they are. A
//! pause only delays targets, so it affects no rule about ownership.

use crate::{
    command::*,
    decide::{errors::*, target::update_target, upcoming::move_prepared},
    draft::Draft,
    records::Record,
    types::{
        history_kind::HistoryKind,
        ids::*,
        pause::{PAUSE_MAX_MS, Pause},
        state::{Group, GroupKind},
    },
};

pub fn pause(draft: &mut Draft, group: &GroupId, for_ms: u64) -> Result<Response, GroupError> {
    if !(1..=PAUSE_MAX_MS).contains(&for_ms) {
        return invalid("for_ms", format!("{for_ms} is not in 1 to {PAUSE_MAX_MS}"));
    }
    let g = require_consumer_group(draft, group, "its rebalances cannot be paused")?;
    if g.members.is_empty() && g.pause.is_none() {
        return Err(GroupError::EmptyGroup { group: group.clone() });
    }
    let until_ms = draft.context.wall_us / 1_000 + for_ms;
    draft.add_record(Record::Paused(Pause { until_ms, length_ms: for_ms }));
    let seconds = for_ms.div_ceil(1_000);
    let cause = format!("{} paused rebalancing for {seconds} s", draft.administrator());
    draft.add_history(HistoryKind::Paused, cause, None);
    Ok(Response::Paused { remaining_ms: for_ms })
}

pub fn resume(draft: &mut Draft, group: &GroupId) -> Result<Response, GroupError> {
    if require_group(draft, group)?.pause.is_some() {
        let cause = format!("{} resumed rebalancing", draft.administrator());
        end_pause(draft, cause);
    }
    Ok(Response::Paused { remaining_ms: 0 })
}

/// Ends the pause that was to last until `until_ms`.
pub fn expire_pause(draft: &mut Draft, until_ms: u64) {
    if draft.group().and_then(|g| g.pause).is_some_and(|p| p.until_ms == until_ms) {
        end_pause(draft, "the pause has expired".into());
    }
}

/// Ends the pause. One rebalance covers all changes that were made during it.
fn end_pause(draft: &mut Draft, cause: String) {
    draft.add_record(Record::Resumed);
    // A member that hands over releases its partitions during a pause. The old target would return
    // them to it.
    if draft.group().is_some_and(|g| g.members.values().any(|m| m.hands_over())) {
        draft.bump_epoch(HistoryKind::Resumed, cause, None);
    } else {
        draft.add_history(HistoryKind::Resumed, cause, None);
    }
    move_prepared(draft, None);
    update_target(draft);
}

/// Refuses a request that needs a new target now.
pub fn require_no_pause(draft: &Draft, group: &Group) -> Result<(), GroupError> {
    let remaining_ms = |p: Pause| p.remaining_ms(draft.context.wall_us / 1_000);
    match group.pause.map(remaining_ms) {
        Some(remaining_ms) => Err(GroupError::RebalancingPaused { remaining_ms }),
        None => Ok(()),
    }
}

/// The drafted group, if the coordinator computes its assignment. `consequence` says what is
/// impossible otherwise.
pub fn require_consumer_group<'a>(
    draft: &'a Draft,
    group: &GroupId,
    consequence: &str,
) -> Result<&'a Group, GroupError> {
    let g = require_group(draft, group)?;
    match g.kind() {
        GroupKind::Classic(_) => {
            Err(GroupError::ClassicGroup { group: group.clone(), consequence: consequence.into() })
        }
        GroupKind::Streams(_) => invalid(
            "group",
            "it belongs to a Kafka Streams application, which this request does not support",
        ),
        GroupKind::Consumer => Ok(g),
    }
}
