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
    r: &Record,
    last_token: &mut u64,
) -> Result<(), Violation> {
    match r {
        Record::Created if slot.is_some() => Err(broken("the group already exists")),
        Record::Created => {
            *slot = Some(Arc::new(Group::new()));
            Ok(())
        }
        Record::Deleted => match slot.take() {
            None => Err(missing("the group")),
            Some(g) if g.members_count() > 0 => Err(broken("a group with members was deleted")),
            Some(_) => Ok(()),
        },
        _ => {
            let g = slot.as_mut().ok_or_else(|| missing("the group"))?;
            apply_to_group(Arc::make_mut(g), r, last_token)
        }
    }
}

fn apply_to_group(g: &mut Group, r: &Record, last_token: &mut u64) -> Result<(), Violation> {
    match r {
        Record::Created | Record::Deleted => return Ok(()), // applied by the caller
        Record::Joined(j) => return joined(g, j, last_token),
        Record::MemberUpdated { member, metadata } => return member_updated(g, member, metadata),
        Record::StaticMemberLeft { member } => return static_member_left(g, member),
        Record::Replaced(r) => return replaced(g, r, last_token),
        Record::Instance { member, instance } => return instance_changed(g, member, instance),
        Record::Regranted { member, revision, tokens } => {
            return regranted(g, member, *revision, tokens, last_token);
        }
        Record::Regex { regex, resolved } => return regex_resolved(g, regex, resolved.as_ref()),
        Record::Session { member, advertised_ms, enforced_ms } => {
            return session_changed(g, member, *advertised_ms, *enforced_ms);
        }
        Record::Reconciled(r) => return reconciled(g, r, last_token),
        Record::Removed { member, freed, held, fence, keeps_topic_ids } => {
            return removed(g, member, freed, held, *fence, *keeps_topic_ids);
        }
        Record::HoldReleased { partition, token } => return hold_released(g, partition, *token),
        Record::Epoch { epoch, time_ms } => return epoch_raised(g, *epoch, *time_ms),
        Record::EpochInherited { epoch } => epoch_inherited(g, *epoch),
        Record::RebalanceCompleted => return rebalance_completed(g),
        Record::Target { epoch, assignment, inputs } => {
            return target_computed(g, *epoch, assignment, inputs);
        }
        Record::TargetChanged(change) => return target_changed(g, change),
        Record::Upcoming(change) => return upcoming_changed(g, change, last_token),
        Record::Prepared(ended) => return preparations_ended(g, ended),
        Record::Unseen { member, since } => unseen(member_mut(g, member)?, *since)?,
        Record::Seen { member, partitions } => {
            set_unseen(member_mut(g, member)?, partitions, false)?
        }
        Record::Keys(change) => return keys_changed(g, change),
        Record::OffsetsExpired { partitions } => return offsets_expired(g, partitions),
        Record::Classic(r) => return apply_classic_record(g, r, last_token),
        Record::Repaired => drop(g.quarantined.take().ok_or_else(|| missing("a quarantine"))?),
        Record::Suspended { numbers, suspension } => suspended(g, numbers, suspension.as_ref())?,
        Record::Abandoned { at_ms } => g.abandoned_at_ms = Some(*at_ms),
        Record::RemovedKeysExpired { time_ms } => removed_keys_expired(g, *time_ms),
        Record::Claimants { fingerprints } => claimants_added(g, fingerprints),
        Record::TombstonesExpired(expired) => tombstones_expired(g, expired),
        Record::DeclaredDead { member, incarnation } => declared_dead(g, member, *incarnation),
        Record::Resumed => return resumed(g),
        Record::Draining { members, draining } => {
            for m in members {
                member_mut(g, m)?.draining = *draining;
            }
        }
        Record::PlaceTaken { from, to } => return place_taken(g, from, to),
        Record::Topics { revision, topics, streams } => {
            (g.metadata_revision, g.topics) = (*revision, topics.clone());
            g.streams = streams.clone();
        }
        Record::Config { config, revision } => {
            g.config = config.clone();
            g.metadata_revision = g.metadata_revision.max(*revision);
        }
        Record::Offset(o) => {
            g.offsets.insert(o.partition.clone(), o.committed.clone());
            g.metadata_revision = g.metadata_revision.max(o.metadata_revision);
        }
        Record::OffsetsRemoved { topic } => g.offsets.retain(|p, _| p.topic != *topic),
        Record::History(h) => history_added(g, h),
        Record::Quarantined { reason } => g.quarantined = Some(reason.clone()),
        Record::Paused(pause) => g.pause = Some(*pause),
    }
    Ok(())
}

fn epoch_inherited(g: &mut Group, epoch: Epoch) {
    g.inherited_epoch = Some(epoch);
    // A group with HTTP members gets there with its next epoch.
    if g.members_count() == 0 {
        g.epoch = g.epoch.max(epoch);
        g.target_epoch = g.epoch;
        if let Some(classic) = &mut g.classic {
            classic.generation = classic.generation.max(epoch);
        }
    }
}

fn history_added(g: &mut Group, h: &HistoryRecord) {
    g.history.next += 1;
    if let Some(m) = &h.member {
        g.history.named.insert(m.clone(), h.at_ms);
    }
}

fn regex_resolved(
    g: &mut Group,
    regex: &str,
    resolved: Option<&ResolvedRegex>,
) -> Result<(), Violation> {
    if let Some(resolved) = resolved {
        g.regexes.insert(regex.to_string(), resolved.clone());
        return Ok(());
    }
    match g.members_with_regex(regex) {
        0 => g
            .regexes
            .remove(regex)
            .map(|_| ())
            .ok_or_else(|| missing(format!("the regular expression {regex}"))),
        n => Err(broken(format!(
            "the regular expression {regex} was dropped, but {n} members use it"
        ))),
    }
}

fn hold_released(g: &mut Group, p: &Partition, token: FencingToken) -> Result<(), Violation> {
    match g.holds.remove(p) {
        Some(h) if h.token == token => {
            g.owners.remove(p);
            free_removed_keys(g, [p].into_iter());
            Ok(())
        }
        _ => Err(missing(format!("a hold of {p} under token {}", token.0))),
    }
}

fn epoch_raised(g: &mut Group, epoch: Epoch, time_ms: u64) -> Result<(), Violation> {
    if epoch <= g.epoch {
        return Err(Violation::Epochs { what: format!("group epoch {epoch} after {}", g.epoch) });
    }
    g.epoch = epoch;
    g.rebalancing_since = g.rebalancing_since.or(Some(time_ms));
    // The target epoch of an empty group stays equal to its epoch (KAFKA-20442).
    if g.members.is_empty() {
        g.target_epoch = epoch;
        // During a pause the places stay for members that return.
        if g.pause.is_none() {
            g.target.clear();
        }
        g.target_inputs = TargetInputs::default();
        g.rebalancing_since = None;
    } else {
        g.abandoned_at_ms = None;
    }
    Ok(())
}

/// The next target starts without the places of members that have not returned.
fn resumed(g: &mut Group) -> Result<(), Violation> {
    g.pause.take().ok_or_else(|| missing("a pause"))?;
    let members = &g.members;
    g.target.retain(|m, _| members.contains_key(m));
    Ok(())
}

fn place_taken(g: &mut Group, from: &MemberId, to: &MemberId) -> Result<(), Violation> {
    if g.pause.is_none() || g.members.contains_key(from) || g.target.contains_key(to) {
        return Err(broken(format!("{to} cannot take the place of {from}")));
    }
    let place = g.target.remove(from).ok_or_else(|| missing(format!("the place of {from}")))?;
    g.target.insert(to.clone(), place);
    let m = member_mut(g, to)?;
    if m.state == MemberState::Stable {
        m.state = MemberState::UnreleasedPartitions; // its next heartbeat grants the partitions
    }
    Ok(())
}

fn rebalance_completed(g: &mut Group) -> Result<(), Violation> {
    if g.state() != GroupState::Stable {
        return Err(broken(format!("a rebalance was completed in state {:?}", g.state())));
    }
    g.rebalancing_since = None;
    Ok(())
}

fn target_computed(
    g: &mut Group,
    epoch: Epoch,
    assignment: &BTreeMap<MemberId, PartitionSet>,
    inputs: &TargetInputs,
) -> Result<(), Violation> {
    begin_target(g, epoch, assignment, inputs)?;
    // Most members keep their partitions. Reusing the set saves memory.
    let set = |m: &MemberId, partitions: &PartitionSet| {
        g.target.get(m).filter(|old| *old == partitions).unwrap_or(partitions).clone()
    };
    g.target = assignment.iter().map(|(m, ps)| (m.clone(), set(m, ps))).collect();
    Ok(())
}

fn target_changed(g: &mut Group, change: &TargetChanged) -> Result<(), Violation> {
    begin_target(g, change.epoch, &change.toggled, &change.inputs)?;
    for m in &change.dropped {
        g.target.remove(m).ok_or_else(|| missing(format!("the target of {m}")))?;
    }
    for (m, toggled) in &change.toggled {
        let before = g.target.get(m);
        let target = before.map_or_else(|| toggled.clone(), |b| b.symmetric_difference(toggled));
        g.target.insert(m.clone(), target);
    }
    Ok(())
}

/// Applies what a new target changes besides the partitions of its `members`.
fn begin_target(
    g: &mut Group,
    epoch: Epoch,
    members: &BTreeMap<MemberId, PartitionSet>,
    inputs: &TargetInputs,
) -> Result<(), Violation> {
    if epoch > g.epoch || epoch < g.target_epoch {
        return Err(Violation::Epochs {
            what: format!(
                "target epoch {epoch} with {} before and group epoch {}",
                g.target_epoch, g.epoch
            ),
        });
    }
    if let Some(m) = members.keys().find(|m| !g.members.contains_key(*m)) {
        return Err(missing(format!("member {m} of the target")));
    }
    (g.target_epoch, g.target_topics) = (epoch, g.topics.clone());
    g.metadata_revision = g.metadata_revision.max(inputs.metadata_revision);
    g.target_inputs = inputs.clone();
    Ok(())
}

fn offsets_expired(g: &mut Group, partitions: &[Partition]) -> Result<(), Violation> {
    for p in partitions {
        g.offsets.remove(p).ok_or_else(|| missing(format!("an offset of {p}")))?;
    }
    Ok(())
}
