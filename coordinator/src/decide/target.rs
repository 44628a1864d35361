//! Target assignments: when the assignor runs, and how its result is recorded.

use super::{
    given_up::forget_given_up,
    late_keys::follow_keys,
    load::record_moves,
    upcoming::{OutdatedTopics, keep_unprepared, move_prepared, record_planned},
    withheld::{explain_withheld, group_to_assign},
};
use crate::{
    assign::{
        Assignor, NextTarget, assignor_named, load::Measurements, next_target, tasks::next_tasks,
    },
    draft::{Draft, Effect},
    health::HealthChange,
    records::{Record, TargetChanged},
    timer::Timer,
    types::{config::Limits, history_kind::HistoryKind, ids::*, state::*, topics::Metadata},
};
use std::collections::BTreeMap;

/// The assignor that the next target will use.
pub fn used_assignor(group: &Group, limits: &Limits) -> &'static dyn Assignor {
    assignor_named(group.assignor(limits.default_assignor()))
}

/// Whether the next target will use a different assignor from the last one, although no new target
/// is due.
pub fn assignor_changed(group: &Group, limits: &Limits) -> bool {
    let last = &group.target_inputs.assignor;
    let is_due = group.epoch > group.target_epoch || group.members.is_empty();
    !is_due && !last.is_empty() && group.assignor(limits.default_assignor()) != last
}

/// What differs between the inputs of the last target and those of a new one, as a sentence. None
/// if nothing does, or if a new target is due anyway.
///
/// It compares only the inputs that no record contains: the assignor, which also depends on the
/// limits of the leader, and the layouts of topics.
pub fn changed_input(group: &Group, image: &Metadata, limits: &Limits) -> Option<String> {
    let before = &group.target_inputs;
    if assignor_changed(group, limits) {
        let now = group.assignor(limits.default_assignor());
        return Some(format!("the assignor changed from {} to {now}", before.assignor));
    }
    if group.epoch > group.target_epoch || before.assignor.is_empty() {
        return None;
    }
    let assignor = assignor_named(&before.assignor);
    let is_newer = |topic: &&TopicName| {
        image.layout_changes.get(*topic).is_some_and(|c| {
            (assignor.uses_zones() && c.zones > before.metadata_revision)
                || (assignor.uses_loads() && c.weights > before.metadata_revision)
        })
    };
    let topic = group.topics.keys().find(is_newer)?;
    Some(format!("the layout of topic {topic} changed"))
}

/// Raises the group epoch if an input of the last target has changed.
fn bump_if_input_changed(draft: &mut Draft) {
    let (image, limits) = (draft.context.metadata, draft.context.limits);
    let cause = draft.group().and_then(|g| changed_input(g, image, limits));
    if let Some(cause) = cause {
        draft.bump_epoch(HistoryKind::Metadata, cause, None);
    }
}

/// Computes a new target if the group epoch is above the target epoch and the assignment interval
/// has passed. During a pause only free places are filled.
pub fn update_target(draft: &mut Draft) {
    if draft.group().is_some_and(|g| g.pause.is_some()) {
        return fill_places(draft);
    }
    compute_target(draft);
    // A group that was converted before its first generation starts at epoch 0. No member may be
    // told that epoch, so a group whose target has to wait gets an empty one.
    if let Some(epoch) =
        draft.group().filter(|g| g.target_epoch == 0 && !g.members.is_empty()).map(|g| g.epoch)
    {
        draft.add_record(Record::Target {
            epoch,
            assignment: BTreeMap::new(),
            inputs: TargetInputs::default(),
        });
        draft.bump_epoch(
            HistoryKind::Converted,
            "the group was converted before its first generation; its first target follows".into(),
            None,
        );
    }
}

/// Starts the next round of moves, if the limit on moves kept the last target from being balanced.
pub fn continue_moves(draft: &mut Draft) {
    if draft.group().is_some_and(Group::can_continue_moves) {
        let cause = "the limit on moves kept the last target from being balanced".into();
        draft.bump_epoch(HistoryKind::Balancing, cause, None);
        update_target(draft);
    }
}

fn compute_target(draft: &mut Draft) {
    let Some(group) = draft.group() else { return };
    if group.epoch == group.target_epoch || group.members.is_empty() || !draft.context.may_assign {
        return;
    }
    match group.kind() {
        GroupKind::Consumer => compute_partition_target(draft),
        GroupKind::Streams(_) => {
            record_task_target(draft);
            explain_withheld(draft);
        }
        GroupKind::Classic(_) => {} // one of its members assigns
    }
}

fn compute_partition_target(draft: &mut Draft) {
    let limits = draft.context.limits;
    let is_large = draft.group().is_some_and(|g| g.size() >= limits.offload_from);
    // Otherwise every heartbeat would search the group until the job has ended.
    if is_large && draft.context.assigning {
        return;
    }
    forget_given_up(draft, draft.context.time_ms, None);
    if is_large {
        draft.needs_target_job = true;
        return;
    }
    let Some(group) = group_to_assign(draft) else { return };
    let (name, image) = (group.assignor(limits.default_assignor()), draft.context.metadata);
    let target = next_target(name, &group, image, &measurements(draft));
    let epoch = group.epoch;
    // While the group is shared, the next record would copy it.
    drop(group);
    match target {
        Ok(target) => {
            let (assignment, inputs) = (target.assignment.clone(), target.inputs.clone());
            record_target(draft, Record::Target { epoch, assignment, inputs }, &target)
        }
        // The old target stays in force until the assignment interval has passed.
        Err(_) => draft.assignor_failed = true,
    }
}

/// What the leader has measured of the drafted group.
pub fn measurements(draft: &Draft) -> Measurements {
    let measured = draft.context.load.cloned().unwrap_or_default();
    Measurements { measured, wall_ms: draft.context.wall_us / 1_000, checkup: draft.checkup() }
}

fn record_target(draft: &mut Draft, record: Record, target: &NextTarget) {
    let Some(outdated) = draft.group().map(OutdatedTopics::of) else { return };
    draft.add_record(record);
    if target.inputs.is_provisional() {
        let change = HealthChange::NewTarget(target.findings.clone().into(), target.probe.clone());
        draft.effects.push(Effect::NoteHealth(change));
    }
    if target.findings.waiting_pools().next().is_some() {
        draft.effects.push(Effect::ArmIfAbsent(Timer::ReviewHealth, 0));
    }
    record_moves(draft, &target.explanation.moves);
    record_planned(draft, &target.planned, &outdated);
    explain_withheld(draft);
}

/// Records the target of a streams group for the current group epoch.
pub fn record_task_target(draft: &mut Draft) {
    let Some(group) = group_to_assign(draft) else { return };
    let Some(s) = group.as_streams() else { return };
    let target = next_tasks(&group, s, draft.streams_memory());
    let mut inputs = TargetInputs::default();
    let mut assignment = BTreeMap::new();
    for (id, (active, standby)) in target {
        assignment.insert(id.clone(), active.into_iter().collect());
        if !standby.is_empty() {
            inputs.standbys.insert(id, standby);
        }
    }
    let epoch = group.epoch;
    draft.add_record(Record::Target { epoch, assignment, inputs });
}

/// During a pause, gives the places of members that left to members without a place.
fn fill_places(draft: &mut Draft) {
    // Without a change no place has become free, so heartbeats skip the search through the group.
    if draft.records.is_empty() {
        return;
    }
    let Some(group) = draft.group() else { return };
    let is_free = |m: &MemberId| !group.members.contains_key(m);
    let mut free: Vec<_> =
        group.target.iter().filter(|(m, place)| is_free(m) && !place.is_empty()).collect();
    if free.is_empty() {
        return;
    }
    let mut taken = Vec::new();
    for (to, m) in &group.members {
        if group.target.contains_key(to) || m.draining || m.epoch == STATIC_LEAVE_EPOCH {
            continue;
        }
        let fits = free.iter().position(|(_, place)| {
            m.profile.max_partitions.is_none_or(|max| place.len() <= max as usize)
                && place.iter().all(|p| group.may_get(m, p))
        });
        if let Some(at) = fits {
            taken.push((free.remove(at).0.clone(), to.clone()));
        }
    }
    for (from, to) in taken {
        let cause = format!("{to} takes the place of {from} during the pause");
        draft.add_history(HistoryKind::PlaceTaken, cause, Some(&to));
        draft.add_record(Record::PlaceTaken { from, to });
    }
}

/// Records the target with which a slot has ended, unless the group has changed since `epoch`.
pub fn apply_moves_by_load(draft: &mut Draft, epoch: Epoch, target: &NextTarget) {
    let partitions = target.assignment.values().map(|set| set.len() as u64).sum();
    let is_current = |g: &&Group| {
        (g.epoch, g.target_epoch) == (epoch, epoch)
            && g.balances_by_load()
            && g.pause.is_none()
            && draft.context.room.fits_partitions(g, partitions)
    };
    if draft.group().filter(is_current).is_some() && !draft.image_is_behind() {
        draft.bump_epoch(HistoryKind::Balancing, "the measured load is uneven".into(), None);
        apply_computed_target(draft, draft.group().map_or(epoch, |g| g.epoch), target);
    }
}

/// Records a target that a job computed for `epoch`.
///
/// If the group epoch has grown since, the target is still newer than the recorded one. Members
/// that left since are omitted; reconciliation respects changed subscriptions. A static member
/// that returned since under another member id receives its old id's partitions, because its return
/// raises no epoch. If an input has changed since the start of the job, the next target follows.
pub fn apply_computed_target(draft: &mut Draft, epoch: Epoch, target: &NextTarget) {
    let NextTarget { assignment, inputs, instances, .. } = target;
    let Some(group) = draft.group() else { return };
    let is_paused = group.pause.is_some();
    if epoch <= group.target_epoch || epoch > group.epoch || group.members.is_empty() || is_paused {
        return;
    }
    let current_id = |m: &MemberId| {
        if group.members.contains_key(m) {
            return Some(m.clone());
        }
        let instance = instances.get(m)?;
        group.instances.get(instance).filter(|id| !assignment.contains_key(*id)).cloned()
    };
    let mut assignment = assignment
        .iter()
        .filter_map(|(m, partitions)| Some((current_id(m)?, partitions.clone())))
        .collect();
    let kept = keep_unprepared(group, &target.planned, current_id, &mut assignment);
    let has_all_keys = follow_keys(group, target, &mut assignment);
    // Other groups have taken the room since the job began. The next job leaves the partitions out.
    let partitions = assignment.values().map(|set| set.len() as u64).sum();
    if !draft.context.room.fits_partitions(group, partitions) {
        return;
    }
    // Otherwise each new member of a large group would write all partitions to the log.
    let record = match TargetChanged::between(&group.target, &assignment, epoch, inputs) {
        Some(change) => Record::TargetChanged(Box::new(change)),
        None => Record::Target { epoch, assignment, inputs: inputs.clone() },
    };
    record_target(draft, record, target);
    if !has_all_keys && draft.group().is_some_and(|g| g.epoch == epoch) {
        let cause = "keys have changed while the target was computed".into();
        draft.bump_epoch(HistoryKind::Balancing, cause, None);
    }
    // A static member's leave raises no epoch.
    if let Some(group) = draft.group().filter(|g| g.epoch == epoch && !kept.is_empty()) {
        let cause = format!("the next owner of {} is no longer prepared", group.labels(&kept));
        draft.bump_epoch(HistoryKind::Balancing, cause, None);
    }
    // Members may have finished preparing while the job ran.
    move_prepared(draft, None);
    if !target.planned.moves.is_empty() {
        draft.effects.push(Effect::ArmIfAbsent(Timer::ReviewHealth, 0));
    }
    bump_if_input_changed(draft);
}
