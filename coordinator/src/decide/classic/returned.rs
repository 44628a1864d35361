//! The assigning member of a stable group has restarted as a static member.
//!
//! Only this member looks for new partitions, so it stays the assigning one (KAFKA-13435). A client
//! before version 9 of JoinGroup cannot be told to skip the assignment. The assignment that it
//! sends is ignored, but shows which partitions it knows of.

use crate::{
    command::classic::SyncGroup,
    consumer_protocol::{
        CONSUMER_PROTOCOL_TYPE, ConsumerProtocolAssignment, ConsumerProtocolSubscription,
    },
    types::{classic::*, ids::*, topics::Metadata},
};
use std::collections::{BTreeMap, BTreeSet};

/// Such a client, until the next rebalance.
#[derive(Clone, Debug, PartialEq)]
pub struct Returned {
    pub member: MemberId,
    /// Its last assignment omitted a whole topic. kafka-python joins before it knows its topics,
    /// and again when it does.
    lacks_topic: bool,
}

impl Returned {
    pub fn new(member: MemberId) -> Self {
        Self { member, lacks_topic: false }
    }

    /// Compares its assignment with the stored one. Returns whether it has new partitions: a client
    /// can know of them before the coordinator does.
    pub fn compare_assignment(&mut self, classic: &ClassicGroup, sync: &SyncGroup) -> bool {
        let (Some(stored), Some(sent)) = (stored_reach(classic), reach(sync.assignments.values()))
        else {
            return false;
        };
        self.lacks_topic = stored.keys().any(|topic| !sent.contains_key(topic));
        sent.iter().any(|(topic, partitions)| is_below(&stored, topic, *partitions))
    }

    /// Whether it joins again only because it has learned of its topics. This needs no rebalance.
    pub fn has_learned_topics(
        &self,
        classic: &ClassicGroup,
        protocols: &[(String, Opaque)],
    ) -> bool {
        let asked = protocols.iter().find(|(name, _)| Some(name) == classic.protocol.as_ref());
        let asked = asked.and_then(|(_, metadata)| topics(metadata));
        let stored = classic.members.get(&self.member).and_then(|m| subscribed_topics(classic, m));
        self.lacks_topic && asked.is_some() && asked == stored
    }
}

/// Whether a subscribed topic has partitions beyond the highest one that is assigned. False if the
/// members use a format of their own.
pub fn has_new_partitions(classic: &ClassicGroup, metadata: &Metadata) -> bool {
    let subscribed: Option<Vec<_>> =
        classic.members.values().map(|m| subscribed_topics(classic, m)).collect();
    let (Some(subscribed), Some(stored)) = (subscribed, stored_reach(classic)) else {
        return false;
    };
    let partitions = |topic| metadata.topics.get(topic).map_or(0, |t| t.partitions);
    subscribed.iter().flatten().any(|topic| is_below(&stored, topic, partitions(topic)))
}

fn topics(metadata: &Opaque) -> Option<BTreeSet<TopicName>> {
    Some(ConsumerProtocolSubscription::decode(&metadata.0).ok()?.topics.into_iter().collect())
}

fn subscribed_topics(
    classic: &ClassicGroup,
    member: &ClassicMember,
) -> Option<BTreeSet<TopicName>> {
    topics(member.metadata(classic.protocol.as_deref()?)?)
}

/// For each topic, the number after the highest partition that is assigned.
type Reach = BTreeMap<TopicName, i32>;

/// None if the members use a format of their own.
fn reach<'a>(assignments: impl Iterator<Item = &'a Opaque>) -> Option<Reach> {
    let mut reach = Reach::new();
    for assignment in assignments {
        for p in ConsumerProtocolAssignment::decode(&assignment.0).ok()?.partitions {
            let partitions = reach.entry(p.topic).or_default();
            *partitions = (*partitions).max(p.partition.saturating_add(1));
        }
    }
    Some(reach)
}

fn stored_reach(classic: &ClassicGroup) -> Option<Reach> {
    let are_consumers = classic.protocol_type.as_deref() == Some(CONSUMER_PROTOCOL_TYPE);
    reach(classic.members.values().map(|m| &m.assignment)).filter(|_| are_consumers)
}

fn is_below(reach: &Reach, topic: &TopicName, partitions: i32) -> bool {
    reach.get(topic).copied().unwrap_or(0) < partitions
}
