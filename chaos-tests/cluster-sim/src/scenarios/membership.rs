//! Scenarios that change the voters of a shard: through the Raft layer, or as an operator
//! who replaces, adds and removes nodes.

use super::super::{
    harness::{Cluster, NODES},
    node_faults::wait_until_released,
    plan::Ms,
    runner::{as_admin, pause},
    scenarios::{
        failover::{remove_member, send_heartbeats},
        failpoints::{FailpointAction, set_failpoint},
    },
    workload::admin,
};
use baton_coordinator::{
    shard::shard_of,
    types::ids::{GroupId, MemberId},
};
use baton_raft::GroupHandle;
use baton_storage::Crash;
use madsim::rand::{Rng, seq::IteratorRandom, thread_rng};
use serde_json::json;
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// A node, possibly the leader, is removed from the voters of a shard, and added again later. It
/// crashes directly afterwards, and the leader is disconnected, so the third node needs the vote of
/// the restarted one.
pub async fn remove_and_readd_voter(cluster: &Arc<Cluster>, s: u16, leads: bool, ms: Ms) -> bool {
    let Some(all) = cluster.reserve_all() else { return false };
    let Some(leader) = cluster.leader(s) else {
        cluster.release(&all);
        return false;
    };
    let out = if leads { leader } else { leader % 3 + 1 };
    let others: BTreeSet<u64> = all.iter().copied().filter(|n| *n != out).collect();
    let gone = set(cluster, s, others.clone()).await;
    pause(ms).await;
    let apart =
        gone && cluster.leader(s).is_some_and(|n| n != out) && voters(cluster, s) == Some(others);
    let back = set(cluster, s, all.iter().copied().collect()).await;
    if !back {
        cluster.record_violation(
            "live",
            format!("node {out} cannot be given its vote in shard {s} again"),
        );
    }
    if let (true, Some(leader)) = (back, cluster.leader(s).filter(|n| *n != out)) {
        cluster.kill_as(out, Crash::LoseUnsynced);
        cluster.restart(out);
        cluster.set_connected(leader, false);
        pause(2_000).await;
        cluster.set_connected(leader, true);
    }
    cluster.release(&all);
    apart && back
}

/// A leader is removed from the voters while a member on its host sends requests. The next leader
/// is elected at once, although all nodes have promised to wait, and does not inform the old one.
pub async fn remove_leader_vote(cluster: &Arc<Cluster>) -> bool {
    let (group, member) = (GroupId::from("voted-out"), MemberId::from("beats"));
    let s = shard_of(&group, cluster.plan.shards);
    let Some(all) = cluster.reserve_all() else { return false };
    let mut over = false;
    if let Some((leader, _)) = handle(cluster, s)
        && let Some(host) = cluster.sim.get_node(cluster.host(leader))
        && let Some(node) = {
            let observed = cluster.observed();
            observed.nodes.get(&leader).cloned()
        }
    {
        let (term, until) = (cluster.observed().checker.newest_term(s), cluster.now() + 2_500);
        host.spawn(send_heartbeats(cluster.clone(), node, group.clone(), member.clone(), until));
        pause(thread_rng().gen_range(400..700)).await;
        let gone = set(cluster, s, all.iter().copied().filter(|n| *n != leader).collect()).await;
        pause(until.saturating_sub(cluster.now())).await;
        over = gone && cluster.observed().checker.newest_term(s) > term;
        if !set(cluster, s, all.iter().copied().collect()).await {
            cluster.record_violation(
                "live",
                format!("node {leader} cannot be given its vote in shard {s} again"),
            );
        }
        remove_member(cluster, &group, &member).await;
    }
    cluster.release(&all);
    over
}

/// The voters as the leader knows them.
fn voters(cluster: &Cluster, s: u16) -> Option<BTreeSet<u64>> {
    Some(handle(cluster, s)?.1.status().voters.into_iter().collect())
}
fn handle(cluster: &Cluster, s: u16) -> Option<(u64, GroupHandle)> {
    let leader = cluster.leader(s)?;
    let node = cluster.observed().nodes.get(&leader).cloned()?;
    Some((leader, node.raft_group(s)?))
}

/// Sets a shard's voters. The caller has reserved all nodes, so no other step restarts a node that
/// crashes at a failpoint meanwhile. The change may need that node for its quorum.
async fn set(cluster: &Arc<Cluster>, shard: u16, wanted: BTreeSet<u64>) -> bool {
    let supervisor = madsim::task::spawn(restart_crashed_nodes(cluster.clone()));
    let is_set = request_voters(cluster, shard, wanted).await;
    supervisor.abort();
    is_set
}

async fn restart_crashed_nodes(cluster: Arc<Cluster>) {
    loop {
        pause(1_000).await;
        for node in cluster.members() {
            if cluster.sim.is_exit(cluster.host(node)) {
                cluster.restart(node);
            }
        }
    }
}

/// Asks the current leader until the shard has these voters.
async fn request_voters(cluster: &Arc<Cluster>, s: u16, wanted: BTreeSet<u64>) -> bool {
    let end = cluster.now().max(cluster.plan.disturbed_until()) + 15_000;
    while cluster.now() < end && !cluster.has_violation() {
        if let Some((leader, group)) = handle(cluster, s)
            && let Some(host) = cluster.sim.get_node(cluster.host(leader))
        {
            let wants = wanted.clone();
            let have = group.status().voters;
            let new = wants.iter().filter(|n| !have.contains(n));
            let new: Vec<_> = new.map(|n| (*n, cluster.peer(*n))).collect();
            let done = host.spawn(async move {
                for (n, address) in new {
                    group.add_learner(n, address).await?;
                }
                // A leader that is replaced in the meantime does not respond.
                tokio::time::timeout(Duration::from_secs(3), group.set_voters(wants))
                    .await
                    .map_err(|_| "not within 3 s".to_string())?
            });
            let done = done.await;
            cluster.event(format!(
                "node {leader} sets the voters of shard {s} to {wanted:?}: {done:?}"
            ));
            if matches!(done, Ok(Ok(()))) {
                return true;
            }
        }
        pause(100).await;
    }
    false
}

/// The time for a change of the nodes. Leaders may be disconnected during most of it.
const NODE_CHANGE: Ms = 90_000;

/// The failpoints of a removal.
const REMOVAL_POINTS: [&str; 2] = ["removal announced", "state removed, log not yet"];
/// The time until the shards are on three nodes each. Nodes may be down during most of it.
const DATA_REMOVAL: Ms = 60_000;

/// A node loses its disk, and a new one replaces it.
pub async fn replace_node(cluster: &Arc<Cluster>, node: u64) -> bool {
    let _one_at_a_time = cluster.nodes_change.lock().await;
    // A step that has reserved the node expects it to return.
    wait_until_released(cluster, node).await;
    cluster.kill_as(node, Crash::LoseUnsynced);
    cluster.with_control(node, |c| c.out = true);
    add_node(cluster, Some(node)).await
}

/// One of the first nodes crashes while it removes the data of a shard.
pub async fn grow_to_five(cluster: &Arc<Cluster>) -> bool {
    let _one_at_a_time = cluster.nodes_change.lock().await;
    let crashes = NODES.filter(|n| cluster.is_up(*n) && cluster.is_free(*n));
    if let Some(node) = crashes.choose(&mut thread_rng()) {
        let point = REMOVAL_POINTS[thread_rng().gen_range(0..REMOVAL_POINTS.len())];
        let down = thread_rng().gen_range(100..3_000);
        let action = FailpointAction { down, ..FailpointAction::default() };
        set_failpoint(cluster, node, point, None, 0, action);
    }
    while cluster.members().len() < 5 {
        if !add_node(cluster, None).await {
            return false;
        }
    }
    let end = cluster.now() + DATA_REMOVAL;
    while let Some(reason) = misplaced(cluster) {
        if cluster.has_violation() {
            return false;
        }
        if cluster.now() > end {
            cluster.record_violation("live", reason);
            return false;
        }
        pause(250).await;
    }
    true
}

/// A shard that is not on exactly three nodes, or whose data is on others too.
fn misplaced(cluster: &Cluster) -> Option<String> {
    let (members, observed) = (cluster.members(), cluster.observed());
    if !members.iter().eq(observed.nodes.keys()) {
        return Some(format!("only nodes {:?} are up", observed.nodes.keys()));
    }
    (0..cluster.plan.shards).find_map(|s| {
        let nodes = |has: fn((bool, bool)) -> bool| -> Vec<u64> {
            let found = observed.nodes.iter().filter(|(_, node)| has(node.data_and_vote(s)));
            found.map(|(id, _)| *id).collect()
        };
        let (data, votes) = (nodes(|(data, _)| data), nodes(|(_, vote)| vote));
        (data != votes || votes.len() != 3)
            .then(|| format!("shard {s} has data on {data:?} and votes on {votes:?}"))
    })
}

/// One of the first nodes stays, because running members know only their addresses.
pub async fn shrink_to_three(cluster: &Arc<Cluster>) -> bool {
    let _one_at_a_time = cluster.nodes_change.lock().await;
    while cluster.members().len() > 3 {
        let members = cluster.members();
        let stays = members.first().copied().filter(|n| NODES.contains(n));
        let others = members.into_iter().filter(|n| Some(*n) != stays);
        let Some(node) = others.choose(&mut thread_rng()) else { return false };
        if !change_nodes(cluster, node, None).await {
            return false;
        }
        cluster.with_control(node, |c| c.out = true);
        cluster.kill_as(node, Crash::KillProcess);
    }
    true
}

async fn add_node(cluster: &Arc<Cluster>, replaces: Option<u64>) -> bool {
    let node = cluster.start_new_node();
    change_nodes(cluster, node, Some(json!({"replaces": replaces}))).await
}

/// Repeats the request to add or to remove a node until the change is done, like `baton node`.
async fn change_nodes(cluster: &Arc<Cluster>, node: u64, add: Option<serde_json::Value>) -> bool {
    let (end, mut last) = (cluster.now() + NODE_CHANGE, None);
    while cluster.now() < end && !cluster.has_violation() {
        let path = format!("/v1/nodes/{node}");
        let mut add = add.clone();
        // The node may have moved since the last request.
        if let Some(body) = &mut add {
            body["peer"] = json!(cluster.peer(node));
        }
        let admin = admin(cluster);
        let response = as_admin(cluster, async move {
            match add {
                Some(body) => admin.put(&path, &body).await,
                None => admin.delete(&path).await,
            }
        });
        match response.await {
            Some(Ok((200, status))) if status["done"] == true => {
                cluster.event(format!("the change of node {node} is done: {}", status["detail"]));
                return true;
            }
            response => last = response,
        }
        pause(500).await;
    }
    cluster.record_violation("live", format!("the change of node {node} does not end: {last:?}"));
    false
}
