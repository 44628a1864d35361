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
pub fn leave(draft: &mut Draft, group: &GroupId, l: &Leave) -> Result<Response, GroupError> {
    let g = require_group(draft, group)?;
    let Some(m) = g.members.get(&l.member) else { return leave_after_removal(draft, group, l) };
    if m.incarnation != l.incarnation {
        return Err(GroupError::FencedIncarnation);
    }
    if l.assignment_revision < m.joined_at {
        return Err(GroupError::StaleLeave);
    }
    if l.is_static {
        return leave_static(draft, l);
    }
    if l.assignment_revision > m.assignment_revision {
        return Err(revision_ahead(m.assignment_revision));
    }
    // A static leave has named the newest revision, so an older one frees everything too.
    let has_stopped = m.epoch == STATIC_LEAVE_EPOCH;
    let (freed, held) = m.grants().partition::<Vec<_>, _>(|(.., granted_at)| {
        has_stopped || *granted_at <= l.assignment_revision
    });
    let names = |grants: Vec<(&Partition, FencingToken, AssignmentRevision)>| {
        grants.into_iter().map(|(p, ..)| p.clone()).collect::<Vec<_>>()
    };
    let removal = Removal { freed: names(freed), held: names(held), fence: true };
    let cause = format!("{} left", l.member);
    remove_and_rebalance(draft, group, &l.member, removal, HistoryKind::Left, cause);
    Ok(Response::Left)
}

/// A removed member says that it has stopped: its holds end now. A repeated leave succeeds.
fn leave_after_removal(
    draft: &mut Draft,
    group: &GroupId,
    l: &Leave,
) -> Result<Response, GroupError> {
    let g = require_group(draft, group)?;
    let stopped: Vec<(Partition, FencingToken)> = g
        .holds_of(&l.member, l.incarnation)
        .filter(|(_, h)| h.granted_at <= l.assignment_revision)
        .map(|(p, h)| (p.clone(), h.token))
        .collect();
    if !stopped.is_empty() {
        release_holds(draft, stopped, "the removed member has stopped");
        update_target(draft);
        return Ok(Response::Left);
    }
    if g.is_fenced(&l.member, l.incarnation) {
        Ok(Response::Left)
    } else {
        Err(unknown_member(&l.member))
    }
}

/// A static member leaves temporarily and keeps its place for one session. The request must name
/// the member's newest revision: only then is certain that no process uses the partitions.
fn leave_static(draft: &mut Draft, l: &Leave) -> Result<Response, GroupError> {
    let Some(m) = draft.member(&l.member) else {
        return Err(unknown_member(&l.member));
    };
    if m.instance_id.is_none() {
        return invalid("static", "requires an instance_id");
    }
    if m.epoch == STATIC_LEAVE_EPOCH {
        return Ok(Response::Left);
    }
    match l.assignment_revision.cmp(&m.assignment_revision) {
        Ordering::Less => return Err(GroupError::StaleLeave),
        Ordering::Greater => return Err(revision_ahead(m.assignment_revision)),
        Ordering::Equal => {}
    }
    record_static_leave(draft, &l.member);
    Ok(Response::Left)
}
