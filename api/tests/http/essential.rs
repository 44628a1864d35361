//! Every request that a worker, a router or a backup depends on succeeds while other reads fill the
//! read budget. A library that sends a new kind of request adds it here.
//!
//! A worker may also read all offsets of a topic, but falls back to single reads.

use crate::{
    fake::{Reply, call, start_router},
    nodes::NodeHarness,
};
use baton_api::{Readings, node_router};
use baton_api_types::{LEADER_HEADER, hex128};
use baton_node::{GroupRead, MEDIUM_READ_MAX, SMALL_READ_MAX};
use baton_testkit::eventually_async;
use futures_util::FutureExt;
use serde_json::{Value, json};
use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};
use tokio::runtime::Handle;

/// Each group has so many keys, and its reads exceed this size.
const GROUPS: [(&str, usize, usize); 2] =
    [("medium", 300, SMALL_READ_MAX), ("large", 8_200, MEDIUM_READ_MAX)];

/// Retries, because a leader can change. The budget stays full meanwhile.
async fn succeed(at: SocketAddr, method: &str, path: &str, body: &Value) -> Reply {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let reply = eventually_async("the node has room for the request", async || {
        let reply = call(at, method, path, &body).await;
        if reply.status == 503 { Err(format!("{path}: {}", reply.body)) } else { Ok(reply) }
    })
    .await;
    assert!(reply.status < 300, "{method} {path}: {}", reply.body);
    reply
}

async fn get(at: SocketAddr, path: &str) -> Reply {
    succeed(at, "GET", path, &Value::Null).await
}

async fn act_as_worker(at: SocketAddr, group: &str) {
    for path in ["/healthz", "/v1/cluster", "/v1/topics/t", &format!("{group}/config")] {
        get(at, path).await;
    }
    let id = format!("m{}", at.port());
    let member = format!("{group}/members/{id}");
    let heartbeat = format!("{member}/heartbeat");
    let incarnation = hex128(7);
    let mut body = json!({
        "member_epoch": 0, "incarnation": incarnation, "keys": true, "max_partitions": 1,
        "owned": [], "assignment_revision": 0,
    });
    let mut grant = Value::Null;
    while grant.is_null() {
        let response = succeed(at, "POST", &heartbeat, &body).await.json();
        grant = response["assignment"][0]["partitions"][0].clone();
        body = json!({
            "member_epoch": response["member_epoch"], "incarnation": incarnation,
            "assignment_revision": response["assignment_revision"], "wait_ms": 20,
        });
    }
    let renewal = succeed(at, "POST", &heartbeat, &body).await.json();

    let key = grant["key"].as_str().unwrap();
    let commit = json!({
        "member_id": id, "incarnation": incarnation, "commit_seq": 1,
        "offsets": [{ "key": key, "token": grant["token"], "offset": at.port() }],
    });
    succeed(at, "PUT", &format!("{group}/offsets"), &commit).await;
    for query in [format!("key={key}"), format!("topic=@keys&partition={}", grant["partition"])] {
        let found = get(at, &format!("{group}/offsets?{query}")).await.json();
        assert_eq!(found["offsets"][0]["offset"], at.port());
    }

    let revision = &renewal["assignment_revision"];
    let leave = format!("{member}?incarnation={incarnation}&assignment_revision={revision}");
    succeed(at, "DELETE", &leave, &Value::Null).await;
    for change in [json!({ "add": [{ "key": "new" }] }), json!({ "remove": ["new"] })] {
        succeed(at, "PATCH", &format!("{group}/keys"), &change).await;
    }
}

async fn act_as_router(at: SocketAddr, group: &str, keys: usize) {
    let table = get(at, &format!("{group}/routes")).await.json();
    assert!(table["routes"].as_array().unwrap().len() >= keys);
    let poll = format!("since={}&wait_ms=1", table["revision"]);
    for query in [&poll, "since=1&wait_ms=1", "key=0", "topic=t", "topic=t&key=0"] {
        get(at, &format!("{group}/routes?{query}")).await;
    }
}

/// A follower refers the backup of a shard to its leader.
async fn act_as_backup(at: SocketAddr, addresses: &BTreeMap<String, SocketAddr>) {
    get(at, "/v1/backup?count=true").await;
    for shard in get(at, "/v1/cluster").await.json()["shards"].as_array().unwrap() {
        let path = format!("/v1/backup?shard={}&count=true", shard["shard"]);
        eventually_async("the shard is backed up", async || {
            let mut reply = call(at, "GET", &path, "").await;
            if let Some(leader) = reply.header(LEADER_HEADER).filter(|_| reply.status == 503) {
                reply = call(addresses[leader], "GET", &path, "").await;
            }
            if reply.body.contains("{\"count\":") { Ok(()) } else { Err(reply.body) }
        })
        .await;
    }
}

/// With four nodes, each group has a leader, two followers and a node without its data.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn other_reads_starve_no_worker_router_or_backup_on_any_node() {
    let mut cluster = NodeHarness::stopped(4);
    cluster.configure = Box::new(|config| config.read_budget = 1);
    let cluster = cluster.start_stopped(&vec![Handle::current(); 4]).await;
    cluster.wait_until_on_three_nodes().await;
    let mut addresses = BTreeMap::new();
    let mut other_reads = Vec::new();
    for (id, node) in &cluster.nodes {
        let router = node_router(node.clone(), None, Arc::new(Readings::default));
        addresses.insert(cluster.config(*id).http_advertise, start_router(router).await);
        for (_, _, size) in GROUPS {
            other_reads.push(node.read_budget().admit(size + 1).await.unwrap());
            assert!(node.read_budget().admit(size + 1).now_or_never().is_none(), "it is full");
        }
    }
    let first = *addresses.values().next().unwrap();
    succeed(first, "PUT", "/v1/topics/t", &json!({ "partitions": 300 })).await;
    for (name, keys, size) in GROUPS {
        let group = format!("/v1/groups/{name}");
        let names = Vec::from_iter((0..keys).map(|number| number.to_string()));
        succeed(first, "PUT", &format!("{group}/keys"), &json!({ "keys": names })).await;
        for (node, at) in cluster.nodes.values().zip(addresses.values()) {
            let has_keys = async || node.read_size(name.into(), GroupRead::Partitions).await > size;
            eventually_async("the group's reads need room", has_keys).await;
            act_as_router(*at, &group, keys).await;
        }
    }
    for at in addresses.values() {
        act_as_worker(*at, "/v1/groups/medium").await;
        act_as_backup(*at, &addresses).await;
    }
    cluster.stop_all().await;
}
