//! A second process of node 3 starts on a copy of its disk, while the original still runs
//! (`safety.md` 34).
//!
//! At first every peer hears the original, so the copy must not disturb it. Then node 2 loses contact
//! with the original, and accepts the copy. Node 1 must follow, because otherwise each process could
//! complete a quorum with one of the peers. The leases of both processes are checked throughout.

use super::{
    disks::disks,
    harness::{Cluster, NODES, node_config},
    leases::check_lease_repeatedly,
    node_faults::transfer,
    plan::{Ms, Plan},
    runner::{as_admin, pause},
};
use baton_node::Node;
use baton_raft::{RaftConfig, faults};
use madsim::{runtime::Runtime, task::NodeId};
use std::sync::Arc;

const COPY_IP: [u8; 4] = [10, 0, 0, 33];
const COPY_ADDRESS: &str = "10.0.0.33:7700";

#[derive(Clone, Copy, Debug)]
pub struct CopyCase {
    /// The leader of the only shard.
    pub leader: u64,
    /// The nodes from which node 2 is cut off. The copy reaches every node.
    pub cut_from: &'static [u64],
}

/// The process of node 3 that still runs at the end.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Survivor {
    Original,
    Copy,
    Neither,
}

impl CopyCase {
    /// The error says what went wrong.
    pub fn run(self, seed: u64) -> Result<Survivor, String> {
        let run = std::thread::spawn(move || {
            faults::reset();
            Runtime::with_seed_and_config(seed, Default::default()).block_on(async move {
                let plan =
                    Plan { shards: 1, snapshot_every: 155, guard_ms: 664, ..Plan::default() };
                let cluster = Cluster::new(plan, Arc::default());
                as_admin(&cluster, self.run_on(cluster.clone())).await
            })
        });
        run.join().ok().flatten().unwrap_or(Err("a panic".into()))
    }

    async fn run_on(self, cluster: Arc<Cluster>) -> Result<Survivor, String> {
        let is_ready = |id| {
            let node = cluster.observed().nodes.get(&id).cloned();
            node.is_some_and(|node| node.ready().is_ok())
        };
        until("the cluster forms", 30_000, || NODES.into_iter().all(is_ready)).await?;
        transfer(&cluster, 0, self.leader).await;
        until("the leader moves", 5_000, || cluster.leader(0) == Some(self.leader)).await?;
        // The copy is refused anyway if it lacks an entry.
        pause(3_000).await;
        let (copy, host) = start_copy(&cluster).await?;
        let has_copy_failed = || cluster.sim.is_exit(host);
        pause(20_000).await;
        if !NODES.into_iter().all(is_ready) || copy.ready().is_ok() || has_copy_failed() {
            return Err(format!("the copy has not simply waited: {:?}", copy.ready()));
        }

        cluster.with_control(3, |control| control.may_end = true);
        for other in self.cut_from {
            cluster.set_link(2, *other, false);
        }
        until("one process exits", 5_000, || !cluster.is_up(3) || has_copy_failed()).await?;
        pause(10_000).await;
        if let Some((_, violation)) = cluster.observed().broken.take() {
            return Err(violation.to_string());
        }
        match (cluster.is_up(3), has_copy_failed()) {
            (true, _) => Ok(Survivor::Original),
            (false, true) => Ok(Survivor::Neither),
            (false, false) => copy.ready().map(|()| Survivor::Copy),
        }
    }
}

/// Starts the copy on a host of its own, which stops when the process fails.
async fn start_copy(cluster: &Arc<Cluster>) -> Result<(Node, NodeId), String> {
    let disks = disks(cluster, 3).copy();
    let mut config = node_config(3, cluster);
    config.peers.insert(3, COPY_ADDRESS.into());
    config.raft = RaftConfig { listen: COPY_ADDRESS.into(), ..config.raft };
    let host = cluster.sim.create_node().name("copy").ip(COPY_IP.into()).build();
    let started = host.spawn(async move {
        let (wal, snapshots) = (disks.wal.mount(), disks.snapshots.mount());
        Node::start_with_state(config, wal, snapshots, &disks.state.mount()).await
    });
    let copy = started.await.map_err(|e| e.to_string())?.map_err(|e| e.to_string())?;
    host.spawn(check_lease_repeatedly(3, 0, copy.clone(), cluster.clone()));
    let watched = copy.clone();
    let sim = cluster.sim.clone();
    let host = host.id();
    cluster.spawn_on_admin(async move {
        watched.wait_for_failure().await;
        sim.kill(host);
    });
    Ok((copy, host))
}

async fn until(what: &str, limit: Ms, holds: impl Fn() -> bool) -> Result<(), String> {
    for _ in 0..limit / 50 {
        if holds() {
            return Ok(());
        }
        pause(50).await;
    }
    Err(format!("not in time: {what}"))
}
