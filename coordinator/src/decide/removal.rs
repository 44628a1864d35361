//! Members that leave, expire or are removed, and what happens to their partitions.
//!
//! A partition is free at once if its member has stopped using it: the member said so, or its lease
//! has expired. Otherwise the partition is held for one enforced session (`safety.md` 12).

use super::{
    conversion,
    crashes::{Crash, record_crash},
    errors::*,
    metadata::start_rebalance,
    subscription,
    target::update_target,
};
use crate::{
    command::*,
    draft::Draft,
    reconcile::reports::release_untaken,
    records::Record,
    types::{
        history::{session_expired, taken_over},
        history_kind::HistoryKind,
        ids::*,
        state::*,
    },
};

/// How to release the partitions of a removed member, and whether to fence its incarnation
/// permanently.
pub struct Removal {
    pub freed: Vec<Partition>,
    pub held: Vec<Partition>,
    pub fence: bool,
}

impl Removal {
    /// The member no longer uses any of its partitions.
    pub fn stopped(member: &Member) -> Removal {
        Removal { freed: partitions_of(member), held: Vec::new(), fence: false }
    }
    /// The member did not say that it has stopped. Its partitions are held, except those of a Kafka
    /// member: it has no deadline, so no hold makes it stop. A static member that left temporarily
    /// has said that it stopped (`safety.md` 12).
    pub fn unannounced(member: &Member) -> Removal {
        if member.has_lease() && member.epoch != STATIC_LEAVE_EPOCH {
            Removal { freed: Vec::new(), held: partitions_of(member), fence: false }
        } else {
            Removal::stopped(member)
        }
    }
}

/// All partitions that the member may be using: assigned and pending revocation.
pub fn partitions_of(member: &Member) -> Vec<Partition> {
    member.grants().map(|(p, ..)| p.clone()).collect()
}

pub fn record_static_leave(draft: &mut Draft, member: &MemberId) {
    draft.add_record(Record::StaticMemberLeft { member: member.clone() });
    let cause = format!("{member} left temporarily and keeps its place");
    draft.add_history(HistoryKind::Away, cause, Some(member));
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
    remove_and_rebalance(draft, group, member, removal, HistoryKind::Removed, cause);
    Ok(Response::Removed)
}

/// The member's session has expired, and with it its lease: it has stopped.
pub fn expire_session(draft: &mut Draft, group: &GroupId, member: &MemberId) {
    let Some(m) = draft.member(member) else { return };
    let cause = session_expired(member, m.session_enforced_ms);
    let removal = Removal::stopped(m);
    remove_and_rebalance(draft, group, member, removal, HistoryKind::Expired, cause);
}

/// The history text for a Kafka member that has lost its connection.
pub fn disconnected(member: &MemberId, after_ms: u64) -> String {
    format!("the connection of {member} closed, and it did not return within {after_ms} ms")
}

/// Removes a disconnected Kafka member as if its session had expired. Such members have no lease to
/// wait for.
pub fn expire_disconnected(draft: &mut Draft, group: &GroupId, member: &MemberId, after_ms: u64) {
    let Some(m) = draft.member(member) else { return };
    let removal = Removal::stopped(m);
    let cause = disconnected(member, after_ms);
    remove_and_rebalance(draft, group, member, removal, HistoryKind::Expired, cause);
}

/// The member's long poll was aborted, and no heartbeat has followed. Its lease may still be valid,
/// but the group has stated that fencing tokens protect it (`safety.md` 44).
pub fn take_over(draft: &mut Draft, group: &GroupId, member: &MemberId) {
    // Kafka clients have no tokens.
    let fenced = draft.group().filter(|g| !g.has_kafka_members());
    let after_ms = fenced.map_or(0, |g| g.config.takeover_timeout_ms);
    let m = draft.member(member).filter(|m| after_ms > 0 && m.instance_id.is_none());
    let Some(removal) = m.map(Removal::stopped) else { return };
    let cause = taken_over(member, after_ms);
    remove_and_rebalance(draft, group, member, removal, HistoryKind::Takeover, cause);
}

/// The member did not confirm a revocation in time. It still sends heartbeats, so it may be using
/// its partitions: all are held, and its next heartbeat is refused (`safety.md` 12).
pub fn expire_rebalance(
    draft: &mut Draft,
    group: &GroupId,
    member: &MemberId,
    revoked_at: AssignmentRevision,
) {
    let unconfirmed = |m: &&Member| {
        let standby = m
            .as_streams()
            .is_some_and(|s| !s.revoked_standby.is_empty() && s.revoked_at == revoked_at);
        let is_pending = |(_, x): (&Partition, &Pending)| x.revoked_at == revoked_at;
        m.epoch != STATIC_LEAVE_EPOCH && (standby || m.pending.iter().any(is_pending))
    };
    let Some(m) = draft.member(member).filter(unconfirmed) else {
        return;
    };
    let cause =
        format!("{member} did not confirm a revocation within {} ms", m.rebalance_timeout_ms);
    let removal = Removal::unannounced(m);
    if !release_untaken(draft, member) {
        remove_and_rebalance(draft, group, member, removal, HistoryKind::Fenced, cause);
    }
}

/// The holds of a removed process have lasted one enforced session: its lease has expired. Holds
/// with a token above `newest` belong to a later removal.
pub fn expire_holds(
    draft: &mut Draft,
    member: &MemberId,
    incarnation: Incarnation,
    newest: FencingToken,
) {
    let why = "one session has passed since the removal";
    release_holds_of(draft, member, incarnation, newest, why);
}

/// Releases a process's holds up to the token `newest`, in several steps if there are many.
pub fn release_holds_of(
    draft: &mut Draft,
    member: &MemberId,
    incarnation: Incarnation,
    newest: FencingToken,
    why: &str,
) {
    let Some(group) = draft.group() else { return };
    let ended: Vec<(Partition, FencingToken)> = group
        .holds_of(member, incarnation)
        .filter(|(_, h)| h.token <= newest)
        .take(draft.context.step_max)
        .map(|(p, h)| (p.clone(), h.token))
        .collect();
    draft.unfinished = ended.len() >= draft.context.step_max;
    if !ended.is_empty() {
        release_holds(draft, ended, why);
        conversion::downgrade(draft, Some("the last held partition was released"));
    }
}

/// Removes a member and starts a rebalance.
pub fn remove_and_rebalance(
    draft: &mut Draft,
    group: &GroupId,
    member: &MemberId,
    removal: Removal,
    kind: HistoryKind,
    cause: String,
) {
    let is_silent = matches!(kind, HistoryKind::Expired | HistoryKind::Takeover);
    let crash = is_silent.then(|| Crash::of(draft, member)).flatten();
    let was_classic = remove_member(draft, member, removal);
    rebalance_after_removal(draft, group, member, was_classic, kind, cause, crash);
}

/// Removes one member. Returns whether it was a classic member.
pub fn remove_member(draft: &mut Draft, member: &MemberId, removal: Removal) -> bool {
    let (regex, was_classic) =
        draft.member(member).map_or((None, true), |m| (m.regex.clone(), m.is_classic()));
    let Removal { freed, held, fence } = removal;
    let keeps_topic_ids = !held.is_empty();
    draft.add_record(Record::Removed {
        member: member.clone(),
        freed,
        held,
        fence,
        keeps_topic_ids,
    });
    subscription::forget_regex(draft, regex.as_ref());
    was_classic
}

/// Removes an HTTP member that left temporarily, because a Kafka member takes its instance id. The
/// partitions are free: they cannot be handed over between the protocols.
pub fn replace_http_member(draft: &mut Draft, holder: &MemberId, new: &MemberId) {
    let Some(member) = draft.member(holder) else { return };
    let removal = Removal::stopped(member);
    remove_member(draft, holder, removal);
    draft.bump_epoch(
        HistoryKind::Replaced,
        format!("{new} replaces {holder}, which has left"),
        Some(new),
    );
}

/// Starts one rebalance for all members removed by a command. `was_classic`: each of them was a
/// classic member.
///
/// The new target is computed now if the group has HTTP members, which may wait in a long
/// poll. Otherwise the next heartbeat computes it.
pub fn rebalance_after_removal(
    draft: &mut Draft,
    group: &GroupId,
    first: &MemberId,
    was_classic: bool,
    kind: HistoryKind,
    cause: String,
    crash: Option<Crash>,
) {
    if !was_classic && conversion::downgrade(draft, Some(&cause)) {
        return;
    }
    start_rebalance(draft, group, kind, cause, Some(first));
    record_crash(draft, crash);
    if draft.group().is_some_and(|g| g.has_http_members() || g.pause.is_some()) {
        update_target(draft);
    }
}

pub fn release_holds(draft: &mut Draft, holds: Vec<(Partition, FencingToken)>, why: &str) {
    let count = holds.len();
    for (partition, token) in holds {
        draft.add_record(Record::HoldReleased { partition, token });
    }
    let cause = format!("{count} held partitions are released: {why}");
    draft.add_history(HistoryKind::HoldReleased, cause, None);
}
