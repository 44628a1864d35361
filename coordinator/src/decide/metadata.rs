//! Changed topics and group settings: what a group takes over from the metadata image.

use super::{
    retention::drop_offsets_of_deleted_topics,
    suspension,
    target::{changed_input, used_assignor},
    topics::{current_topics, missing_topics_note},
};
use crate::{
    draft::Draft,
    records::{Reconciled, Record},
    types::{
        history_kind::HistoryKind,
        ids::*,
        state::*,
        topics::{Metadata, TopicMetadata},
    },
};
use std::collections::{BTreeMap, BTreeSet};

/// Whether changed topics raise the group epoch.
#[derive(Clone, Copy)]
pub enum Bump<'a> {
    /// Raises the epoch if one of these topics has changed. The group subscribed to them when the
    /// command began.
    If(&'a BTreeSet<TopicName>),
    /// No: the command has raised it already.
    Done,
}

/// Whether the group's topics and settings are current, also with a new member that subscribes to
/// `topics`. A caller that adds one member can then skip the search through all members.
pub fn metadata_is_current(draft: &Draft, group: &GroupId, topics: &BTreeSet<TopicName>) -> bool {
    let image = draft.context.metadata;
    draft.group().is_some_and(|g| {
        image.topics_made_at <= g.metadata_revision
            && g.config == image.config_of(group)
            && g.topics.iter().all(|(t, f)| g.current_topic(image, t) == Some(f))
            && topics.iter().all(|t| g.current_topic(image, t) == g.topics.get(t))
    })
}

/// Raises the group epoch, and brings settings and topics up to date for the target that follows.
/// `kind`, `cause` and `member` go to the history.
pub fn start_rebalance(
    draft: &mut Draft,
    group: &GroupId,
    kind: HistoryKind,
    cause: String,
    member: Option<&MemberId>,
) {
    draft.bump_epoch(kind, cause, member);
    refresh_metadata(draft, group, Bump::Done);
}

/// Records newer settings of the group and newer metadata of its subscribed topics. Raises the
/// group epoch if an input of the assignor changed.
///
/// Partitions of a topic that was deleted, or deleted and created again, are revoked in the same
/// batch (`safety.md` 13), and the topic's offsets are dropped.
pub fn refresh_metadata(draft: &mut Draft, group: &GroupId, bump: Bump<'_>) {
    let (image, limits) = (draft.context.metadata, draft.context.limits);
    // The group has seen newer metadata than this image. A newer image triggers another refresh
    // (`safety.md` 23).
    if draft.image_is_behind() || (draft.context.metadata_checked && matches!(bump, Bump::If(_))) {
        return;
    }
    match draft.group().map(Group::kind) {
        // The next heartbeat compares the topology with the topics.
        Some(GroupKind::Streams(_)) | None => return,
        Some(GroupKind::Consumer | GroupKind::Classic(_)) => {}
    }
    let settings = refresh_settings(draft, group);
    let topics = refresh_topics(draft, bump);
    if matches!(bump, Bump::If(_))
        && let Some(cause) =
            topics.or(settings).or_else(|| changed_input(draft.group()?, image, limits))
    {
        draft.bump_epoch(HistoryKind::Metadata, cause, None);
    }
}

/// Drops the deleted topics that an empty group still records, because its last member left under
/// a leader with older metadata. An offset for a new topic of the same name would get the old id.
pub fn forget_deleted_topics(draft: &mut Draft) {
    if draft.group().is_some_and(|group| !group.is_streams()) {
        refresh_topics(draft, Bump::If(&BTreeSet::new()));
    }
}

/// Returns the cause of a new target, if the settings contain one.
fn refresh_settings(draft: &mut Draft, group: &GroupId) -> Option<String> {
    let config = draft.context.metadata.config_of(group);
    let g = draft.group().filter(|g| g.config != config)?;
    let (before, after) = (g.config.moves_max, config.moves_max);
    let bump = before != after && used_assignor(g, draft.context.limits).uses_loads();
    let standbys = config.standby_replicas;
    let changes_standbys = g.config.standby_replicas != standbys;
    draft.record_settings(group);
    if config.suspend_after == 0 {
        suspension::end_automatic(draft, "automatic suspension was turned off", |_| true);
    }
    bump.then(|| format!("the limit on moves changed from {before} to {after}")).or_else(|| {
        changes_standbys.then(|| format!("the number of standbys changed to {standbys}"))
    })
}

/// Returns the cause of a new target, if topics changed that the group subscribed to.
fn refresh_topics(draft: &mut Draft, bump: Bump<'_>) -> Option<String> {
    let image = draft.context.metadata;
    let group = draft.group()?;
    let mut topics = current_topics(group, image);
    if topics == group.topics {
        return None;
    }
    let changed = match bump {
        Bump::If(subscribed) => {
            subscribed.iter().any(|t| group.topics.get(t) != group.current_topic(image, t))
        }
        Bump::Done => true,
    };
    let deleted = deleted_topics(group, image);
    if !changed {
        if deleted.is_empty() {
            return None;
        }
        // Only deleted topics are removed now. The other differences count at the next change of a
        // subscribed topic, as with Kafka's hash of the topics.
        topics = group.topics.clone();
        topics.retain(|t, _| !deleted.contains(t));
    }
    let revocations = partitions_to_revoke(group, &deleted, &topics);
    let note = missing_topics_note(image, &deleted);
    draft.add_record(Record::Topics { revision: image.revision, topics, streams: None });
    drop_offsets_of_deleted_topics(draft);
    for (member, revoked) in revocations {
        revoke(draft, member, revoked);
    }
    let cause = "the subscribed topics changed at meta revision";
    changed.then(|| format!("{cause} {}{note}", image.revision))
}

/// The group's topics that no longer exist under their id.
fn deleted_topics(group: &Group, image: &Metadata) -> BTreeSet<TopicName> {
    group
        .topics
        .iter()
        .filter(|(t, f)| group.current_topic(image, t).is_none_or(|n| n.id != f.id))
        .map(|(t, _)| t.clone())
        .collect()
}

/// The partitions of deleted topics that HTTP members have. A Kafka member is asked at its
/// next heartbeat, because its grants contain the topic id.
///
/// The group misses the deletion of a topic that has no subscribers, so a grant can also be older
/// than a topic that returns to `topics`.
fn partitions_to_revoke(
    group: &Group,
    deleted: &BTreeSet<TopicName>,
    topics: &BTreeMap<TopicName, TopicMetadata>,
) -> Vec<(MemberId, Vec<Partition>)> {
    let is_deleted = |(partition, grant): &(&Partition, &Grant)| {
        deleted.contains(&partition.topic)
            || topics.get(&partition.topic).is_some_and(|topic| topic.id != grant.topic_id)
    };
    group
        .members
        .iter()
        .filter(|(_, m)| !m.is_kafka() && m.epoch != STATIC_LEAVE_EPOCH)
        .map(|(id, m)| {
            let revoked = m.assigned.iter().filter(is_deleted);
            (id.clone(), revoked.map(|(partition, _)| partition.clone()).collect::<Vec<_>>())
        })
        .filter(|(_, revoked)| !revoked.is_empty())
        .collect()
}

/// Asks an HTTP member to stop these partitions, under a new assignment revision.
pub fn revoke(draft: &mut Draft, member: MemberId, revoked: Vec<Partition>) {
    let revision = AssignmentRevision(draft.next_token(0));
    let Some(group) = draft.group() else { return };
    let Some(m) = group.members.get(&member) else { return };
    let step = Reconciled {
        // Epoch 0: a static member that returned in this draft.
        epoch: if m.epoch == 0 { group.target_epoch } else { m.epoch },
        previous_epoch: m.previous_epoch,
        state: MemberState::UnrevokedPartitions,
        revision,
        released: Vec::new(),
        revoked,
        granted: Vec::new(),
        standby: None,
        member,
    };
    draft.add_record(Record::Reconciled(Box::new(step)));
}
