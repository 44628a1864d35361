//! A node that lacks CPU time delays commits and rejoins, refuses reads and new members, and keeps
//! serving heartbeats.

use super::{
    anonymous::gateway, call, classic_join, commit, commit_request,
    failed_reads::check_temporary_error, fetch, heartbeat, join, start,
};
use crate::{
    codec::{Message, Request, RequestHeader, encode, messages::*},
    connection,
    error_codes::*,
    frames::{FrameReader, with_length},
    groups::NodeGroups,
    test_upstream::{FakeUpstream, TOPIC},
};
use baton_node::{Line, Work};
use baton_testkit::{PATIENCE, eventually_async};
use futures_util::FutureExt;
use std::{pin::pin, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncWriteExt, duplex},
    task::JoinSet,
};

/// Fills the group's line with work of these kinds, and makes every period end late. Needs a runtime
/// with one thread. The overload ends when the result is dropped.
async fn overload(groups: &NodeGroups, kinds: &[Work]) -> impl Sized + use<> {
    let mut hog = JoinSet::new();
    hog.spawn(async {
        loop {
            std::thread::sleep(Duration::from_millis(160));
            tokio::task::yield_now().await;
        }
    });
    let wait = |work: &Work| {
        let (admission, work) = (groups.node.admission().clone(), *work);
        Box::pin(async move { admission.admit(work, &Line::Group("g".into()), PATIENCE).await })
    };
    let mut backlog: Vec<_> = kinds.iter().cycle().take(20_000).map(wait).collect();
    // tokio would otherwise make some of the futures yield before they are in the line.
    tokio::task::coop::unconstrained(async {
        backlog.retain_mut(|turn| turn.now_or_never().is_none());
    })
    .await;
    eventually_async("the node is strained", async || groups.node.admission().is_strained()).await;
    (hog, backlog)
}

async fn commit_in_transaction(groups: &NodeGroups, committed_offset: i64) -> i16 {
    let partition = TxnOffsetCommitRequestPartition { committed_offset, ..Default::default() };
    let topic = TxnOffsetCommitRequestTopic {
        name: TOPIC.into(),
        partitions: vec![partition],
        ..Default::default()
    };
    let request =
        TxnOffsetCommitRequest { group_id: "g".into(), topics: vec![topic], ..Default::default() };
    call(groups, 3, &request).await.topics[0].partitions[0].error_code
}

#[tokio::test]
async fn commits_wait_while_reads_and_joins_are_refused() {
    let (groups, upstream) = start().await;
    let epoch = join(&groups).await;
    assert_eq!(commit(&groups, "m", epoch, 5).await, NONE);

    let load = overload(&groups, &[Work::Commit { offsets: 1 }, Work::Read, Work::Join]).await;
    assert_eq!(commit(&groups, "m", epoch, 6).await, NONE);
    check_temporary_error(&groups, COORDINATOR_LOAD_IN_PROGRESS).await;
    let newcomer = ConsumerGroupHeartbeatRequest { member_id: "n".into(), ..heartbeat(0) };
    assert_eq!(call(&groups, 1, &newcomer).await.error_code, COORDINATOR_LOAD_IN_PROGRESS);
    assert!(groups.node.admission().is_shedding());
    eventually_async("a heartbeat is served", async || {
        call(&groups, 1, &heartbeat(epoch)).await.error_code == NONE
    })
    .await;
    // This upstream answers no transactional commit, so only a refusal could end it.
    let refusal = tokio::time::timeout(Duration::from_secs(3), commit_in_transaction(&groups, 7));
    assert_eq!(refusal.await.ok(), None);

    drop(load);
    eventually_async("reads are served", async || fetch(&groups, epoch).await == (NONE, Some(6)))
        .await;
    assert_eq!(upstream.group().offsets, [(0, 6)].into());
}

#[tokio::test]
async fn a_classic_member_waits_for_its_rejoin_beyond_its_session() {
    let (groups, _upstream) = start().await;
    let first = JoinGroupRequest {
        session_timeout_ms: 6_000,
        rebalance_timeout_ms: 600_000,
        ..classic_join()
    };
    let member_id = call(&groups, 3, &first).await.member_id;
    let again = JoinGroupRequest { member_id: member_id.clone(), ..first.clone() };
    let sync = SyncGroupRequest {
        group_id: "g".into(),
        member_id,
        generation_id: 1,
        ..Default::default()
    };
    assert_eq!(call(&groups, 3, &sync).await.error_code, NONE);

    let load = overload(&groups, &[Work::Join]).await;
    assert_eq!(call(&groups, 3, &first).await.error_code, COORDINATOR_LOAD_IN_PROGRESS);
    let mut rejoin = pin!(call(&groups, 3, &again));
    assert!(tokio::time::timeout(Duration::from_secs(7), &mut rejoin).await.is_err());
    drop(load);
    assert_eq!(rejoin.await.error_code, NONE);
}

fn frame<R: Request>(request: &R, version: i16) -> Vec<u8> {
    let header = RequestHeader { key: R::KEY, version, correlation_id: 1, client_id: None };
    with_length(|out| {
        header.write(R::FIRST_FLEXIBLE, out);
        out.extend(encode(request, version));
    })
}

/// Sends the commits at once on one connection, and returns their codes.
async fn pipeline(
    groups: NodeGroups,
    upstream: &FakeUpstream,
    commits: &[OffsetCommitRequest],
) -> Vec<i16> {
    let gateway = gateway(Arc::new(groups), upstream).await;
    let (mut client, served) = duplex(1 << 20);
    client
        .write_all(&Vec::from_iter(commits.iter().flat_map(|c| frame(c, 9))))
        .await
        .expect("sent");
    let (mut client, mut codes) = (FrameReader::new(client), Vec::new());
    let read = async {
        while codes.len() < commits.len() {
            let response = client.frame(1 << 16).await.expect("answered");
            let response = OffsetCommitResponse::decode(&response[5..], 9).expect("valid");
            codes.push(response.topics[0].partitions[0].error_code);
        }
    };
    tokio::select! { biased;
        end = connection::serve(&gateway, served, [127, 0, 0, 1].into(), None) => panic!("{end:?}"),
        () = read => {}
    }
    codes
}

#[tokio::test(flavor = "multi_thread")]
async fn consecutive_commits_share_requests_but_are_checked_one_by_one() {
    let (groups, upstream) = start().await;
    let epoch = join(&groups).await;
    let is_stale = |n: i64| n % 7 == 4;
    let commit = |n| commit_request("m", epoch + i32::from(is_stale(n)), n);
    let codes = pipeline(groups, &upstream, &Vec::from_iter((0..=10_000).map(commit))).await;
    let expected = (0..=10_000).map(|n| if is_stale(n) { STALE_MEMBER_EPOCH } else { NONE });
    assert_eq!(codes, Vec::from_iter(expected));
    let group = upstream.group();
    assert_eq!(group.offsets, [(0, 9_999)].into(), "the last commit is stale");
    assert!((2..100).contains(&group.commits), "{} requests", group.commits);
}

#[tokio::test(flavor = "multi_thread")]
async fn consecutive_commits_keep_their_order_while_the_upstream_coordinates() {
    let (groups, upstream) = start().await;
    upstream.group().consumers.insert("direct".into());
    let commit = |n| commit_request("direct", 1, n);
    let codes = pipeline(groups, &upstream, &Vec::from_iter((0..200).map(commit))).await;
    assert_eq!(codes, [NONE; 200]);
    assert_eq!(upstream.group().stored, Vec::from_iter(0..200));
}
