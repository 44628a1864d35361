//! Groups of Kafka Streams applications.

use super::*;
use crate::error_codes::*;
use baton_coordinator::{command::StreamsStatus, types::config::Setting};

const CHANGELOG: &str = "g-store-changelog";
const REPARTITION: &str = "g-store-repartition";

/// Subtopology 0 passes records of the topic on to subtopology 1, which counts them.
fn word_count() -> StreamsGroupHeartbeatRequestTopology {
    let internal = |name: &str, key: &str, value: &str| StreamsGroupHeartbeatRequestTopicInfo {
        name: name.into(),
        topic_configs: vec![StreamsGroupHeartbeatRequestKeyValue {
            key: key.into(),
            value: value.into(),
        }],
        ..Default::default()
    };
    let subtopologies = vec![
        StreamsGroupHeartbeatRequestSubtopology {
            subtopology_id: "0".into(),
            source_topics: vec![TOPIC.into()],
            repartition_sink_topics: vec![REPARTITION.into()],
            ..Default::default()
        },
        StreamsGroupHeartbeatRequestSubtopology {
            subtopology_id: "1".into(),
            repartition_source_topics: vec![internal(REPARTITION, "cleanup.policy", "delete")],
            state_changelog_topics: vec![internal(CHANGELOG, "cleanup.policy", "compact")],
            ..Default::default()
        },
    ];
    StreamsGroupHeartbeatRequestTopology { epoch: 0, subtopologies }
}

fn streams_heartbeat(member_epoch: i32) -> StreamsGroupHeartbeatRequest {
    let joins = member_epoch == 0;
    let tasks = || joins.then(Vec::new);
    StreamsGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        member_epoch,
        rebalance_timeout_ms: if joins { 60_000 } else { -1 },
        topology: joins.then(word_count),
        active_tasks: tasks(),
        standby_tasks: tasks(),
        warmup_tasks: tasks(),
        process_id: joins.then(|| "p".into()),
        ..Default::default()
    }
}

async fn start_for_streams() -> NodeGroups {
    let (groups, _upstream) = start().await;
    let settings = [(Setting::StreamsInitialDelay, Some(0))].into();
    let command = MetaCommand::SetGroupConfig { group: "g".into(), settings };
    groups.node.change_metadata(command).await.expect("changed");
    groups
}

#[tokio::test(flavor = "multi_thread")]
async fn a_streams_member_has_tasks_once_the_internal_topics_exist() {
    let groups = start_for_streams().await;
    let joined = call(&groups, 1, &streams_heartbeat(0)).await;
    assert_eq!((joined.error_code, joined.error_message, &*joined.member_id), (0, None, "m"));
    let codes = joined.status.iter().flatten().map(|s| s.status_code);
    assert_eq!(codes.collect::<Vec<_>>(), [StreamsStatus::MISSING_INTERNAL_TOPICS]);
    let missing = groups.missing_topics("g".into()).await.internal;
    let described = missing.iter().map(|t| {
        let value = t.configs[0].value.as_deref();
        (&*t.name, t.num_partitions, t.replication_factor, value)
    });
    let expected = [(CHANGELOG, 2, -1, Some("compact")), (REPARTITION, 2, -1, Some("delete"))];
    assert_eq!(described.collect::<Vec<_>>(), expected);

    for t in missing {
        let (name, partitions, id) = (t.name.into(), t.num_partitions, Node::random_id());
        let follow = MetaCommand::FollowTopic { name, partitions, id, others: Vec::new() };
        groups.node.change_metadata(follow).await.expect("followed");
    }
    let mut epoch = joined.member_epoch;
    let tasks = eventually_async("the member has tasks", async || {
        let response = call(&groups, 1, &streams_heartbeat(epoch)).await;
        assert_eq!((response.error_code, response.error_message), (0, None));
        epoch = response.member_epoch;
        response.active_tasks.filter(|tasks| !tasks.is_empty())
    })
    .await;
    let tasks = tasks.iter().map(|t| (&*t.subtopology_id, &t.partitions[..]));
    assert_eq!(tasks.collect::<Vec<_>>(), [("0", &[0, 1][..]), ("1", &[0, 1])]);
    assert_eq!(commit(&groups, "m", epoch, 5).await, 0);
    assert_eq!(commit(&groups, "m", epoch + 1, 5).await, STALE_MEMBER_EPOCH);

    let describe =
        StreamsGroupDescribeRequest { group_ids: vec!["g".into()], ..Default::default() };
    let described = call(&groups, 1, &describe).await.groups.remove(0);
    assert_eq!((described.error_code, described.members.len()), (0, 1));
    assert_eq!(described.members[0].assignment.active_tasks.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_application_with_an_error_in_its_topology_learns_of_it() {
    let groups = start_for_streams().await;
    let mut join = streams_heartbeat(0);
    let group = StreamsGroupHeartbeatRequestCopartitionGroup {
        source_topics: vec![3],
        ..Default::default()
    };
    let topology = join.topology.as_mut().expect("a join has a topology");
    topology.subtopologies[0].copartition_groups.push(group);
    let refused = call(&groups, 1, &join).await;
    let message = refused.error_message.unwrap_or_default();
    assert_eq!(refused.error_code, INVALID_REQUEST, "{message}");
    assert!(message.contains("copartition group"), "{message}");
    assert!(groups.missing_topics("g".into()).await.internal.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_application_waits_until_the_members_of_another_protocol_have_left() {
    let groups = start_for_streams().await;
    let consumer = ConsumerGroupHeartbeatRequest { member_id: "c".into(), ..heartbeat(0) };
    assert_eq!(call(&groups, 1, &consumer).await.error_code, 0);
    let waiting = call(&groups, 1, &streams_heartbeat(0)).await;
    assert_eq!(waiting.error_code, COORDINATOR_LOAD_IN_PROGRESS);
    let leave = ConsumerGroupHeartbeatRequest { member_id: "c".into(), ..heartbeat(-1) };
    assert_eq!(call(&groups, 1, &leave).await.error_code, 0);
    assert_eq!(call(&groups, 1, &streams_heartbeat(0)).await.error_code, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topology_with_an_internal_or_invalid_topic_is_refused() {
    let (groups, _upstream) = start().await;
    for name in ["__consumer_offsets", "no spaces"] {
        let mut topology = word_count();
        topology.subtopologies[0].source_topics = vec![name.into()];
        let join =
            StreamsGroupHeartbeatRequest { topology: Some(topology), ..streams_heartbeat(0) };
        assert_eq!(call(&groups, 0, &join).await.error_code, 130, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_application_with_too_long_an_id_is_refused_instead_of_waiting() {
    let groups = start_for_streams().await;
    let join = StreamsGroupHeartbeatRequest { group_id: "g".repeat(250), ..streams_heartbeat(0) };
    assert_eq!(call(&groups, 0, &join).await.error_code, crate::error_codes::INVALID_GROUP_ID);
}
