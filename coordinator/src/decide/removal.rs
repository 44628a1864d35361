//! Members that leave, expire or are removed, and what happens to their partitions.
//!
//! A partition is free at once if its member has stopped using it: the member said so, or its lease
//! has ended. Otherwise the partition is held for one enforced session (`safety.md` 12).

use super::{
    conversion,
    errors::*,
    metadata::{Bump, refresh_metadata},
    statements::take_unconfirmed,
    subscription,
    target::update_target,
};
use crate::{
    command::*,
    draft::Draft,
    records::Record,
    types::{history::session_expired, ids::*, shared::Shared, state::*},
};
use std::cmp::Ordering;

/// How to release the partitions of a removed member, and whether to fence its incarnation
/// permanently.
pub struct Removal {
    pub freed: Vec<Partition>,
    pub held: Vec<Partition>,
    pub fence: bool,
}

impl Removal {
    /// The member uses none of its partitions any more.
    pub fn stopped(m: &Member) -> Removal {
        Removal { freed: partitions_of(m), held: Vec::new(), fence: false }
    }
    /// The member did not say that it has stopped. Its partitions are held, except those of a Kafka
    /// member: it has no deadline, so no hold makes it stop. A static member that left temporarily
    /// has said that it stopped (`safety.md` 12).
    pub fn unannounced(m: &Member) -> Removal {
        if m.conforming() && m.epoch != STATIC_LEAVE_EPOCH {
            Removal { freed: Vec::new(), held: partitions_of(m), fence: false }
        } else {
            Removal::stopped(m)
        }
    }
}

/// All partitions that the member may be using: assigned and pending revocation.
pub fn partitions_of(m: &Member) -> Vec<Partition> {
    m.holdings().map(|(p, ..)| p.clone()).collect()
}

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
    let (freed, held) = m.holdings().partition::<Vec<_>, _>(|(.., granted_at)| {
        has_stopped || *granted_at <= l.assignment_revision
    });
    let names = |holdings: Vec<(&Partition, FencingToken, AssignmentRevision)>| {
        holdings.into_iter().map(|(p, ..)| p.clone()).collect::<Vec<_>>()
    };
    let removal = Removal { freed: names(freed), held: names(held), fence: true };
    let cause = format!("{} left", l.member);
    remove_and_rebalance(draft, group, &l.member, removal, "left", cause);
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
    let Some(m) = draft.group().and_then(|g| g.members.get(&l.member)) else {
        return Err(unknown_member(&l.member));
    };
    if m.instance_id.is_none() {
        return Err(GroupError::Invalid {
            field: "static".into(),
            detail: "requires an instance_id".into(),
        });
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

pub fn record_static_leave(draft: &mut Draft, member: &MemberId) {
    draft.add_record(Record::StaticMemberLeft { member: member.clone() });
    let cause = format!("{member} left temporarily and keeps its place");
    draft.add_history("away", cause, Some(member), Vec::new());
}

/// An administrator removes a member, which may still be running.
pub fn remove(
    draft: &mut Draft,
    group: &GroupId,
    member: &MemberId,
) -> Result<Response, GroupError> {
    let g = require_group(draft, group)?;
    let removal =
        Removal::unannounced(g.members.get(member).ok_or_else(|| unknown_member(member))?);
    let cause = format!("{} removed {member}", draft.administrator());
    remove_and_rebalance(draft, group, member, removal, "removed", cause);
    Ok(Response::Removed)
}

/// The member's session has expired, and with it its lease: it has stopped.
pub fn expire_session(draft: &mut Draft, group: &GroupId, member: &MemberId) {
    let Some(m) = draft.group().and_then(|g| g.members.get(member)) else { return };
    let cause = session_expired(member, m.session_enforced_ms);
    let removal = Removal::stopped(m);
    remove_and_rebalance(draft, group, member, removal, "expired", cause);
}

/// The text of the history for a Kafka member that has lost its connection.
pub fn disconnected(member: &MemberId, after_ms: u64) -> String {
    format!("the connection of {member} ended, and it did not return within {after_ms} ms")
}

/// Like a session that has expired: Kafka's members have no lease.
pub fn expire_disconnected(draft: &mut Draft, group: &GroupId, member: &MemberId, after_ms: u64) {
    let Some(m) = draft.group().and_then(|g| g.members.get(member)) else { return };
    let removal = Removal::stopped(m);
    let cause = disconnected(member, after_ms);
    remove_and_rebalance(draft, group, member, removal, "expired", cause);
}

/// The member did not confirm a revocation in time. It still sends heartbeats, so it may be using
/// its partitions. If its client can lose single partitions, it loses the unconfirmed ones
/// (`safety.md` 14). Otherwise all are held, and its next heartbeat is refused (`safety.md` 12).
pub fn expire_rebalance(
    draft: &mut Draft,
    group: &GroupId,
    member: &MemberId,
    revoked_at: AssignmentRevision,
) {
    let unconfirmed = |m: &&Shared<Member>| {
        let standby = m
            .streams
            .as_ref()
            .is_some_and(|s| !s.revoked_standby.is_empty() && s.revoked_at == revoked_at);
        let is_pending =
            |(p, x): (&Partition, &Pending)| x.revoked_at == revoked_at && m.taken(p).is_none();
        m.epoch != STATIC_LEAVE_EPOCH && (standby || m.pending.iter().any(is_pending))
    };
    let Some(m) = draft.group().and_then(|g| g.members.get(member)).filter(unconfirmed) else {
        return;
    };
    if m.statements().is_some() {
        return take_unconfirmed(draft, member, revoked_at);
    }
    let cause =
        format!("{member} did not confirm a revocation within {} ms", m.rebalance_timeout_ms);
    let removal = Removal::unannounced(m);
    remove_and_rebalance(draft, group, member, removal, "fenced", cause);
}

/// The holds of a removed process have lasted one enforced session: its lease has ended. Holds with
/// a token above `newest` belong to a later removal.
pub fn expire_holds(
    draft: &mut Draft,
    member: &MemberId,
    incarnation: Incarnation,
    newest: FencingToken,
) {
    let Some(g) = draft.group() else { return };
    let ended: Vec<(Partition, FencingToken)> = g
        .holds_of(member, incarnation)
        .filter(|(_, h)| h.token <= newest)
        .take(draft.context.step_max)
        .map(|(p, h)| (p.clone(), h.token))
        .collect();
    draft.unfinished = ended.len() >= draft.context.step_max;
    if !ended.is_empty() {
        release_holds(draft, ended, "one session has passed since the removal");
        conversion::downgrade(draft, Some("the last held partition was released"));
    }
}

/// Removes a member and starts a rebalance.
pub fn remove_and_rebalance(
    draft: &mut Draft,
    group: &GroupId,
    member: &MemberId,
    removal: Removal,
    kind: &str,
    cause: String,
) {
    let consumer = remove_member(draft, member, removal);
    rebalance_after_removal(draft, group, member, consumer, kind, cause);
}

/// Removes one member. Returns whether it used the consumer protocol.
pub fn remove_member(draft: &mut Draft, member: &MemberId, removal: Removal) -> bool {
    let (regex, consumer) = draft
        .group()
        .and_then(|g| g.members.get(member))
        .map_or((None, false), |m| (m.regex.clone(), m.classic.is_none()));
    let Removal { freed, held, fence } = removal;
    draft.add_record(Record::Removed { member: member.clone(), freed, held, fence });
    subscription::forget_regex(draft, regex.as_ref());
    consumer
}

/// Removes an HTTP member that left temporarily, because a Kafka member takes its instance id. The
/// partitions are free: they cannot be handed over between the protocols.
pub fn replace_http_member(draft: &mut Draft, holder: &MemberId, new: &MemberId) {
    let Some(m) = draft.group().and_then(|g| g.members.get(holder)) else { return };
    let removal = Removal::stopped(m);
    remove_member(draft, holder, removal);
    draft.bump_epoch("replaced", format!("{new} replaces {holder}, which has left"), Some(new));
}

/// Starts one rebalance for all members removed by a command. `consumer`: one of them used the
/// consumer protocol.
///
/// The new target is computed now if the group has conforming members, which may wait in a long
/// poll. Otherwise the next heartbeat computes it.
pub fn rebalance_after_removal(
    draft: &mut Draft,
    group: &GroupId,
    first: &MemberId,
    consumer: bool,
    kind: &str,
    cause: String,
) {
    if consumer && conversion::downgrade(draft, Some(&cause)) {
        return;
    }
    draft.bump_epoch(kind, cause, Some(first));
    refresh_metadata(draft, group, Bump::Done);
    if draft.group().is_some_and(|g| g.has_conforming() || g.pause.is_some()) {
        update_target(draft);
    }
}

pub fn release_holds(draft: &mut Draft, holds: Vec<(Partition, FencingToken)>, why: &str) {
    let count = holds.len();
    for (partition, token) in holds {
        draft.add_record(Record::HoldReleased { partition, token });
    }
    let cause = format!("{count} held partitions are released: {why}");
    draft.add_history("hold-released", cause, None, Vec::new());
}
