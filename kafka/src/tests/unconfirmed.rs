//! What a client learns about topics while the upstream cannot confirm its rights.

use super::{rights::login, *};
use crate::{
    codec::encode,
    error_codes::*,
    test_upstream::{HIDDEN_TOPIC, SECRET_TOPIC, TOPIC},
};

/// Every group has offsets and partitions of [`TOPIC`].
struct TopicGroups;

impl GroupService for TopicGroups {
    fn versions(&self) -> Vec<(i16, RangeInclusive<i16>)> {
        vec![
            (api::OFFSET_FETCH, 1..=10),
            (api::CONSUMER_GROUP_DESCRIBE, 0..=1),
            (api::DESCRIBE_SHARE_GROUP_OFFSETS, 0..=0),
        ]
    }
    fn coordinator(&self, _: &str) -> Option<u64> {
        Some(1)
    }
    fn respond(&self, request: GroupRequest) -> GroupFuture<'_> {
        let (version, topic) = (request.header.version, || TOPIC.to_owned());
        let body = match request.header.key {
            api::OFFSET_FETCH => {
                let partitions = vec![OffsetFetchResponsePartition {
                    committed_offset: 5,
                    ..Default::default()
                }];
                let topics = vec![OffsetFetchResponseTopic { name: topic(), partitions }];
                encode(&OffsetFetchResponse { topics, ..rights::offsets() }, version)
            }
            api::CONSUMER_GROUP_DESCRIBE => {
                let mut member = ConsumerGroupDescribeResponseMember::default();
                member.assignment.topic_partitions.push(Default::default());
                member.assignment.topic_partitions[0].topic_name = topic();
                let group = ConsumerGroupDescribeResponseDescribedGroup {
                    members: vec![member],
                    ..Default::default()
                };
                let groups = vec![group];
                encode(&ConsumerGroupDescribeResponse { groups, ..Default::default() }, version)
            }
            _ => {
                let mut response = DescribeShareGroupOffsetsResponse::default();
                response.groups.push(Default::default());
                response.groups[0].topics.push(Default::default());
                response.groups[0].topics[0].topic_name = topic();
                encode(&response, version)
            }
        };
        Box::pin(std::future::ready(Ok(body)))
    }
}

async fn stop_upstream(setup: &mut Setup) {
    setup.broker_task.abort();
    assert!((&mut setup.broker_task).await.is_err());
    assert!(setup.watcher.ask().await.is_none());
}

/// A request for all offsets, in any version.
fn fetch_all() -> OffsetFetchRequest {
    let groups = vec![OffsetFetchRequestGroup { topics: None, ..Default::default() }];
    OffsetFetchRequest { topics: None, groups, ..Default::default() }
}

/// For each kind of read, the group's error code and whether the response names a topic.
async fn read_group(client: &mut Client) -> [(i16, bool); 4] {
    let old = client.request(&fetch_all(), 7).await.expect("answered");
    let new = client.request(&fetch_all(), 9).await.expect("answered").groups.remove(0);
    let describe =
        ConsumerGroupDescribeRequest { group_ids: vec!["".into()], ..Default::default() };
    let group = client.request(&describe, 1).await.expect("answered").groups.remove(0);
    let share = DescribeShareGroupOffsetsRequest { groups: vec![Default::default()] };
    let share = client.request(&share, 0).await.expect("answered").groups.remove(0);
    assert!(new.topics.iter().all(|t| t.name != HIDDEN_TOPIC));
    [
        (old.error_code, !old.topics.is_empty()),
        (new.error_code, !new.topics.is_empty()),
        (group.error_code, !group.members.is_empty()),
        (share.error_code, !share.topics.is_empty()),
    ]
}

#[tokio::test]
async fn reads_get_a_retriable_error_unless_the_answer_is_remembered() {
    let credentials = Some(plain("baton", PASSWORD));
    let upstream = UpstreamConfig { credentials, ..Default::default() };
    let mut setup = setup_for(Arc::new(TopicGroups), upstream, None, None).await;
    let (mut known, mut unknown) = (login(&setup, "ann").await, login(&setup, "bob").await);
    assert_eq!(read_group(&mut known).await, [(NONE, true); 4]);
    // Kafka confirms only the right on the group.
    let find = FindCoordinatorRequest { coordinator_keys: vec!["".into()], ..Default::default() };
    unknown.request(&find, 4).await.expect("answered");
    stop_upstream(&mut setup).await;

    assert_eq!(read_group(&mut known).await, [(NONE, true); 4]);
    assert_eq!(read_group(&mut unknown).await, [(COORDINATOR_LOAD_IN_PROGRESS, false); 4]);

    // Some clients check only the partitions, and take a missing one for one without an offset.
    let mut named = fetch_all();
    let (name, partition_indexes) = (TOPIC.to_owned(), vec![0]);
    named.topics = Some(vec![OffsetFetchRequestTopic { name: name.clone(), partition_indexes }]);
    let topic = OffsetFetchRequestTopics { name, partition_indexes: vec![0], ..Default::default() };
    named.groups[0].topics = Some(vec![topic]);
    let old = unknown.request(&named, 1).await.expect("answered").topics.remove(0).partitions;
    assert_eq!((old[0].error_code, old[0].committed_offset), (COORDINATOR_LOAD_IN_PROGRESS, -1));
    let new = unknown.request(&named, 9).await.expect("answered").groups.remove(0);
    let codes = (new.error_code, new.topics[0].partitions[0].error_code);
    assert_eq!(codes, (COORDINATOR_LOAD_IN_PROGRESS, UNSTABLE_OFFSET_COMMIT));
}

#[tokio::test]
async fn heartbeats_pass_with_all_their_partitions() {
    let mut setup = setup(Some(plain("baton", PASSWORD))).await;
    let mut client = login(&setup, "ann").await;
    // This request has the right on the group confirmed, and no right on a topic.
    client.request(&OffsetCommitRequest::default(), 9).await.expect("answered");
    stop_upstream(&mut setup).await;
    let subscribed_topic_names = Some(vec![TOPIC.into()]);
    let heartbeat = ConsumerGroupHeartbeatRequest { subscribed_topic_names, ..Default::default() };
    let response = client.request(&heartbeat, 1).await.expect("answered");
    assert_eq!((response.error_code, response.assignment), (NONE, Some(rights::assignment())));
}

#[tokio::test]
async fn metadata_describes_only_topics_that_the_upstream_has_shown() {
    let mut setup = setup(Some(plain("baton", PASSWORD))).await;
    let mut client = login(&setup, "ann").await;
    let mut describe = async |names: &[&str]| {
        let named =
            |name: &&str| MetadataRequestTopic { name: Some((*name).into()), ..Default::default() };
        let topics = Some(names.iter().map(named).collect());
        let request = MetadataRequest { topics, ..Default::default() };
        let topics = client.request(&request, 12).await.expect("answered").topics;
        Vec::from_iter(topics.iter().map(|t| (t.error_code, t.topic_id)))
    };
    describe(&[TOPIC, HIDDEN_TOPIC]).await;
    stop_upstream(&mut setup).await;
    let unconfirmed = (LEADER_NOT_AVAILABLE, 0);
    let described = describe(&[TOPIC, HIDDEN_TOPIC, SECRET_TOPIC, "missing"]).await;
    assert_eq!(described, [(NONE, 7), unconfirmed, unconfirmed, unconfirmed]);

    let by_id = MetadataRequestTopic { topic_id: 10, name: None };
    let request = MetadataRequest { topics: Some(vec![by_id]), ..Default::default() };
    let topic = client.request(&request, 12).await.expect("answered").topics.remove(0);
    assert_eq!((topic.error_code, topic.name), (LEADER_NOT_AVAILABLE, None));
}
