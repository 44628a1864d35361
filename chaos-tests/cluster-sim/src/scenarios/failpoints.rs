//! Scenarios that stop a node at a failpoint (`failpoint!` in the crates), or with an earlier version.

use super::{
    super::{
        harness::Cluster,
        node_faults::{restart_nodes, restart_when_free, transfer},
        plan::Ms,
        runner::pause,
    },
    failover,
};
use baton_coordinator::types::encoding::FeatureLevel;
use baton_raft::faults::{self, FailpointTrigger};
use baton_storage::Crash;
use madsim::rand::{Rng, thread_rng};
use std::sync::Arc;

/// What happens to a node at its failpoint: it pauses for `pause` ms, or crashes for `down` ms.
/// With `after_send` it crashes a moment later, so that its last message is sent.
#[derive(Clone, Copy, Default)]
pub struct FailpointAction {
    pub pause: Ms,
    pub down: Ms,
    pub after_send: bool,
}

pub async fn stop_at_failpoint(
    cluster: &Arc<Cluster>,
    node: u64,
    point: &'static str,
    passes: u64,
    stop: Ms,
    down: Ms,
) -> bool {
    let Some(node) = (if node == 0 { cluster.leader(0) } else { Some(node) }) else { return false };
    if !cluster.is_up(node) || !cluster.is_free(node) {
        return false;
    }
    let line = format!("node {node} reaches the failpoint: {point}");
    let times = |w: &Cluster| w.observed().log.iter().filter(|l| l.ends_with(&line)).count();
    let before = times(cluster);
    set_failpoint(
        cluster,
        node,
        point,
        None,
        passes,
        FailpointAction { pause: stop, down, ..FailpointAction::default() },
    );
    let end = cluster.now() + 4_000;
    while cluster.now() < end && times(cluster) == before {
        pause(50).await;
    }
    faults::set_failpoint(cluster.host(node), None);
    times(cluster) > before
}

/// The leader is dead, and one of the two others is elected with the vote of the third node, which
/// loses power directly after its response. The new leader is disconnected and the other two
/// return. If the voter has forgotten its vote, it votes again in the same term.
pub async fn crash_voter_after_vote(cluster: &Arc<Cluster>, s: u16) -> bool {
    let Some(leader) = cluster.leader(s) else { return false };
    let Some(others) = cluster.followers(s, leader) else { return false };
    for n in &others {
        set_failpoint(
            cluster,
            *n,
            "vote granted",
            Some(s + 1),
            0,
            FailpointAction { after_send: true, down: 600_000, ..FailpointAction::default() },
        );
    }
    cluster.kill_as(leader, Crash::KillProcess);
    let end = cluster.now() + 3_000;
    while cluster.now() < end && others.iter().all(|n| cluster.is_up(*n)) {
        pause(1).await;
    }
    for n in &others {
        faults::set_failpoint(cluster.host(*n), None);
    }
    let Some(voter) = others.iter().copied().find(|n| !cluster.is_up(*n)) else {
        cluster.restart(leader);
        return false;
    };
    let elected = if voter == others[0] { others[1] } else { others[0] };
    // The new leader learns of the vote and states that it leads, but no message of its term
    // reaches the others.
    let before = cluster.observed().checker.newest_term(s);
    cluster.set_link(elected, leader, false);
    cluster.set_link(elected, voter, false);
    pause(120).await;
    let leads =
        cluster.observed().checker.newest_term(s) > before || cluster.leader(s) == Some(elected);
    cluster.restart(voter);
    cluster.restart(leader);
    pause(4_000).await;
    cluster.set_connected(elected, true);
    leads
}

/// An earlier version receives entries that it does not know. It stops the shard, keeps the
/// entries, and continues after an upgrade (`safety.md` 27).
pub async fn run_old_version(cluster: &Cluster, node: u64, ms: Ms) -> bool {
    if !cluster.is_up(node) {
        return false;
    }
    let host = cluster.host(node);
    let before = faults::counts().get("entry of a later version").copied().unwrap_or(0);
    faults::change(host, |h| h.knows_level = Some(FeatureLevel::OLDEST.0));
    cluster.with_control(node, |c| c.old_version = true);
    restart_process(cluster, node).await;
    pause(ms).await;
    // Only without other faults: the node must not keep the leadership of a shard that it cannot
    // serve.
    if cluster.plan.single_kind {
        for s in 0..cluster.plan.shards {
            // The node receives the leadership and has to transfer it again.
            let stopped = |w: &Cluster| {
                w.observed()
                    .nodes
                    .get(&node)
                    .and_then(|n| n.shard_leadership(s))
                    .is_some_and(|(_, _, stopped)| stopped.is_some())
            };
            if stopped(cluster) && transfer(cluster, s, node).await {
                pause(1_000).await;
            }
            let stuck = |w: &Cluster| w.leader(s) == Some(node) && stopped(w);
            let end = cluster.now() + 5_000;
            while stuck(cluster) && cluster.now() < end {
                pause(100).await;
            }
            if stuck(cluster) {
                cluster.record_violation(
                    "live",
                    format!(
                        "node {node} leads shard {s}, but has stopped it, so no node serves the shard"
                    ),
                );
            }
        }
    }
    faults::change(host, |h| h.knows_level = None);
    restart_process(cluster, node).await;
    // After the restart the node applies the entries that it has kept.
    pause(2_500).await;
    cluster.with_control(node, |c| c.old_version = false);
    faults::counts().get("entry of a later version").copied().unwrap_or(0) > before
}

/// Restarts a process.
async fn restart_process(cluster: &Cluster, node: u64) {
    cluster.kill(node, true);
    pause(20).await;
    cluster.restart(node);
}

/// A leader is paused before it sends a response, until another node leads. It must not send the
/// response then (`safety.md` 3).
pub async fn pause_leader_before_response(cluster: &Arc<Cluster>, s: u16, stop: Ms) -> bool {
    let Some(leader) = cluster.leader(s).filter(|n| cluster.is_free(*n)) else { return false };
    let until = cluster.now() + stop + 2_500;
    // Through the other nodes: they forward the requests, and the leader does not notice that they
    // have given up.
    for n in cluster.others(leader) {
        cluster.spawn_on_admin(failover::fetch_repeatedly(cluster.clone(), n, until));
    }
    let term = cluster.observed().checker.newest_term(s);
    pause(thread_rng().gen_range(50..200)).await;
    set_failpoint(
        cluster,
        leader,
        "answer about to leave",
        Some(s + 1),
        0,
        FailpointAction { pause: stop, ..FailpointAction::default() },
    );
    pause(until.saturating_sub(cluster.now())).await;
    faults::set_failpoint(cluster.host(leader), None);
    cluster.observed().checker.newest_term(s) > term
}

/// A leader is disconnected, and a lease check still succeeds with earlier responses of its peers.
/// The response to a client is then delayed until the promises to the leader have expired. The
/// lease check must be too old by then (`safety.md` 3).
pub async fn expire_lease_check(cluster: &Arc<Cluster>, s: u16, hears: Ms, stop: Ms) -> bool {
    let Some(leader) = cluster.leader(s).filter(|n| cluster.is_free(*n)) else { return false };
    let until = cluster.now() + 2_000;
    for _ in 0..3 {
        cluster.spawn_on_admin(failover::fetch_repeatedly(cluster.clone(), leader, until));
    }
    pause(100).await;
    let line = format!("node {leader} reaches the failpoint: answer about to leave");
    let times = |w: &Cluster| w.observed().log.iter().filter(|l| l.ends_with(&line)).count();
    let before = times(cluster);
    cluster.set_connected(leader, false);
    pause(hears).await;
    set_failpoint(
        cluster,
        leader,
        "answer about to leave",
        Some(s + 1),
        0,
        FailpointAction { pause: stop, ..FailpointAction::default() },
    );
    pause(until.saturating_sub(cluster.now())).await;
    faults::set_failpoint(cluster.host(leader), None);
    cluster.set_connected(leader, true);
    times(cluster) > before
}

/// A node applies entries that only its peers have on disk and loses power directly after a
/// checkpoint. The checkpoint must not contain more than its log (`safety.md` 28).
pub async fn cut_power_after_checkpoint(cluster: &Arc<Cluster>, node: u64, down: Ms) -> bool {
    if !cluster.is_up(node) || !cluster.is_free(node) {
        return false;
    }
    // A leader counts its own disk for the quorum, so the node must be a follower.
    let s = (0..cluster.plan.shards).find(|s| cluster.leader(*s).is_some_and(|l| l != node));
    let Some(s) = s else { return false };
    let lives = cluster.with_control(node, |c| c.starts);
    faults::change(cluster.host(node), |h| h.slow_disk_ms = 700);
    pause(thread_rng().gen_range(300..1_500)).await;
    set_failpoint(
        cluster,
        node,
        "checkpoint written",
        Some(s + 1),
        0,
        FailpointAction { after_send: true, down, ..FailpointAction::default() },
    );
    let end = cluster.now() + 6_000;
    while cluster.now() < end && cluster.is_up(node) {
        pause(20).await;
    }
    faults::set_failpoint(cluster.host(node), None);
    faults::change(cluster.host(node), |h| h.slow_disk_ms = 0);
    let died = !cluster.is_up(node);
    pause(down + 3_000).await;
    died && cluster.with_control(node, |c| c.starts) > lives
}

/// A group is in a checkpoint and is then deleted. A node that starts from the next checkpoint must
/// not have the group any more.
pub async fn restart_after_group_deletion(
    cluster: &Arc<Cluster>,
    node: u64,
    all: bool,
    down: Ms,
) -> bool {
    let Some(s) = failover::make_group(cluster).await else { return false };
    // Every node writes a checkpoint in the meantime.
    pause(3_000).await;
    if !cluster.is_up(node) || !cluster.is_free(node) || !failover::delete_group(cluster).await {
        return false;
    }
    let lives = cluster.with_control(node, |c| c.starts);
    set_failpoint(
        cluster,
        node,
        "checkpoint written",
        Some(s + 1),
        0,
        FailpointAction { after_send: true, down, ..FailpointAction::default() },
    );
    let end = cluster.now() + 5_000;
    while cluster.now() < end && cluster.is_up(node) {
        pause(20).await;
    }
    faults::set_failpoint(cluster.host(node), None);
    let died = !cluster.is_up(node);
    // All nodes start from their checkpoints, so no node has the correct state in memory.
    if all {
        pause(2_500).await;
        restart_nodes(cluster, &Vec::from_iter(cluster.members()), 50, true).await;
    }
    pause(down + 3_000).await;
    let asked = failover::query_group(cluster).await;
    died && asked && cluster.with_control(node, |c| c.starts) > lives
}

pub async fn crash_install(
    cluster: &Arc<Cluster>,
    node: u64,
    point: &'static str,
    ms: Ms,
    down: Ms,
) -> bool {
    if !cluster.is_up(node) || !cluster.is_free(node) {
        return false;
    }
    cluster.set_connected(node, false);
    pause(ms).await;
    cluster.set_connected(node, true);
    if !cluster.is_up(node) || !cluster.is_free(node) {
        return false;
    }
    stop_at_failpoint(cluster, node, point, 0, 0, down).await
}

pub fn set_failpoint(
    cluster: &Arc<Cluster>,
    node: u64,
    point: &'static str,
    group: Option<u16>,
    passes: u64,
    action: FailpointAction,
) {
    cluster.with_control(node, |c| c.action = action);
    faults::set_failpoint(cluster.host(node), Some(FailpointTrigger { point, group, passes }));
}

/// Runs the action of a failpoint. The code at the failpoint calls this.
pub fn on_failpoint(cluster: &Arc<Cluster>, node: u64, point: &'static str) {
    cluster.event(format!("node {node} reaches the failpoint: {point}"));
    cluster.count_event(point);
    let action = cluster.with_control(node, |c| c.action);
    let w = cluster.clone();
    if action.pause > 0 {
        cluster.sim.pause(cluster.host(node));
        return cluster.spawn_on_admin(async move {
            pause(action.pause).await;
            if !w.sim.is_exit(w.host(node)) {
                w.sim.resume(w.host(node));
            }
        });
    }
    if !action.after_send {
        cluster.kill(node, false);
    }
    cluster.spawn_on_admin(async move {
        if action.after_send {
            // A few hundred steps of the simulator take some microseconds: the message is sent, and
            // nothing more is written.
            for _ in 0..400 {
                tokio::task::yield_now().await;
            }
            w.kill_as(node, Crash::LoseUnsynced);
        }
        if action.down < 60_000 {
            pause(action.down).await;
            restart_when_free(&w, node).await;
        }
    });
}
