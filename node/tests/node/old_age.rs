//! A small case of `cargo xtask soak age`: deployments fill the history's budget many times over.

use crate::common::*;
use baton_coordinator::{command::*, shard::shard_of, types::encoding::FeatureLevel};
use baton_node::Node;
use baton_testkit::eventually_async;
use tokio::runtime::Handle;

/// The history budget of each of the four shards.
const SHARE: u64 = 12 << 10;

async fn deploy(node: &Node, group: &str, workers: std::ops::Range<u32>) {
    for n in workers {
        let mut m = Member::new(&format!("m{n}"));
        m.receive(ask_until_available(node, group, Command::Heartbeat(m.next_heartbeat())).await);
        let (member, incarnation) = (m.id.into(), m.incarnation);
        let leave =
            Leave { member, incarnation, assignment_revision: m.revision, is_static: false };
        ask_until_available(node, group, Command::Leave(leave)).await;
    }
}

async fn history(node: &Node, group: &str) -> Response {
    ask_until_available(node, group, Command::History { since: 0, key: None, until: None }).await
}

async fn wait_until_trimmed(w: &NodeHarness) {
    eventually_async("all nodes keep the same records, up to the budget", async || {
        let kept = w.nodes.values().map(|node| {
            let records =
                node.history(&"g".into()).map(|(numbers, found)| (numbers, found.unwrap()));
            (metric(node, "baton_history_bytes", "") as u64, records)
        });
        let kept: Vec<_> = kept.collect();
        let is_done = kept.iter().all(|k| *k == kept[0] && (SHARE - 1_000..=SHARE).contains(&k.0));
        if is_done { Ok(()) } else { Err(kept.iter().map(|k| k.0).collect::<Vec<_>>()) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn busy_group_loses_only_its_own_history_on_every_node() {
    let mut w = NodeHarness::stopped(3);
    w.configure = Box::new(|config| {
        config.history_budget = 4 * SHARE;
        (config.raft.checkpoint_ms, config.raft.cached_log_bytes) = (50, 64 << 10);
    });
    let mut w = w.start_stopped(&vec![Handle::current(); 3]).await;
    for node in w.nodes.values() {
        eventually_async("the feature level is raised", async || {
            let level = node.metadata().feature_level;
            if level == FeatureLevel::NEWEST { Ok(()) } else { Err(level) }
        })
        .await;
    }
    declare(w.any(0), 50).await;
    let shard = |group: &str| shard_of(&group.into(), 4);
    let quiet = (0..).map(|n| format!("q{n}")).find(|group| shard(group) == shard("g")).unwrap();
    deploy(w.any(0), &quiet, 0..2).await;
    let whole = history(w.any(0), &quiet).await;
    assert!(matches!(&whole, Response::History(records) if records.len() >= 4), "{whole:?}");

    for (round, absent) in [(0, 3), (1, 1)] {
        w.stop(absent).await;
        deploy(w.any(0), "g", 80 * round..80 * (round + 1)).await;
        wait_until_trimmed(&w).await;
        w.restart(absent).await.unwrap();
        wait_until_trimmed(&w).await;
        for node in w.nodes.values() {
            assert_eq!(history(node, &quiet).await, whole);
            assert!(matches!(history(node, "g").await, Response::TruncatedHistory(_)));
        }
    }
    // Too few entries and bytes for any other reason to take one.
    eventually_async("the limit of the log in memory causes a snapshot", async || {
        baton_storage::Disk::list(&w.disks[&2].snapshots).unwrap().pop().ok_or("no snapshot")
    })
    .await;
    w.stop_all().await;
}
