//! Mistakes of operators with real `baton` processes. Each one results in an error that names the
//! problem and the solution, and no data is lost. Linux only. The tests of the HTTP API cover
//! further malformed requests.

use baton_process_tests::{
    disk::SmallDisk,
    http::call,
    launcher::{DevCluster, Process, TempDir, baton, output},
    *,
};
use baton_testkit::{PATIENCE, eventually, reserve_address, reserve_ports, skip};
use serde_json::{Value, json};
use std::{fs, net::TcpListener, time::Duration};

/// Checks that the command fails with an error that contains all `words`.
fn assert_fails(args: &[&str], words: &[&str]) {
    let out = output(&mut baton(args));
    let text = String::from_utf8_lossy(&out.stderr);
    assert!(!out.status.success(), "`baton {}` succeeded: {text}", args.join(" "));
    for w in words {
        assert!(text.contains(w), "`baton {}` does not say {w:?}: {text}", args.join(" "));
    }
    assert!(!text.contains("panicked"), "{text}");
    println!("refused: {}", text.lines().last().unwrap_or(""));
}

struct Api<'a>(&'a str);
impl Api<'_> {
    /// Waits while the shard has no leader, as every client must.
    fn ask(&self, method: &str, path: &str, body: &str) -> (u16, Value) {
        let (status, _, body) = eventually("the cluster is available", || {
            let response = call(self.0, method, path, body, PATIENCE).expect("an answer");
            if response.0 == 503 { Err(response) } else { Ok(response) }
        });
        (status, serde_json::from_str(&body).unwrap_or(Value::Null))
    }
    /// Checks that a request fails with this status and code, and that the response states what to
    /// do.
    fn assert_problem(&self, method: &str, path: &str, body: &str, status: u16, code: &str) {
        let (got, p) = self.ask(method, path, body);
        assert_eq!(
            (got, p["code"].as_str()),
            (status, Some(code)),
            "{method} {path} {}: {p}",
            &body[..body.len().min(200)]
        );
        for field in ["title", "detail", "action"] {
            assert!(
                p[field].as_str().is_some_and(|t| t.len() > 3),
                "{method} {path}: no {field} in {p}"
            );
        }
    }
}

#[test]
fn malformed_requests_are_refused_and_change_nothing() {
    let w = ProcessCluster::start("requests", 4, Duration::from_secs(6));
    w.ask("PATCH", "/v1/groups/g/config", r#"{"consumer.session.timeout.ms":600000}"#);
    let api = Api(&w.http[0]);
    let heartbeat_body = |epoch: i64, incarnation: &str, revision: u64| {
        let mut b = json!({
            "member_epoch": epoch,
            "incarnation": incarnation,
            "owned": [],
            "assignment_revision": revision
        });
        if epoch == 0 {
            b["subscribed_topics"] = json!([TOPIC]);
        }
        b.to_string()
    };
    let (one, two) = ("0123456789abcdef0123456789abcdef", "fedcba9876543210fedcba9876543210");
    let member = "/v1/groups/g/members/m";
    let (status, joined) =
        api.ask("POST", &format!("{member}/heartbeat"), &heartbeat_body(0, one, 0));
    assert_eq!(status, 200, "{joined}");
    let before = api.ask("GET", "/v1/groups/g", "").1;

    let heartbeat = format!("{member}/heartbeat");
    let leave = format!("{member}?incarnation={two}&assignment_revision=0");
    let unknown_field = json!({"member_epoch": 0, "incarnation": one, "colour": 1}).to_string();
    let large = format!("{{\"partitions\":1,\"x\":\"{}\"}}", "x".repeat(2 << 20));
    let work = format!("/v1/topics/{TOPIC}");
    let ghost = "/v1/groups/g/members/nobody";
    for (method, path, body, status, code) in [
        ("GET", "/v1/groups/nobody", "", 404, "UNKNOWN_GROUP"),
        ("DELETE", &format!("{ghost}?force=true"), "", 404, "UNKNOWN_MEMBER"),
        ("POST", &format!("{ghost}/heartbeat"), &heartbeat_body(3, one, 0), 404, "UNKNOWN_MEMBER"),
        ("GET", "/v1/topics/nothing", "", 404, "UNKNOWN_TOPIC"),
        ("POST", &heartbeat, "{\"member_epoch\":", 400, "INVALID_JSON"),
        ("POST", &heartbeat, &unknown_field, 400, "INVALID_FIELD"),
        ("PUT", "/v1/topics/big", &large, 413, "BODY_TOO_LARGE"),
        ("PUT", "/v1/topics/new", "{\"partitions\":-1}", 400, "INVALID_FIELD"),
        ("PUT", &work, "{\"partitions\":3}", 409, "TOPIC_CANNOT_SHRINK"),
        ("POST", &heartbeat, &heartbeat_body(99, one, 0), 409, "FENCED_MEMBER_EPOCH"),
        ("POST", &heartbeat, &heartbeat_body(1, two, 0), 409, "FENCED_INCARNATION"),
        ("POST", &heartbeat, &heartbeat_body(0, two, 0), 409, "MEMBER_ID_IN_USE"),
        ("DELETE", &leave, "", 409, "FENCED_INCARNATION"),
    ] {
        api.assert_problem(method, path, body, status, code);
    }

    let after = api.ask("GET", "/v1/groups/g", "").1;
    let what = |v: &Value| {
        (
            v["group_epoch"].clone(),
            v["members"][0]["assigned"].clone(),
            v["members"][0]["incarnation"].clone(),
        )
    };
    assert_eq!(what(&before), what(&after));
    assert_eq!(api.ask("GET", &format!("/v1/topics/{TOPIC}"), "").1["partitions"], 4);
    w.delete_files();
}

#[test]
fn nodes_with_wrong_data_or_ports_do_not_serve() {
    let mut w = ProcessCluster::start("nodes", 4, Duration::from_secs(6));
    let peers = w.peer_list();
    let (http, peer) = (reserve_address(), reserve_address());
    let dir = w.dir.clone();
    let folder = |n: &str| dir.join(n).display().to_string();
    let secret = folder("secret");
    let assert_refused = |id: &str, data: &str, peers: &str, words: &[&str]| {
        let node = ["serve", "--node-id", id, "--data", data, "--http", &http];
        let cluster = ["--peers", peers, "--secret-file", &secret];
        assert_fails(&[&node[..], &cluster[..]].concat(), words);
    };

    println!("data of another node");
    w.kill_node(2);
    assert_refused("3", &folder("node-2"), &peers, &["node 2", "node-2"]);
    println!("an empty folder under a known id");
    assert_refused("2", &folder("fresh"), &peers, &["new node id"]);
    println!("data of another cluster");
    let mut other = ProcessCluster::start("other", 1, Duration::from_secs(6));
    let foreign = other.dir.join("node-2").display().to_string();
    eventually("the node has stored its cluster id", || {
        let file: Value = fs::read_to_string(format!("{foreign}/node.json")).ok()?.parse().ok()?;
        file["cluster"].as_str().map(drop)
    });
    other.kill_node(2);
    // Its addresses might only be outdated, so it keeps running.
    let mut stranger = baton(&["serve", "--node-id", "2", "--data", &foreign, "--http", &http]);
    stranger.args(["--peers", &peers, "--secret-file", &secret]);
    let mut stranger = Process::start(&mut stranger, &dir.join("stranger.log"));
    eventually("the node is unready, and names the other cluster", || {
        let (status, _, text) = call(&http, "GET", "/readyz", "", PATIENCE).ok()?;
        (status == 503 && text.contains("belongs to cluster")).then_some(())
    });
    stranger.kill();
    other.start_node(2);
    other.wait_ready(2);
    other.delete_files();
    println!("the node itself starts afterwards");
    w.start_node(2);
    w.wait_ready(2);
    println!("two nodes with one id");
    let changed: Vec<String> = peers
        .split(',')
        .map(|p| if p.starts_with("2=") { format!("2={peer}") } else { p.into() })
        .collect();
    assert_refused("2", &folder("duplicate"), &changed.join(","), &["new node id"]);
    println!("a folder that is in use");
    assert_refused("2", &folder("node-2"), &peers, &["already", "node-2"]);
    println!("a port that is in use");
    let listener = TcpListener::bind("127.0.0.1:0").expect("port");
    let address = listener.local_addr().expect("address").to_string();
    let node = ["serve", "--node-id", "9", "--data", &folder("nine"), "--http", &address];
    assert_fails(&[&node[..], &["--peers", &format!("9={peer}")]].concat(), &["in use", &address]);
    w.assert_nodes_alive();
    assert_eq!(Api(&w.http[1]).ask("GET", &format!("/v1/topics/{TOPIC}"), "").1["partitions"], 4);
    w.delete_files();
}

#[test]
fn second_dev_cluster_in_one_folder_is_refused() {
    let dir = TempDir::new("second-dev");
    let (data, port) = (dir.display().to_string(), reserve_ports(1).start.to_string());
    let first = DevCluster::start(&dir, &["--nodes", "1", "--http-port", &port]);
    assert_eq!(first.http, [format!("127.0.0.1:{port}")]);
    assert_fails(
        &["dev", "--nodes", "1", "--data", &data, "--http-port", "0"],
        &["already runs", &data],
    );
    let elsewhere = dir.join("elsewhere").display().to_string();
    assert_fails(
        &["dev", "--nodes", "1", "--data", &elsewhere, "--http-port", &port],
        &["in use", "--http-port"],
    );
    let declared = Api(&first.http[0]).ask("PUT", "/v1/topics/kept", r#"{"partitions":2}"#);
    assert!((200..300).contains(&declared.0), "{declared:?}");
    first.stop();
    let again = DevCluster::start(&dir, &["--nodes", "1"]);
    let kept = Api(&again.http[0]).ask("GET", "/v1/topics/kept", "");
    assert_eq!(kept.0, 200, "the state is lost after a restart: {kept:?}");
    again.stop();
}

/// A node with a full disk refuses writes, reports the reason, and continues when there is room
/// again. Needs the permission to mount.
#[test]
fn node_with_a_full_disk_refuses_writes_until_there_is_room() {
    let dir = TempDir::new("full-disk");
    let Some(disk) = SmallDisk::mount(&dir, 24) else {
        return skip("a full disk is not tested, no permission to mount a file system")
            .expect("nothing may be skipped");
    };
    let host = Host { data: Some(dir.join("node")), ..Host::loopback() };
    let mut w =
        ProcessCluster::start_on("full", 4, Duration::from_secs(6), vec![host], "127.0.0.1");
    let address = w.http[0].clone();
    let commit = |offset: u64| {
        let metadata = "m".repeat(4_000);
        let body = json!({
            "offsets": (0..4).map(|p| json!({
                "topic": TOPIC,
                "partition": p,
                "offset": offset,
                "metadata": metadata
            })).collect::<Vec<_>>(),
            "timeout_ms": 1_500
        })
        .to_string();
        call(&address, "PUT", "/v1/groups/full/offsets", &body, PATIENCE)
    };
    eventually("the first commit", || commit(1).is_ok_and(|a| a.0 == 200));
    disk.fill().expect("ballast");
    // The preallocated part of the log takes some more commits.
    let refused = (2..2_000).find_map(|n| match commit(n) {
        Ok((200, ..)) => None,
        other => Some((n, other)),
    });
    let (n, response) = refused.expect("writes to a full disk fail");
    println!("commit {n} on a full disk: {response:?}");
    assert!(matches!(&response, Ok((503, _, body)) if body.contains("action")), "{response:?}");
    eventually("the log says that the disk is full", || {
        let log = fs::read_to_string(w.dir.join("node-1.log")).expect("log");
        (log.contains("full") || log.contains("No space")).then_some(()).ok_or(log)
    });
    disk.free().expect("room");
    eventually("writes succeed again", || commit(10_000).is_ok_and(|a| a.0 == 200));
    w.assert_nodes_alive();
    w.kill_node(1);
    w.start_node(1);
    w.wait_ready(1);
    let offsets = Api(&address)
        .ask("GET", &format!("/v1/groups/full/offsets?topic={TOPIC}&partition=0"), "")
        .1;
    assert_eq!(offsets["offsets"][0]["offset"], 10_000, "{offsets}");
    w.delete_files();
}
