//! A cluster loses the disks of all nodes and returns from a backup with more shards, while its
//! workers run. Takes about 50 s.

use baton_checkers::belief;
use baton_process_tests::*;
use baton_testkit::{PATIENCE, eventually};
use std::time::Duration;

const SESSION: Duration = Duration::from_secs(6);
const PARTITIONS: usize = 40;

/// A request about a group with keys.
fn tenants(w: &ProcessCluster, method: &str, part: &str, body: &str) -> serde_json::Value {
    w.ask(method, &format!("/v1/groups/tenants/{part}"), body)
}

#[test]
fn a_lost_cluster_returns_from_its_backup() {
    let mut w = ProcessCluster::start("backup", PARTITIONS, SESSION);
    for name in ["one", "two", "three"] {
        w.worker(name, &["--members", "2"]);
    }
    w.wait_until_assigned(PATIENCE, "the workers have joined");
    w.wait_for_commit("one");
    let before = eventually("every partition has an offset", || {
        Some(w.committed_offsets()).filter(|offsets| offsets.len() == PARTITIONS)
    });
    let add = r#"{"add": [{"key": "gone"}, {"key": "x/ü", "weight": 3}, {"key": "y"}]}"#;
    tenants(&w, "PATCH", "keys", add);
    let offsets = r#"{"offsets": [{"key": "gone", "offset": 1}, {"key": "x/ü", "offset": 7}]}"#;
    tenants(&w, "PUT", "offsets", offsets);
    tenants(&w, "PATCH", "keys", r#"{"remove": ["gone"]}"#);
    let backup = w.backup();

    // These partitions get tokens that the backup does not contain.
    w.stop_worker("one");
    w.wait_for_exit("one");
    w.wait_until_assigned(PATIENCE, "two workers are left");
    let last_token = w.tokens().into_iter().max().expect("tokens");

    println!("all nodes lose their disks");
    for n in 1..=3 {
        w.lose_node(n);
    }
    w.restore(&backup);
    for n in 1..=3 {
        w.hosts[n - 1].env.push(("BATON_SHARDS".into(), "12".into()));
        w.start_node(n);
    }
    for n in 1..=3 {
        w.wait_ready(n);
    }
    // Before a worker can commit again: the cluster assigns partitions only now.
    let restored = w.committed_offsets();
    for (partition, offset) in &before {
        assert!(restored.get(partition) >= Some(offset), "{partition}: {offset} of {restored:?}");
    }
    assert_eq!(w.ask("GET", "/v1/cluster", "")["shards"].as_array().map(Vec::len), Some(12));
    let page = tenants(&w, "GET", "keys", "");
    let keys = page["items"].as_array().expect("keys").iter();
    let keys: Vec<_> =
        keys.map(|k| format!("{} {} {}", k["key"], k["weight"], k["offset"])).collect();
    assert_eq!(keys, [r#""x/ü" 3 7"#, r#""y" 1 null"#]);
    w.wait_until_assigned(PATIENCE, "the workers have joined again");
    let tokens = eventually("every partition has a fencing token", || {
        Some(w.tokens()).filter(|tokens| tokens.len() == PARTITIONS)
    });
    assert!(tokens.iter().all(|t| *t > last_token), "{tokens:?} after {last_token}");
    eventually("every partition has a commit with a new fencing token", || {
        w.acked_tokens().values().filter(|token| **token > last_token).count() == PARTITIONS
    });
    w.stop_workers();

    let (beliefs, violations) = belief::check_workers(&w.worker_logs());
    assert!(violations.is_empty(), "{violations:?}");
    let sink = w.sink();
    assert!(sink.violations.is_empty(), "{:?}", sink.violations);
    assert!(beliefs.len() >= 2 * PARTITIONS, "only {} grants", beliefs.len());
    w.delete_files();
}
