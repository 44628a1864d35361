//! The disks of all nodes get full at the same time. Needs the permission to mount. Takes some
//! seconds.

use baton_process_tests::{disk::SmallDisk, http::call, launcher::TempDir, *};
use baton_testkit::{eventually, skip};
use serde_json::{Value, json};
use std::time::Duration;

const SLOW: Duration = Duration::from_secs(15);
/// The test sends heartbeats more often, also on a busy machine.
const SESSION: Duration = Duration::from_secs(45);
const PARTITIONS: usize = 16;
const MEMBER: &str = "/v1/groups/workers/members/m/heartbeat";
const OFFSETS: &str = "/v1/groups/offsets/offsets";
const INCARNATION: &str = "0123456789abcdef0123456789abcdef";

fn ask(address: &str, method: &str, path: &str, body: &Value) -> (u16, Value) {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    match call(address, method, path, &body, SLOW) {
        Ok((status, _, body)) => (status, serde_json::from_str(&body).unwrap_or(Value::Null)),
        Err(e) => (0, Value::String(e.to_string())),
    }
}

fn commit(address: &str, offset: u64) -> (u16, Value) {
    let offsets = (0..PARTITIONS).map(|partition| {
        let metadata = "m".repeat(4_000);
        json!({"topic": TOPIC, "partition": partition, "offset": offset, "metadata": metadata})
    });
    let body = json!({"offsets": offsets.collect::<Vec<_>>(), "timeout_ms": 1_500});
    ask(address, "PUT", OFFSETS, &body)
}

/// A heartbeat that changes nothing. `joined` is the last response with an assignment.
fn heartbeat(address: &str, joined: &Value, wait_ms: u64) -> (u16, Value) {
    let owned = joined["assignment"].as_array().into_iter().flatten().map(|topic| {
        let partitions = topic["partitions"].as_array().into_iter().flatten();
        let partitions: Vec<&Value> = partitions.map(|p| &p["partition"]).collect();
        json!({"topic": topic["topic"], "partitions": partitions})
    });
    let body = json!({
        "member_epoch": joined["member_epoch"],
        "incarnation": INCARNATION,
        "assignment_revision": joined["assignment_revision"],
        "owned": owned.collect::<Vec<_>>(),
        "wait_ms": wait_ms,
        "timeout_ms": 1_000,
    });
    ask(address, "POST", MEMBER, &body)
}

fn expect_ok((status, body): (u16, Value)) -> Result<Value, String> {
    if status == 200 { Ok(body) } else { Err(format!("{status}: {body}")) }
}

fn read_everything(node: &str) {
    let of_group = ["", "/keys", "/offsets?key=acme", "/history", "/routes", "/assignment"];
    let paths = of_group.map(|path| format!("/v1/groups/billing{path}"));
    for path in paths.iter().map(String::as_str).chain([OFFSETS, "/v1/groups", "/v1/topics"]) {
        eventually(path, || expect_ok(ask(node, "GET", path, &Value::Null)));
    }
}

fn add_a_key(node: &str) {
    let keys = json!({"keys": ["acme"]});
    eventually("a key", || expect_ok(ask(node, "PUT", "/v1/groups/billing/keys", &keys)));
}

#[test]
fn heartbeats_and_reads_go_on_while_all_disks_are_full() {
    let dir = TempDir::new("full-disks");
    let mounts = (1..=3).map(|n| SmallDisk::mount(&dir.join(n.to_string()), 24));
    let Some(disks) = mounts.collect::<Option<Vec<SmallDisk>>>() else {
        return skip("full disks are not tested, no permission to mount a file system")
            .expect("nothing may be skipped");
    };
    let host =
        |n: u64| Host { data: Some(dir.join(n.to_string()).join("node")), ..Host::loopback() };
    let hosts = (1..=3).map(host).collect();
    let mut w = ProcessCluster::start_on("full-disks", PARTITIONS, SESSION, hosts, "127.0.0.1");
    let nodes = w.http.clone();
    let join = json!({
        "member_epoch": 0,
        "incarnation": INCARNATION,
        "subscribed_topics": [TOPIC],
        "owned": [],
    });
    let joined = eventually("a join", || expect_ok(ask(&nodes[0], "POST", MEMBER, &join)));
    eventually("a member without changes", || {
        expect_ok(heartbeat(&nodes[0], &joined, 0)).and_then(|response| {
            if response["assignment"].is_null() { Ok(()) } else { Err(response.to_string()) }
        })
    });
    add_a_key(&nodes[0]);

    disks.iter().for_each(|disk| disk.fill().expect("ballast"));
    let mut offset = 0;
    let refusal = eventually("commits are refused", || {
        offset += 1;
        expect_ok(heartbeat(&nodes[0], &joined, 0))?;
        let (status, problem) = commit(&nodes[0], offset);
        // Changes are refused from the second full disk on, so the third node may never notice.
        let full = nodes.iter().filter(|node| {
            let metrics = call(node, "GET", "/metrics", "", SLOW).map(|a| a.2).unwrap_or_default();
            metrics.lines().any(|line| line == "baton_disk_full 1")
        });
        let explains = problem["detail"].as_str().is_some_and(|d| d.contains("free some space"));
        if status == 503 && explains && full.count() >= 2 {
            Ok(problem)
        } else {
            Err(problem.to_string())
        }
    });
    println!("commit {offset} on full disks: {refusal}");
    let detail = refusal["detail"].as_str().unwrap_or_default();
    assert!(detail.contains("full"), "{refusal}");
    // Only a leader whose own disk is full names a directory.
    if detail.contains("on node") || detail.contains("nodes 1, 2, 3") {
        assert!(detail.contains(&dir.display().to_string()), "the directory is missing: {refusal}");
    }

    for round in 0..3 {
        for node in &nodes {
            // The wait is longer than the rest of the time limit.
            eventually("a long poll", || expect_ok(heartbeat(node, &joined, 1_000 * (round % 2))));
            read_everything(node);
            eventually("full disks everywhere do not empty a load balancer", || {
                expect_ok(ask(node, "GET", "/readyz", &Value::Null))
            });
        }
    }
    w.assert_nodes_alive();

    disks.iter().for_each(|disk| disk.free().expect("room"));
    eventually("commits continue by themselves", || expect_ok(commit(&nodes[1], 1_000_000)));
    eventually("heartbeats go on", || expect_ok(heartbeat(&nodes[2], &joined, 0)));
    w.assert_nodes_alive();
    w.delete_files();
}
