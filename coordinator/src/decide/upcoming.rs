//! Planned moves and standbys: what members are asked to prepare, and the moves that follow when they
//! are done (`safety.md` 43).
//!
//! A move changes only the target. Revocation and grant follow as after any other target.

use crate::{
    assign::{Planned, Targets, can_wait, is_postponed},
    command::error_line,
    draft::{Draft, Effect},
    health::HealthChange,
    records::*,
    timer::Timer,
    types::{
        history::MOVED_MAX, history::Moved, history_kind::HistoryKind, ids::*,
        shared::PartitionSet, state::*, upcoming::*,
    },
};
use std::collections::{BTreeMap, BTreeSet};

/// The preparations of a group that were meant for topics that have since been replaced. They must
/// be found before the next target is recorded.
pub struct OutdatedTopics(BTreeSet<TopicName>);

impl OutdatedTopics {
    pub fn of(group: &Group) -> Self {
        let is_outdated = |t: &&TopicName| !group.is_as_targeted(&Partition::new((*t).clone(), 0));
        Self(group.target_topics.keys().filter(is_outdated).cloned().collect())
    }
}

/// A member loses its preparations if it leaves or joins again while a job computes `target`. The
/// partitions then stay with their working owners, if those have room. Returns the ones that stay.
pub fn keep_unprepared(
    group: &Group,
    planned: &Planned,
    current_id: impl Fn(&MemberId) -> Option<MemberId>,
    target: &mut Targets,
) -> Vec<Partition> {
    let mut taken: BTreeMap<MemberId, Vec<Partition>> = BTreeMap::new();
    let mut kept: BTreeMap<MemberId, Vec<Partition>> = BTreeMap::new();
    for (next, partitions) in &planned.ready {
        let next = current_id(next);
        let member = next.as_ref().and_then(|id| group.members.get(id));
        let is_ready =
            |p| member.and_then(|m| group.preparation(m, p)).is_some_and(Preparation::has_ended);
        for p in partitions.iter().filter(|p| !is_ready(p)) {
            let Some(owner) = group.working_member(p) else { continue };
            let list = kept.entry(owner.clone()).or_default();
            let count = list.len() + target.get(owner).map_or(0, PartitionSet::len);
            if group.members[owner].profile.max_partitions.is_some_and(|max| count >= max as usize)
            {
                continue;
            }
            list.push(p.clone());
            if let Some(next) = &next {
                taken.entry(next.clone()).or_default().push(p.clone());
            }
        }
    }
    for (id, toggled) in taken.iter().chain(&kept) {
        let partitions = target.entry(id.clone()).or_default();
        *partitions = partitions.symmetric_difference(&toggled.iter().cloned().collect());
    }
    kept.into_values().flatten().collect()
}

/// Tells the members what to prepare under the target that was just recorded.
pub fn record_planned(draft: &mut Draft, planned: &Planned, outdated: &OutdatedTopics) {
    let Some(group) = draft.group() else { return };
    let preparing = group.members.iter().filter(|(_, m)| m.profile.prepares);
    let changes: Vec<_> =
        preparing.filter_map(|(id, m)| difference(group, id, m, planned, outdated)).collect();
    let timeout_ms = group.config.prepare_timeout.0;
    for mut change in changes {
        change.revision = AssignmentRevision(draft.next_token(0));
        let (member, asked_at) = (change.member.clone(), change.revision);
        let Some(group) = draft.group() else { return };
        let waits = |p: &&Partition| !group.targets(&member, p);
        let waiting: Vec<Partition> = change.moves.iter().filter(waits).cloned().collect();
        let moved = |p: &Partition| Moved::new(group, p, group.working_member(p), Some(&member));
        let (names, moved) =
            (group.labels(&waiting), waiting.iter().take(MOVED_MAX).map(moved).collect());
        if !change.moves.is_empty() {
            let timer = Timer::ExpirePreparation { member: member.clone(), asked_at };
            draft.effects.push(Effect::Arm(timer, timeout_ms));
        }
        draft.add_record(Record::Upcoming(Box::new(change)));
        if !waiting.is_empty() {
            let cause = format!("{member} prepares {names} while the current owners keep working");
            draft.add_history(HistoryKind::Preparing, cause, Some(&member));
            draft.name_planned(moved);
        }
    }
}

/// How the member's preparations have to change. The caller sets the revision.
fn difference(
    group: &Group,
    id: &MemberId,
    member: &Member,
    planned: &Planned,
    outdated: &OutdatedTopics,
) -> Option<UpcomingChanged> {
    let none = BTreeSet::new();
    let moves = planned.moves.get(id).unwrap_or(&none);
    let standbys = planned.standbys.get(id).unwrap_or(&none);
    // A job may have planned for partitions that are gone, or for a process that has changed since.
    let is_wanted =
        |p: &Partition| member.stays() && group.is_assignable(p) && group.may_get(member, p);
    let is_move = |p: &Partition| moves.contains(p) && is_wanted(p);
    let is_standby = |p: &Partition| standbys.contains(p) && is_wanted(p);
    // The member keeps what it has prepared until it gets the partition.
    let is_arriving = |p: &Partition| group.targets(id, p) && !member.assigned.contains_key(p);
    let mut dropped = BTreeSet::new();
    let (mut to_moves, mut to_standbys) = (BTreeSet::new(), BTreeSet::new());
    for (p, x, was_standby) in member.upcoming.iter() {
        let is_valid = x.state != Readiness::Void && !outdated.0.contains(&p.topic);
        let is_retried = was_standby && x.state == Readiness::Failed && is_move(p);
        if !is_valid || is_retried || !(is_move(p) || is_standby(p) || is_arriving(p)) {
            dropped.insert(p);
        } else if was_standby && !is_standby(p) {
            to_moves.insert(p);
        } else if !was_standby && is_standby(p) {
            to_standbys.insert(p);
        }
    }
    let is_new =
        |p: &&Partition| is_wanted(p) && (member.upcoming.get(p).is_none() || dropped.contains(p));
    to_moves.extend(moves.iter().filter(is_new));
    to_standbys.extend(standbys.iter().filter(is_new));
    let list = |partitions: BTreeSet<&Partition>| partitions.into_iter().cloned().collect();
    let is_changed = !(dropped.is_empty() && to_moves.is_empty() && to_standbys.is_empty());
    is_changed.then(|| UpcomingChanged {
        member: id.clone(),
        revision: AssignmentRevision::default(),
        dropped: list(dropped),
        moves: list(to_moves),
        standbys: list(to_standbys),
    })
}

/// Carries out the planned moves that need not wait any longer: to `member`, or to any member. The
/// assignor does not run again, so it cannot change its mind about a move that was prepared.
///
/// If a new target is due or the group is paused, the moves wait for that target or for the end of
/// the pause.
pub fn move_prepared(draft: &mut Draft, member: Option<&MemberId>) {
    let Some(group) = draft.group().filter(|g| g.epoch == g.target_epoch && g.pause.is_none())
    else {
        return;
    };
    let members: Vec<_> = match member {
        Some(id) => group.members.get(id).map(|m| (id, m)).into_iter().collect(),
        None => group.members.iter().collect(),
    };
    let checkup = draft.checkup();
    // While starts fail, a new target chooses the one working partition that may move.
    let limits = checkup.probes(group);
    let mut needs_review = false;
    let mut toggled: BTreeMap<MemberId, Vec<Partition>> = BTreeMap::new();
    let (mut moving, mut is_final) = (Vec::new(), true);
    for (id, m) in members {
        let ended = m.upcoming.moves.iter().filter(|(p, x)| x.has_ended() && !group.targets(id, p));
        for (p, x) in ended.filter(|(p, _)| !is_postponed(group, &checkup, m, p)) {
            if limits.contains_key(group.pool_of(p)) && can_wait(group, &checkup, p) {
                needs_review = true;
                continue;
            }
            let owner = group.owners.get(p).filter(|o| o.state == OwnerState::Assigned);
            let holder = owner.map(|o| &o.member).filter(|h| group.targets(h, p));
            let may_be_last_choice = x.state == Readiness::Failed;
            is_final &= holder.is_some() && !may_be_last_choice;
            for member in holder.into_iter().chain([id]) {
                toggled.entry(member.clone()).or_default().push(p.clone());
            }
            moving.push(p.clone());
        }
    }
    let inputs = group.target_inputs.clone();
    let cause =
        format!("the preparation of {} has finished: the move follows", group.labels(&moving));
    draft.effects.extend(needs_review.then_some(Effect::Arm(Timer::ReviewHealth, 0)));
    if moving.is_empty() {
        return;
    }
    draft.bump_epoch(HistoryKind::Prepared, cause, member);
    // A partition on its way to a standby is not assigned yet. The next target finds its place, and
    // ends the standby's preparation. It also looks for a better member than one that has failed.
    if is_final {
        let epoch = draft.group().map_or(0, |g| g.epoch);
        let toggled = toggled.into_iter().map(|(m, list)| (m, PartitionSet::from_iter(list)));
        let change = TargetChanged { epoch, toggled: toggled.collect(), dropped: vec![], inputs };
        draft.add_record(Record::TargetChanged(Box::new(change)));
    }
}

/// The member has not prepared the moves of this revision in time.
pub fn expire_preparations(draft: &mut Draft, id: &MemberId, asked_at: AssignmentRevision) {
    let (Some(g), Some(m)) = (draft.group(), draft.member(id)) else { return };
    let is_late = |(_, x): &(&Partition, &Preparation)| {
        x.asked_at == asked_at && x.state == Readiness::Preparing
    };
    let (checkup, timeout_ms) = (draft.checkup(), g.config.prepare_timeout.0);
    let late = m.upcoming.moves.iter().filter(is_late).map(|(p, _)| p.clone());
    let (waiting, late): (Vec<_>, Vec<_>) = late.partition(|p| can_wait(g, &checkup, p));
    let reason = format!("not prepared within {timeout_ms} ms");
    // The member's `prepare` calls keep running. Retrying one that hangs would fill all its slots.
    if !waiting.is_empty() {
        let reason = format!("{}: {reason}", g.labels(&waiting));
        let timer = Timer::ExpirePreparation { member: id.clone(), asked_at };
        draft.effects.push(Effect::NoteHealth(HealthChange::Postponed(id.clone(), reason, 0)));
        draft.effects.push(Effect::Arm(timer, timeout_ms));
    }
    record_failed(draft, id, late, &reason);
    move_prepared(draft, Some(id));
}

/// Records that a member has not prepared these partitions, and why.
pub fn record_failed(draft: &mut Draft, id: &MemberId, failed: Vec<Partition>, reason: &str) {
    if failed.is_empty() {
        return;
    }
    let ended =
        PreparationsEnded { member: id.clone(), prepared: Vec::new(), failed: failed.clone() };
    draft.add_record(Record::Prepared(Box::new(ended)));
    let (Some(g), checkup) = (draft.share(), draft.checkup()) else { return };
    let Some(member) = g.members.get(id) else { return };
    let (moves, standbys): (Vec<_>, Vec<_>) =
        failed.into_iter().partition(|p| member.upcoming.moves.contains_key(p));
    let (mut postponed, cold): (Vec<_>, Vec<_>) =
        moves.into_iter().partition(|p| is_postponed(&g, &checkup, member, p));
    // The reason is often the text of an exception.
    let reason = reason.replace(char::is_control, " ");
    // Retries would displace the rest of the history.
    let has_nothing = !cold.is_empty() && member.assigned.is_empty() && g.config.cold_moves == 0;
    if (has_nothing || !postponed.is_empty()) && schedule_retry(draft, id, &reason) > 1 {
        postponed.clear();
    }
    for (kind, partitions, what) in [
        (HistoryKind::Cold, cold, "gets a cold move of"),
        (HistoryKind::Postponed, postponed, "has to wait for"),
        (HistoryKind::StandbyFailed, standbys, "cannot stand by for"),
    ] {
        if !partitions.is_empty() {
            let named = |p: &Partition| Moved::new(&g, p, g.working_member(p), Some(id));
            let cause = format!("{id} {what} {}: {reason}", g.labels(&partitions));
            draft.add_history(kind, cause, Some(id));
            draft.name_planned(partitions.iter().take(MOVED_MAX).map(named).collect());
        }
    }
}

/// Returns the number of the attempt that has failed. The delay doubles from 2 s up to a minute.
fn schedule_retry(draft: &mut Draft, id: &MemberId, reason: &str) -> u32 {
    let timer = Timer::RetryPreparation { member: id.clone() };
    let earlier = draft.context.health.and_then(|h| h.postponed.get(id)).map_or(0, |x| x.attempts);
    let attempts = earlier + u32::from(draft.context.timing.remaining(&timer).is_none());
    let change = HealthChange::Postponed(id.clone(), error_line(reason), attempts);
    draft.effects.push(Effect::NoteHealth(change));
    draft.effects.push(Effect::ArmIfAbsent(timer, (1_000 << attempts.min(6)).min(60_000)));
    attempts
}

/// Asks for the postponed preparations under a new id, so that every library treats them as new
/// requests.
pub fn retry_preparations(draft: &mut Draft, id: &MemberId) {
    move_prepared(draft, Some(id));
    let (Some(g), Some(m), checkup) = (draft.group(), draft.member(id), draft.checkup()) else {
        return;
    };
    let postponed = m.upcoming.moves.keys().filter(|p| is_postponed(g, &checkup, m, p));
    let moves: Vec<Partition> = postponed.cloned().collect();
    if moves.is_empty() {
        return;
    }
    let (member, revision) = (id.clone(), AssignmentRevision(draft.next_token(0)));
    let timer = Timer::ExpirePreparation { member: id.clone(), asked_at: revision };
    draft.effects.push(Effect::Arm(timer, g.config.prepare_timeout.0));
    let change =
        UpcomingChanged { member, revision, dropped: moves.clone(), moves, standbys: Vec::new() };
    draft.add_record(Record::Upcoming(Box::new(change)));
}
