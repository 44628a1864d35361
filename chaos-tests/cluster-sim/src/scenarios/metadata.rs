//! Scenarios for topics and settings: which nodes may answer requests, and which requests may take
//! effect twice. They use their own topics.

use super::{
    super::{
        harness::{Cluster, http},
        plan::Ms,
        runner::{as_admin, pause},
        workload::{admin_of, succeeded},
    },
    failover::get,
};
use baton_client::sim_intercept;
use baton_raft::faults;
use madsim::rand::{Rng, thread_rng};
use serde_json::json;
use std::sync::Arc;

/// The node that states that it leads the meta group. Of two such nodes, the one with the higher
/// term.
fn leader(cluster: &Cluster) -> Option<u64> {
    let observed = cluster.observed();
    let claims = observed.nodes.iter().filter_map(|(id, n)| {
        let meta = n.cluster().meta;
        (meta.leader == Some(*id)).then_some((meta.term, *id))
    });
    claims.max().map(|(_, id)| id)
}
fn all_up(cluster: &Cluster) -> bool {
    cluster.members().into_iter().all(|n| cluster.is_up(n) && cluster.is_free(n))
}
async fn put(cluster: &Cluster, node: u64, topic: &str, partitions: i32) -> bool {
    let path = path(topic);
    let done = as_admin(cluster, async move {
        admin_of(node).put(&path, &json!({"partitions": partitions})).await
    })
    .await;
    succeeded(done)
}
async fn delete(cluster: &Cluster, node: u64, topic: &str) -> bool {
    let path = path(topic);
    let done = as_admin(cluster, async move { admin_of(node).delete(&path).await }).await;
    succeeded(done)
}
async fn session(cluster: &Cluster, node: u64, group: &str, ms: Ms) -> bool {
    let path = config(group);
    let body = json!({"consumer.session.timeout.ms": ms, "consumer.heartbeat.interval.ms": 500});
    let done = as_admin(cluster, async move { admin_of(node).patch(&path, &body).await }).await;
    succeeded(done)
}
fn path(topic: &str) -> String {
    format!("/v1/topics/{topic}")
}
fn config(group: &str) -> String {
    format!("/v1/groups/{group}/config")
}

/// The leader of the meta group is disconnected from the other nodes and still receives requests.
/// It may not know yet that another node leads. Its responses must be correct at that time, or
/// errors (`safety.md` 2).
pub async fn query_deposed_leader(cluster: &Arc<Cluster>, ms: Ms) -> bool {
    let Some(old) = leader(cluster).filter(|_| all_up(cluster)) else { return false };
    let name = format!("alone{}", cluster.now());
    if !put(cluster, old, &name, 1).await || !session(cluster, old, &name, 5_000).await {
        return false;
    }
    cluster.set_connected(old, false);
    let until = cluster.now() + ms;
    for path in [path(&name), path(&name), config(&name)] {
        cluster.spawn_on_admin(query_repeatedly(cluster.clone(), old, path, until));
    }
    let mut changes = 0;
    while cluster.now() < until {
        pause(thread_rng().gen_range(20..200)).await;
        let Some(new) = leader(cluster).filter(|n| *n != old) else { continue };
        changes += i32::from(change(cluster, new, &name, changes).await);
    }
    cluster.set_connected(old, true);
    cluster.event(format!(
        "node {old} answered requests for topics during {changes} changes on other nodes"
    ));
    pause(1_500).await;
    delete(cluster, old, &name).await;
    changes > 0
}
/// Changes a topic and the settings of the group with the same name.
async fn change(cluster: &Cluster, node: u64, name: &str, changes: i32) -> bool {
    match changes % 4 {
        0 => put(cluster, node, name, 2 + changes).await,
        1 => session(cluster, node, name, 5_100 + changes as Ms).await,
        2 => delete(cluster, node, name).await,
        _ => put(cluster, node, name, 1).await,
    }
}

/// A node lags in applying metadata and receives requests for topics and settings, while others
/// change them. It must wait until it has applied what was committed when the request arrived, or
/// return an error (`safety.md` 2).
pub async fn query_lagging_node(cluster: &Arc<Cluster>, ms: Ms) -> bool {
    let Some(leads) = leader(cluster).filter(|_| all_up(cluster)) else { return false };
    let late = cluster.others(leads)[0];
    let name = format!("late{}", cluster.now());
    if !put(cluster, leads, &name, 1).await || !session(cluster, leads, &name, 5_000).await {
        return false;
    }
    let until = cluster.now() + ms;
    for path in [path(&name), path(&name), config(&name)] {
        cluster.spawn_on_admin(query_repeatedly(cluster.clone(), late, path, until));
    }
    let mut changes = 0;
    while cluster.now() < until {
        faults::change(cluster.host(late), |h| h.delayed_group = Some(0));
        let Some(leads) = leader(cluster) else { break };
        changes += i32::from(change(cluster, leads, &name, changes).await);
        pause(thread_rng().gen_range(100..900)).await;
        faults::change(cluster.host(late), |h| h.delayed_group = None);
        pause(thread_rng().gen_range(60..200)).await;
    }
    faults::change(cluster.host(late), |h| h.delayed_group = None);
    cluster.event(format!(
        "the lagging node {late} answered requests for topics during {changes} changes"
    ));
    pause(1_500).await;
    if let Some(leads) = leader(cluster) {
        delete(cluster, leads, &name).await;
    }
    changes > 1
}

async fn query_repeatedly(cluster: Arc<Cluster>, node: u64, path: String, until: Ms) {
    while cluster.now() < until && !cluster.has_violation() {
        get(&cluster, node, path.clone()).await;
        pause(thread_rng().gen_range(5..60)).await;
    }
}

/// A node forwards a change of a topic and receives no response. It must not send the request
/// again, because another change may have followed (`safety.md` 5).
pub async fn drop_metadata_reply(cluster: &Arc<Cluster>) -> bool {
    let Some(leader) = leader(cluster).filter(|_| all_up(cluster)) else { return false };
    let forwards = cluster.others(leader)[0];
    let name = format!("twice{}", cluster.now());
    if !put(cluster, leader, &name, 2).await {
        return false;
    }
    let begin = cluster.now();
    cluster.set_one_way(leader, forwards, false);
    let asked = path(&name);
    let sent = as_admin(cluster, async move {
        // One request without a retry.
        madsim::task::spawn(sim_intercept::copy(
            http(forwards),
            "DELETE".parse().expect("a method"),
            asked,
            None,
        ));
    });
    sent.await;
    let mut gone = false;
    while !gone && cluster.now() < begin + 500 {
        gone = get(cluster, leader, path(&name)).await.is_some_and(|(status, _)| status == 404);
        pause(10).await;
    }
    let then = gone
        && put(cluster, leader, &name, 3).await
        && get(cluster, leader, path(&name)).await.is_some();
    // The forwarding node has given up the connection, and the request still has some time left.
    pause((begin + 950).saturating_sub(cluster.now())).await;
    cluster.set_one_way(leader, forwards, true);
    pause(2_500).await;
    let found = get(cluster, leader, path(&name)).await;
    cluster.event(format!(
        "node {forwards} forwarded the deletion of {name} without a response; the topic was \
         created again and now returns status {:?}",
        found.as_ref().map(|(status, _)| status)
    ));
    then && found.is_some()
}
