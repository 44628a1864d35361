//! First seen, then absent: what the reports of consumer and Streams members prove (`safety.md` 46).
//!
//! Clients report the last assignment that they have finished applying, so a missing partition can
//! mean "not yet" as well as "no longer". A grant is *unseen* until a report lists it.

use super::step::{record_step, unchanged_step};
use crate::{
    draft::{Draft, Effect},
    records::{Reconciled, Record},
    timer::Timer,
    types::{history_kind::HistoryKind, ids::*, state::*},
};

/// Marks the member's grants from this revision on as unseen.
pub fn await_report(draft: &mut Draft, id: &MemberId, since: AssignmentRevision) {
    let has_new_grants = |m: &Member| {
        m.assignment_revision >= since && m.assigned.values().any(|x| x.granted_at >= since)
    };
    if draft.member(id).is_some_and(has_new_grants) {
        draft.add_record(Record::Unseen { member: id.clone(), since });
    }
}

/// Marks unseen grants as seen, and returns their number.
pub fn mark_seen(
    draft: &mut Draft,
    id: &MemberId,
    is_seen: impl Fn(&Member, &Partition, &Grant) -> bool,
) -> usize {
    let Some(member) = draft.member(id) else { return 0 };
    let seen = member.unseen_grants().filter(|(p, x)| is_seen(member, p, x));
    let partitions: Vec<Partition> = seen.map(|(p, _)| p.clone()).collect();
    let count = partitions.len();
    if count > 0 {
        draft.add_record(Record::Seen { member: id.clone(), partitions });
    }
    count
}

/// A move waits for a report of the grants up to this revision. Limits the wait to the member's
/// rebalance timeout.
pub fn limit_wait(draft: &mut Draft, id: &MemberId, granted_at: AssignmentRevision) {
    let Some(limit_ms) = draft.member(id).map(Member::revocation_ms) else { return };
    let timer = Timer::ExpireReport { member: id.clone(), granted_at };
    draft.effects.push(Effect::ArmIfAbsent(timer, limit_ms));
}

/// The wait is over. The member stays, and its next heartbeat revokes the partitions.
pub fn expire_report(draft: &mut Draft, id: &MemberId, granted_at: AssignmentRevision) {
    let count =
        mark_seen(draft, id, |m, p, x| x.granted_at <= granted_at && m.assigned.contains_key(p));
    if count > 0 {
        record_timeout(draft, id, count);
    }
}

/// Frees the pending partitions of a member that has reported none of them within its rebalance
/// timeout, and returns whether it did. A client acknowledges no revocation of what it never took.
pub fn release_untaken(draft: &mut Draft, id: &MemberId) -> bool {
    let has_taken_none =
        |m: &&Member| !m.pending.is_empty() && m.pending.values().all(|x| x.grant.is_unseen);
    let Some(member) = draft.member(id).filter(has_taken_none) else { return false };
    let step = Reconciled {
        state: MemberState::UnreleasedPartitions,
        released: member.pending.keys().cloned().collect(),
        ..unchanged_step(id, member)
    };
    record_timeout(draft, id, step.released.len());
    record_step(draft, id, step);
    true
}

fn record_timeout(draft: &mut Draft, id: &MemberId, count: usize) {
    let cause = format!("{id} did not report {count} partitions within its rebalance timeout");
    draft.add_history(HistoryKind::Unreported, cause, Some(id));
}

/// Whether responses repeat the assignment, because a rebalance may be waiting for its report.
pub fn is_report_due(group: &Group, member: &Member) -> bool {
    member.epoch != group.target_epoch && member.unseen_grants().next().is_some()
}
