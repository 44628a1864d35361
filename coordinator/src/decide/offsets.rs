//! Committed offsets: commits, reads, deletion and retention.
//!
//! A member's commit is fenced by the token of each partition. An administrator's commit needs an
//! empty group (`safety.md` 17).

mod kafka;

pub use kafka::{kafka_commit, kafka_fetch};

use super::{errors::*, subscription::*};
use crate::{
    command::*,
    draft::Draft,
    records::*,
    types::{classic::ClassicPhase, config::Limits, ids::*, state::*, topics::Metadata},
};

const METADATA_MAX: usize = 4_096;

/// A commit by an HTTP member or an administrator.
pub fn commit(draft: &mut Draft, group: &GroupId, c: &Commit) -> Result<Response, GroupError> {
    let Some(member) = &c.member else {
        if draft.group().is_some() {
            group_with_offsets(draft, group)?;
        }
        let create = |draft: &mut Draft| {
            if draft.group().is_none() {
                draft.add_record(Record::Created);
            }
        };
        return commit_by_administrator(draft, &c.offsets, create);
    };
    let g = group_with_offsets(draft, group)?;
    let (accepted, results) =
        accept(&c.offsets, |o| check_member_commit(g, member, o).map(|()| o.token));
    put_offsets(draft, &accepted, member.commit_seq);
    Ok(Response::Committed(results))
}

/// Returns the group if Baton stores its offsets. If the upstream stored some too, a member could
/// resume at an outdated offset.
fn group_with_offsets<'a>(draft: &'a Draft, group: &GroupId) -> Result<&'a Group, GroupError> {
    let g = require_group(draft, group)?;
    let is_external = g.has_kafka_members() || g.classic.is_some();
    refuse_if(
        draft.context.limits.external_offsets && is_external,
        "Kafka clients use it, so its offsets are in the Kafka cluster: use a Kafka client for them",
    )?;
    Ok(g)
}

/// Refuses the first Kafka member of a group whose offsets are here, for the same reason.
pub fn check_kafka_join(limits: &Limits, g: &Group) -> Result<(), GroupError> {
    refuse_if(
        limits.external_offsets && !g.offsets.is_empty() && !g.has_kafka_members(),
        "its offsets are in Baton, where Kafka clients do not see them: delete them first",
    )
}

fn refuse_if(is_refused: bool, detail: &str) -> Result<(), GroupError> {
    let error = || GroupError::Invalid { field: "group".into(), detail: detail.into() };
    if is_refused { Err(error()) } else { Ok(()) }
}

/// `create` creates the group, or prepares an existing one, before the first offset is recorded.
fn commit_by_administrator(
    draft: &mut Draft,
    offsets: &[CommitOffset],
    create: impl FnOnce(&mut Draft),
) -> Result<Response, GroupError> {
    match draft.group() {
        // Older metadata cannot tell whether the topic exists (`safety.md` 23).
        Some(g) if draft.image_is_behind() => return Err(loading(draft, g)),
        Some(g) if g.members_count() > 0 => return Err(non_empty(draft, g)),
        Some(g) if !g.holds.is_empty() => return Err(draining(draft, g)),
        Some(_) | None => {}
    }
    Ok(Response::Committed(put_without_token(draft, offsets, create)))
}

/// The result for each offset of a commit, in the order of the request.
type CommitResults = Vec<(Partition, Result<(), CommitError>)>;

/// Checks each offset. Returns the accepted ones under the token that `check` returns, and the
/// result for each.
fn accept(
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
/// does. `create` is that of [`put_without_token`].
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
fn put_offsets(draft: &mut Draft, offsets: &[CommitOffset], seq: u64) {
    let Some(g) = draft.group() else { return };
    let (committed_at_ms, time_ms, exists) =
        (draft.context.wall_us / 1000, draft.context.time_ms, g.metadata_revision);
    let ids: Vec<(u128, u64)> = offsets
        .iter()
        .map(|o| topic_id(draft, g, &o.partition.topic).unwrap_or((0, exists)))
        .collect();
    for (o, (topic_id, metadata_revision)) in offsets.iter().zip(ids) {
        let committed = CommittedOffset {
            offset: o.offset,
            metadata: o.metadata.clone(),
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

fn check_offset(o: &CommitOffset) -> Result<(), CommitError> {
    if o.offset < 0 {
        return Err(CommitError::InvalidOffset);
    }
    if o.metadata.len() > METADATA_MAX {
        return Err(CommitError::MetadataTooLarge);
    }
    Ok(())
}

fn partition_exists(draft: &Draft, p: &Partition) -> bool {
    let topic = draft.context.metadata.topics.get(&p.topic);
    topic.is_some_and(|t| (0..t.partitions).contains(&p.partition))
}

/// A member may commit for a partition only under the token by which it owns the partition.
fn check_member_commit(
    g: &Group,
    member: &CommitMember,
    o: &CommitOffset,
) -> Result<(), CommitError> {
    check_offset(o)?;
    match g.owners.get(&o.partition) {
        Some(x)
            if x.member == member.member
                && x.incarnation == member.incarnation
                && x.token == o.token =>
        {
            // The topic was deleted. A new topic of the same name must not inherit the offset.
            let granted = g.members.get(&x.member).and_then(|m| {
                m.assigned.get(&o.partition).or(m.pending.get(&o.partition).map(|p| &p.grant))
            });
            if granted.is_some_and(|x| {
                g.topics.get(&o.partition.topic).is_none_or(|t| t.id != x.topic_id)
            }) {
                return Err(CommitError::UnknownPartition);
            }
        }
        Some(_) => return Err(CommitError::StaleToken),
        None if g
            .topics
            .get(&o.partition.topic)
            .is_none_or(|t| o.partition.partition >= t.partitions) =>
        {
            return Err(CommitError::UnknownPartition);
        }
        None => return Err(CommitError::StaleToken),
    }
    match g.offsets.get(&o.partition) {
        Some(have) if have.token == o.token && have.seq > member.commit_seq => {
            Err(CommitError::StaleCommit)
        }
        _ => Ok(()),
    }
}

fn offset_view(p: &Partition, o: &CommittedOffset) -> OffsetView {
    OffsetView {
        partition: p.clone(),
        offset: o.offset,
        metadata: o.metadata.clone(),
        leader_epoch: o.leader_epoch,
        committed_at_ms: o.committed_at_ms,
    }
}

pub fn fetch(
    draft: &mut Draft,
    group: &GroupId,
    topic: Option<&TopicName>,
    partition: Option<i32>,
) -> Result<Response, GroupError> {
    let g = group_with_offsets(draft, group)?;
    let wanted = g.offsets.iter().filter(|(p, _)| {
        topic.is_none_or(|t| p.topic == *t) && partition.is_none_or(|n| p.partition == n)
    });
    Ok(Response::Offsets(wanted.map(|(p, o)| offset_view(p, o)).collect()))
}

pub fn delete(
    draft: &mut Draft,
    group: &GroupId,
    topic: &TopicName,
) -> Result<Response, GroupError> {
    let g = require_group(draft, group)?;
    // Members of another protocol type have no subscriptions. They may use any topic.
    if g.classic.as_deref().is_some_and(|c| !c.members.is_empty() && !has_consumers(c)) {
        return Err(non_empty(draft, g));
    }
    let subscribers: Vec<(&MemberId, u64)> = match &g.classic {
        Some(c) if classic_subscriptions(c).is_none_or(|topics| topics.contains(topic)) => {
            c.members.iter().map(|(id, m)| (id, m.session_timeout_ms)).collect()
        }
        Some(_) => Vec::new(),
        None => {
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
fn topic_id(draft: &Draft, g: &Group, topic: &TopicName) -> Option<(u128, u64)> {
    let recorded = g.topics.get(topic).map(|t| (t.id, g.metadata_revision));
    recorded.or_else(|| {
        draft.context.metadata.topics.get(topic).map(|t| (t.id, draft.context.metadata.revision))
    })
}

/// The retention time of the group's offsets, ms.
fn keep_ms(group: &GroupId, image: &Metadata) -> u64 {
    image.config_of(group).offsets_retention_minutes * 60_000
}

/// Whether [`expire_offsets`] would change the group at this time of the shard.
pub fn to_sweep(group: &GroupId, g: &Group, image: &Metadata, time_ms: u64) -> bool {
    let before = time_ms.checked_sub(keep_ms(group, image));
    is_over(g, before)
        || !expired(g, before).is_empty()
        || offsets_of_deleted_topics(g, image).next().is_some()
}

/// Drops offsets of deleted topics and offsets whose retention has passed, then the group itself if
/// it is empty.
pub fn expire_offsets(draft: &mut Draft, group: &GroupId) {
    drop_offsets_of_deleted_topics(draft);
    if draft.image_is_behind() {
        return; // its settings may be older than what was promised
    }
    let keep_ms = keep_ms(group, draft.context.metadata);
    let before = draft.context.time_ms.checked_sub(keep_ms);
    let Some(g) = draft.group() else { return };
    let partitions: Vec<Partition> = expired(g, before).into_iter().cloned().collect();
    if !partitions.is_empty() {
        draft.add_history(
            "offsets-expired",
            format!(
                "{} offsets expired {} minutes after their commit",
                partitions.len(),
                keep_ms / 60_000
            ),
            None,
            Vec::new(),
        );
        draft.add_record(Record::OffsetsExpired { partitions });
    }
    if draft.group().is_some_and(|g| is_over(g, before)) {
        draft.add_record(Record::Deleted);
    }
}

/// Drops the offsets of topics that were deleted, or deleted and created again.
pub fn drop_offsets_of_deleted_topics(draft: &mut Draft) {
    let Some(g) = draft.group() else { return };
    let partitions: Vec<Partition> =
        offsets_of_deleted_topics(g, draft.context.metadata).cloned().collect();
    if !partitions.is_empty() {
        draft.add_record(Record::OffsetsExpired { partitions });
    }
}

fn offsets_of_deleted_topics<'a>(
    g: &'a Group,
    image: &'a Metadata,
) -> impl Iterator<Item = &'a Partition> {
    let behind = image.revision < g.metadata_revision;
    g.offsets
        .iter()
        .filter(move |(p, o)| {
            !behind && image.topics.get(&p.topic).is_none_or(|t| t.id != o.topic_id)
        })
        .map(|(p, _)| p)
}

/// Offsets whose retention has passed. Offsets of subscribed topics and of owned partitions are
/// kept.
fn expired(g: &Group, before: Option<u64>) -> Vec<&Partition> {
    let Some(before) = before else { return Vec::new() };
    let is_old = |(_, o): &(&Partition, &CommittedOffset)| o.time_ms <= before;
    let old: Vec<&Partition> = g.offsets.iter().filter(is_old).map(|(p, _)| p).collect();
    if old.is_empty() {
        return old; // most groups: their subscriptions are not needed
    }
    let subscribed = match g.classic.as_deref() {
        None => Some(g.subscribed_topics()),
        // In a classic group, retention starts when the last member leaves at the earliest. While
        // members join, the subscriptions of the next generation are unknown.
        Some(c) => Some(c)
            .filter(|c| matches!(c.phase, ClassicPhase::Empty | ClassicPhase::Stable))
            .filter(|c| c.empty_since_ms <= before)
            .and_then(classic_subscriptions),
    };
    let Some(subscribed) = subscribed else { return Vec::new() };
    let is_used = |p: &&Partition| g.owners.contains_key(*p) || subscribed.contains(&p.topic);
    old.into_iter().filter(|p| !is_used(p)).collect()
}

/// Whether the group has been empty for its retention time: no members, holds or offsets.
fn is_over(g: &Group, before: Option<u64>) -> bool {
    let empty = g.members_count() == 0
        && g.holds.is_empty()
        && g.offsets.is_empty()
        && g.quarantined.is_none();
    empty && before.is_some_and(|b| g.changed_at_ms <= b)
}
