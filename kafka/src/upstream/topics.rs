//! Makes the topics of the upstream known to Baton's groups.

use crate::{
    codec::messages::{MetadataResponse, MetadataResponseTopic},
    error_codes::NONE,
};
use baton_coordinator::types::{
    ids::TopicName,
    topics::{Layout, MetaCommand, Metadata},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

/// A topic is deleted only if the answers of two brokers lack it, and they are this far apart. A
/// broker that has just started may know few topics.
const CONFIRM_AFTER: Duration = Duration::from_secs(5);

/// Compares the answers of the upstream with Baton's metadata.
#[derive(Debug, Default)]
pub struct TopicFollower {
    /// Topics that seem to be deleted, or created again with another id: when and by which broker
    /// this was first reported.
    doubted: BTreeMap<String, (Instant, i32)>,
    /// Topics that exist in Baton and, as other ones, at the upstream.
    ambiguous: BTreeSet<TopicName>,
}

impl TopicFollower {
    /// The commands that bring `known` closer to `answer`, which broker `from` gave at `now`.
    pub fn changes(
        &mut self,
        now: Instant,
        from: i32,
        answer: &MetadataResponse,
        known: &Metadata,
    ) -> Vec<MetaCommand> {
        let topics: BTreeMap<&str, &MetadataResponseTopic> = answer
            .topics
            .iter()
            .filter(|t| t.error_code == NONE && !t.is_internal && t.topic_id != 0)
            .filter_map(|t| Some((t.name.as_deref()?, t)))
            .collect();
        self.doubted.retain(|name, _| known.topics.contains_key(&TopicName::from(name.as_str())));
        let mut commands = Vec::new();
        for name in known.upstream_topics.iter() {
            let have = known.topics.get(name).map(|t| t.id);
            if topics.get(name.as_str()).map(|t| t.topic_id) == have {
                self.doubted.remove(name.as_str());
            } else if self.is_confirmed(name.as_str(), now, from, answer.brokers.len()) {
                commands.push(MetaCommand::DeleteTopic { name: name.clone() });
            }
        }
        let racks: BTreeMap<i32, &str> =
            answer.brokers.iter().filter_map(|b| Some((b.node_id, b.rack.as_deref()?))).collect();
        for (name, topic) in topics {
            // A deleted topic is created again with the next answer.
            if !self.doubted.contains_key(name) && !self.is_ambiguous(name.into(), topic, known) {
                commands.extend(follow(name.into(), topic, known, &racks));
            }
        }
        commands
    }

    /// Whether Baton has another topic of this name. It keeps that one, because groups may have
    /// committed offsets for it.
    fn is_ambiguous(
        &mut self,
        name: TopicName,
        topic: &MetadataResponseTopic,
        known: &Metadata,
    ) -> bool {
        let own = known.topics.get(&name).filter(|_| !known.upstream_topics.contains(&name));
        if own.is_none_or(|own| own.id == topic.topic_id) {
            self.ambiguous.remove(&name);
            return false;
        }
        if self.ambiguous.insert(name.clone()) {
            tracing::warn!(
                topic = name.as_str(),
                "topic exists in Baton and at the upstream: Kafka clients cannot use it in groups \
                 until it is deleted in Baton (DELETE /v1/topics/{name})"
            );
        }
        true
    }

    fn is_confirmed(&mut self, name: &str, now: Instant, from: i32, brokers: usize) -> bool {
        let (since, first) = self.doubted.entry(name.into()).or_insert((now, from));
        now >= *since + CONFIRM_AFTER && (brokers < 2 || *first != from)
    }
}

/// The commands for one topic that exists.
fn follow(
    name: TopicName,
    topic: &MetadataResponseTopic,
    known: &Metadata,
    racks: &BTreeMap<i32, &str>,
) -> Vec<MetaCommand> {
    let partitions = topic.partitions.len() as i32;
    let mut commands = Vec::new();
    let have = known.topics.get(&name);
    // A smaller number is an old one: partitions are never removed.
    if have.is_some_and(|have| have.partitions > partitions) {
        return commands;
    }
    if have.is_none_or(|have| have.partitions < partitions)
        || !known.upstream_topics.contains(&name)
    {
        let id = topic.topic_id;
        commands.push(MetaCommand::FollowTopic {
            name: name.clone(),
            partitions,
            id,
            others: Vec::new(),
        });
    }
    let layout = Layout { zones: zones(topic, racks), weights: Vec::new() };
    if known.layouts.get(&name).map_or(&Layout::default(), |known| known) != &layout {
        commands.push(MetaCommand::SetLayout { name, layout });
    }
    commands
}

/// The racks of each partition's replicas. Empty if no broker has a rack.
fn zones(topic: &MetadataResponseTopic, racks: &BTreeMap<i32, &str>) -> Vec<BTreeSet<String>> {
    if racks.is_empty() {
        return Vec::new();
    }
    let mut zones = vec![BTreeSet::new(); topic.partitions.len()];
    for p in &topic.partitions {
        if let Some(zones) = usize::try_from(p.partition_index).ok().and_then(|i| zones.get_mut(i))
        {
            *zones = p
                .replica_nodes
                .iter()
                .filter_map(|id| racks.get(id).map(|rack| rack.to_string()))
                .collect();
        }
    }
    zones
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::messages::{MetadataResponseBroker, MetadataResponsePartition};

    fn answer(topics: &[(&str, u128, i32)]) -> MetadataResponse {
        let partition = |partition_index| MetadataResponsePartition {
            partition_index,
            replica_nodes: vec![1, 2],
            ..Default::default()
        };
        let broker = |node_id| MetadataResponseBroker { node_id, ..Default::default() };
        MetadataResponse {
            brokers: vec![broker(1), broker(2)],
            topics: topics
                .iter()
                .map(|(name, topic_id, partitions)| MetadataResponseTopic {
                    name: Some(name.to_string()),
                    topic_id: *topic_id,
                    partitions: (0..*partitions).map(partition).collect(),
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        }
    }

    struct Follower {
        follower: TopicFollower,
        known: Metadata,
        start: Instant,
    }
    impl Follower {
        /// Applies an answer of broker `from` at second `at`. Returns name, id and partitions.
        fn apply(
            &mut self,
            at: u64,
            from: i32,
            answer: MetadataResponse,
        ) -> Vec<(String, u128, i32)> {
            let now = self.start + Duration::from_secs(at);
            for command in self.follower.changes(now, from, &answer, &self.known) {
                self.known.apply(&command).expect("the command is valid");
            }
            self.known.topics.iter().map(|(n, t)| (n.to_string(), t.id, t.partitions)).collect()
        }
    }
    fn follower() -> Follower {
        Follower {
            follower: TopicFollower::default(),
            known: Metadata::default(),
            start: Instant::now(),
        }
    }

    #[test]
    fn topics_keep_the_id_of_the_upstream_and_only_grow() {
        let mut f = follower();
        assert_eq!(f.apply(0, 1, answer(&[("a", 7, 2)])), [("a".into(), 7, 2)]);
        assert_eq!(f.apply(1, 1, answer(&[("a", 7, 3)])), [("a".into(), 7, 3)]);
        assert_eq!(f.apply(2, 2, answer(&[("a", 7, 2)])), [("a".into(), 7, 3)], "an old answer");
    }

    #[test]
    fn a_topic_is_deleted_only_if_two_brokers_lack_it_for_some_time() {
        let mut f = follower();
        let exists = [("a".to_owned(), 7, 1)];
        assert_eq!(f.apply(0, 1, answer(&[("a", 7, 1)])), exists);
        assert_eq!(f.apply(1, 1, answer(&[])), exists);
        assert_eq!(f.apply(2, 2, answer(&[])), exists, "too soon");
        assert_eq!(f.apply(7, 1, answer(&[])), exists, "the same broker");
        assert_eq!(f.apply(8, 2, answer(&[("a", 7, 1)])), exists);
        assert_eq!(f.apply(9, 1, answer(&[])), exists, "the time starts again");
        assert_eq!(f.apply(15, 2, answer(&[])), []);
    }

    #[test]
    fn a_topic_that_was_created_again_gets_its_new_id() {
        let mut f = follower();
        f.apply(0, 1, answer(&[("a", 7, 4)]));
        assert_eq!(f.apply(1, 1, answer(&[("a", 8, 2)])), [("a".into(), 7, 4)]);
        assert_eq!(f.apply(7, 2, answer(&[("a", 8, 2)])), []);
        assert_eq!(f.apply(8, 2, answer(&[("a", 8, 2)])), [("a".into(), 8, 2)]);
    }

    #[test]
    fn topics_of_baton_are_kept() {
        let mut f = follower();
        for name in ["http", "both"] {
            let declare =
                MetaCommand::DeclareTopic { name: name.into(), partitions: 5, id_if_new: 1 };
            f.known.apply(&declare).expect("the command is valid");
        }
        let both = [("both".into(), 1, 5), ("http".into(), 1, 5)];
        for second in [0, 10, 20] {
            assert_eq!(f.apply(second, 1, answer(&[("both", 7, 2)])), both);
        }
        f.known.apply(&MetaCommand::DeleteTopic { name: "both".into() }).expect("deleted");
        f.apply(30, 1, answer(&[("both", 7, 2)]));
        assert_eq!(f.known.topics[&TopicName::from("both")].id, 7);
        assert_eq!(Vec::from_iter(f.known.upstream_topics.iter()), [&"both".into()]);
    }

    #[test]
    fn racks_of_replicas_become_zones() {
        let mut f = follower();
        let mut with_racks = answer(&[("a", 7, 1)]);
        with_racks.brokers[1].rack = Some("east".into());
        f.apply(0, 1, with_racks);
        let layout = &f.known.layouts[&TopicName::from("a")];
        assert_eq!(layout.zones, [BTreeSet::from(["east".to_owned()])]);
    }
}
