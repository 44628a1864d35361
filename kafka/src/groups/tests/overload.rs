//! A node that lacks CPU time refuses commits and reads, and keeps serving heartbeats.

use super::{call, commit, failed_reads::check_temporary_error, fetch, heartbeat, join, start};
use crate::{codec::messages::*, error_codes::*, groups::NodeGroups, test_upstream::TOPIC};
use baton_node::Deferrable;
use baton_testkit::{PATIENCE, eventually_async};
use futures_util::FutureExt;
use std::time::Duration;

/// Makes every period of the pacer end late, on a runtime with one thread.
async fn hog_the_thread() {
    loop {
        std::thread::sleep(Duration::from_millis(160));
        tokio::task::yield_now().await;
    }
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
async fn refusals_are_retriable_and_change_nothing_in_the_upstream() {
    let (groups, upstream) = start().await;
    let epoch = join(&groups).await;
    assert_eq!(commit(&groups, "m", epoch, 5).await, NONE);

    let (pacer, group) = (groups.node.pacer(), "g".into());
    let kinds = [Deferrable::Commit { offsets: 1 }, Deferrable::Read];
    let backlog = kinds.into_iter().cycle().take(100_000);
    let mut backlog: Vec<_> = backlog.map(|w| Box::pin(pacer.admit(w, &group, PATIENCE))).collect();
    backlog.retain_mut(|turn| turn.now_or_never().is_none());
    let hog = tokio::spawn(hog_the_thread());

    assert_eq!(commit(&groups, "m", epoch, 6).await, COORDINATOR_LOAD_IN_PROGRESS);
    assert!(pacer.is_shedding());
    assert_eq!(commit_in_transaction(&groups, 7).await, COORDINATOR_LOAD_IN_PROGRESS);
    check_temporary_error(&groups, COORDINATOR_LOAD_IN_PROGRESS).await;
    eventually_async("a heartbeat is served", async || {
        call(&groups, 1, &heartbeat(epoch)).await.error_code == NONE
    })
    .await;

    hog.abort();
    drop(backlog);
    eventually_async("reads are served", async || fetch(&groups, epoch).await == (NONE, Some(5)))
        .await;
    assert_eq!(upstream.group().offsets, [(0, 5)].into());
    eventually_async("commits are served", async || commit(&groups, "m", epoch, 8).await == NONE)
        .await;
}
