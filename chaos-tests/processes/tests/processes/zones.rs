//! Six nodes get their zones in a rolling restart, and then lose one of them.

use baton_checkers::belief;
use baton_process_tests::*;
use baton_testkit::{PATIENCE, eventually};
use serde_json::Value;
use std::time::Duration;

const SESSION: Duration = Duration::from_secs(45);

/// Neighbors share a zone, so a placement that only counts replicas does not spread them.
fn zone_of(node: usize) -> String {
    format!("zone-{}", node.div_ceil(2))
}

#[test]
fn zones_are_added_by_a_rolling_restart_and_one_can_fail() {
    let hosts = vec![Host::loopback(); 6];
    let mut w = ProcessCluster::start_on("zones", 8, SESSION, hosts, "127.0.0.1");
    w.worker("one", &["--members", "2"]);
    w.wait_for_commit("one");
    w.wait_for_votes(&[1, 2, 3, 4, 5, 6]);
    let cluster = w.ask("GET", "/v1/cluster", "");
    assert!(cluster["zone_can_fail"].is_null() && cluster["zone_advice"].is_string(), "{cluster}");

    for n in 1..=6 {
        w.stop_node(n);
        w.hosts[n - 1].env.push(("BATON_ZONE".into(), zone_of(n)));
        w.start_node(n);
        w.wait_ready(n);
    }
    let cluster_once = |w: &ProcessCluster, can_fail: bool| {
        eventually(&format!("zone_can_fail is {can_fail}"), || {
            let cluster = w.ask("GET", "/v1/cluster", "");
            if cluster["zone_can_fail"] == can_fail { Ok(cluster) } else { Err(cluster) }
        })
    };
    assert_eq!(cluster_once(&w, true)["nodes"][5]["zone"], "zone-3");
    w.wait_until_assigned(PATIENCE, "the workers have their partitions");
    let tokens = w.tokens();

    w.kill_node(5);
    w.kill_node(6);
    cluster_once(&w, false);
    eventually("the other zones have all replicas", || {
        let shards = w.ask("GET", "/v1/cluster", "")["shards"].clone();
        let has_moved = |shard: &Value| {
            let mut voters = shard["voters"].as_array().into_iter().flatten();
            shard["quorum"] == true && voters.all(|node| node.as_u64() < Some(5))
        };
        let is_done = shards.as_array().is_some_and(|all| all.iter().all(has_moved));
        if is_done { Ok(()) } else { Err(shards) }
    });
    assert_eq!(w.tokens(), tokens, "no lease was lost");
    w.start_node(5);
    w.start_node(6);
    cluster_once(&w, true);

    w.stop_workers();
    let (_, violations) = belief::check_workers(&w.worker_logs());
    assert!(violations.is_empty(), "{violations:?}");
    w.delete_files();
}
