//! Which topics a group reads, and which member reads each partition, for every kind of group.

use crate::messages::offsets::TopicOffsets;
use baton_coordinator::{
    command::OwnerState,
    consumer_protocol::{
        CONSUMER_PROTOCOL_TYPE, ConsumerProtocolAssignment, ConsumerProtocolSubscription,
    },
    types::{
        classic::ClassicGroup,
        ids::{MemberId, TopicName},
        state::Group,
        streams::subtopology_of,
    },
};
use std::collections::{BTreeMap, BTreeSet};

/// Whether the upstream has the group's offsets, in a cluster that has one. Nothing shows which
/// clients an empty group had, so it counts as a Kafka group unless Baton stores offsets for it.
pub fn has_upstream_offsets(g: &Group) -> bool {
    g.has_kafka_members() || g.members_count() == 0 && g.offsets.is_empty()
}

/// The members of other protocol types, for example Kafka Connect's workers, read no partitions.
fn classic_consumers(g: &Group) -> Option<&ClassicGroup> {
    g.classic.as_deref().filter(|c| c.protocol_type.as_deref() == Some(CONSUMER_PROTOCOL_TYPE))
}

pub fn subscribed_topics(g: &Group) -> BTreeSet<TopicName> {
    if g.members_count() == 0 {
        return BTreeSet::new();
    }
    let members = classic_consumers(g).into_iter().flat_map(|c| c.members.values());
    let classic = members
        .filter_map(|m| ConsumerProtocolSubscription::decode(&m.protocols.first()?.1.0).ok())
        .flat_map(|subscription| subscription.topics);
    g.subscribed_topics().into_iter().chain(classic).collect()
}

/// The topics with offsets that a running group no longer subscribes to.
pub fn former_topics(g: &Group, topics: &[TopicOffsets]) -> BTreeSet<TopicName> {
    let subscribed = subscribed_topics(g);
    let is_former = |topic: &&TopicName| !subscribed.is_empty() && !subscribed.contains(*topic);
    topics.iter().map(|t| &t.topic).filter(is_former).cloned().collect()
}

/// Whether the group subscribes to the topic, or Baton stores offsets of it.
pub fn uses(g: &Group, topic: &TopicName) -> bool {
    subscribed_topics(g).contains(topic) || g.offsets.keys().any(|p| p.topic == *topic)
}

pub fn owners(g: &Group) -> BTreeMap<TopicName, BTreeMap<i32, MemberId>> {
    let mut owners: BTreeMap<TopicName, BTreeMap<i32, MemberId>> = BTreeMap::new();
    let mut add = |topic: &TopicName, partition: i32, member: &MemberId| {
        owners.entry(topic.clone()).or_default().insert(partition, member.clone());
    };
    for (p, owner) in g.owners.iter().filter(|(_, owner)| owner.state != OwnerState::Held) {
        // A task of Kafka Streams reads the partition with its number of each input topic.
        match g.streams.as_ref().and_then(|s| s.topology.subtopologies.get(subtopology_of(p))) {
            Some(task) => task.inputs().for_each(|topic| add(topic, p.partition, &owner.member)),
            None => add(&p.topic, p.partition, &owner.member),
        }
    }
    for (id, member) in classic_consumers(g).into_iter().flat_map(|c| &c.members) {
        let assignment = ConsumerProtocolAssignment::decode(&member.assignment.0);
        for p in assignment.unwrap_or_default().partitions {
            add(&p.topic, p.partition, id);
        }
    }
    owners
}
