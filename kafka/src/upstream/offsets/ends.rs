//! The end offsets of many topics, with one request to each broker.

use super::Brokers;
use crate::{
    codec::messages::{
        ListOffsetsRequest, ListOffsetsRequestListOffsetsPartition as Partition,
        ListOffsetsRequestListOffsetsTopic as Topic, ListOffsetsResponse,
    },
    error_codes::*,
    upstream::Upstream,
};
use baton_coordinator::types::ids::TopicName;
use baton_node::{PartitionOffsets, TopicOffsets, UnknownOffset};
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};

/// The timestamp that asks for the high watermark, as `kafka-consumer-groups` does.
const LATEST: i64 = -1;
/// The replica id of a client.
const CONSUMER: i32 = -1;
const LEADER_CHANGES: [i16; 3] =
    [LEADER_NOT_AVAILABLE, NOT_LEADER_OR_FOLLOWER, OFFSET_NOT_AVAILABLE];

/// Returns every topic of `topics`, without committed offsets.
pub async fn read(
    brokers: Brokers<'_>,
    upstream: &Upstream,
    topics: BTreeSet<TopicName>,
) -> BTreeMap<TopicName, TopicOffsets> {
    let any_broker = brokers.connections.addresses().into_iter().next();
    let (mut ends, requests) = plan(upstream, topics, any_broker);
    let responses = requests.into_iter().map(|(address, topics)| async move {
        let request = ListOffsetsRequest { replica_id: CONSUMER, topics, ..Default::default() };
        let version = brokers.version::<ListOffsetsRequest>(&address, 2..=7).await?;
        brokers.ask(&address, &request, version).await
    });
    for response in join_all(responses).await.into_iter().flatten() {
        apply(&mut ends, response);
    }
    ends
}

/// The result if no broker answers, and the partitions to ask each broker for.
///
/// Metadata omits both deleted topics and those that Baton may not describe. A request by name to
/// `any_broker` tells them apart.
fn plan(
    upstream: &Upstream,
    topics: BTreeSet<TopicName>,
    any_broker: Option<String>,
) -> (BTreeMap<TopicName, TopicOffsets>, BTreeMap<String, Vec<Topic>>) {
    let metadata = &upstream.metadata;
    let known: BTreeMap<_, _> =
        metadata.topics.iter().filter_map(|t| Some((t.name.as_deref()?, &t.partitions))).collect();
    let addresses: BTreeMap<i32, String> =
        metadata.brokers.iter().map(|b| b.node_id).zip(upstream.addresses()).collect();
    let (mut ends, mut requests) = (BTreeMap::new(), BTreeMap::<String, Vec<Topic>>::new());
    for topic in topics {
        let mut ask = |address: &String, partition_index| {
            let topics = requests.entry(address.clone()).or_default();
            let partition = Partition { partition_index, timestamp: LATEST, ..Default::default() };
            match topics.last_mut().filter(|last| last.name == topic.as_str()) {
                Some(last) => last.partitions.push(partition),
                None => topics.push(Topic { name: topic.to_string(), partitions: vec![partition] }),
            }
        };
        let mut partitions = Vec::new();
        for p in known.get(topic.as_str()).copied().into_iter().flatten() {
            let leader =
                addresses.get(&p.leader_id).inspect(|leader| ask(leader, p.partition_index));
            let end = Err(leader.map_or(UnknownOffset::NoLeader, |_| UnknownOffset::Unreachable));
            partitions.push(PartitionOffsets {
                partition: p.partition_index,
                committed: None,
                end,
            });
        }
        partitions.sort_by_key(|p| p.partition);
        let problem = partitions.is_empty().then_some(UnknownOffset::Unreachable);
        if let Some(address) = any_broker.as_ref().filter(|_| problem.is_some()) {
            ask(address, 0);
        }
        ends.insert(topic.clone(), TopicOffsets { topic, problem, partitions });
    }
    (ends, requests)
}

fn apply(ends: &mut BTreeMap<TopicName, TopicOffsets>, response: ListOffsetsResponse) {
    for answered in response.topics {
        let Some(topic) = ends.get_mut(&TopicName::from(answered.name)) else { continue };
        for p in answered.partitions {
            let end = end_offset(p.error_code, p.offset);
            if topic.problem.is_some() {
                // A topic that is newer than the metadata has no known leaders yet.
                topic.problem = Some(end.err().unwrap_or(UnknownOffset::NoLeader));
            } else if let Ok(i) =
                topic.partitions.binary_search_by_key(&p.partition_index, |p| p.partition)
            {
                topic.partitions[i].end = end;
            }
        }
    }
}

fn end_offset(code: i16, offset: i64) -> Result<i64, UnknownOffset> {
    match code {
        NONE if offset >= 0 => Ok(offset),
        TOPIC_AUTHORIZATION_FAILED => Err(UnknownOffset::NotAuthorized),
        UNKNOWN_TOPIC_OR_PARTITION => Err(UnknownOffset::UnknownTopic),
        _ if LEADER_CHANGES.contains(&code) => Err(UnknownOffset::NoLeader),
        _ => Err(UnknownOffset::Unreachable),
    }
}

#[cfg(test)]
mod tests {
    use super::{UnknownOffset::*, *};
    use crate::codec::messages::{
        ListOffsetsResponseListOffsetsPartitionResponse as AnsweredPartition,
        ListOffsetsResponseListOffsetsTopicResponse as AnsweredTopic, MetadataResponse,
        MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
    };

    /// Two brokers, and the topic `orders` whose partitions have these leaders.
    fn upstream(leaders: &[i32]) -> Upstream {
        let broker = |node_id| MetadataResponseBroker {
            node_id,
            host: "k".into(),
            port: node_id,
            rack: None,
        };
        let partition = |(partition_index, &leader_id)| MetadataResponsePartition {
            partition_index,
            leader_id,
            ..Default::default()
        };
        let (name, partitions) =
            (Some("orders".into()), (0..).zip(leaders).map(partition).collect());
        let topics = vec![MetadataResponseTopic { name, partitions, ..Default::default() }];
        let brokers = vec![broker(1), broker(2)];
        let metadata = MetadataResponse { brokers, topics, ..Default::default() };
        Upstream { metadata, ..Default::default() }
    }

    fn answer(name: &str, partition_index: i32, error_code: i16, offset: i64) -> AnsweredTopic {
        let p = AnsweredPartition { partition_index, error_code, offset, ..Default::default() };
        AnsweredTopic { name: name.into(), partitions: vec![p] }
    }

    #[test]
    fn each_missing_end_offset_has_its_reason() {
        let topics = ["deleted", "hidden", "orders"].map(TopicName::from);
        let (mut ends, requests) =
            plan(&upstream(&[1, 2, -1, 1]), topics.clone().into(), Some("k:1".into()));
        let asked = |address: &str| -> Vec<_> {
            requests[address].iter().map(|t| (t.name.as_str(), t.partitions.len())).collect()
        };
        assert_eq!(asked("k:1"), [("deleted", 1), ("hidden", 1), ("orders", 2)]);
        assert_eq!(asked("k:2"), [("orders", 1)]);
        // Broker 2 does not answer.
        let answers = vec![
            answer("deleted", 0, 3, -1),
            answer("hidden", 0, 29, -1),
            answer("orders", 0, 0, 12),
            answer("orders", 3, 6, -1),
        ];
        apply(&mut ends, ListOffsetsResponse { topics: answers, ..Default::default() });
        let problems = topics.each_ref().map(|topic| ends[topic].problem);
        assert_eq!(problems, [Some(UnknownTopic), Some(NotAuthorized), None]);
        let orders: Vec<_> = ends[&topics[2]].partitions.iter().map(|p| p.end).collect();
        assert_eq!(orders, [Ok(12), Err(Unreachable), Err(NoLeader), Err(NoLeader)]);
    }
}
