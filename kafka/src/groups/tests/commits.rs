//! Commits that wait for the lane.

use super::*;
use crate::error_codes::{COORDINATOR_LOAD_IN_PROGRESS, STALE_MEMBER_EPOCH, UNKNOWN_MEMBER_ID};
use baton_coordinator::types::setting::Setting;
use futures_util::{future::join_all, poll};

/// Commits the offset 100 + `partition`.
async fn commit_to(groups: &NodeGroups, epoch: i32, partition: i32) -> i16 {
    let mut request = commit_request("m", epoch, i64::from(100 + partition));
    request.topics[0].partitions[0].partition_index = partition;
    call(groups, 9, &request).await.topics[0].partitions[0].error_code
}

/// Sends commits with these epochs to the partitions from 1 on, while the upstream delays its answer
/// to an earlier one. Returns their codes.
async fn commit_behind_another(
    groups: &NodeGroups,
    upstream: &FakeUpstream,
    epochs: &[i32],
) -> Vec<i16> {
    upstream.group().delays_commits = true;
    let mut first = pin!(commit_to(groups, epochs[0], 0));
    eventually_async("the first commit arrives", async || {
        assert!(poll!(&mut first).is_pending());
        upstream.group().commits > 0
    })
    .await;
    let others = epochs.iter().zip(1..).map(|(epoch, p)| commit_to(groups, *epoch, p));
    let mut others = pin!(join_all(others));
    assert!(poll!(&mut others).is_pending(), "none is acknowledged before it is stored");
    upstream.group().delays_commits = false;
    assert_eq!(first.await, 0);
    others.await
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_commits_are_checked_one_by_one_and_sent_together() {
    let (groups, upstream) = start().await;
    let epoch = join(&groups).await;
    let codes = commit_behind_another(&groups, &upstream, &[epoch, epoch + 1, epoch]).await;
    assert_eq!(codes, [0, STALE_MEMBER_EPOCH, 0]);
    let group = upstream.group();
    assert_eq!((group.commits, &group.offsets), (2, &[(0, 100), (1, 101), (3, 103)].into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_merged_request_that_is_too_large_for_the_upstream_is_split() {
    let (groups, upstream) = start().await;
    let epoch = join(&groups).await;
    upstream.group().partitions_max = Some(2);
    assert_eq!(commit_behind_another(&groups, &upstream, &[epoch; 5]).await, [0; 5]);
    assert_eq!(upstream.group().offsets.len(), 6);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_that_fails_before_it_is_sent_is_never_sent() {
    let (groups, upstream) = start().await;
    let epoch = join(&groups).await;
    upstream.group().delays_commits = true;
    for partition in [0, 1] {
        assert_eq!(commit_to(&groups, epoch, partition).await, COORDINATOR_LOAD_IN_PROGRESS);
    }
    upstream.group().delays_commits = false;
    eventually_async("a commit succeeds", async || commit_to(&groups, epoch, 2).await == 0).await;
    assert_eq!(upstream.group().offsets, [(0, 100), (2, 102)].into());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_gets_its_turn_although_commits_always_wait() {
    let (groups, upstream) = start().await;
    let epoch = join(&groups).await;
    let committers = join_all(
        (0..20).map(async |partition| while commit_to(&groups, epoch, partition).await == 0 {}),
    );
    let read = async {
        eventually_async("ten commits", async || upstream.group().commits >= 10).await;
        fetch(&groups, epoch).await
    };
    tokio::select! {
        read = read => assert_eq!(read, (0, Some(100))),
        _ = committers => panic!("commits are refused"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_read_delays_no_other_request_of_the_group() {
    let (groups, upstream) = start().await;
    let epoch = join(&groups).await;
    assert_eq!(commit(&groups, "m", epoch, 5).await, 0);
    upstream.group().delays_fetches = true;
    tokio::select! { biased;
        read = super::fetch(&groups, epoch) => panic!("the commit has waited for {read:?}"),
        code = commit(&groups, "m", epoch, 6) => assert_eq!(code, 0),
    }
}

/// `safety.md` 37.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_whose_heartbeats_wait_behind_its_commits_keeps_its_session() {
    let (groups, _upstream) = start().await;
    let settings =
        [(Setting::SessionTimeout, Some(9_000)), (Setting::HeartbeatInterval, Some(3_000))];
    let change = MetaCommand::SetGroupConfig { group: "g".into(), settings: settings.into() };
    groups.node.change_metadata(change).await.expect("valid settings");
    let epoch = join(&groups).await;
    // Its session starts later. It commits too, but nothing waits behind its commits.
    let other = ConsumerGroupHeartbeatRequest {
        member_id: "n".into(),
        subscribed_topic_names: Some(vec!["other".into()]),
        ..heartbeat(0)
    };
    let other_epoch = call(&groups, 1, &other).await.member_epoch;
    let connection = Arc::new(Heartbeats::default());
    connection.note_backlog(true);
    eventually_async("the other member has expired", async || {
        let has_expired = commit(&groups, "n", other_epoch, 1).await == UNKNOWN_MEMBER_ID;
        let response = call_on(&groups, &connection, None, 9, &commit_request("m", epoch, 2)).await;
        assert_ne!(response.topics[0].partitions[0].error_code, UNKNOWN_MEMBER_ID);
        has_expired
    })
    .await;
    assert_eq!(commit(&groups, "m", epoch, 3).await, 0);
}
