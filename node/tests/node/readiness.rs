//! When a node is ready, and what it does with requests for groups that another node leads.

use crate::common::*;
use baton_coordinator::{command::*, shard::shard_of};
use baton_node::RequestError;
use baton_testkit::{PATIENCE, eventually_async};
use std::time::{Duration, Instant};

/// Five nodes: each shard is on three of them.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn shard_without_a_quorum_does_not_make_other_nodes_unready() {
    let mut w = NodeHarness::start(5).await;
    w.wait_until_on_three_nodes().await;
    let voters: Vec<Vec<u64>> = w.any(0).cluster().shards.into_iter().map(|s| s.voters).collect();
    // Two nodes that are the majority of shard 0. The other shards cannot all have both.
    let lost = &voters[0][..2];
    for id in lost {
        w.stop(*id).await;
    }
    eventually_async("the others are ready without shard 0", async || {
        for node in w.nodes.values() {
            node.ready()?;
            if metric(node, "baton_raft_has_quorum", "shard-0") != 0.0 {
                return Err("shard 0 has a quorum".to_string());
            }
        }
        Ok(())
    })
    .await;
    w.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn restarted_node_is_ready_when_it_has_what_the_others_have() {
    let mut w = NodeHarness::start(3).await;
    declare(w.any(0), 6).await;
    let away = w.leader_of("g").await % 3 + 1;
    w.stop(away).await;
    for n in 0..300 {
        ask_until_available(w.any(0), "g", admin_commit(6, n, &"x".repeat(1_000))).await;
    }
    let shard = usize::from(shard_of(&"g".into(), 4));
    let committed = w.any(0).cluster().shards[shard].applied;
    w.restart(away).await.unwrap();
    let node = &w.nodes[&away];
    // No pause between the attempts: only the first moment of readiness shows the error.
    let began = Instant::now();
    while let Err(reason) = node.ready() {
        assert!(began.elapsed() < PATIENCE, "{reason}");
        tokio::task::yield_now().await;
    }
    let applied = node.cluster().shards[shard].applied;
    assert!(applied >= committed, "ready with entry {applied} of {committed}");
    w.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn long_poll_through_any_node_may_be_longer_than_the_budget() {
    let w = NodeHarness::start(3).await;
    declare(w.any(0), 6).await;
    let mut members = vec![Member::new("m1")];
    rebalance(&w, &mut members).await;
    eventually_async("a heartbeat", async || members[0].heartbeat(w.any(0)).await).await;
    for (id, node) in &w.nodes {
        // The API passes on the budget without the long poll, and waits for both.
        let poll = Heartbeat { wait_ms: 900, ..members[0].next_heartbeat() };
        let poll = Request { budget_ms: Some(300), ..request("g", Command::Heartbeat(poll)) };
        // The leadership may move once, soon after the start.
        eventually_async(&format!("a long poll through node {id}"), async || {
            node.request(poll.clone(), Duration::from_millis(30_000)).await
        })
        .await;
    }
    w.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn refusal_through_another_node_names_the_leader() {
    let w = NodeHarness::start(3).await;
    declare(w.any(0), 6).await;
    ask_until_available(w.any(0), "g", admin_commit(1, 1, "")).await;
    // Metadata of this revision never arrives.
    let early = Request {
        min_meta_revision: u64::MAX,
        budget_ms: Some(200),
        ..request("g", fetch_offsets())
    };
    for node in w.nodes.values() {
        eventually_async("the refusal names the leader", async || {
            let leader = format!("http-{}", w.leader_of("g").await);
            match node.request(early.clone(), Duration::from_millis(400)).await {
                Err(RequestError::Unavailable { leader_http, .. })
                    if leader_http.as_ref() == Some(&leader) =>
                {
                    Ok(())
                }
                other => Err(other),
            }
        })
        .await;
    }
    w.stop_all().await;
}
