//! HTTP members that leave, permanently or as static members that will return.

use crate::{
    command::*,
    decide::{errors::*, removal::*, target::update_target},
    draft::Draft,
    types::{history_kind::HistoryKind, ids::*, state::*},
};
use std::cmp::Ordering;

/// A member leaves. Partitions granted after the revision that the request names are held, because
/// the member may not know that it has them (`safety.md` 8).
pub fn leave(draft: &mut Draft, group: &GroupId, leave: &Leave) -> Result<Response, GroupError> {
    let g = require_group(draft, group)?;
    let Some(member) = g.members.get(&leave.member) else {
        return leave_after_removal(draft, group, leave);
    };
    if member.incarnation != leave.incarnation {
        return Err(GroupError::FencedIncarnation);
    }
    if leave.assignment_revision < member.joined_at {
        return Err(GroupError::StaleLeave);
    }
    if leave.is_static {
        return leave_static(draft, leave);
    }
    if leave.assignment_revision > member.assignment_revision {
        return Err(revision_ahead(member.assignment_revision));
    }
    // After a static leave the process has stopped, so any revision frees everything.
    let has_stopped = member.epoch == STATIC_LEAVE_EPOCH;
    let (freed, held) = member.grants().partition::<Vec<_>, _>(|(.., granted_at)| {
        has_stopped || *granted_at <= leave.assignment_revision
    });
    let names = |grants: Vec<(&Partition, FencingToken, AssignmentRevision)>| {
        grants.into_iter().map(|(p, ..)| p.clone()).collect::<Vec<_>>()
    };
    let removal = Removal { freed: names(freed), held: names(held), fence: true };
    let cause = format!("{} left", leave.member);
    remove_and_rebalance(draft, group, &leave.member, removal, HistoryKind::Left, cause);
    Ok(Response::Left)
}

/// A removed member says that it has stopped: its holds end now. A repeated leave succeeds.
fn leave_after_removal(
    draft: &mut Draft,
    group: &GroupId,
    leave: &Leave,
) -> Result<Response, GroupError> {
    let g = require_group(draft, group)?;
    let stopped: Vec<(Partition, FencingToken)> = g
        .holds_of(&leave.member, leave.incarnation)
        .filter(|(_, h)| h.granted_at <= leave.assignment_revision)
        .map(|(p, h)| (p.clone(), h.token))
        .collect();
    if !stopped.is_empty() {
        release_holds(draft, stopped, "the removed member has stopped");
        update_target(draft);
        return Ok(Response::Left);
    }
    if g.is_fenced(&leave.member, leave.incarnation) {
        Ok(Response::Left)
    } else {
        Err(unknown_member(&leave.member))
    }
}

/// A static member leaves temporarily and keeps its place for one session. The request must name
/// the member's newest revision: only then is it certain that no process uses the partitions.
fn leave_static(draft: &mut Draft, leave: &Leave) -> Result<Response, GroupError> {
    let Some(member) = draft.member(&leave.member) else {
        return Err(unknown_member(&leave.member));
    };
    if member.instance_id.is_none() {
        return invalid("static", "requires an instance_id");
    }
    if member.epoch == STATIC_LEAVE_EPOCH {
        return Ok(Response::Left);
    }
    match leave.assignment_revision.cmp(&member.assignment_revision) {
        Ordering::Less => return Err(GroupError::StaleLeave),
        Ordering::Greater => return Err(revision_ahead(member.assignment_revision)),
        Ordering::Equal => {}
    }
    record_static_leave(draft, &leave.member);
    Ok(Response::Left)
}
