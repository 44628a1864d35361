//! Retention: what expires when nobody uses a group (`safety.md` 18).
//!
//! Offsets expire only if the group sets `offsets.retention.minutes`. A group without members, keys
//! and offsets always expires, after that time or its default. Both count from the group's last
//! change, which is never earlier than a commit, or than the departure of the last member.

use super::{removed_keys, topics::classic_subscriptions};
use crate::{
    draft::Draft,
    records::Record,
    types::{
        classic::ClassicPhase, config::Setting, history_kind::HistoryKind, ids::*, state::*,
        topics::Metadata,
    },
};

/// Whether [`expire_offsets`] would change the group at this time of the shard.
pub fn needs_sweep(id: &GroupId, group: &Group, image: &Metadata, time_ms: u64) -> bool {
    removed_keys::expired_until(group, time_ms).is_some()
        || offsets_of_deleted_topics(group, image).next().is_some()
        || is_idle(id, group, image, time_ms)
            && (is_empty(group) || !expiring_offsets(id, group, image).is_empty())
}

/// Drops offsets of deleted topics and offsets whose retention has passed, then the group itself if
/// it is empty.
pub fn expire_offsets(draft: &mut Draft, id: &GroupId) {
    let (image, time_ms) = (draft.context.metadata, draft.context.time_ms);
    drop_offsets_of_deleted_topics(draft);
    removed_keys::expire(draft);
    if draft.image_is_behind() {
        return; // Its settings may be older than those that were acknowledged.
    }
    let Some(group) = draft.group().filter(|group| is_idle(id, group, image, time_ms)) else {
        return;
    };
    let partitions: Vec<Partition> =
        expiring_offsets(id, group, image).into_iter().cloned().collect();
    if !partitions.is_empty() {
        let minutes = image.config_of(id).offsets_retention_minutes;
        let count = partitions.len();
        let cause = format!("{count} offsets expired {minutes} minutes after the last change");
        draft.add_history(HistoryKind::OffsetsExpired, cause, None);
        draft.add_record(Record::OffsetsExpired { partitions });
    }
    if draft.group().is_some_and(is_empty) {
        draft.add_record(Record::Deleted);
    }
}

/// Drops the offsets of topics that were deleted, or deleted and created again.
pub fn drop_offsets_of_deleted_topics(draft: &mut Draft) {
    let Some(group) = draft.group() else { return };
    let partitions: Vec<Partition> =
        offsets_of_deleted_topics(group, draft.context.metadata).cloned().collect();
    if !partitions.is_empty() {
        draft.add_record(Record::OffsetsExpired { partitions });
    }
}

fn offsets_of_deleted_topics<'a>(
    group: &'a Group,
    image: &'a Metadata,
) -> impl Iterator<Item = &'a Partition> {
    let behind = image.revision < group.metadata_revision;
    group
        .offsets
        .iter()
        .filter(move |(p, o)| {
            !behind && group.current_topic(image, &p.topic).is_none_or(|t| t.id != o.topic_id)
        })
        .map(|(p, _)| p)
}

/// Whether the group has not changed for its retention time.
fn is_idle(id: &GroupId, group: &Group, image: &Metadata, time_ms: u64) -> bool {
    group.changed_at_ms + image.config_of(id).offsets_retention_minutes * 60_000 <= time_ms
}

/// The offsets that expire once the group is idle. Offsets of keys, of subscribed topics and of
/// owned partitions are kept.
fn expiring_offsets<'a>(id: &GroupId, group: &'a Group, image: &Metadata) -> Vec<&'a Partition> {
    if !image.sets(id, Setting::OffsetsRetention) {
        return Vec::new();
    }
    let subscribed = match group.kind() {
        GroupKind::Consumer | GroupKind::Streams(_) => Some(group.subscribed_topics()),
        // While members join, the subscriptions of the next generation are unknown.
        GroupKind::Classic(classic) => Some(classic)
            .filter(|classic| matches!(classic.phase, ClassicPhase::Empty | ClassicPhase::Stable))
            .and_then(classic_subscriptions),
    };
    let Some(subscribed) = subscribed else { return Vec::new() };
    let is_used = |p: &&Partition| {
        p.topic.is_keys() || group.owners.contains_key(*p) || subscribed.contains(&p.topic)
    };
    group.offsets.keys().filter(|p| !is_used(p)).collect()
}

/// Whether the group has no members, holds, keys or offsets.
fn is_empty(group: &Group) -> bool {
    group.members_count() == 0
        && group.holds.is_empty()
        && group.keys.is_none()
        && group.removed_keys.is_empty()
        && group.offsets.is_empty()
        && group.quarantined.is_none()
}
