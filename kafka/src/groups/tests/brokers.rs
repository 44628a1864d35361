//! Brokers that are dead, that connect and never answer, or that have other settings.

use super::{call, classic_join, commit, join, start, start_behind, start_nodes};
use crate::{
    Gateway, GatewayConfig,
    codec::messages::*,
    entry::EntryConfig,
    error_codes::*,
    groups::NodeGroups,
    upstream::{NodeAddress, UpstreamConfig, watch},
};
use baton_testkit::{eventually_async, reserve_address};
use std::sync::{Arc, atomic::Ordering::Relaxed};
use tokio::net::TcpListener;

#[tokio::test]
async fn one_broker_that_answers_is_enough() {
    let hung = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let hung_address = hung.local_addr().expect("bound").to_string();
    let dead_address = reserve_address();
    let (groups, upstream) = start_behind(&[hung_address, dead_address]).await;
    assert!(join(&groups).await > 0);
    let partitions = vec![OffsetCommitRequestPartition::default()];
    let topics = vec![OffsetCommitRequestTopic {
        name: crate::test_upstream::TOPIC.into(),
        partitions,
        ..Default::default()
    }];
    let commit = OffsetCommitRequest {
        group_id: "other".into(),
        generation_id_or_member_epoch: -1,
        topics,
        ..Default::default()
    };
    let committed = call(&groups, 8, &commit).await;
    assert_eq!(committed.topics[0].partitions[0].error_code, 0);

    // Nobody has said that the group does not exist.
    let groups_asked = vec!["asked".to_owned()];
    upstream.is_hung.store(true, Relaxed);
    let describe = DescribeGroupsRequest { groups: groups_asked.clone(), ..Default::default() };
    let described = call(&groups, 5, &describe).await;
    assert_eq!(described.groups[0].error_code, COORDINATOR_NOT_AVAILABLE);
    let describe = ConsumerGroupDescribeRequest { group_ids: groups_asked, ..Default::default() };
    let described = call(&groups, 0, &describe).await;
    assert_eq!(described.groups[0].error_code, COORDINATOR_NOT_AVAILABLE);
}

#[tokio::test]
async fn groups_are_locked_with_the_sessions_that_the_upstream_allows() {
    let (groups, upstream) = start().await;
    upstream.group().session_max_ms = Some(10_000);
    assert!(join(&groups).await > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn while_the_upstream_is_away_only_members_join_at_a_new_leader() {
    let (groups, upstream) = start().await;
    let (session_timeout_ms, rebalance_timeout_ms) = (600_000, 600_000);
    let join = JoinGroupRequest { session_timeout_ms, rebalance_timeout_ms, ..classic_join() };
    let first = call(&groups, 3, &join).await;
    let again = JoinGroupRequest { member_id: first.member_id.clone(), ..join };
    let stranger = JoinGroupRequest { member_id: "stranger".into(), ..classic_join() };
    upstream.is_hung.store(true, Relaxed);
    for away in [format!("127.0.0.1:{}", upstream.port), reserve_address()] {
        let config = UpstreamConfig { bootstrap: vec![away], ..Default::default() };
        let next = NodeGroups::new(groups.node.clone(), 1, config);
        let joined = call(&next, 3, &again).await;
        assert_eq!((joined.error_code, &joined.member_id), (0, &first.member_id));

        let waits = COORDINATOR_LOAD_IN_PROGRESS;
        assert_eq!(commit(&next, &joined.member_id, joined.generation_id, 5).await, waits);
        assert_eq!(call(&next, 3, &classic_join()).await.error_code, waits);
        assert_eq!(call(&next, 3, &stranger).await.error_code, UNKNOWN_MEMBER_ID);
        // The upstream may coordinate a group that Baton does not know.
        let other = JoinGroupRequest { group_id: "other".into(), ..stranger.clone() };
        assert_eq!(call(&next, 3, &other).await.error_code, waits);
    }
}

/// Otherwise clients would not find a coordinator that has just returned.
#[tokio::test(flavor = "multi_thread")]
async fn the_live_nodes_are_followed_while_brokers_hang() {
    const BROKERS: usize = 10;
    let (groups, upstream) = start().await;
    upstream.is_hung.store(true, Relaxed);
    let bootstrap = vec![format!("127.0.0.1:{}", upstream.port); BROKERS];
    let gateway = start_gateway(groups, bootstrap);
    for _ in 0..2 {
        gateway.set_live_nodes(&[].into());
        eventually_async("a live node", async || !gateway.upstream().nodes().is_empty()).await;
    }
    assert!(upstream.connections.load(Relaxed) < BROKERS, "the watcher still waits");
}

#[tokio::test]
async fn a_starting_node_gives_its_peers_time_to_answer() {
    let (mut nodes, _upstream) = start_nodes(3, &[]).await;
    nodes[2].node.shutdown().await;
    eventually_async("node 3 is silent", async || !nodes[0].node.cluster().nodes[2].alive).await;
    let gateway = start_gateway(nodes.remove(0), vec![reserve_address()]);
    let listed = || Vec::from_iter(gateway.upstream().nodes().keys().copied());
    eventually_async("the first list", async || !listed().is_empty()).await;
    assert_eq!(listed(), [1, 2, 3]);
    eventually_async("node 3 is left out", async || listed() == [1, 2]).await;
}

fn start_gateway(groups: NodeGroups, bootstrap: Vec<String>) -> Arc<Gateway> {
    let config = GatewayConfig {
        connections_max: crate::CONNECTIONS_MAX,
        budget: Default::default(),
        admission: Default::default(),
        node: 1,
        listen: "127.0.0.1:0".parse().expect("an address"),
        nodes: [1, 2, 3].map(|n| (n, NodeAddress { host: format!("n{n}"), port: 9000 })).into(),
        entry: EntryConfig::default(),
        upstream: UpstreamConfig { bootstrap, ..Default::default() },
        brokers_file: None,
        tls: None,
        authenticator: None,
    };
    let node = groups.node.clone();
    let gateway = Gateway::new(config, Arc::new(groups));
    tokio::spawn(watch(gateway.clone(), node));
    gateway
}
