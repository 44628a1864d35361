//! What the upstream knows of groups: offsets, settings, and members of share groups.

use super::{call, call_on, classic_join, commit, commit_request, heartbeat, join, start};
use crate::{
    codec::{api, messages::*},
    error_codes::COORDINATOR_NOT_AVAILABLE,
    groups::{Heartbeats, NodeGroups},
    test_upstream::TOPIC,
    upstream::UpstreamConfig,
};
use baton_coordinator::types::config::Setting;
use baton_testkit::{eventually_async, reserve_address};
use std::sync::{Arc, atomic::Ordering::Relaxed};

async fn is_listed(groups: &NodeGroups) -> bool {
    let listed = call(groups, 5, &ListGroupsRequest::default()).await.groups;
    listed.iter().any(|g| g.group_id == "g")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_without_members_and_offsets_is_dropped() {
    let (groups, upstream) = start().await;
    let (group, lanes) = ("g".into(), groups.lanes.0.clone());
    join(&groups).await;
    lanes.drop_if_unused(&group).await.expect_err("it has a member");
    assert_eq!(call(&groups, 1, &heartbeat(-1)).await.error_code, 0);
    lanes.drop_if_unused(&group).await.expect("dropped");
    assert!(!is_listed(&groups).await);

    let epoch = join(&groups).await;
    assert_eq!(commit(&groups, "m", epoch, 5).await, 0);
    assert_eq!(call(&groups, 1, &heartbeat(-1)).await.error_code, 0);
    lanes.drop_if_unused(&group).await.expect("checked");
    assert!(is_listed(&groups).await, "it has an offset");
    upstream.group().consumers.insert("direct".into());
    lanes.drop_if_unused(&group).await.expect("dropped");
    assert!(!is_listed(&groups).await, "its members have returned to the upstream");
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_are_deleted_under_an_earlier_lock_but_not_those_of_members() {
    let (groups, upstream) = start().await;
    let delete = async || {
        let partitions = vec![OffsetDeleteRequestPartition { partition_index: 0 }];
        let topics = vec![OffsetDeleteRequestTopic { name: TOPIC.into(), partitions }];
        let request = OffsetDeleteRequest { group_id: "g".into(), topics };
        call(&groups, 0, &request).await.topics[0].partitions[0].error_code
    };
    upstream.group().offsets = [(0, 5), (1, 6)].into();
    upstream.group().lock_owner = Some("an earlier leader".into());
    assert_eq!(delete().await, 0);
    assert_eq!(upstream.group().offsets, [(1, 6)].into());

    upstream.group().offsets.insert(0, 7);
    upstream.group().consumers.insert("direct".into());
    assert_eq!(delete().await, 86);
    assert_eq!(upstream.group().offsets, [(0, 7), (1, 6)].into());
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_of_the_upstream_apply_until_the_group_has_its_own() {
    let (groups, upstream) = start().await;
    let name = Setting::SessionTimeout.name();
    upstream.group().settings = [(name.into(), "50000".into())].into();
    *upstream.offered.lock().expect("no panic") = vec![(18, 0, 3), (32, 1, 4)];
    join(&groups).await;
    groups.lanes.of("g").maintain().await;
    let settings = |groups: &NodeGroups| groups.node.metadata().group_configs[&"g".into()].clone();
    assert_eq!(settings(&groups), [(Setting::SessionTimeout, 50_000)].into());

    upstream.group().settings = [(name.into(), "55000".into())].into();
    groups.lanes.of("g").maintain().await;
    assert_eq!(settings(&groups), [(Setting::SessionTimeout, 50_000)].into());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_upstream_coordinates_share_groups() {
    let (groups, upstream) = start().await;
    let heartbeat = ShareGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "s".into(),
        ..Default::default()
    };
    let response = call(&groups, 1, &heartbeat).await;
    assert_eq!((response.error_code, response.member_epoch), (0, 7));
    assert_eq!(response.member_id.as_deref(), Some("s"));
    assert_eq!(upstream.group().joins, 0, "a lock would keep its members out");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_upstream_decides_about_sessions_outside_of_the_default_limits() {
    let (groups, upstream) = start().await;
    let join = |session_timeout_ms| JoinGroupRequest { session_timeout_ms, ..classic_join() };
    upstream.group().session_max_ms = Some(60_000);
    assert_eq!(call(&groups, 3, &join(2_000_000)).await.error_code, 26);
    assert_eq!(call(&groups, 3, &join(3_000)).await.error_code, 0);
    assert!(upstream.group().consumers.is_empty(), "asking has no side effect");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_upstream_keeps_a_group_whose_id_baton_cannot_store() {
    let (groups, upstream) = start().await;
    upstream.group().consumers.insert("direct".into());
    upstream.offered.lock().expect("no panic").push((api::DESCRIBE_GROUPS, 0, 5));
    let group_id = "g".repeat(260);
    let join = JoinGroupRequest { group_id: group_id.clone(), ..classic_join() };
    let joined = call(&groups, 5, &join).await;
    assert_eq!((joined.error_code, &*joined.member_id), (0, "consumer-1"));
    upstream.group().consumers.remove("direct");
    groups.lanes.of(&group_id).maintain().await;
    let member_id = joined.member_id;
    let heartbeat =
        HeartbeatRequest { group_id: group_id.clone(), member_id, ..Default::default() };
    assert_eq!(call(&groups, 3, &heartbeat).await.error_code, 0, "it is not taken over");
    let commit =
        OffsetCommitRequest { group_id: group_id.clone(), ..commit_request("consumer-1", 1, 5) };
    assert_eq!(call(&groups, 9, &commit).await.topics[0].partitions[0].error_code, 0);
    let describe = DescribeGroupsRequest { groups: vec![group_id], ..Default::default() };
    assert_eq!(call(&groups, 5, &describe).await.groups[0].members.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_that_is_abandoned_during_a_takeover_adds_no_member() {
    let (groups, upstream) = start().await;
    upstream.group().consumers.insert("direct".into());
    let member_id = call(&groups, 5, &classic_join()).await.member_id;
    upstream.group().consumers.remove("direct");
    groups.lanes.of("g").maintain().await;
    let closed = Arc::new(Heartbeats::default());
    closed.interrupt(true);
    let join = JoinGroupRequest { member_id, ..classic_join() };
    assert_eq!(call_on(&groups, &closed, None, 5, &join).await.error_code, 14);
    eventually_async("the takeover ends", async || groups.lanes.of("g").is_idle()).await;
    assert!(!groups.node.has_kafka_members(&"g".into()));
    assert_eq!(call(&groups, 5, &join).await.error_code, 25, "a retry has to drop its member id");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_classic_member_retries_while_its_upstream_coordinator_cannot_be_found() {
    let (started, _upstream) = start().await;
    let unreachable = UpstreamConfig { bootstrap: vec![reserve_address()], ..Default::default() };
    let groups = NodeGroups::new(started.node.clone(), 1, unreachable);
    let group_id = "g".repeat(260);
    let sync = SyncGroupRequest { group_id: group_id.clone(), ..Default::default() };
    assert_eq!(call(&groups, 3, &sync).await.error_code, COORDINATOR_NOT_AVAILABLE);
    let heartbeat = HeartbeatRequest { group_id, ..Default::default() };
    assert_eq!(call(&groups, 3, &heartbeat).await.error_code, COORDINATOR_NOT_AVAILABLE);
}

#[tokio::test(flavor = "multi_thread")]
async fn many_groups_are_described_in_batches_and_in_order() {
    for (newest_find, most_requests) in [(4, 20), (3, 620)] {
        let (groups, upstream) = start().await;
        *upstream.offered.lock().unwrap() =
            vec![(api::FIND_COORDINATOR, 0, newest_find), (api::DESCRIBE_GROUPS, 0, 5)];
        upstream.group().consumers.insert("direct".into());
        let names: Vec<String> = (0..600).rev().map(|n| format!("group-{n}")).collect();
        let request = DescribeGroupsRequest { groups: names.clone(), ..Default::default() };
        let (described, requests) = eventually_async("every group is described", async || {
            let before = upstream.requests.load(Relaxed);
            let described = call(&groups, 5, &request).await.groups;
            let is_complete = described.iter().all(|g| g.group_state == "Stable");
            is_complete.then(|| (described, upstream.requests.load(Relaxed) - before))
        })
        .await;
        assert!(described.iter().map(|g| &g.group_id).eq(&names));
        assert!(requests <= most_requests, "{requests} requests");
    }
}
