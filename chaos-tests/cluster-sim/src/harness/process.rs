//! The process of a simulated node.

use super::{Cluster, http, lock};
use crate::{leases::check_lease_repeatedly, plan::ZONES};
use baton_node::{Node, NodeConfig};
use baton_raft::RaftConfig;
use madsim::time::sleep;
use std::{future::pending, sync::Arc, time::Duration};

pub fn node_config(id: u64, cluster: &Cluster) -> NodeConfig {
    let (snapshot_every, checkpoint_ms, directory) =
        cluster.with_control(id, |c| (c.snapshot_every, c.checkpoint_ms, c.directory));
    let usual = RaftConfig::default();
    let raft = RaftConfig {
        listen: cluster.peer(id),
        secret: "secret".into(),
        snapshot_every: snapshot_every.unwrap_or(cluster.plan.snapshot_every),
        guard_ms: cluster.plan.guard_ms,
        checkpoint_ms: checkpoint_ms.unwrap_or(usual.checkpoint_ms),
        ..usual
    };
    let join = !cluster.plan.founders().contains(&id);
    let peers = if join { cluster.members() } else { cluster.plan.founders().collect() };
    NodeConfig {
        node: id,
        http_advertise: http(id),
        zone: cluster.plan.has_zones.then(|| (id % ZONES).to_string()),
        join,
        peers: peers.into_iter().map(|n| (n, cluster.peer(n))).collect(),
        shards: cluster.plan.shards,
        limits: crate::plan::limits_of(id),
        // Few simulated commits are concurrent.
        commits_without_rounds: 1,
        raft,
        directory: directory.unwrap_or(u128::from(id) << 64 | 0xd1),
        segment_bytes: 1 << 16,
        // A checker reads every history record of the warm group.
        history_budget: if cluster.plan.has_warm_group { u64::MAX } else { 32 << 10 },
        place_shards: cluster.plan.nodes_change || cluster.plan.has_zones,
        ..NodeConfig::default()
    }
}

/// Runs a node until its process ends.
pub(super) async fn run_node(id: u64, cluster: Arc<Cluster>) {
    // The simulator releases the addresses of the previous process first.
    sleep(Duration::from_millis(5)).await;
    let (wal, snapshots, state) = {
        let disks = lock(&cluster.disks);
        let d = &disks[&id];
        (d.wal.mount(), d.snapshots.mount(), d.state.mount())
    };
    let config = node_config(id, &cluster);
    let node = match Node::start_with_state(config, wal, snapshots, &state).await {
        Ok(node) => node,
        Err(e) => return stop_node(&cluster, id, format!("does not start: {e}")),
    };
    cluster.event(format!("node {id} is up"));
    cluster.observed().nodes.insert(id, node.clone());
    let failed = {
        let (node, cluster) = (node.clone(), cluster.clone());
        async move {
            let why = node.wait_for_failure().await;
            stop_node(&cluster, id, format!("fails: {why}"));
        }
    };
    tokio::spawn(failed);
    let (watched, w) = (node.clone(), cluster.clone());
    tokio::spawn(async move {
        wait_for_mismatch(&watched).await;
        w.record_violation("replicas-agree", format!("the checksums of node {id} differ"));
    });
    for shard in 0..cluster.plan.shards {
        tokio::spawn(check_lease_repeatedly(id, shard, node.clone(), cluster.clone()));
    }
    let listener = match tokio::net::TcpListener::bind(http(id)).await {
        Ok(l) => l,
        Err(e) => return cluster.record_violation("live", format!("node {id} cannot listen: {e}")),
    };
    let router = baton_api::node_router(node, None, Arc::new(baton_api::Readings::default));
    baton_api::serve(listener, router, pending()).await;
}

/// Returns when a checksum differs from a peer's, which only a rewound disk may cause.
pub async fn wait_for_mismatch(node: &Node) {
    while !node.differs_from_a_peer() {
        sleep(Duration::from_millis(100)).await;
    }
}

/// Stops a process that cannot continue.
fn stop_node(cluster: &Arc<Cluster>, id: u64, why: String) {
    if !cluster.with_control(id, |c| c.may_end) {
        return cluster.record_violation("live", format!("node {id} {why}"));
    }
    cluster.event(format!("node {id} {why}"));
    cluster.observed().nodes.remove(&id);
    cluster.with_control(id, |c| c.ended = Some(why));
    let w = cluster.clone();
    cluster.spawn_on_admin(async move {
        w.sim.kill(w.host(id));
    });
}
