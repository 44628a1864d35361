//! An administrator's statement that a process has exited (`safety.md` 49).

use super::{crashes::Crash, errors::*, removal::*};
use crate::{
    command::*,
    draft::Draft,
    records::Record,
    types::{history_kind::HistoryKind, ids::*, state::*},
};

/// With a long heartbeat interval, a process must have missed this many heartbeats.
const MISSED_HEARTBEATS: u64 = 3;

/// Frees the partitions and holds of exactly this process. A retry succeeds and changes nothing.
pub fn declare(
    draft: &mut Draft,
    group: &GroupId,
    member: &MemberId,
    incarnation: Incarnation,
) -> Result<Response, GroupError> {
    let g = require_group(draft, group)?;
    let current = g.members.get(member).filter(|m| m.incarnation == incarnation);
    let is_classic = g.as_classic().is_some_and(|c| c.members.contains_key(member));
    if is_classic || current.is_some_and(|m| m.is_kafka()) {
        return invalid("dead", "a Kafka member has no lease, so an ordinary removal is immediate");
    }
    if !g.has_process(member, incarnation) {
        if g.is_fenced(member, incarnation) || g.departed.contains(&(member.clone(), incarnation)) {
            return Ok(Response::Removed);
        }
        return Err(unknown_member(member));
    }
    if !draft.context.continues {
        require_silence(draft, g, member, incarnation)?;
    }

    let cause = format!("{} declared {member} dead", draft.administrator());
    let tombstone = Record::DeclaredDead { member: member.clone(), incarnation };
    if let Some(removal) = current.map(|m| Removal::stopped(m)) {
        let crash = Crash::of(draft, member);
        let was_classic = remove_member(draft, member, removal);
        draft.add_record(tombstone);
        rebalance_after_removal(
            draft,
            group,
            member,
            was_classic,
            HistoryKind::Removed,
            cause.clone(),
            crash,
        );
    } else {
        draft.add_record(tombstone);
    }
    release_holds_of(draft, member, incarnation, FencingToken(u64::MAX), &cause);
    Ok(Response::Removed)
}

/// Catches a statement about the wrong process. Silence does not prove that a process is dead.
fn require_silence(
    draft: &Draft,
    group: &Group,
    member: &MemberId,
    incarnation: Incarnation,
) -> Result<(), GroupError> {
    let timing = draft.context.timing;
    let required_ms =
        draft.context.limits.dead_silence_ms.max(MISSED_HEARTBEATS * group.heartbeat_interval_ms());
    let led_ms = timing.since_leading();
    let (silent_ms, what) = match timing.since_heard(member, incarnation) {
        Some(ms) if ms <= led_ms => (ms, format!("{member} was last heard from")),
        _ => (led_ms, "the group's leader took over".into()),
    };
    if silent_ms >= required_ms {
        return Ok(());
    }
    Err(GroupError::MayBeAlive {
        owns_removed_key: false,
        reason: format!("{what} {silent_ms} ms ago, and {required_ms} ms of silence are required"),
        remaining_ms: required_ms - silent_ms,
    })
}
