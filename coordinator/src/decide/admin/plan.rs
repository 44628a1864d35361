//! Plans: runs the assignor on a changed copy of a group. Read-only.

use super::drain::select_members;
use crate::{
    assign::{
        Targets, final_target,
        load::Measurements,
        tasks::{ASSIGNOR, next_tasks},
    },
    command::*,
    decide::topics::current_topics,
    footprint,
    types::{
        history::MOVED_MAX,
        ids::*,
        state::{Group, GroupKind},
        streams::StreamsGroup,
        topics::{Metadata, PARTITIONS_MAX, TopicMetadata},
    },
};
use std::collections::BTreeMap;

/// Compares the current owners with the target that the group would get after the changes.
pub fn plan(
    group: &GroupId,
    stored_group: &Group,
    default_assignor: &str,
    image: &Metadata,
    changes: &PlanChanges,
    partitions_max: u64,
    load: &Measurements,
) -> Result<PlanView, GroupError> {
    let application = match stored_group.kind() {
        GroupKind::Consumer => None,
        GroupKind::Streams(s) => Some(s),
        GroupKind::Classic(_) => {
            let consequence = "the next assignment cannot be known".into();
            return Err(GroupError::ClassicGroup { group: group.clone(), consequence });
        }
    };
    if stored_group.members.is_empty() {
        return Err(GroupError::EmptyGroup { group: group.clone() });
    }
    if image.revision < stored_group.metadata_revision {
        return Err(GroupError::Loading {
            have: image.revision,
            need: stored_group.metadata_revision,
        });
    }
    let check_size = |topics: &BTreeMap<TopicName, TopicMetadata>| {
        let max = partitions_max.max(footprint::partitions(stored_group));
        let fits = topics.values().map(|t| t.partitions as u64).sum::<u64>() <= max;
        let limit = "partitions of a plan".into();
        if fits { Ok(()) } else { Err(GroupError::LimitReached { limit, max }) }
    };
    if let Some(s) = application {
        check_size(&stored_group.topics)?;
        return plan_tasks(stored_group, s, changes);
    }
    let topics = planned_topics(stored_group, image, changes)?;
    check_size(&topics)?;
    let mut planned = without_members(stored_group, changes)?;
    let subscribed = planned.subscribed_topics();
    planned.topics = topics.clone();
    planned.topics.retain(|t, _| subscribed.contains(t));
    planned.config = image.config_of(group);
    let assignor =
        changes.assignor.as_deref().unwrap_or_else(|| planned.assignor(default_assignor));
    let (target, inputs, explanation) = if planned.members.is_empty() {
        Default::default()
    } else {
        final_target(assignor, &planned, image, load)
            .map_err(|reason| GroupError::Unavailable { reason })?
    };
    let (moves, members) = compare(stored_group, &target, stored_group.partitions_in(&topics));
    Ok(PlanView {
        assignor: assignor.into(),
        partitions: topics.values().map(|t| t.partitions as u64).sum(),
        moves,
        members,
        moves_left: inputs.moves_left,
        by_load: explanation.moves.into_iter().take(MOVED_MAX).chain(explanation.unpaid).collect(),
    })
}

/// The plan for a Kafka Streams application. Its assignor and its topics cannot change.
fn plan_tasks(
    group: &Group,
    streams: &StreamsGroup,
    changes: &PlanChanges,
) -> Result<PlanView, GroupError> {
    for (field, is_set) in
        [("partitions", !changes.partitions.is_empty()), ("assignor", changes.assignor.is_some())]
    {
        if is_set {
            let detail = "it cannot be planned for a Kafka Streams application".into();
            return Err(GroupError::Invalid { field: field.into(), detail });
        }
    }
    let planned = without_members(group, changes)?;
    let target = match planned.members.is_empty() {
        true => Targets::new(),
        false => next_tasks(&planned, streams, None)
            .into_iter()
            .map(|(id, (active, _))| (id, active.into_iter().collect()))
            .collect(),
    };
    let (moves, members) = compare(group, &target, group.partitions_in(&group.topics));
    Ok(PlanView {
        assignor: ASSIGNOR.into(),
        partitions: group.topics.values().map(|t| t.partitions as u64).sum(),
        moves,
        members,
        moves_left: false,
        by_load: Vec::new(),
    })
}

/// Compares the owners of these partitions with a target.
fn compare(
    group: &Group,
    target: &Targets,
    partitions: impl Iterator<Item = Partition>,
) -> (Vec<Moved>, Vec<PlannedMember>) {
    let mut next: BTreeMap<&Partition, &MemberId> =
        target.iter().flat_map(|(m, set)| set.iter().map(move |p| (p, m))).collect();
    let mut counts: BTreeMap<&MemberId, (u64, u64)> =
        group.members.keys().map(|m| (m, (0, 0))).collect();
    let mut moves = Vec::new();
    for partition in partitions {
        let (from, to) = (group.owners.get(&partition).map(|o| &o.member), next.remove(&partition));
        if let Some((before, _)) = from.and_then(|m| counts.get_mut(m)) {
            *before += 1;
        }
        if let Some((_, after)) = to.and_then(|m| counts.get_mut(m)) {
            *after += 1;
        }
        if from != to {
            moves.push(Moved::new(group, &partition, from, to));
        }
    }
    let members = counts
        .into_iter()
        .map(|(m, (before, after))| PlannedMember { member: m.clone(), before, after })
        .collect();
    (moves, members)
}

/// The subscribed topics with the planned numbers of partitions. A topic that does not exist yet
/// can be planned too.
fn planned_topics(
    group: &Group,
    image: &Metadata,
    changes: &PlanChanges,
) -> Result<BTreeMap<TopicName, TopicMetadata>, GroupError> {
    let subscribed = group.subscribed_topics();
    let mut topics = current_topics(group, image);
    for (topic, partitions) in &changes.partitions {
        let invalid = |detail: String| GroupError::Invalid { field: "partitions".into(), detail };
        if topic.is_keys() {
            return Err(invalid("the number of keys cannot be planned".into()));
        }
        if !subscribed.contains(topic) {
            return Err(invalid(format!("no member of the group subscribes to topic {topic}")));
        }
        let planned = topics.entry(topic.clone()).or_insert(TopicMetadata { id: 0, partitions: 1 });
        if !(planned.partitions..=PARTITIONS_MAX).contains(partitions) {
            return Err(invalid(format!(
                "topic {topic} can have {} to {PARTITIONS_MAX} partitions, not {partitions}",
                planned.partitions
            )));
        }
        planned.partitions = *partitions;
    }
    Ok(topics)
}

/// A copy of the group without the members that are gone.
fn without_members(group: &Group, changes: &PlanChanges) -> Result<Group, GroupError> {
    let gone = select_members(group, &changes.without, ("without_racks", &changes.without_racks))?;
    let mut planned = group.clone();
    for id in &gone {
        planned.members.remove(id);
        planned.target.remove(id);
    }
    planned.regex_subscribers.clear();
    for regex in planned.members.values().filter_map(|m| m.regex.as_ref()) {
        *planned.regex_subscribers.entry(regex.clone()).or_default() += 1;
    }
    let Group { regexes, regex_subscribers, .. } = &mut planned;
    regexes.retain(|r, _| regex_subscribers.contains_key(r));
    Ok(planned)
}
