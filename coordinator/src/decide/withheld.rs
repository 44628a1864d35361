//! Partitions that a target leaves out, because the state budget has no room for them.
//!
//! A topic can grow, or begin to match a regular expression, without a request that could be
//! refused. The group then keeps the partitions that it has and gets none of the new ones.

use crate::{
    budget::GROUP_PARTITIONS_MAX,
    draft::Draft,
    footprint,
    types::{history_kind::HistoryKind, ids::*, state::Group},
};
use std::{collections::BTreeMap, sync::Arc};

fn has_room(draft: &Draft, g: &Group) -> bool {
    draft.context.room.fits_partitions(g, footprint::subscribed_partitions(g))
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

/// Explains in the history why the target that was just recorded lacks partitions.
pub fn explain_withheld(draft: &mut Draft) {
    let Some(g) = draft.group().filter(|g| !has_room(draft, g)) else { return };
    let subscribed = footprint::subscribed_partitions(g);
    let missing = subscribed - footprint::partitions(g);
    let cause = if subscribed > GROUP_PARTITIONS_MAX {
        format!("a group can have {GROUP_PARTITIONS_MAX}. Subscribe to fewer topics")
    } else {
        "the state budget has no room for them. Give the nodes more memory, then run `baton group \
         rebalance`"
            .into()
    };
    let cause = format!("no member gets {missing} partitions: {cause}");
    draft.add_history(HistoryKind::Withheld, cause, None);
}
