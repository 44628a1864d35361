//! Group requests to a real node, in front of a small upstream that stores offsets.

mod anonymous;
mod brokers;
mod commits;
mod edges;
mod failed_reads;
mod http_workers;
mod locks;
mod long_polls;
mod overload;
mod principals;
mod reasons;
mod streams;
mod upstream_groups;

use super::{Denied, GroupRequest, GroupService, Heartbeats, NodeGroups, lane::ANSWER_TIMEOUT};
use crate::{
    codec::{Message, Request, RequestHeader, messages::*},
    error_codes::STALE_MEMBER_EPOCH,
    test_upstream::{FakeUpstream, TOPIC},
    upstream::UpstreamConfig,
};
use baton_coordinator::types::{config::Limits, topics::MetaCommand};
use baton_node::{Node, NodeConfig};
use baton_raft::RaftConfig;
use baton_storage::SimDisk;
use baton_testkit::{eventually_async, reserve_address};
use futures_util::future::try_join_all;
use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
    pin::pin,
    sync::Arc,
    time::Duration,
};
use tokio::time::timeout;

pub async fn start() -> (NodeGroups, Arc<FakeUpstream>) {
    start_behind(&[]).await
}

/// `--upstream` names these addresses too, before that of the upstream.
async fn start_behind(others: &[String]) -> (NodeGroups, Arc<FakeUpstream>) {
    let (mut groups, upstream) = start_nodes(1, others).await;
    (groups.remove(0), upstream)
}

async fn start_nodes(count: u64, others: &[String]) -> (Vec<NodeGroups>, Arc<FakeUpstream>) {
    let (upstream, _) = FakeUpstream::start(None).await;
    let peers: BTreeMap<_, _> = (1..=count).map(|node| (node, reserve_address())).collect();
    let mut limits = Limits { external_offsets: true, ..Limits::default() };
    (limits.classic.initial_rebalance_delay_ms, limits.classic.session_timeout_min_ms) = (0, 1);
    let started = peers.iter().map(|(node, address)| {
        let (listen, secret) = (address.clone(), "secret".into());
        let config = NodeConfig {
            node: *node,
            peers: peers.clone(),
            shards: 1,
            directory: Node::random_id(),
            segment_bytes: 1 << 20,
            raft: RaftConfig { listen, secret, ..RaftConfig::default().with_timers_scaled(3) },
            limits: limits.clone(),
            ..NodeConfig::default()
        };
        Node::start(config, SimDisk::new(), SimDisk::new())
    });
    let nodes = try_join_all(started).await.expect("started");
    let group = "g".into();
    for node in &nodes {
        eventually_async("the node is ready", async || node.ready()).await;
        eventually_async("the group has a leader", async || {
            node.is_led_elsewhere(&group) || node.led_for(&group).is_some()
        })
        .await;
    }
    let id = Node::random_id();
    let follow =
        MetaCommand::FollowTopic { name: TOPIC.into(), partitions: 2, id, others: Vec::new() };
    nodes[0].change_metadata(follow).await.expect("followed");
    let bootstrap = [others, &[format!("127.0.0.1:{}", upstream.port)]].concat();
    let config = UpstreamConfig { bootstrap, ..Default::default() };
    (nodes.into_iter().map(|node| NodeGroups::new(node, 1, config.clone())).collect(), upstream)
}

async fn call<R: Request>(groups: &NodeGroups, version: i16, request: &R) -> R::Response {
    call_as(groups, None, version, request).await
}

async fn call_as<R: Request>(
    groups: &NodeGroups,
    principal: Option<&str>,
    version: i16,
    request: &R,
) -> R::Response {
    call_on(groups, &Arc::default(), principal, version, request).await
}

/// Sends a request on the connection to which `heartbeats` belongs.
async fn call_on<R: Request>(
    groups: &NodeGroups,
    heartbeats: &Arc<Heartbeats>,
    principal: Option<&str>,
    version: i16,
    request: &R,
) -> R::Response {
    let header =
        RequestHeader { key: R::KEY, version, correlation_id: 1, client_id: Some("test".into()) };
    let mut body = Vec::new();
    request.encode(version, &mut body);
    let client_host = IpAddr::V4(Ipv4Addr::LOCALHOST);
    let request = GroupRequest {
        header,
        body,
        client_host,
        principal: principal.map(String::from),
        broker: None,
        upstream_groups: Vec::new(),
        denied: Denied::default(),
        heartbeats: heartbeats.clone(),
    };
    let response = groups.respond(request).await.expect("a valid request");
    R::Response::decode(&response, version).expect("a valid response")
}

pub fn heartbeat(member_epoch: i32) -> ConsumerGroupHeartbeatRequest {
    let joins = member_epoch == 0;
    ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        member_epoch,
        rebalance_timeout_ms: if joins { 60_000 } else { -1 },
        subscribed_topic_names: joins.then(|| vec![TOPIC.into()]),
        topic_partitions: joins.then(Vec::new),
        ..Default::default()
    }
}

/// Joins as the only member and returns its epoch.
async fn join(groups: &NodeGroups) -> i32 {
    let mut epoch = 0;
    eventually_async("the member has both partitions", async || {
        let response = call(groups, 1, &heartbeat(epoch)).await;
        assert_eq!((response.error_code, response.error_message), (0, None));
        epoch = response.member_epoch;
        let topics = response.assignment.map(|a| a.topic_partitions).unwrap_or_default();
        (topics.iter().map(|t| t.partitions.len()).sum::<usize>() == 2).then_some(epoch)
    })
    .await
}

async fn commit(groups: &NodeGroups, member_id: &str, epoch: i32, offset: i64) -> i16 {
    let response = call(groups, 9, &commit_request(member_id, epoch, offset)).await;
    response.topics[0].partitions[0].error_code
}

/// Commits the offset of partition 0.
fn commit_request(member_id: &str, epoch: i32, committed_offset: i64) -> OffsetCommitRequest {
    let partition = OffsetCommitRequestPartition { committed_offset, ..Default::default() };
    let topic = OffsetCommitRequestTopic {
        name: TOPIC.into(),
        partitions: vec![partition],
        ..Default::default()
    };
    OffsetCommitRequest {
        group_id: "g".into(),
        member_id: member_id.into(),
        generation_id_or_member_epoch: epoch,
        topics: vec![topic],
        ..Default::default()
    }
}

/// Reads the offset of partition 0.
async fn fetch(groups: &NodeGroups, epoch: i32) -> (i16, Option<i64>) {
    let group = OffsetFetchRequestGroup {
        group_id: "g".into(),
        member_id: Some("m".into()),
        member_epoch: epoch,
        topics: None,
    };
    let fetch = OffsetFetchRequest { groups: vec![group], ..Default::default() };
    let group = call(groups, 9, &fetch).await.groups.remove(0);
    let offset = group.topics.first().map(|t| t.partitions[0].committed_offset);
    (group.error_code, offset)
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_of_a_consumer_member_are_stored_in_the_name_of_the_lock() {
    let (groups, upstream) = start().await;
    let epoch = join(&groups).await;
    assert_eq!(upstream.group().joins, 1, "locked before the member joined");
    assert_eq!(commit(&groups, "m", epoch, 5).await, 0);
    assert_eq!(upstream.group().offsets, [(0, 5)].into());
    assert_eq!(commit(&groups, "unknown", epoch, 6).await, 25);
    assert_eq!(commit(&groups, "m", epoch + 1, 6).await, 113);
    assert_eq!(upstream.group().offsets, [(0, 5)].into());

    assert_eq!(fetch(&groups, epoch).await, (0, Some(5)));
}

/// A commit whose outcome is unknown must not take effect after a later read or commit.
#[tokio::test(flavor = "multi_thread")]
async fn a_delayed_commit_is_refused_once_the_next_request_was_carried_out() {
    let (groups, upstream) = start().await;
    let epoch = join(&groups).await;
    upstream.group().delays_next_commit = true;
    assert_eq!(commit(&groups, "m", epoch, 5).await, 0, "repeated under a new lock");
    assert_eq!(commit(&groups, "m", epoch, 7).await, 0);
    let mut group = upstream.group();
    let delayed = group.delayed.take().expect("the first commit was delayed");
    assert_eq!(group.commit(&delayed).topics[0].partitions[0].error_code, 82);
    assert_eq!(group.offsets, [(0, 7)].into());
}

/// The upstream delays the first lock of a group by `group.initial.rebalance.delay.ms`.
#[tokio::test(flavor = "multi_thread")]
async fn members_join_and_read_before_the_first_lock_is_granted() {
    let (groups, upstream) = start().await;
    upstream.group().delays_join = true;
    upstream.group().offsets.insert(0, 5);
    let epoch = join(&groups).await;
    assert_eq!(fetch(&groups, epoch).await, (0, Some(5)));
    assert_eq!(fetch(&groups, epoch + 1).await, (STALE_MEMBER_EPOCH, None));
    let mut first = pin!(commit(&groups, "m", epoch, 7));
    assert!(timeout(2 * ANSWER_TIMEOUT, &mut first).await.is_err(), "the commit waits");
    assert_eq!(upstream.group().offsets, [(0, 5)].into(), "not before the lock is granted");
    upstream.group().delays_join = false;
    assert_eq!(first.await, 0);
    assert_eq!(fetch(&groups, epoch).await, (0, Some(7)));
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_share_the_connections_to_the_upstream() {
    let (groups, upstream) = start().await;
    for group_id in ["a", "b", "c", "d", "e", "f"].map(String::from) {
        let join = ConsumerGroupHeartbeatRequest { group_id, ..heartbeat(0) };
        assert_eq!(call(&groups, 1, &join).await.error_code, 0);
    }
    assert!(upstream.group().joins >= 6, "each group has a lock");
    let opened = upstream.connections.load(std::sync::atomic::Ordering::Relaxed);
    assert!(opened < 6, "{opened} connections");
}

/// Another node has taken the lock over, and then this node leads the group again.
#[tokio::test(flavor = "multi_thread")]
async fn a_lost_lock_is_taken_again() {
    let (groups, upstream) = start().await;
    let epoch = join(&groups).await;
    upstream.group().lock_owner = Some("another node".into());
    assert_eq!(commit(&groups, "m", epoch, 5).await, 0);
    assert_eq!(upstream.group().joins, 2);
}

/// One client still uses the address of the upstream. When it has gone, Baton takes the group over.
#[tokio::test(flavor = "multi_thread")]
async fn the_upstream_coordinates_a_group_until_all_members_use_baton() {
    let (groups, upstream) = start().await;
    upstream.group().consumers.insert("direct".into());
    let mut join = classic_join();
    let joined = call(&groups, 5, &join).await;
    assert_eq!((joined.error_code, &*joined.member_id), (0, "consumer-1"));
    assert_eq!(commit(&groups, "consumer-1", 1, 5).await, 0);
    assert_eq!(commit(&groups, "unknown", 1, 6).await, 25);
    let heartbeat = HeartbeatRequest {
        group_id: "g".into(),
        member_id: "consumer-1".into(),
        generation_id: 11,
        ..Default::default()
    };
    assert_eq!(call(&groups, 3, &heartbeat).await.error_code, 0);

    eventually_async("operators see whom the migration waits for", async || {
        groups.lanes.of("g").maintain().await;
        crate::upstream::warnings::shown().iter().any(|p| p.text.contains("address: direct ("))
    })
    .await;
    upstream.group().consumers.remove("direct");
    eventually_async("a rebalance", async || call(&groups, 3, &heartbeat).await.error_code != 0)
        .await;
    assert_eq!(call(&groups, 3, &heartbeat).await.error_code, 27, "join again");
    assert_eq!(commit(&groups, "consumer-1", 1, 7).await, 0, "still in the name of the member");
    join.member_id = "consumer-1".into();
    let joined = call(&groups, 5, &join).await;
    assert_eq!((joined.error_code, joined.generation_id), (0, 13), "above the upstream's");
    assert_ne!(joined.member_id, "consumer-1");
    assert!(upstream.group().consumers.is_empty() && upstream.group().lock_owner.is_some());
    assert_eq!(upstream.group().offsets, [(0, 7)].into());
}

/// The first request of a classic member.
fn classic_join() -> JoinGroupRequest {
    let protocol = JoinGroupRequestProtocol { name: "range".into(), metadata: vec![1, 2] };
    JoinGroupRequest {
        group_id: "g".into(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 10_000,
        protocol_type: "consumer".into(),
        protocols: vec![protocol],
        ..Default::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_classic_member_joins_syncs_commits_and_leaves() {
    let (groups, _upstream) = start().await;
    let mut join = classic_join();
    let refused = call(&groups, 5, &join).await;
    assert_eq!(refused.error_code, 79);
    join.member_id = refused.member_id;
    let joined = call(&groups, 5, &join).await;
    assert_eq!((joined.error_code, &joined.leader), (0, &joined.member_id));
    assert_eq!(joined.members[0].metadata, [1, 2]);
    let (member_id, generation_id) = (joined.member_id, joined.generation_id);
    let assignment =
        SyncGroupRequestAssignment { member_id: member_id.clone(), assignment: vec![3] };
    let sync = SyncGroupRequest {
        group_id: "g".into(),
        generation_id,
        member_id: member_id.clone(),
        assignments: vec![assignment],
        ..Default::default()
    };
    assert_eq!(call(&groups, 3, &sync).await.assignment, [3]);
    assert_eq!(commit(&groups, &member_id, generation_id, 4).await, 0);
    assert_eq!(commit(&groups, &member_id, generation_id + 1, 4).await, 22);

    let describe = DescribeGroupsRequest { groups: vec!["g".into()], ..Default::default() };
    let described = call(&groups, 5, &describe).await.groups.remove(0);
    assert_eq!((&*described.group_state, &*described.protocol_data), ("Stable", "range"));
    assert_eq!(described.members[0].client_id, "test");
    let listed = call(&groups, 5, &ListGroupsRequest::default()).await.groups;
    assert_eq!((&*listed[0].group_id, &*listed[0].group_type), ("g", "classic"));

    let leave = LeaveGroupRequest { group_id: "g".into(), member_id, ..Default::default() };
    assert_eq!(call(&groups, 1, &leave).await.error_code, 0);
    assert_eq!(call(&groups, 1, &leave).await.error_code, 25);
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_have_ids_from_version_10_on() {
    let (groups, upstream) = start().await;
    let epoch = join(&groups).await;
    let id = groups.node.metadata().topics[&TOPIC.into()].id;
    let partition = OffsetCommitRequestPartition { committed_offset: 5, ..Default::default() };
    let topic = |topic_id| OffsetCommitRequestTopic {
        topic_id,
        partitions: vec![partition.clone()],
        ..Default::default()
    };
    let request = OffsetCommitRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        generation_id_or_member_epoch: epoch,
        topics: vec![topic(99), topic(id)],
        ..Default::default()
    };
    let committed = call(&groups, 10, &request).await.topics;
    let codes: Vec<_> =
        committed.iter().map(|t| (t.topic_id, t.partitions[0].error_code)).collect();
    assert_eq!(codes, [(99, 100), (id, 0)]);
    assert_eq!(upstream.group().offsets, [(0, 5)].into());

    let topic = |topic_id| OffsetFetchRequestTopics {
        topic_id,
        partition_indexes: vec![0],
        ..Default::default()
    };
    for topics in [None, Some(vec![topic(99), topic(id)])] {
        let has_unknown = topics.is_some();
        let group = OffsetFetchRequestGroup { group_id: "g".into(), topics, ..Default::default() };
        let fetch = OffsetFetchRequest { groups: vec![group], ..Default::default() };
        let fetched = call(&groups, 10, &fetch).await.groups.remove(0).topics;
        let offset = |t: &OffsetFetchResponseTopics| {
            (t.topic_id, t.partitions[0].committed_offset, t.partitions[0].error_code)
        };
        let expected: &[_] = &[(id, 5, 0), (99, -1, 100)][..1 + usize::from(has_unknown)];
        assert_eq!(fetched.iter().map(offset).collect::<Vec<_>>(), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn group_settings_are_changed_and_described() {
    let (groups, _upstream) = start().await;
    let alter = |name: &str, value: Option<&str>| IncrementalAlterConfigsRequest {
        resources: vec![IncrementalAlterConfigsRequestAlterConfigsResource {
            resource_type: 32,
            resource_name: "g".into(),
            configs: vec![IncrementalAlterConfigsRequestAlterableConfig {
                name: name.into(),
                config_operation: i8::from(value.is_none()),
                value: value.map(Into::into),
            }],
        }],
        ..Default::default()
    };
    let describe = DescribeConfigsRequest {
        resources: vec![DescribeConfigsRequestDescribeConfigsResource {
            resource_type: 32,
            resource_name: "g".into(),
            configuration_keys: Some(vec!["consumer.session.timeout.ms".into()]),
        }],
        ..Default::default()
    };
    let session = "consumer.session.timeout.ms";
    for (name, value, error, described) in [
        (session, Some("50000"), 0, ("50000", 8)),
        (session, Some("1"), 40, ("50000", 8)),
        (session, Some("soon"), 40, ("50000", 8)),
        ("share.session.timeout.ms", Some("50000"), 40, ("50000", 8)),
        ("offsets.retention.minutes", Some("10"), 40, ("50000", 8)),
        ("offsets.retention.minutes", None, 0, ("50000", 8)),
        (session, None, 0, ("45000", 5)),
    ] {
        let altered = call(&groups, 1, &alter(name, value)).await.responses.remove(0);
        assert_eq!(altered.error_code, error, "{name}={value:?}: {:?}", altered.error_message);
        let config = call(&groups, 4, &describe).await.results.remove(0).configs.remove(0);
        assert_eq!(
            (config.value.as_deref(), config.config_source),
            (Some(described.0), described.1)
        );
    }
}
