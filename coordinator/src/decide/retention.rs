//! Retention: offsets that nobody uses expire, and then the empty group does (`safety.md` 18).

use super::{removed_keys, topics::classic_subscriptions};
use crate::{
    budget::Budget,
    draft::Draft,
    records::Record,
    types::{classic::ClassicPhase, history_kind::HistoryKind, ids::*, state::*, topics::Metadata},
};

/// The retention time of the group's offsets, ms.
fn keep_ms(group: &GroupId, image: &Metadata) -> u64 {
    image.config_of(group).offsets_retention_minutes * 60_000
}

/// Whether [`expire_offsets`] would change the group at this time of the shard.
pub fn to_sweep(
    group: &GroupId,
    g: &Group,
    image: &Metadata,
    budget: Budget,
    time_ms: u64,
) -> bool {
    let before = time_ms.checked_sub(keep_ms(group, image));
    is_over(g, before)
        || removed_keys::expired_until(g, budget, time_ms).is_some()
        || !expired(g, before).is_empty()
        || offsets_of_deleted_topics(g, image).next().is_some()
}

/// Drops offsets of deleted topics and offsets whose retention has passed, then the group itself if
/// it is empty.
pub fn expire_offsets(draft: &mut Draft, group: &GroupId) {
    drop_offsets_of_deleted_topics(draft);
    removed_keys::expire(draft);
    if draft.image_is_behind() {
        return; // its settings may be older than what was promised
    }
    let keep_ms = keep_ms(group, draft.context.metadata);
    let before = draft.context.time_ms.checked_sub(keep_ms);
    let Some(g) = draft.group() else { return };
    let partitions: Vec<Partition> = expired(g, before).into_iter().cloned().collect();
    if !partitions.is_empty() {
        draft.add_history(
            HistoryKind::OffsetsExpired,
            format!(
                "{} offsets expired {} minutes after their commit",
                partitions.len(),
                keep_ms / 60_000
            ),
            None,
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
            !behind && g.current_topic(image, &p.topic).is_none_or(|t| t.id != o.topic_id)
        })
        .map(|(p, _)| p)
}

/// Offsets whose retention has passed. Offsets of keys, of subscribed topics and of owned
/// partitions are kept.
fn expired(g: &Group, before: Option<u64>) -> Vec<&Partition> {
    let Some(before) = before else { return Vec::new() };
    let is_old =
        |(p, o): &(&Partition, &CommittedOffset)| o.time_ms <= before && !p.topic.is_keys();
    let old: Vec<&Partition> = g.offsets.iter().filter(is_old).map(|(p, _)| p).collect();
    if old.is_empty() {
        return old; // most groups: their subscriptions are not needed
    }
    let subscribed = match g.kind() {
        GroupKind::Consumer | GroupKind::Streams(_) => Some(g.subscribed_topics()),
        // In a classic group, retention starts when the last member leaves at the earliest. While
        // members join, the subscriptions of the next generation are unknown.
        GroupKind::Classic(c) => Some(c)
            .filter(|c| matches!(c.phase, ClassicPhase::Empty | ClassicPhase::Stable))
            .filter(|c| c.empty_since_ms <= before)
            .and_then(classic_subscriptions),
    };
    let Some(subscribed) = subscribed else { return Vec::new() };
    let is_used = |p: &&Partition| g.owners.contains_key(*p) || subscribed.contains(&p.topic);
    old.into_iter().filter(|p| !is_used(p)).collect()
}

/// Whether the group has been empty for its retention time: no members, holds, keys or offsets.
fn is_over(g: &Group, before: Option<u64>) -> bool {
    let empty = g.members_count() == 0
        && g.holds.is_empty()
        && g.keys.is_none()
        && g.removed_keys.is_empty()
        && g.offsets.is_empty()
        && g.quarantined.is_none();
    empty && before.is_some_and(|b| g.changed_at_ms <= b)
}
