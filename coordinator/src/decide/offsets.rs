//! Committed offsets: how they are stored, read and deleted, and commits by administrators, which
//! need an empty group or a suspended key (`safety.md` 17). Each protocol checks the commits
//! of its own members.

use super::{errors::*, metadata::forget_deleted_topics, topics::*};
use crate::{
    command::*,
    draft::Draft,
    records::*,
    types::{config::Limits, ids::*, state::*},
};

pub const METADATA_MAX: usize = 4_096;

/// A commit by an administrator. It creates the group if necessary.
pub fn commit_by_administrator(
    draft: &mut Draft,
    group: &GroupId,
    offsets: &[CommitOffset],
) -> Result<Response, GroupError> {
    if draft.group().is_some() {
        group_with_offsets(draft, group)?;
    }
    commit_to_empty_group(draft, offsets, |draft| {
        if draft.group().is_none() {
            draft.add_record(Record::Created);
        }
    })
}

pub fn has_external_offsets(limits: &Limits, group: &Group) -> bool {
    limits.external_offsets && (group.has_kafka_members() || group.is_classic())
}

/// Returns the group if Baton stores its offsets. If the upstream stored some too, a member could
/// resume at an outdated offset.
pub fn group_with_offsets<'a>(draft: &'a Draft, group: &GroupId) -> Result<&'a Group, GroupError> {
    let g = require_group(draft, group)?;
    refuse_if(
        has_external_offsets(draft.context.limits, g),
        "Kafka clients use it, so its offsets are in the Kafka cluster: use a Kafka client for them",
    )?;
    Ok(g)
}

/// Refuses the first Kafka member of a group whose offsets Baton stores, because the upstream would
/// store that member's offsets. A group with keys has only HTTP members.
pub fn check_kafka_join(limits: &Limits, group: &Group) -> Result<(), GroupError> {
    refuse_if(
        group.keys.is_some(),
        "it has keys, which Kafka clients cannot have: use another group",
    )?;
    refuse_if(
        limits.external_offsets && !group.offsets.is_empty() && !group.has_kafka_members(),
        "its offsets are in Baton, where Kafka clients do not see them: delete them first",
    )
}

fn refuse_if(is_refused: bool, detail: &str) -> Result<(), GroupError> {
    if is_refused { invalid("group", detail) } else { Ok(()) }
}

/// `create` creates the group, or prepares an existing one, before the first offset is recorded.
pub fn commit_to_empty_group(
    draft: &mut Draft,
    offsets: &[CommitOffset],
    create: impl FnOnce(&mut Draft),
) -> Result<Response, GroupError> {
    // Older metadata cannot tell whether the topic exists.
    require_current_metadata(draft)?;
    if offsets.is_empty() || !offsets.iter().all(|o| is_parked(draft, &o.partition)) {
        require_empty(draft)?;
        forget_deleted_topics(draft);
    }
    Ok(Response::Committed(put_without_token(draft, offsets, create)))
}

/// Whether the key is suspended, and its last owner has stopped.
pub fn is_parked(draft: &Draft, partition: &Partition) -> bool {
    draft
        .group()
        .is_some_and(|g| g.suspension(partition).is_some() && !g.owners.contains_key(partition))
}

pub fn require_empty(draft: &Draft) -> Result<(), GroupError> {
    match draft.group() {
        Some(g) if g.members_count() > 0 => Err(non_empty(draft, g)),
        Some(g) if !g.holds.is_empty() => Err(draining(draft, g)),
        Some(_) | None => Ok(()),
    }
}

/// The result for each offset of a commit, in the order of the request.
pub type CommitResults = Vec<(Partition, Result<(), CommitError>)>;

/// Checks each offset. Returns the accepted ones under the token that `check` returns, and the
/// result for each.
pub fn accept(
    offsets: &[CommitOffset],
    check: impl Fn(&CommitOffset) -> Result<FencingToken, CommitError>,
) -> (Vec<CommitOffset>, CommitResults) {
    let (mut accepted, mut results) = (Vec::new(), Vec::new());
    for o in offsets {
        let checked = check(o);
        if let Ok(token) = checked {
            accepted.push(CommitOffset { token, ..o.clone() });
        }
        results.push((o.partition.clone(), checked.map(|_| ())));
    }
    (accepted, results)
}

/// Decides a commit of a Kafka client without tokens. The caller has checked the sender, as Kafka
/// does. `create` is passed on to [`put_without_token`].
pub fn commit_without_token(
    draft: &mut Draft,
    offsets: &[CommitOffset],
    create: impl FnOnce(&mut Draft),
) -> CommitResults {
    if draft.context.limits.external_offsets {
        return offsets.iter().map(|o| (o.partition.clone(), Ok(()))).collect();
    }
    put_without_token(draft, offsets, create)
}

/// `create` creates the group if it does not exist. Without an accepted offset it is not called.
fn put_without_token(
    draft: &mut Draft,
    offsets: &[CommitOffset],
    create: impl FnOnce(&mut Draft),
) -> CommitResults {
    let (accepted, results) = accept(offsets, |o| {
        check_offset(o)?;
        if partition_exists(draft, &o.partition) {
            Ok(FencingToken(0))
        } else {
            Err(CommitError::UnknownPartition)
        }
    });
    if !accepted.is_empty() {
        create(draft);
        put_offsets(draft, &accepted, 0);
    }
    results
}

/// Records accepted offsets, each under its token.
pub fn put_offsets(draft: &mut Draft, offsets: &[CommitOffset], seq: u64) {
    let Some(group) = draft.group() else { return };
    let (committed_at_ms, time_ms, exists) =
        (draft.context.wall_us / 1000, draft.context.time_ms, group.metadata_revision);
    let ids: Vec<(u128, u64)> = offsets
        .iter()
        .map(|o| topic_id(draft, group, &o.partition.topic).unwrap_or((0, exists)))
        .collect();
    for (o, (topic_id, metadata_revision)) in offsets.iter().zip(ids) {
        let committed = CommittedOffset {
            offset: o.offset,
            metadata: o.metadata.as_str().into(),
            leader_epoch: o.leader_epoch,
            committed_at_ms,
            time_ms,
            topic_id,
            token: o.token,
            seq,
        };
        draft.add_record(Record::Offset(Box::new(OffsetCommitted {
            partition: o.partition.clone(),
            committed,
            metadata_revision,
        })));
    }
}

pub fn check_offset(offset: &CommitOffset) -> Result<(), CommitError> {
    if offset.offset < 0 {
        return Err(CommitError::InvalidOffset);
    }
    if offset.metadata.len() > METADATA_MAX {
        return Err(CommitError::MetadataTooLarge);
    }
    Ok(())
}

fn partition_exists(draft: &Draft, partition: &Partition) -> bool {
    if partition.topic.is_keys() {
        return draft.group().is_some_and(|g| g.has_partition(partition));
    }
    let topic = draft.context.metadata.topics.get(&partition.topic);
    topic.is_some_and(|t| (0..t.partitions).contains(&partition.partition))
}

pub fn offset_view(group: &Group, partition: &Partition, offset: &CommittedOffset) -> OffsetView {
    OffsetView {
        partition: partition.clone(),
        offset: offset.offset,
        metadata: offset.metadata.clone(),
        leader_epoch: offset.leader_epoch,
        committed_at_ms: offset.committed_at_ms,
        key: group.key_of(partition).cloned(),
    }
}

pub fn fetch(
    draft: &mut Draft,
    group: &GroupId,
    topic: Option<&TopicName>,
    partition: Option<i32>,
) -> Result<Response, GroupError> {
    Ok(list(group_with_offsets(draft, group)?, topic, partition))
}

/// The offsets of a group, of one topic or of one partition. Reads only those that it returns.
pub fn list(group: &Group, topic: Option<&TopicName>, partition: Option<i32>) -> Response {
    let is_wanted = |(p, _): &(&Partition, _)| partition.is_none_or(|n| p.partition == n);
    let view = |(p, o)| offset_view(group, p, o);
    let Some(topic) = topic else {
        return Response::Offsets(group.offsets.iter().filter(is_wanted).map(view).collect());
    };
    let first = Partition::new(topic.clone(), partition.unwrap_or(i32::MIN));
    let wanted =
        group.offsets.iter_from(&first).take_while(|x| x.0.topic == *topic && is_wanted(x));
    Response::Offsets(wanted.map(view).collect())
}

pub fn delete(
    draft: &mut Draft,
    group: &GroupId,
    topic: &TopicName,
) -> Result<Response, GroupError> {
    let g = require_group(draft, group)?;
    let subscribers: Vec<(&MemberId, u64)> = match g.kind() {
        // Members of another protocol type have no subscriptions. They may use any topic.
        GroupKind::Classic(c) if !c.members.is_empty() && !has_consumers(c) => {
            return Err(non_empty(draft, g));
        }
        GroupKind::Classic(c) if classic_subscriptions(c).is_none_or(|all| all.contains(topic)) => {
            g.session_timeouts().collect()
        }
        GroupKind::Classic(_) => Vec::new(),
        GroupKind::Consumer | GroupKind::Streams(_) => {
            let subscribed = g.members.iter().filter(|(_, m)| g.subscribes(m, topic));
            subscribed.map(|(id, m)| (id, m.session_enforced_ms)).collect()
        }
    };
    let blockers = blockers(draft, subscribers.into_iter());
    if blockers.count > 0 {
        return Err(GroupError::SubscribedToTopic { topic: topic.clone(), blockers });
    }
    let count = g.offsets.keys().filter(|p| p.topic == *topic).count() as u64;
    if count > 0 {
        draft.add_record(Record::OffsetsRemoved { topic: topic.clone() });
    }
    Ok(Response::OffsetsDeleted { count })
}

/// The id of a topic and the metadata revision that it comes from. The recorded metadata of the
/// group takes precedence over the image.
pub fn topic_id(draft: &Draft, group: &Group, topic: &TopicName) -> Option<(u128, u64)> {
    let image = draft.context.metadata;
    let recorded = group.topics.get(topic).map(|t| (t.id, group.metadata_revision));
    recorded.or_else(|| image.topics.get(topic).map(|t| (t.id, image.revision)))
}
