//! After an upgrade the nodes can return to the earlier version for some time.
//!
//! This is a separate binary, because the rollback window applies to the whole process.
#![cfg(not(madsim))]

mod common;

use baton_coordinator::types::{encoding::FeatureLevel, topics::MetaCommand};
use baton_node::Node;
use baton_testkit::eventually_async;
use common::*;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const ROLLBACK_WINDOW: Duration = Duration::from_secs(3 * 86_400);

fn levels(node: &Node) -> (FeatureLevel, Option<(FeatureLevel, u64)>) {
    let cluster = node.cluster();
    (cluster.feature_level, cluster.next_feature_level)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn the_earlier_formats_stay_until_the_time_is_over_or_an_operator_ends_it() {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
    Node::allow_return(ROLLBACK_WINDOW);
    Node::set_upgrade_time(since);
    let mut w = NodeHarness::start(3).await;
    // The cluster has left level 1 at once, although the window is open.
    let waiting = (
        FeatureLevel::OLDEST_SERVED,
        Some((FeatureLevel::NEWEST, since + ROLLBACK_WINDOW.as_millis() as u64)),
    );
    for node in w.nodes.values() {
        eventually_async("every node knows the time", async || match levels(node) {
            found if found == waiting => Ok(()),
            found => Err(format!("{found:?}")),
        })
        .await;
    }

    // The time does not begin again when a node restarts, and does not end while one is away.
    w.nodes.remove(&1).unwrap().shutdown().await;
    eventually_async("no time without all nodes", async || match levels(&w.nodes[&2]) {
        (FeatureLevel::OLDEST_SERVED, None) => Ok(()),
        found => Err(format!("{found:?}")),
    })
    .await;
    let node = w.start_node(1).await.unwrap();
    w.nodes.insert(1, node);
    eventually_async("the same time as before", async || match levels(&w.nodes[&1]) {
        found if found == waiting => Ok(()),
        found => Err(format!("{found:?}")),
    })
    .await;

    let raise = MetaCommand::RaiseFeatureLevel { level: FeatureLevel::NEWEST };
    eventually_async("an operator ends the wait", async || {
        w.nodes[&2].change_metadata(raise.clone()).await.map_err(|e| e.to_string())
    })
    .await;
    assert_eq!(levels(&w.nodes[&2]), (FeatureLevel::NEWEST, None));
}
