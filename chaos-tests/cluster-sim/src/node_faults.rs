//! Runs steps on nodes, links and clocks. `disks`, `scenarios` and `workload` implement the others.

use super::{
    DRIFT_PPM, disks,
    events::ADDED_NODE_HIT,
    harness::Cluster,
    plan::{Ms, PlannedStep, Target},
    runner::{pause, running_members, shard},
    scenarios::{self, failover},
    step::Step,
    workload::{self, Topics},
};
use baton_raft::faults;
use baton_storage::Crash;
use madsim::{
    net::NetSim,
    rand::{Rng, thread_rng},
};
use std::{
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};

/// Runs a step and counts it if it was possible.
pub async fn run_step(cluster: &Arc<Cluster>, topics: &Topics, mut planned: PlannedStep) {
    planned.at = cluster.now();
    let nodes = planned.step.select_nodes(&Vec::from_iter(cluster.members()));
    let step = planned.step;
    let kind = planned.fault.name;
    cluster.event(format!("step: {kind}: {step:?}"));
    cluster.running_steps.fetch_add(u64::from(step.must_end()), SeqCst);
    let done = match step {
        Step::CrashAtDiskOperation { .. }
        | Step::SlowDisk { .. }
        | Step::FullDisk { .. }
        | Step::FailSync { .. }
        | Step::FlipBit { .. }
        | Step::RestoreOldCopy { .. }
        | Step::EmptyDisk { .. } => disks::run_disk_step(cluster, step).await,
        _ => run_node_step(cluster, topics, step).await,
    };
    cluster.running_steps.fetch_sub(u64::from(step.must_end()), SeqCst);
    if done {
        cluster.count_event(kind);
        cluster.observed().effective_steps.push(planned);
        let is_added = |id| !cluster.plan.founders().contains(id);
        if planned.fault.target != Target::Workload && nodes.iter().any(is_added) {
            cluster.count_event(ADDED_NODE_HIT);
        }
    }
}

async fn run_node_step(cluster: &Arc<Cluster>, topics: &Topics, step: Step) -> bool {
    let leader = |s: u64| cluster.leader(shard(cluster, s));
    let all = Vec::from_iter(cluster.members());
    match step {
        Step::KillLeader { shard, down } => {
            let Some(n) = leader(shard) else { return false };
            restart_nodes(cluster, &[n], down, false).await
        }
        Step::KillNode { node, down } => restart_nodes(cluster, &[node], down, false).await,
        Step::KillAll { down } => {
            // In half of the cases all nodes lose power at the same time, so unsynced writes are
            // lost everywhere.
            let power_loss = thread_rng().gen_bool(0.5);
            if power_loss {
                let free = all.iter().filter(|n| cluster.is_free(**n));
                free.for_each(|n| cluster.kill_as(*n, Crash::LoseUnsynced));
            }
            restart_nodes(cluster, &all, down, false).await || power_loss
        }
        Step::PauseNode { node, ms } => pause_nodes(cluster, &[node], ms).await,
        Step::PauseLeader { shard, ms } => {
            let Some(n) = leader(shard) else { return false };
            pause_nodes(cluster, &[n], ms).await
        }
        Step::PauseAll { ms, links: false } => pause_nodes(cluster, &all, ms).await,
        Step::RollingRestart { down } => {
            for n in cluster.members() {
                // An operator's tool stops a node with or without a shutdown.
                if thread_rng().gen_bool(0.5) && failover::stop(cluster, n, down).await {
                    cluster.count_event("node shut down")
                } else {
                    restart_nodes(cluster, &[n], down, true).await;
                }
                pause(1_500).await;
            }
            true
        }
        Step::Reconfigure { node, snapshot_every, checkpoint_ms, down } => {
            cluster.with_control(node, |c| {
                (c.snapshot_every, c.checkpoint_ms) = (Some(snapshot_every), Some(checkpoint_ms))
            });
            restart_nodes(cluster, &[node], down, true).await
        }
        Step::Transfer { shard: s, to } => transfer(cluster, shard(cluster, s), to).await,
        Step::WallClock { shard, by_ms } => {
            let Some(n) = leader(shard) else { return false };
            faults::change(cluster.host(n), |h| h.wall_us += by_ms * 1_000);
            true
        }
        Step::DelayMetadata { shard, ms } => {
            let Some(n) = leader(shard) else { return false };
            faults::change(cluster.host(n), |h| h.delayed_group = Some(0));
            pause(ms).await;
            faults::change(cluster.host(n), |h| h.delayed_group = None);
            true
        }
        Step::LowerSessionAndKillLeader { group, from, down } => {
            let g = group % cluster.plan.groups;
            workload::session(cluster, g, from).await;
            pause(1_500).await;
            workload::session(cluster, g, cluster.plan.session_ms).await;
            pause(thread_rng().gen_range(0..600)).await;
            let Some(n) = cluster.leader(workload::shard_of_group(cluster, g)) else {
                return false;
            };
            restart_nodes(cluster, &[n], down, false).await
        }
        _ => run_network_step(cluster, topics, step).await,
    }
}

async fn run_network_step(cluster: &Arc<Cluster>, topics: &Topics, step: Step) -> bool {
    match step {
        Step::PauseAll { ms, .. } => {
            for node in cluster.nodes() {
                cluster.set_connected(node, false);
            }
            pause(ms).await;
            for node in cluster.nodes() {
                cluster.set_connected(node, true);
            }
            true
        }
        Step::DisconnectLeader { shard: s, ms } => {
            let Some(n) = cluster.leader(shard(cluster, s)) else { return false };
            cluster.set_connected(n, false);
            pause(ms).await;
            cluster.set_connected(n, true);
            true
        }
        Step::Split { shard, odd, ms } => split(cluster, shard, odd, ms).await,
        Step::MoveNodes { node, down } => move_nodes(cluster, node, down).await,
        Step::DisconnectOneWay { from, to, ms } => {
            cluster.set_one_way(from, to, false);
            pause(ms).await;
            cluster.set_one_way(from, to, true);
            true
        }
        Step::FlapLink { a, b, times, ms } => {
            for _ in 0..times {
                cluster.set_link(a, b, false);
                pause(ms).await;
                cluster.set_link(a, b, true);
                pause(ms).await;
            }
            true
        }
        Step::RestartFollowerUnderLease { shard } => {
            restart_follower_under_lease(cluster, shard).await
        }
        Step::Loss { per_mille, ms } => {
            NetSim::current().update_config(|c| c.packet_loss_rate = per_mille as f64 / 1_000.0);
            pause(ms).await;
            NetSim::current().update_config(|c| c.packet_loss_rate = 0.0);
            true
        }
        Step::Latency { most, ms } => {
            NetSim::current().update_config(|c| {
                c.send_latency = Duration::from_millis(1)..Duration::from_millis(most)
            });
            pause(ms).await;
            reset_latency();
            true
        }
        _ => scenarios::run_scenario(cluster, topics, step).await,
    }
}

async fn split(cluster: &Cluster, s: u64, odd: bool, ms: Ms) -> bool {
    let Some(n) = cluster.leader(shard(cluster, s)) else { return false };
    let net = NetSim::current();
    let hosts: Vec<_> = running_members(cluster)
        .iter()
        .filter_map(|m| cluster.observed().processes.get(m).map(|p| p.host))
        .collect();
    let across = |up: bool| {
        for (i, h) in hosts.iter().enumerate() {
            let with_leader = i.is_multiple_of(2) != odd;
            for node in cluster
                .nodes()
                .into_iter()
                .filter(|o| (*o == n) != with_leader)
                .map(|o| cluster.host(o))
            {
                if up {
                    net.unclog_link(*h, node);
                    net.unclog_link(node, *h)
                } else {
                    net.clog_link(*h, node);
                    net.clog_link(node, *h)
                }
            }
        }
    };
    cluster.set_connected(n, false);
    across(false);
    pause(ms).await;
    cluster.set_connected(n, true);
    across(true);
    true
}

async fn restart_follower_under_lease(cluster: &Cluster, s: u64) -> bool {
    let Some(leader) = cluster.leader(shard(cluster, s)) else { return false };
    let Some([first, second]) = cluster.followers(shard(cluster, s), leader) else { return false };
    if cluster.plan.single_kind {
        // The clocks differ as much as the margins allow: the leader's lease lasts long, and the
        // promises of the others end early.
        for n in cluster.members() {
            faults::drift(cluster.host(n), if n == leader { -DRIFT_PPM } else { DRIFT_PPM });
        }
    }
    cluster.set_link(leader, first, false);
    pause(thread_rng().gen_range(600..1_500)).await;
    cluster.set_link(leader, second, false);
    restart_nodes(cluster, &[second], 1, true).await;
    pause(thread_rng().gen_range(800..2_000)).await;
    cluster.set_link(leader, first, true);
    cluster.set_link(leader, second, true);
    true
}

/// Asks a node to take over the leadership of a shard.
pub async fn transfer(cluster: &Cluster, s: u16, to: u64) -> bool {
    let Some(node) = cluster.observed().nodes.values().next().cloned() else { return false };
    let host = cluster.host(node.cluster().node);
    match cluster.sim.get_node(host) {
        Some(h) => {
            h.spawn(async move { node.transfer(s, to).await }).await.is_ok_and(|r| r.is_ok())
        }
        None => false,
    }
}

/// Crashes the nodes that no other step has reserved, and restarts them. With `gently` only the
/// processes die. Returns false if none of them was running.
pub async fn restart_nodes(cluster: &Cluster, nodes: &[u64], down: Ms, gently: bool) -> bool {
    let nodes: Vec<u64> = nodes.iter().copied().filter(|n| cluster.is_free(*n)).collect();
    let any_up = nodes.iter().any(|n| cluster.is_up(*n));
    for n in &nodes {
        cluster.kill(*n, gently);
    }
    pause(down).await;
    for node in nodes {
        restart_when_free(cluster, node).await;
    }
    any_up
}

/// Restarts a node that a step has killed. Another step may have reserved or started it meanwhile.
pub async fn restart_when_free(cluster: &Cluster, node: u64) {
    wait_until_released(cluster, node).await;
    if cluster.sim.is_exit(cluster.host(node)) {
        cluster.restart(node);
    }
}

pub async fn wait_until_released(cluster: &Cluster, node: u64) {
    while cluster.with_control(node, |control| control.busy) {
        pause(50).await;
    }
}

/// Restarts a node, or all with 0, at another address. Returns whether all nodes know it in time.
async fn move_nodes(cluster: &Cluster, node: u64, down: Ms) -> bool {
    let moves = |id: &u64| (node == 0 || *id == node) && cluster.is_free(*id);
    let nodes: Vec<u64> = cluster.members().into_iter().filter(moves).collect();
    nodes.iter().for_each(|n| cluster.with_control(*n, |c| c.moves += 1));
    if !restart_nodes(cluster, &nodes, down, false).await {
        return false;
    }
    let end = cluster.now() + 15_000;
    loop {
        pause(100).await;
        let running: Vec<_> = cluster.observed().nodes.values().cloned().collect();
        let is_known = |id: &u64| {
            let address = cluster.peer(*id);
            running
                .iter()
                .all(|n| n.cluster().nodes.iter().any(|m| m.id == *id && m.peer == address))
        };
        if running.len() == cluster.members().len() && nodes.iter().all(is_known) {
            return true;
        }
        if cluster.now() > end {
            return false;
        }
    }
}

/// Pauses the nodes that no other step has reserved. Returns false if none of them was running.
async fn pause_nodes(cluster: &Cluster, nodes: &[u64], ms: Ms) -> bool {
    let nodes: Vec<u64> = nodes.iter().copied().filter(|n| cluster.is_free(*n)).collect();
    let any_up = nodes.iter().any(|n| cluster.is_up(*n));
    for n in &nodes {
        cluster.event(format!("node {n} is paused"));
        cluster.sim.pause(cluster.host(*n));
    }
    pause(ms).await;
    for n in &nodes {
        cluster.event(format!("node {n} continues"));
        if !cluster.sim.is_exit(cluster.host(*n)) {
            cluster.sim.resume(cluster.host(*n));
        }
    }
    any_up
}
pub fn reset_latency() {
    NetSim::current()
        .update_config(|c| c.send_latency = Duration::from_millis(1)..Duration::from_millis(10));
}
