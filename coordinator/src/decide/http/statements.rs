//! What HTTP members state about their partitions: that the process stops, and which partitions it
//! cannot work on. Members that make such statements also obey when a partition is taken from them
//! (`safety.md` 14).
//!
//! A statement never frees a partition. It only starts a revocation, which a later heartbeat
//! confirms: a copy of a heartbeat can arrive when the member uses the partition again.

use crate::{
    command::*,
    decide::{
        given_up::{accepts_statements, forget_given_up, update_statements},
        metadata::{Bump, refresh_metadata, revoke},
    },
    draft::Draft,
    reconcile::unchanged_step,
    records::*,
    types::{history_kind::HistoryKind, ids::*, state::*, statements::*},
};
use std::collections::BTreeMap;

/// Records what a heartbeat of a current member states, if it is new.
pub fn record_statements(draft: &mut Draft, group: &GroupId, heartbeat: &Heartbeat) {
    if !heartbeat.obeys_taken || heartbeat.epoch == 0 || !accepts_statements(draft) {
        return;
    }
    let Some(member) = draft.member(&heartbeat.member) else { return };
    let leaving_ms = heartbeat.leaving_ms.filter(|_| !member.is_leaving());
    let given_up = newly_given_up(member, heartbeat);
    let hands_over = heartbeat.hands_over && leaving_ms.is_none() && member.stays();
    let is_new =
        member.statements().is_none() || leaving_ms.is_some() || hands_over || !given_up.is_empty();
    // A late copy from before the last join says nothing about the partitions granted since.
    if !is_new || heartbeat.assignment_revision < member.joined_at {
        return;
    }
    let epoch = |draft: &Draft| draft.group().map(|g| g.epoch);
    let before = epoch(draft);
    if let Some(ms) = leaving_ms {
        let cause = format!("{} is leaving within {} s", heartbeat.member, ms.div_ceil(1_000));
        draft.bump_epoch(HistoryKind::Leaving, cause, Some(&heartbeat.member));
    }
    if hands_over {
        let cause = format!(
            "{} is shutting down and keeps working until its successors are prepared",
            heartbeat.member
        );
        draft.bump_epoch(HistoryKind::HandingOver, cause, Some(&heartbeat.member));
    }
    update_statements(draft, &heartbeat.member, |s| {
        s.leaving_ms = s.leaving_ms.or(leaving_ms);
        s.hands_over |= hands_over;
    });
    if !given_up.is_empty() {
        give_up(draft, heartbeat, &given_up);
    }
    // Without a new target, changed topics must raise the epoch later, and a refresh here would
    // prevent that.
    if epoch(draft) != before {
        refresh_metadata(draft, group, Bump::Done);
    }
}

/// The partitions that the heartbeat gives up, if its sender knew of their grants. Partitions that
/// are already revoked count only if work on them continues.
fn newly_given_up(member: &Member, heartbeat: &Heartbeat) -> Vec<Partition> {
    let is_known = |x: &Grant| x.granted_at <= heartbeat.assignment_revision;
    let is_new = |p: &&Partition| match member.pending.get(p) {
        Some(x) => is_known(&x.grant) && runs(heartbeat, p) && member.taken(p).is_none(),
        None => member.assigned.get(p).is_some_and(is_known),
    };
    heartbeat.give_up.keys().filter(is_new).cloned().collect()
}

/// Whether the sender may still work on the partition.
fn runs(heartbeat: &Heartbeat, partition: &Partition) -> bool {
    heartbeat.owned.as_ref().is_none_or(|owned| owned.contains(partition))
}

/// Revokes the partitions, takes those still being worked on, and gives other members priority. If
/// no other member can own a partition, it returns to the member under a new token.
fn give_up(draft: &mut Draft, heartbeat: &Heartbeat, partitions: &[Partition]) {
    let (id, Some(g)) = (&heartbeat.member, draft.group()) else { return };
    let checkup = draft.checkup();
    let mut by_pool: BTreeMap<PoolName, (bool, Vec<Partition>)> = BTreeMap::new();
    for p in partitions {
        let entry = by_pool.entry(g.pool_of(p).clone());
        entry.or_insert_with(|| (checkup.is_outage(g, p), Vec::new())).1.push(p.clone());
    }
    let (cause, keys) =
        (describe(g, heartbeat, partitions), g.key_names(partitions.iter()).into_values());
    // During a pause no target follows that could find another owner.
    if draft.group().is_some_and(|g| g.pause.is_some()) {
        draft.add_history(HistoryKind::GivenUp, cause, Some(id));
        draft.name_keys(keys);
    } else {
        draft.bump_epoch(HistoryKind::GivenUp, cause, Some(id));
        draft.name_keys(keys);
        for (pool, (is_outage, partitions)) in by_pool {
            // In an outage no move helps, and the pool should be balanced when the outage ends.
            if is_outage {
                forget_given_up(draft, u64::MAX, Some(&pool));
            } else {
                let entries = judge_give_ups(draft, id, &partitions);
                update_statements(draft, id, |s| s.given_up.extend(entries));
            }
        }
    }
    let running: Vec<Partition> =
        partitions.iter().filter(|p| runs(heartbeat, p)).cloned().collect();
    take(draft, id, &running);
    let Some(member) = draft.member(id) else { return };
    let revoked: Vec<Partition> =
        partitions.iter().filter(|p| member.assigned.contains_key(p)).cloned().collect();
    if !revoked.is_empty() {
        revoke(draft, id.clone(), revoked);
    }
}

/// What the group remembers of the partitions that the member has just given up.
fn judge_give_ups(
    draft: &Draft,
    id: &MemberId,
    partitions: &[Partition],
) -> Vec<(Partition, GivenUp)> {
    let (Some(group), Some(member)) = (draft.group(), draft.member(id)) else { return Vec::new() };
    let health = draft.checkup().health;
    let standing = health.standing(group, member);
    let judge = |p: &Partition| {
        let grant = member.assigned.get(p).or(member.pending.get(p).map(|x| &x.grant));
        let excuses =
            |grant| standing.excuses(grant, health.stall(group, p), draft.context.wall_us / 1_000);
        let given_up = GivenUp {
            epoch: group.epoch,
            until_ms: draft.context.time_ms + GIVEN_UP_MS,
            is_excused: grant.is_some_and(excuses),
        };
        (p.clone(), given_up)
    };
    partitions.iter().map(judge).collect()
}

/// The cause for the history, as one line: the reason is often the text of an exception.
fn describe(group: &Group, heartbeat: &Heartbeat, partitions: &[Partition]) -> String {
    let reason =
        partitions.first().and_then(|p| heartbeat.give_up.get(p)).map_or("", String::as_str);
    let reason = reason.replace(char::is_control, " ");
    format!("{} gives up {}: {reason}", heartbeat.member, group.labels(partitions))
}

/// Takes partitions from a member: their lease is no longer renewed. They are free when the
/// member confirms that it has stopped, or one enforced session from now.
fn take(draft: &mut Draft, id: &MemberId, partitions: &[Partition]) {
    let at = AssignmentRevision(draft.next_token(0));
    let Some(member) = draft.member(id) else { return };
    let token = |p: &Partition| {
        member.assigned.get(p).map(|x| x.token).or(member.pending.get(p).map(|x| x.grant.token))
    };
    let taken: Vec<(Partition, Taken)> = partitions
        .iter()
        .filter_map(|p| Some((p.clone(), Taken { token: token(p)?, at })))
        .collect();
    if taken.is_empty() {
        return;
    }
    let revoked = partitions.iter().filter(|p| member.assigned.contains_key(p)).cloned().collect();
    update_statements(draft, id, |s| s.taken.extend(taken));
    // The new revision notifies the member, even if it is waiting in a long poll.
    revoke(draft, id.clone(), revoked);
}

/// The member did not confirm this revocation in time. It loses only what is not confirmed.
pub fn take_unconfirmed(draft: &mut Draft, id: &MemberId, revoked_at: AssignmentRevision) {
    let Some(member) = draft.member(id) else { return };
    let unconfirmed: Vec<Partition> = member
        .pending
        .iter()
        .filter(|(p, x)| x.revoked_at == revoked_at && member.taken(p).is_none())
        .map(|(p, _)| p.clone())
        .collect();
    if unconfirmed.is_empty() {
        return;
    }
    let cause = format!(
        "{id} did not confirm the revocation of {} partitions within {} ms: they are taken from it",
        unconfirmed.len(),
        member.revocation_ms()
    );
    take(draft, id, &unconfirmed);
    draft.add_history(HistoryKind::Taken, cause, Some(id));
}

/// One enforced session has passed since these partitions were taken: the member's last deadline for
/// them has passed, so they are free.
pub fn release_taken(draft: &mut Draft, id: &MemberId, at: AssignmentRevision) {
    let Some(member) = draft.member(id) else { return };
    let ended = |p: &&Partition| member.taken(p).is_some_and(|t| t.at == at);
    let max = draft.context.step_max;
    let released: Vec<Partition> = member.pending.keys().filter(ended).take(max).cloned().collect();
    if released.is_empty() {
        return;
    }
    let count = released.len();
    let step = Reconciled { released, ..unchanged_step(id, member) };
    draft.unfinished = count >= max;
    draft.add_record(Record::Reconciled(Box::new(step)));
    let cause = format!("{count} partitions are free: one session ago they were taken from {id}");
    draft.add_history(HistoryKind::Moved, cause, Some(id));
}
