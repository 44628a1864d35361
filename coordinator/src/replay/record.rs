//! Replay of one record: [`apply_record`] is the only way to change a [`Group`].

use super::{
    assignment::*, classic::apply_classic_record, keys::*, membership::*, upcoming::*, violation::*,
};
use crate::{
    records::*,
    types::{history::HistoryRecord, ids::*, shared::PartitionSet, state::*},
};
use std::{collections::BTreeMap, sync::Arc};

/// Applies one record to one group. After a violation the group is in an undefined state: the
/// caller must drop it.
pub fn apply_record(
    slot: &mut Option<Arc<Group>>,
    record: &Record,
    last_token: &mut u64,
) -> Result<(), Violation> {
    match record {
        Record::Created if slot.is_some() => Err(broken("the group already exists")),
        Record::Created => {
            *slot = Some(Arc::new(Group::new()));
            Ok(())
        }
        Record::Deleted => match slot.take() {
            None => Err(missing("the group")),
            Some(group) if group.members_count() > 0 => {
                Err(broken("a group with members was deleted"))
            }
            Some(_) => Ok(()),
        },
        _ => {
            let group = slot.as_mut().ok_or_else(|| missing("the group"))?;
            apply_to_group(Arc::make_mut(group), record, last_token)
        }
    }
}

fn apply_to_group(
    group: &mut Group,
    record: &Record,
    last_token: &mut u64,
) -> Result<(), Violation> {
    match record {
        Record::Created | Record::Deleted => {} // applied by the caller
        Record::Joined(j) => joined(group, j, last_token)?,
        Record::MemberUpdated { member, metadata } => member_updated(group, member, metadata)?,
        Record::StaticMemberLeft { member } => static_member_left(group, member)?,
        Record::Replaced(record) => replaced(group, record, last_token)?,
        Record::Instance { member, instance } => instance_changed(group, member, instance)?,
        Record::Regranted { member, revision, tokens } => {
            regranted(group, member, *revision, tokens, last_token)?
        }
        Record::Regex { regex, resolved } => regex_resolved(group, regex, resolved.as_ref())?,
        Record::Session { member, advertised_ms, enforced_ms } => {
            session_changed(group, member, *advertised_ms, *enforced_ms)?
        }
        Record::Reconciled(record) => reconciled(group, record, last_token)?,
        Record::Removed { member, freed, held, fence, keeps_topic_ids } => {
            removed(group, member, freed, held, *fence, *keeps_topic_ids)?
        }
        Record::HoldReleased { partition, token } => hold_released(group, partition, *token)?,
        Record::Epoch { epoch, time_ms } => epoch_raised(group, *epoch, *time_ms)?,
        Record::EpochInherited { epoch } => epoch_inherited(group, *epoch),
        Record::RebalanceCompleted => rebalance_completed(group)?,
        Record::Target { epoch, assignment, inputs } => {
            target_computed(group, *epoch, assignment, inputs)?
        }
        Record::TargetChanged(change) => target_changed(group, change)?,
        Record::Upcoming(change) => upcoming_changed(group, change, last_token)?,
        Record::Prepared(ended) => preparations_ended(group, ended)?,
        Record::Unseen { member, since } => unseen(member_mut(group, member)?, *since)?,
        Record::Seen { member, partitions } => {
            set_unseen(member_mut(group, member)?, partitions, false)?
        }
        Record::Keys(change) => keys_changed(group, change)?,
        Record::OffsetsExpired { partitions } => offsets_expired(group, partitions)?,
        Record::Classic(record) => apply_classic_record(group, record, last_token)?,
        Record::Repaired => drop(group.quarantined.take().ok_or_else(|| missing("a quarantine"))?),
        Record::Suspended { numbers, suspension } => {
            suspended(group, numbers, suspension.as_ref())?
        }
        Record::Abandoned { at_ms } => group.abandoned_at_ms = Some(*at_ms),
        Record::RemovedKeysExpired { time_ms } => removed_keys_expired(group, *time_ms),
        Record::Claimants { fingerprints } => claimants_added(group, fingerprints),
        Record::TombstonesExpired(expired) => tombstones_expired(group, expired),
        Record::DeclaredDead { member, incarnation } => declared_dead(group, member, *incarnation),
        Record::Resumed => resumed(group)?,
        Record::Draining { members, draining } => set_draining(group, members, *draining)?,
        Record::PlaceTaken { from, to } => place_taken(group, from, to)?,
        Record::Topics { revision, topics, streams } => {
            (group.metadata_revision, group.topics) = (*revision, topics.clone());
            group.streams = streams.clone();
        }
        Record::Config { config, revision } => {
            group.config = config.clone();
            group.metadata_revision = group.metadata_revision.max(*revision);
        }
        Record::Offset(offset) => offset_committed(group, offset),
        Record::OffsetsRemoved { topic } => group.offsets.retain(|p, _| p.topic != *topic),
        Record::History(h) => history_added(group, h),
        Record::KeyHistory(keys) => group.history.keys = Some(keys.clone()),
        Record::Quarantined { reason } => group.quarantined = Some(reason.clone()),
        Record::Paused(pause) => group.pause = Some(*pause),
    }
    Ok(())
}

fn set_draining<'a>(
    group: &mut Group,
    members: impl IntoIterator<Item = &'a MemberId>,
    draining: bool,
) -> Result<(), Violation> {
    for member in members {
        member_mut(group, member)?.draining = draining;
    }
    Ok(())
}

fn offset_committed(group: &mut Group, offset: &OffsetCommitted) {
    group.offsets.insert(offset.partition.clone(), offset.committed.clone());
    group.metadata_revision = group.metadata_revision.max(offset.metadata_revision);
}

fn epoch_inherited(group: &mut Group, epoch: Epoch) {
    group.inherited_epoch = Some(epoch);
    // A group with HTTP members gets there with its next epoch.
    if group.members_count() == 0 {
        group.epoch = group.epoch.max(epoch);
        group.target_epoch = group.epoch;
        if let Some(classic) = &mut group.classic {
            classic.generation = classic.generation.max(epoch);
        }
    }
}

fn history_added(group: &mut Group, record: &HistoryRecord) {
    group.history.next += 1;
    if let Some(member) = &record.member {
        group.history.named.insert(member.clone(), record.at_ms);
    }
}

fn regex_resolved(
    group: &mut Group,
    regex: &str,
    resolved: Option<&ResolvedRegex>,
) -> Result<(), Violation> {
    if let Some(resolved) = resolved {
        group.regexes.insert(regex.to_string(), resolved.clone());
        return Ok(());
    }
    match group.members_with_regex(regex) {
        0 => group
            .regexes
            .remove(regex)
            .map(|_| ())
            .ok_or_else(|| missing(format!("the regular expression {regex}"))),
        n => Err(broken(format!(
            "the regular expression {regex} was dropped, but {n} members use it"
        ))),
    }
}

fn hold_released(
    group: &mut Group,
    partition: &Partition,
    token: FencingToken,
) -> Result<(), Violation> {
    match group.holds.remove(partition) {
        Some(h) if h.token == token => {
            group.owners.remove(partition);
            free_removed_keys(group, [partition].into_iter());
            Ok(())
        }
        _ => Err(missing(format!("a hold of {partition} under token {}", token.0))),
    }
}

fn epoch_raised(group: &mut Group, epoch: Epoch, time_ms: u64) -> Result<(), Violation> {
    if epoch <= group.epoch {
        return Err(Violation::Epochs {
            what: format!("group epoch {epoch} after {}", group.epoch),
        });
    }
    group.epoch = epoch;
    group.rebalancing_since = group.rebalancing_since.or(Some(time_ms));
    // The target epoch of an empty group stays equal to its epoch (KAFKA-20442).
    if group.members.is_empty() {
        group.target_epoch = epoch;
        // During a pause the places stay for members that return.
        if group.pause.is_none() {
            group.target.clear();
        }
        group.target_inputs = TargetInputs::default();
        group.rebalancing_since = None;
    } else {
        group.abandoned_at_ms = None;
    }
    Ok(())
}

/// The next target starts without the places of members that have not returned.
fn resumed(group: &mut Group) -> Result<(), Violation> {
    group.pause.take().ok_or_else(|| missing("a pause"))?;
    let members = &group.members;
    group.target.retain(|m, _| members.contains_key(m));
    Ok(())
}

fn place_taken(group: &mut Group, from: &MemberId, to: &MemberId) -> Result<(), Violation> {
    if group.pause.is_none() || group.members.contains_key(from) || group.target.contains_key(to) {
        return Err(broken(format!("{to} cannot take the place of {from}")));
    }
    let place = group.target.remove(from).ok_or_else(|| missing(format!("the place of {from}")))?;
    group.target.insert(to.clone(), place);
    group.rebuild_unsettled_at(to);
    let member = member_mut(group, to)?;
    if member.state == MemberState::Stable {
        member.state = MemberState::UnreleasedPartitions; // its next heartbeat grants the partitions
    }
    Ok(())
}

fn rebalance_completed(group: &mut Group) -> Result<(), Violation> {
    if group.state() != GroupState::Stable {
        return Err(broken(format!("a rebalance was completed in state {:?}", group.state())));
    }
    group.rebalancing_since = None;
    Ok(())
}

fn target_computed(
    group: &mut Group,
    epoch: Epoch,
    assignment: &BTreeMap<MemberId, PartitionSet>,
    inputs: &TargetInputs,
) -> Result<(), Violation> {
    begin_target(group, epoch, assignment, inputs)?;
    // Most members keep their partitions. Reusing the set saves memory.
    let set = |m: &MemberId, partitions: &PartitionSet| {
        group.target.get(m).filter(|old| *old == partitions).unwrap_or(partitions).clone()
    };
    group.target = assignment.iter().map(|(m, ps)| (m.clone(), set(m, ps))).collect();
    group.rebuild_unsettled();
    Ok(())
}

fn target_changed(group: &mut Group, change: &TargetChanged) -> Result<(), Violation> {
    begin_target(group, change.epoch, &change.toggled, &change.inputs)?;
    for m in &change.dropped {
        group.target.remove(m).ok_or_else(|| missing(format!("the target of {m}")))?;
        group.rebuild_unsettled_at(m);
    }
    for (m, toggled) in &change.toggled {
        let before = group.target.get(m);
        let target = before.map_or_else(|| toggled.clone(), |b| b.symmetric_difference(toggled));
        group.target.insert(m.clone(), target);
        group.update_unsettled(m, toggled.iter());
    }
    Ok(())
}

/// Applies what a new target changes besides the partitions of its `members`.
fn begin_target(
    group: &mut Group,
    epoch: Epoch,
    members: &BTreeMap<MemberId, PartitionSet>,
    inputs: &TargetInputs,
) -> Result<(), Violation> {
    if epoch > group.epoch || epoch < group.target_epoch {
        return Err(Violation::Epochs {
            what: format!(
                "target epoch {epoch} with {} before and group epoch {}",
                group.target_epoch, group.epoch
            ),
        });
    }
    if let Some(member) = members.keys().find(|m| !group.members.contains_key(*m)) {
        return Err(missing(format!("member {member} of the target")));
    }
    (group.target_epoch, group.target_topics) = (epoch, group.topics.clone());
    group.metadata_revision = group.metadata_revision.max(inputs.metadata_revision);
    group.target_inputs = inputs.clone();
    Ok(())
}

fn offsets_expired(group: &mut Group, partitions: &[Partition]) -> Result<(), Violation> {
    for p in partitions {
        group.offsets.remove(p).ok_or_else(|| missing(format!("an offset of {p}")))?;
    }
    Ok(())
}
