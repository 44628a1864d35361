//! Honest disks at their worst: very slow or full, on any set of nodes, across crashes and restarts.
//! Afterwards every node must return by itself.

use super::super::{
    disks::{self, applied, disks},
    harness::Cluster,
    members::topic,
    plan::Ms,
    runner::pause,
    settled::{check_ready, hosts},
};
use super::disk::POINTS;
use baton_coordinator::{
    command::{Command, Commit, CommitOffset, Request, Response},
    types::ids::{FencingToken, Partition},
};
use baton_raft::faults;
use madsim::rand::{Rng, thread_rng};
use std::{sync::Arc, time::Duration};

/// The longest sync.
const SYNC_MAX: Ms = 30_000;
/// How long the cluster may take to recover after the last fault.
pub const RECOVERY: Ms = 15_000;
/// Groups without members, whose commits fill the logs.
const BALLAST_GROUPS: u64 = 4;

/// Strains the disks for `ms`, then waits for the syncs that have begun, and checks the recovery.
/// Returns whether a node has restarted on a slow or full disk.
pub async fn strain_disks(cluster: &Arc<Cluster>, ms: Ms) -> bool {
    let Some(all) = cluster.reserve_all() else { return false };
    let end = cluster.now() + ms;
    let mut strain = Strain { cluster, full: Vec::new(), slow_until: 0, has_restarted: false };
    while cluster.now() < end && !cluster.has_violation() {
        strain.take_turn(&all).await;
    }
    for node in &all {
        disks::end_faults(cluster, *node);
    }
    pause(strain.slow_until.saturating_sub(cluster.now())).await;
    cluster.event("the disks work again".into());
    // Other faults may prevent a recovery for now. The end of the run checks it then.
    if cluster.plan.single_kind {
        check_recovery(cluster).await;
    }
    check_logs(cluster);
    cluster.release(&all);
    strain.has_restarted
}

struct Strain<'a> {
    cluster: &'a Arc<Cluster>,
    /// The nodes whose disks are full.
    full: Vec<u64>,
    /// When the last slow sync ends.
    slow_until: Ms,
    has_restarted: bool,
}

impl Strain<'_> {
    async fn take_turn(&mut self, all: &[u64]) {
        let nodes: Vec<u64> = all.iter().copied().filter(|_| thread_rng().gen_bool(0.45)).collect();
        let kind = thread_rng().gen_range(0..10);
        match kind {
            0..4 => self.fill(&nodes).await,
            4 => self.free(&nodes),
            5..7 => {
                self.has_restarted |= nodes.iter().any(|node| self.full.contains(node));
                self.restart(&nodes).await
            }
            _ => self.slow_down(&nodes, kind > 7).await,
        }
        pause(thread_rng().gen_range(0..1_500)).await;
    }

    /// Fills the disks, and then writes about two segments.
    async fn fill(&mut self, nodes: &[u64]) {
        for node in nodes {
            self.cluster.event(format!("the disk of node {node} is full"));
            disks(self.cluster, *node).full(true);
            self.full.push(*node);
        }
        let end = self.cluster.now() + 3_000;
        for _ in 0..40 {
            if self.cluster.now() < end {
                commit_ballast(self.cluster, thread_rng().gen_range(2_000..4_000)).await;
            }
        }
    }

    fn free(&mut self, nodes: &[u64]) {
        for node in nodes {
            self.cluster.event(format!("the disk of node {node} has space"));
            disks(self.cluster, *node).full(false);
        }
        self.full.retain(|node| !nodes.contains(node));
    }

    async fn restart(&self, nodes: &[u64]) {
        nodes.iter().for_each(|node| self.cluster.kill(*node, false));
        pause(thread_rng().gen_range(1..1_000)).await;
        nodes.iter().for_each(|node| self.cluster.restart(*node));
    }

    /// Delays the syncs of the log, or those of checkpoints and snapshots, that begin in the next
    /// moments. With `at_startup` the nodes restart first.
    async fn slow_down(&mut self, nodes: &[u64], at_startup: bool) {
        let longest = if thread_rng().gen_bool(0.25) { SYNC_MAX } else { SYNC_MAX / 10 };
        let ms = thread_rng().gen_range(500..=longest);
        let is_log = thread_rng().gen_bool(0.75);
        let set_delay = |ms: Ms| {
            for node in nodes {
                faults::change(self.cluster.host(*node), |h| {
                    if is_log { h.slow_disk_ms = ms } else { h.failpoint_delay = (&POINTS, ms) }
                });
            }
        };
        self.cluster.event(format!("a sync takes up to {ms} ms on nodes {nodes:?}"));
        set_delay(ms);
        if at_startup {
            self.has_restarted |= !nodes.is_empty();
            self.restart(nodes).await;
        }
        pause(1_500).await;
        set_delay(0);
        self.slow_until = self.slow_until.max(self.cluster.now() + ms);
    }
}

/// Commits an offset with this much metadata through a random node. Returns whether it succeeded.
async fn commit_ballast(cluster: &Cluster, bytes: usize) -> bool {
    let id = cluster.random_node();
    let node = cluster.observed().nodes.get(&id).cloned();
    let (Some(node), Some(host)) = (node, cluster.sim.get_node(cluster.host(id))) else {
        return false;
    };
    let offset = CommitOffset {
        partition: Partition::new(topic(0).as_str(), 0),
        token: FencingToken(0),
        offset: cluster.now() as i64,
        metadata: "x".repeat(bytes).as_str().into(),
        leader_epoch: None,
    };
    let request = Request {
        group: format!("ballast-{}", thread_rng().gen_range(0..BALLAST_GROUPS)).as_str().into(),
        command: Command::Commit(Commit { member: None, offsets: vec![offset] }),
        budget_ms: None,
        min_meta_revision: 0,
        principal: None,
        change_ticket: None,
    };
    let sent = host.spawn(async move { node.request(request, Duration::from_millis(500)).await });
    matches!(sent.await, Ok(Ok(Response::Committed(_))))
}

/// Checks that all nodes run, take writes and catch up in time.
pub async fn check_recovery(cluster: &Cluster) {
    let end = cluster.now() + RECOVERY;
    let nodes = || cluster.plan.founders();
    let mut target = None;
    while cluster.now() < end && !cluster.has_violation() {
        pause(100).await;
        if !nodes().all(|node| cluster.is_up(node)) {
            continue;
        }
        let positions: Vec<Vec<u64>> = nodes().map(|node| applied(cluster, node)).collect();
        let newest = |shard: usize| positions.iter().map(|node| node[shard]).max().unwrap_or(0);
        let target: &Vec<u64> =
            target.get_or_insert_with(|| (0..positions[0].len()).map(newest).collect());
        let has_caught_up = nodes().zip(&positions).all(|(node, applied)| {
            let mut shards = (0..).zip(applied.iter().zip(target));
            shards.all(|(shard, (a, b))| {
                a >= b || !hosts(&cluster.plan, &cluster.observed(), node, shard)
            })
        });
        if has_caught_up && check_ready(cluster).await.is_ok() && commit_ballast(cluster, 0).await {
            return;
        }
    }
    let positions: Vec<Vec<u64>> = nodes().map(|node| applied(cluster, node)).collect();
    cluster.record_violation(
        "live",
        format!(
            "no recovery within {RECOVERY} ms after the fault has ended: the nodes have applied \
             {positions:?} of {target:?}"
        ),
    );
}

/// Only an earlier version may leave a log that needs this repair.
fn check_logs(cluster: &Cluster) {
    if faults::counted("log lacks its committed entry") > 0 {
        cluster.record_violation("durable", "a log lacked its committed entry at startup".into());
    }
}
