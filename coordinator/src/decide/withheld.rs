//! Partitions that a target leaves out, because the state budget has no room for them.
//!
//! A topic can grow, or begin to match a regular expression, without a request that could be
//! refused. Keys count in full only while they are assigned, so other groups can take the room of
//! an idle group. The group then keeps the partitions that it has and gets none of the new ones.
//!
//! No record marks such a target. Every node, and so every new leader, recognizes it by the
//! partitions that it lacks.

use crate::{
    budget::GROUP_PARTITIONS_MAX,
    command::Withheld,
    draft::{Draft, Effect},
    footprint,
    timer::Timer,
    types::{history_kind::HistoryKind, ids::*, state::Group},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// How often the leader checks whether withheld partitions fit. The check writes no record.
pub const ROOM_CHECK_MS: Millis = 2_000;

fn has_room(draft: &Draft, group: &Group) -> bool {
    draft.context.room.fits_partitions(group, footprint::subscribed_partitions(group))
}

/// The drafted group as its assignor must see it.
pub fn group_to_assign(draft: &Draft) -> Option<Arc<Group>> {
    let mut g = draft.share()?;
    if has_room(draft, &g) {
        return Some(g);
    }
    let targeted = count_by_topic(g.target.values().flatten());
    let owned = count_by_topic(g.owners.keys());
    Arc::make_mut(&mut g).topics.retain(|name, topic| {
        let kept = targeted.get(name).max(owned.get(name)).copied().unwrap_or(0);
        topic.partitions = topic.partitions.min(kept);
        kept > 0
    });
    Some(g)
}

fn count_by_topic<'a>(partitions: impl Iterator<Item = &'a Partition>) -> BTreeMap<TopicName, i32> {
    let mut counts = BTreeMap::new();
    partitions.for_each(|p| *counts.entry(p.topic.clone()).or_default() += 1);
    counts
}

/// What the group's target leaves out. None if it is complete, or if a new target is due.
pub fn find_withheld(group: &Group) -> Option<Withheld> {
    if group.is_classic() || group.members.is_empty() || group.epoch != group.target_epoch {
        return None;
    }
    let subscribed = footprint::subscribed_partitions(group);
    let targeted: usize = group.target.values().map(|set| set.len()).sum();
    let covered = targeted as u64 + group.target_inputs.unplaced + group.target_inputs.unserved;
    if covered >= subscribed || is_converting(group) {
        return None;
    }
    let topics = topics_to_assign(group);
    let wanted: u64 = topics.iter().map(|name| group.topics[*name].partitions as u64).sum();
    (wanted > covered).then(|| Withheld {
        partitions: wanted - covered,
        are_keys: topics.iter().all(|name| name.is_keys()),
        group_max: (subscribed > GROUP_PARTITIONS_MAX).then_some(GROUP_PARTITIONS_MAX),
    })
}

/// Whether the target may still be the classic group's assignment, which can be incomplete. The
/// conversion checks it once the regular expressions are resolved.
fn is_converting(group: &Group) -> bool {
    group.regex_subscribers.keys().any(|regex| !group.regexes.contains_key(regex))
        && group.members.values().any(|m| m.is_classic())
}

/// The topics that a complete target covers: those with a subscriber that stays.
fn topics_to_assign(group: &Group) -> BTreeSet<&TopicName> {
    if group.is_streams() {
        return group.topics.keys().collect();
    }
    let mut subscribed = BTreeSet::new();
    let mut previous = None;
    for m in group.members.values().filter(|m| m.stays()) {
        // Consecutive members usually share their subscription.
        let subscription = Some((&m.subscribed, &m.regex));
        if previous != subscription {
            subscribed.extend(group.subscription_of(m));
            previous = subscription;
        }
    }
    group.topics.keys().filter(|name| subscribed.contains(*name)).collect()
}

/// Explains in the history why the target that was just recorded lacks partitions.
pub fn explain_withheld(draft: &mut Draft) {
    if let Some(withheld) = draft.group().and_then(find_withheld) {
        draft.add_history(HistoryKind::Withheld, withheld.to_string(), None);
    }
}

/// Raises the group epoch if the withheld partitions fit now, and otherwise checks again later.
/// Returns whether a new target is due. After a pause, the batch that ends it restarts the timer.
pub fn rebalance_if_room(draft: &mut Draft) -> bool {
    let Some(group) = draft.group().filter(|g| g.pause.is_none() && find_withheld(g).is_some())
    else {
        return false;
    };
    if !has_room(draft, group) {
        draft.effects.push(Effect::Arm(Timer::CheckRoom, ROOM_CHECK_MS));
        return false;
    }
    let cause = "the state budget has room for the withheld partitions".into();
    draft.bump_epoch(HistoryKind::Rebalance, cause, None);
    true
}
