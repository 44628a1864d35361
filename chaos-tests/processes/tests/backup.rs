//! A cluster loses the disks of all nodes and returns from a backup, while its workers run. Takes
//! about 50 s.

use baton_checkers::belief;
use baton_process_tests::*;
use std::{thread::sleep, time::Duration};

const SESSION: Duration = Duration::from_secs(6);
const PARTITIONS: usize = 40;

/// A request about a group with keys.
fn tenants(w: &ProcessCluster, method: &str, part: &str, body: &str) -> serde_json::Value {
    let path = format!("/v1/groups/tenants/{part}");
    let ask = |_| {
        let response = http::call(&w.http[0], method, &path, body, Duration::from_secs(5)).ok();
        response.filter(|(status, ..)| *status == 200).or_else(|| {
            sleep(Duration::from_millis(200));
            None
        })
    };
    let (_, _, text) = (0..75).find_map(ask).unwrap_or_else(|| panic!("{method} {path} fails"));
    serde_json::from_str(&text).expect("JSON")
}

#[test]
fn a_lost_cluster_returns_from_its_backup() {
    let bins = bins(env!("CARGO_BIN_EXE_worker"));
    let mut w = ProcessCluster::start(&bins, "backup", PARTITIONS, SESSION);
    for name in ["one", "two", "three"] {
        w.worker(name, &["--members", "2"]);
    }
    w.wait_until_assigned(Duration::from_secs(20), "the workers have joined");
    sleep(Duration::from_secs(3));
    let before = w.committed_offsets();
    assert_eq!(before.len(), PARTITIONS, "every partition has an offset");
    let add = r#"{"add": [{"key": "gone"}, {"key": "x/ü", "weight": 3}, {"key": "y"}]}"#;
    tenants(&w, "PATCH", "keys", add);
    let offsets = r#"{"offsets": [{"key": "gone", "offset": 1}, {"key": "x/ü", "offset": 7}]}"#;
    tenants(&w, "PUT", "offsets", offsets);
    tenants(&w, "PATCH", "keys", r#"{"remove": ["gone"]}"#);
    let backup = w.backup();

    // These partitions get tokens that the backup does not contain.
    w.stop_worker("one");
    sleep(Duration::from_secs(1));
    w.wait_until_assigned(Duration::from_secs(20), "two workers are left");
    let last_token = w.tokens().into_iter().max().expect("tokens");

    println!("all nodes lose their disks");
    for n in 1..=3 {
        w.lose_node(n);
    }
    w.restore(&backup);
    for n in 1..=3 {
        w.start_node(n);
    }
    for n in 1..=3 {
        w.wait_ready(n, Duration::from_secs(60));
    }
    // Before a worker can commit again: the cluster assigns partitions only now.
    let restored = w.committed_offsets();
    for (partition, offset) in &before {
        assert!(restored.get(partition) >= Some(offset), "{partition}: {offset} of {restored:?}");
    }
    let page = tenants(&w, "GET", "keys", "");
    let keys = page["items"].as_array().expect("keys").iter();
    let keys: Vec<_> =
        keys.map(|k| format!("{} {} {}", k["key"], k["weight"], k["offset"])).collect();
    assert_eq!(keys, [r#""x/ü" 3 7"#, r#""y" 1 null"#]);
    w.wait_until_assigned(Duration::from_secs(30), "the workers have joined again");
    let tokens = w.tokens();
    assert_eq!(tokens.len(), PARTITIONS);
    assert!(tokens.iter().all(|t| *t > last_token), "{tokens:?} after {last_token}");
    sleep(Duration::from_secs(2));
    w.stop_workers();

    let (beliefs, violations) = belief::check_workers(&w.worker_logs());
    assert!(violations.is_empty(), "{violations:?}");
    let sink = w.sink();
    assert!(sink.violations.is_empty(), "{:?}", sink.violations);
    assert!(beliefs.len() >= 2 * PARTITIONS, "only {} grants", beliefs.len());
    w.delete_files();
}
