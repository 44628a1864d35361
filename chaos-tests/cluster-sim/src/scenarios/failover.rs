//! Scenarios for a change of leader, for forwarded requests, and for a node that an operator stops.

use super::super::{
    harness::{Cluster, http},
    members::topic,
    node_faults::restart_when_free,
    plan::Ms,
    runner::{as_admin, pause},
    workload::{admin, admin_of, delete, sometimes_with_revision, succeeded},
};
use baton_client::sim_intercept;
use baton_coordinator::{
    command::{Command, Heartbeat, Request, Response},
    shard::shard_of,
    types::ids::{GroupId, Incarnation, MemberId},
};
use baton_node::Node;
use baton_raft::faults;
use baton_storage::Crash;
use madsim::rand::{Rng, thread_rng};
use serde_json::{Value, json};
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// A group without members, so that only administrators write its offsets.
const RESETS: &str = "resets";

/// A group without members that is created only to be deleted.
const SHORT_LIVED: &str = "passing";

/// The followers have the newest entries of a leader but have not applied them. The leader
/// acknowledges commits and crashes. The next leader receives many requests for these offsets and
/// must not answer before it has caught up (`safety.md` 19).
pub async fn fail_over_to_lagging_follower(cluster: &Arc<Cluster>, s: u16, ms: Ms) -> bool {
    let Some(leader) = cluster.leader(s) else { return false };
    let Some(others) = cluster.followers(s, leader) else { return false };
    if !cluster.is_free(leader) || others.iter().any(|n| !cluster.is_up(*n)) {
        return false;
    }
    let pause_nodes = |on: bool| {
        for n in &others {
            faults::change(cluster.host(*n), |h| h.delayed_group = on.then_some(s + 1));
        }
    };
    pause_nodes(true);
    let (before, end) = (cluster.observed().work.commits, cluster.now() + 2_500);
    while cluster.now() < end && cluster.observed().work.commits < before + 2 {
        pause(2).await;
    }
    let acknowledged = cluster.observed().work.commits >= before + 2;
    cluster.kill_as(leader, Crash::KillProcess);
    let until = cluster.now() + 3_000;
    for n in &others {
        for _ in 0..2 {
            cluster.spawn_on_admin(fetch_repeatedly(cluster.clone(), *n, until));
        }
    }
    while cluster.now() < until && cluster.leader(s).is_none_or(|n| n == leader) {
        pause(5).await;
    }
    let elected = cluster.leader(s).is_some_and(|n| n != leader);
    pause(ms).await;
    pause_nodes(false);
    pause(until.saturating_sub(cluster.now())).await;
    restart_when_free(cluster, leader).await;
    acknowledged && elected
}

/// The followers of a leader have slow disks, and all nodes lose power directly after an
/// acknowledged commit. The followers elect without the old leader, so one of them must have the
/// commit on disk.
pub async fn cut_power_before_follower_sync(cluster: &Arc<Cluster>, s: u16) -> bool {
    let Some(leader) = cluster.leader(s) else { return false };
    let Some(others) = cluster.followers(s, leader) else { return false };
    let Some(all) = cluster.reserve_all() else { return false };
    let slow = |ms: Ms| {
        for n in &others {
            faults::change(cluster.host(*n), |h| h.slow_disk_ms = ms)
        }
    };
    slow(400);
    // Commits from before the disks became slow do not count.
    pause(500).await;
    let (before, end) = (cluster.observed().work.commits, cluster.now() + 3_000);
    while cluster.now() < end && cluster.observed().work.commits == before {
        pause(2).await;
    }
    let acknowledged = cluster.observed().work.commits > before;
    for n in [leader, others[0], others[1]] {
        cluster.kill_as(n, Crash::LoseUnsynced);
    }
    slow(0);
    pause(50).await;
    for n in others {
        cluster.restart(n);
    }
    let until = cluster.now() + 3_000;
    while cluster.now() < until && cluster.leader(s).is_none() {
        pause(20).await;
    }
    let elected = cluster.leader(s).is_some();
    cluster.restart(leader);
    cluster.release(&all);
    acknowledged && elected
}

/// Fetches offsets from one node repeatedly.
pub async fn fetch_repeatedly(cluster: Arc<Cluster>, node: u64, until: Ms) {
    while cluster.now() < until && !cluster.has_violation() {
        let place = {
            let observed = cluster.observed();
            let n = thread_rng().gen_range(0..observed.checker.commits.acked_partitions().max(1));
            observed.checker.commits.acked_partition(n).and_then(|p| {
                Some((
                    p.split_once('/')?.0.to_string(),
                    p.split_once('/')?.1.split_once(':')?.0.to_string(),
                    p.split_once(':')?.1.to_string(),
                ))
            })
        };
        if let Some((g, t, p)) = place {
            get(&cluster, node, format!("/v1/groups/{g}/offsets?topic={t}&partition={p}")).await;
        }
        pause(thread_rng().gen_range(3..25)).await;
    }
}

pub async fn get(cluster: &Cluster, node: u64, path: String) -> Option<(u16, Value)> {
    as_admin(cluster, async move { admin_of(node).get(&path).await }).await?.ok()
}
fn path() -> String {
    format!("/v1/groups/{RESETS}/offsets")
}
fn to(offset: i64) -> Value {
    json!({"offsets": [{"topic": topic(0), "partition": 0, "offset": offset}]})
}
async fn set(cluster: &Cluster, node: u64, offset: i64) -> bool {
    let path = sometimes_with_revision(cluster, path());
    let done = as_admin(cluster, async move { admin_of(node).put(&path, &to(offset)).await }).await;
    succeeded(done)
}
async fn offset(cluster: &Cluster, node: u64) -> Option<i64> {
    offset_of(cluster, node, RESETS).await?.1["offsets"][0]["offset"].as_i64()
}
async fn offset_of(cluster: &Cluster, node: u64, group: &str) -> Option<(u16, Value)> {
    get(cluster, node, format!("/v1/groups/{group}/offsets?topic={}&partition=0", topic(0))).await
}

/// Whether the leader has an entry in its log that it has not applied. All changes wait for it.
fn has_entry_in_flight(cluster: &Cluster, leader: u64, shard: u16) -> bool {
    cluster.observed().nodes.get(&leader).is_some_and(|node| {
        node.cluster().shards.get(usize::from(shard)).is_some_and(|v| v.last_log > v.applied)
    })
}

/// A node forwards a request and receives no response. It must not send the request again, because
/// another request may have followed (`safety.md` 5).
pub async fn drop_forwarded_reply(cluster: &Arc<Cluster>) -> bool {
    let s = shard_of(&GroupId::from(RESETS), cluster.plan.shards);
    let Some(leader) = cluster.leader(s) else { return false };
    let forwards = cluster.others(leader)[0];
    if cluster.members().into_iter().any(|n| !cluster.is_up(n)) {
        return false;
    }
    let first = thread_rng().gen_range(1_000..2_000);
    if !set(cluster, leader, first - 1).await {
        return false;
    }
    let begin = cluster.now();
    let sent = as_admin(cluster, async move {
        let body = serde_json::to_vec(&to(first)).ok();
        // One request without a retry.
        madsim::task::spawn(sim_intercept::copy(
            http(forwards),
            "PUT".parse().expect("a method"),
            path(),
            body,
        ));
    });
    sent.await;
    // The node first reads the topics, which may need this link.
    while cluster.now() < begin + 200 && !has_entry_in_flight(cluster, leader, s) {
        pause(1).await;
    }
    cluster.set_one_way(leader, forwards, false);
    let mut observed = false;
    while !observed && cluster.now() < begin + 500 {
        observed = offset(cluster, leader).await == Some(first);
        pause(10).await;
    }
    let then = observed
        && set(cluster, leader, first + 5_000).await
        && offset(cluster, leader).await.is_some();
    // The forwarding node has given up the connection, and the request still has some time left.
    pause((begin + 950).saturating_sub(cluster.now())).await;
    cluster.set_one_way(leader, forwards, true);
    pause(1_500).await;
    let found = offset(cluster, leader).await;
    cluster.event(format!(
        "node {forwards} forwarded a reset to {first} without a response; a reset to {} followed, \
         now the offset is {found:?}",
        first + 5_000
    ));
    then && found.is_some()
}

/// A reset of offsets waits behind an entry that cannot be committed, for longer than its timeout,
/// so its sender has received an error. The leader must not apply it when it can continue
/// (`safety.md` 17).
pub async fn delay_request_past_timeout(cluster: &Arc<Cluster>) -> bool {
    let s = shard_of(&GroupId::from(RESETS), cluster.plan.shards);
    let Some(leader) = cluster.leader(s).filter(|n| cluster.is_free(*n)) else { return false };
    let first = thread_rng().gen_range(1_000..2_000);
    if cluster.members().into_iter().any(|n| !cluster.is_up(n))
        || !set(cluster, leader, first).await
    {
        return false;
    }
    let send = |offset: i64, timeout_ms: Ms| {
        as_admin(cluster, async move {
            let mut body = to(offset);
            body["timeout_ms"] = json!(timeout_ms);
            madsim::task::spawn(sim_intercept::copy(
                http(leader),
                "PUT".parse().expect("a method"),
                path(),
                serde_json::to_vec(&body).ok(),
            ));
        })
    };
    let in_flight = || has_entry_in_flight(cluster, leader, s);
    let begin = cluster.now();
    cluster.set_connected(leader, false);
    send(first + 1, 5_000).await;
    while cluster.now() < begin + 150 && !in_flight() {
        pause(5).await;
    }
    // Packets sent before the disconnection have arrived.
    pause(60).await;
    let before = in_flight();
    if before {
        send(first + 5_000, 60).await;
    }
    // The time is too short for an election.
    pause((begin + 450).saturating_sub(cluster.now())).await;
    let waited = before && in_flight();
    cluster.set_connected(leader, true);
    pause(1_500).await;
    let found = offset(cluster, leader).await;
    cluster.event(format!(
        "a reset to {} had a timeout of 60 ms and waited longer ({waited}); now the offset is \
         {found:?}",
        first + 5_000
    ));
    if waited && found == Some(first + 5_000) {
        cluster.record_violation(
            "linearizable",
            format!(
                "a reset to {} took effect after its timeout_ms, although it had waited behind another \
                 entry all the time",
                first + 5_000
            ),
        );
    }
    waited && found.is_some()
}

/// Creates the group that is to be deleted, and returns its shard.
pub async fn make_group(cluster: &Arc<Cluster>) -> Option<u16> {
    let admin = admin(cluster);
    let made = as_admin(cluster, async move {
        admin.put(&format!("/v1/groups/{SHORT_LIVED}/offsets"), &to(5)).await
    })
    .await;
    succeeded(made).then(|| shard_of(&GroupId::from(SHORT_LIVED), cluster.plan.shards))
}
pub async fn delete_group(cluster: &Arc<Cluster>) -> bool {
    let done = delete(cluster, format!("/v1/groups/{SHORT_LIVED}")).await;
    cluster.event(format!("{SHORT_LIVED} is deleted: {done:?}"));
    done.is_some_and(|s| s < 300)
}
/// Sends a request for the group to every node.
pub async fn query_group(cluster: &Arc<Cluster>) -> bool {
    let mut answers = 0;
    for n in cluster.members() {
        answers += u64::from(get(cluster, n, format!("/v1/groups/{SHORT_LIVED}")).await.is_some());
        answers += u64::from(offset_of(cluster, n, SHORT_LIVED).await.is_some());
    }
    answers > 0
}

/// An operator stops a node. Its acknowledged commits exist after the restart.
pub async fn stop(cluster: &Arc<Cluster>, id: u64, down: Ms) -> bool {
    let Some(node) = cluster.observed().nodes.get(&id).cloned() else { return false };
    if !cluster.reserve(&[id]) {
        return false;
    }
    cluster.event(format!("node {id} shuts down"));
    let stopped = match cluster.sim.get_node(cluster.host(id)) {
        Some(h) => h
            .spawn(async move {
                node.drain().await;
                node.shutdown().await;
            })
            .await
            .is_ok(),
        None => false,
    };
    // The stopped Raft groups are not a failure of the node.
    cluster.kill_as(id, Crash::KillProcess);
    pause(down).await;
    cluster.restart(id);
    cluster.release(&[id]);
    stopped
}

/// A leader asks another node to take over and is disconnected at once. Its last lease check is
/// recent, but does not prevent the transfer: the other node is elected although all nodes have
/// promised to wait. Once it leads, the old leader must not answer its members (`safety.md` 3).
pub async fn isolate_leader_after_transfer(cluster: &Arc<Cluster>) -> bool {
    let group = GroupId::from("given-away");
    let s = shard_of(&group, cluster.plan.shards);
    let Some(leader) = cluster.leader(s).filter(|n| cluster.reserve(&[*n])) else { return false };
    let (term, until) = {
        let observed = cluster.observed();
        (observed.checker.newest_term(s), cluster.now() + 2_500)
    };
    let node = cluster.observed().nodes.get(&leader).cloned();
    let to = cluster.followers(s, leader).into_iter().flatten().find(|id| cluster.is_up(*id));
    let (mut asked, member) = (false, MemberId::from("beats"));
    if let (Some(node), Some(to), Some(host)) =
        (node, to, cluster.sim.get_node(cluster.host(leader)))
    {
        host.spawn(send_heartbeats(
            cluster.clone(),
            node.clone(),
            group.clone(),
            member.clone(),
            until,
        ));
        pause(thread_rng().gen_range(400..700)).await;
        asked =
            host.spawn(async move { node.transfer(s, to).await }).await.is_ok_and(|r| r.is_ok());
        pause(thread_rng().gen_range(0..4)).await;
        cluster.set_connected(leader, false);
        pause(until.saturating_sub(cluster.now())).await;
        cluster.set_connected(leader, true);
    }
    cluster.release(&[leader]);
    remove_member(cluster, &group, &member).await;
    asked && cluster.observed().checker.newest_term(s) > term
}
pub async fn remove_member(cluster: &Cluster, group: &GroupId, member: &MemberId) {
    delete(cluster, format!("/v1/groups/{group}/members/{member}?force=true")).await;
}
/// A member on the host of a node, which sends heartbeats all the time and changes nothing.
pub async fn send_heartbeats(
    cluster: Arc<Cluster>,
    node: Node,
    group: GroupId,
    member: MemberId,
    until: Ms,
) {
    let mut h = Heartbeat {
        member,
        incarnation: Incarnation(thread_rng().gen_range(1..u128::MAX)),
        subscribed_topics: Some(BTreeSet::new()),
        owned: Some(BTreeSet::new()),
        ..Heartbeat::default()
    };
    while cluster.now() < until && !cluster.has_violation() {
        let request = Request {
            group: group.clone(),
            command: Command::Heartbeat(h.clone()),
            budget_ms: Some(300),
            min_meta_revision: 0,
            principal: None,
            change_ticket: None,
        };
        match node.request(request, Duration::from_millis(300)).await {
            Ok(Response::Heartbeat(v)) => {
                (h.epoch, h.assignment_revision, h.subscribed_topics) =
                    (v.member_epoch, v.assignment_revision, None)
            }
            Ok(_) => return,
            // Its session may have ended earlier in the run, or another node leads.
            Err(_) => pause(20).await,
        }
        pause(thread_rng().gen_range(2..6)).await;
    }
}
