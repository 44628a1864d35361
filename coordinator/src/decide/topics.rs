//! Which topics a group subscribes to, and which of them exist. Read-only.

use crate::{
    command::describe_missing,
    consumer_protocol::{CONSUMER_PROTOCOL_TYPE, ConsumerProtocolSubscription},
    types::{
        classic::ClassicGroup,
        ids::*,
        keys::keys_topic,
        state::*,
        topics::{Metadata, TopicMetadata},
    },
};
use std::collections::{BTreeMap, BTreeSet};

/// The metadata of those topics that exist.
pub fn topic_metadata(
    image: &Metadata,
    topics: &BTreeSet<TopicName>,
) -> BTreeMap<TopicName, TopicMetadata> {
    topics.iter().filter_map(|t| image.topics.get(t).map(|f| (t.clone(), *f))).collect()
}

/// The metadata that the group should have recorded: that of its subscribed topics and its keys.
pub fn current_topics(group: &Group, image: &Metadata) -> BTreeMap<TopicName, TopicMetadata> {
    let mut topics = topic_metadata(image, &group.subscribed_topics());
    topics.extend(group.topics.get(keys_topic()).map(|keys| (keys_topic().clone(), *keys)));
    topics
}

/// The subscribed topics that do not exist, according to the metadata that the group has recorded.
/// Each heartbeat calls this, so it walks both lists once.
pub fn missing_topics<'a>(
    group: &'a Group,
    subscribed: &'a BTreeSet<TopicName>,
) -> impl Iterator<Item = &'a TopicName> {
    let from = subscribed.first();
    let existing = match group.kind() {
        // `g.topics` has its subtopologies.
        GroupKind::Streams(s) => &s.topics,
        GroupKind::Consumer | GroupKind::Classic(_) => &group.topics,
    };
    let mut known = from.into_iter().flat_map(|t| existing.range(t..)).map(|(t, _)| t).peekable();
    subscribed.iter().filter(move |t| {
        while known.next_if(|k| k < t).is_some() {}
        known.peek() != Some(t) && !t.is_keys()
    })
}

/// A note for the history that names the missing topics that a member subscribes to.
pub fn missing_topics_note<'a>(
    image: &Metadata,
    subscribed: impl IntoIterator<Item = &'a TopicName>,
) -> String {
    let missing: Vec<&TopicName> =
        subscribed.into_iter().filter(|t| !image.topics.contains_key(t) && !t.is_keys()).collect();
    match missing.len() {
        0 => String::new(),
        count => format!("; {}", describe_missing(missing, count as u64)),
    }
}

/// Whether the members of a classic group are consumers, which embed their subscriptions.
pub fn has_consumers(classic: &ClassicGroup) -> bool {
    classic.protocol_type.as_deref() == Some(CONSUMER_PROTOCOL_TYPE)
}

/// The topics that the members of a classic group subscribe to, with any of their strategies. None:
/// unknown, because they are not consumers or a subscription cannot be decoded.
pub fn classic_subscriptions(classic: &ClassicGroup) -> Option<BTreeSet<TopicName>> {
    if !classic.members.is_empty() && !has_consumers(classic) {
        return None;
    }
    let (mut topics, mut before) = (BTreeSet::new(), None);
    for (_, metadata) in classic.members.values().flat_map(|m| &m.protocols) {
        // Most members have the same subscription.
        if before != Some(metadata) {
            topics.extend(ConsumerProtocolSubscription::decode(&metadata.0).ok()?.topics);
            before = Some(metadata);
        }
    }
    Some(topics)
}
