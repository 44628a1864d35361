//! The topics of Kafka Streams applications.

use super::{connect, plain, setup};
use crate::{
    codec::{DecodeError, Message, api, encode, messages::*},
    groups::{GroupRequest, MissingTopics},
    test_upstream::{FORBIDDEN, HIDDEN_TOPIC, PASSWORD, TOPIC},
    upstream::Client,
};
use baton_coordinator::command::StreamsStatus;
use std::sync::atomic::Ordering::Relaxed;

/// An application that lacks internal topics.
const APPLICATION: &str = "app";

/// Each group is described with a changelog topic of its name.
pub fn respond(request: &GroupRequest) -> Result<Vec<u8>, DecodeError> {
    let version = request.header.version;
    if request.header.key == api::STREAMS_GROUP_HEARTBEAT {
        let group = StreamsGroupHeartbeatRequest::decode(&request.body, version)?.group_id;
        let error_code = request.denied.topics.values().next().copied().unwrap_or(0);
        let response = StreamsGroupHeartbeatResponse { error_code, ..heartbeat_response(&group) };
        return Ok(encode(&response, version));
    }
    let describe = |group_id: String| {
        let changelog =
            StreamsGroupDescribeResponseTopicInfo { name: group_id.clone(), ..Default::default() };
        let subtopology = StreamsGroupDescribeResponseSubtopology {
            state_changelog_topics: vec![changelog],
            ..Default::default()
        };
        let subtopologies = Some(vec![subtopology]);
        let topology = Some(StreamsGroupDescribeResponseTopology { epoch: 0, subtopologies });
        StreamsGroupDescribeResponseDescribedGroup { group_id, topology, ..Default::default() }
    };
    let asked = StreamsGroupDescribeRequest::decode(&request.body, version)?.group_ids;
    let groups = asked.into_iter().map(describe).collect();
    Ok(encode(&StreamsGroupDescribeResponse { groups, ..Default::default() }, version))
}

/// What a real node answers while topics are missing.
fn heartbeat_response(group: &str) -> StreamsGroupHeartbeatResponse {
    let status_code = match group {
        APPLICATION => StreamsStatus::MISSING_INTERNAL_TOPICS,
        _ => StreamsStatus::MISSING_SOURCE_TOPICS,
    };
    let status =
        StreamsGroupHeartbeatResponseStatus { status_code, status_detail: "missing".into() };
    StreamsGroupHeartbeatResponse { status: Some(vec![status]), ..Default::default() }
}

/// The upstream refuses the second internal topic. Other groups lack a source topic with their name.
pub fn missing_topics(group: String) -> MissingTopics {
    if group != APPLICATION {
        return MissingTopics { sources: vec![group], ..Default::default() };
    }
    let topic = |name: &str| CreateTopicsRequestCreatableTopic {
        name: name.into(),
        num_partitions: 2,
        replication_factor: -1,
        ..Default::default()
    };
    let internal = vec![topic("app-changelog"), topic(FORBIDDEN)];
    MissingTopics { internal, ..Default::default() }
}

/// Returns the status.
async fn heartbeat(client: &mut Client, group: &str) -> (i8, String) {
    let heartbeat = StreamsGroupHeartbeatRequest { group_id: group.into(), ..Default::default() };
    let response = client.request(&heartbeat, 1).await.expect("answered");
    let status = response.status.into_iter().flatten().next().expect("a status");
    (status.status_code, status.status_detail)
}

#[tokio::test]
async fn missing_internal_topics_are_created_with_the_rights_of_the_client() {
    let s = setup(None).await;
    s.broker.is_not_controller.store(true, Relaxed);
    let mut client = connect(&s, None).await.expect("listening");
    let request =
        StreamsGroupHeartbeatRequest { group_id: APPLICATION.into(), ..Default::default() };
    let failed = client.request(&request, 1).await;
    assert!(failed.is_err(), "the next connection may lead to the controller");
    s.broker.is_not_controller.store(false, Relaxed);
    let mut client = connect(&s, None).await.expect("listening");
    let (_, detail) = heartbeat(&mut client, APPLICATION).await;
    assert_eq!(detail, "missing; forbidden: no right to create it");
    assert_eq!(*s.broker.created.lock().expect("no panic"), ["app-changelog"]);
}

/// The client ends if source topics are missing for ten seconds.
#[tokio::test]
async fn a_source_topic_is_missing_only_if_the_upstream_lacks_it() {
    let s = setup(None).await;
    let mut client = connect(&s, None).await.expect("listening");
    let waits = StreamsStatus::MISSING_INTERNAL_TOPICS;
    assert_eq!(heartbeat(&mut client, TOPIC).await.0, waits);
    assert_eq!(heartbeat(&mut client, "typo").await.0, StreamsStatus::MISSING_SOURCE_TOPICS);
}

#[tokio::test]
async fn a_client_must_be_allowed_to_describe_every_topic_of_the_topology() {
    let s = setup(Some(plain("baton", PASSWORD))).await;
    let mut client = connect(&s, Some(plain("ann", PASSWORD))).await.expect("accepted");
    for (name, code) in [(TOPIC, 0), (HIDDEN_TOPIC, 29)] {
        let changelog =
            StreamsGroupHeartbeatRequestTopicInfo { name: name.into(), ..Default::default() };
        let subtopologies = vec![StreamsGroupHeartbeatRequestSubtopology {
            state_changelog_topics: vec![changelog],
            ..Default::default()
        }];
        let topology = Some(StreamsGroupHeartbeatRequestTopology { epoch: 0, subtopologies });
        let join = StreamsGroupHeartbeatRequest { topology, ..Default::default() };
        assert_eq!(client.request(&join, 1).await.expect("answered").error_code, code);

        let group_ids = vec![name.into()];
        let describe = StreamsGroupDescribeRequest { group_ids, ..Default::default() };
        let group = client.request(&describe, 0).await.expect("answered").groups.remove(0);
        assert_eq!((&*group.group_id, group.error_code), (name, code));
        assert_eq!(group.topology.is_some(), code == 0);
    }
}

#[tokio::test]
async fn a_description_has_the_authorized_operations_if_the_client_asks() {
    let s = setup(None).await;
    let mut client = connect(&s, None).await.expect("listening");
    let read_delete_describe = 1 << 3 | 1 << 6 | 1 << 8;
    for (include_authorized_operations, expected) in
        [(false, i32::MIN), (true, read_delete_describe)]
    {
        let describe = StreamsGroupDescribeRequest {
            group_ids: vec![TOPIC.into()],
            include_authorized_operations,
            ..Default::default()
        };
        let described = client.request(&describe, 0).await.expect("answered");
        assert_eq!(described.groups[0].authorized_operations, expected);
    }
}
