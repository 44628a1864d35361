//! The disks of a node and their faults: full, failing, damaged or lost disks, and restored copies.
//! The operator follows `docs/operations/storage.md`; a node that must not return stays stopped.

use super::{
    harness::Cluster,
    plan::Ms,
    runner::pause,
    step::{Damage, Step},
};
use baton_raft::faults;
use baton_storage::{Crash, Disk, SimDisk, SimKv};
use madsim::rand::{Rng, thread_rng};
use std::sync::{Arc, PoisonError};

/// The disks of one node.
#[derive(Clone, Default)]
pub struct Disks {
    pub wal: SimDisk,
    pub snapshots: SimDisk,
    pub state: SimKv,
}

impl Disks {
    pub fn copy(&self) -> Disks {
        Disks { wal: self.wal.copy(), snapshots: self.snapshots.copy(), state: self.state.copy() }
    }
    /// Applies the effect of a crash.
    pub fn crash(&self, kind: Crash) {
        self.wal.crash(kind, &mut |n| thread_rng().gen_range(0..n));
        self.snapshots.crash(kind, &mut |n| thread_rng().gen_range(0..n));
        // A prefix of the unsynced writes survives, or all of them if only the process died. Many
        // scenarios need the newest checkpoint, so it also survives half of the power losses.
        let unsynced = self.state.unsynced();
        let keeps_all = kind == Crash::KillProcess || thread_rng().gen_bool(0.5);
        self.state.crash(if keeps_all { unsynced } else { thread_rng().gen_range(0..=unsynced) });
    }
    pub fn full(&self, full: bool) {
        self.wal.set_full(full);
        self.snapshots.set_full(full);
        self.state.set_full(full);
    }
    /// The names of the files that hold data, including a snapshot that is being received.
    fn files(disk: &SimDisk) -> Vec<String> {
        let mut names: Vec<String> = disk
            .copy()
            .list()
            .unwrap_or_default()
            .into_iter()
            .filter(|n| !n.ends_with(".tmp"))
            .collect();
        names.sort();
        names
    }
}

pub fn disks(cluster: &Cluster, id: u64) -> Disks {
    cluster.disks.lock().unwrap_or_else(PoisonError::into_inner)[&id].clone()
}
pub fn set_disks(cluster: &Cluster, id: u64, disks: Disks) {
    cluster.disks.lock().unwrap_or_else(PoisonError::into_inner).insert(id, disks);
}
/// Ends all faults of a node's disks.
pub fn end_faults(cluster: &Cluster, id: u64) {
    disks(cluster, id).full(false);
    disks(cluster, id).wal.crash_at(0);
    disks(cluster, id).wal.fail_syncs(0);
    disks(cluster, id).snapshots.fail_syncs(0);
    faults::change(cluster.host(id), |h| h.slow_disk_ms = 0);
}

/// Waits until a node has stopped by itself.
async fn wait_for_end(cluster: &Cluster, id: u64, within: Ms) -> Option<String> {
    let end = cluster.now() + within;
    while cluster.now() < end && cluster.ended(id).is_none() && !cluster.has_violation() {
        pause(50).await;
    }
    cluster.ended(id)
}
/// Waits until a node serves requests.
async fn wait_for_start(cluster: &Cluster, id: u64, within: Ms) -> bool {
    let end = cluster.now() + within;
    while cluster.now() < end && !cluster.is_up(id) && cluster.ended(id).is_none() {
        pause(50).await;
    }
    cluster.is_up(id)
}

/// Runs a step that concerns a disk. Returns false if it was not possible.
pub async fn run_disk_step(cluster: &Arc<Cluster>, step: Step) -> bool {
    match step {
        Step::CrashAtDiskOperation { node, op, down } => {
            if !cluster.is_up(node) || !cluster.reserve(&[node]) {
                return false;
            }
            cluster.with_control(node, |c| c.may_end = true);
            disks(cluster, node).wal.crash_at(op);
            pause(400).await;
            cluster.release(&[node]);
            super::node_faults::restart_nodes(cluster, &[node], down, false).await;
            true
        }
        Step::SlowDisk { node, by_ms, ms } => {
            faults::change(cluster.host(node), |h| h.slow_disk_ms = by_ms);
            let was_up = cluster.is_up(node);
            pause(ms).await;
            faults::change(cluster.host(node), |h| h.slow_disk_ms = 0);
            was_up
        }
        Step::FullDisk { node, ms } => {
            if !cluster.is_up(node) {
                return false;
            }
            let d = disks(cluster, node);
            d.full(true);
            cluster.event(format!("the disk of node {node} is full"));
            pause(ms).await;
            d.full(false);
            cluster.event(format!("the disk of node {node} has space again"));
            true
        }
        Step::FailSync { node, .. }
        | Step::FlipBit { node, .. }
        | Step::EmptyDisk { node, .. }
        | Step::RestoreOldCopy { node, .. } => {
            cluster.reserve(&[node]) && {
                let done = run_exclusive_step(cluster, step).await;
                cluster.release(&[node]);
                done
            }
        }
        _ => false,
    }
}
/// Steps that exclude all other steps on the same node.
async fn run_exclusive_step(cluster: &Arc<Cluster>, step: Step) -> bool {
    match step {
        Step::FailSync { node, files, clean, down } => {
            fail_sync(cluster, node, files, clean, down).await
        }
        Step::FlipBit { node, damage, at, down } => flip_bit(cluster, node, damage, at, down).await,
        Step::EmptyDisk { node, ms } => start_with_empty_disk(cluster, node, ms).await,
        Step::RestoreOldCopy { node, age } => restore_old_copy(cluster, node, age).await,
        _ => false,
    }
}

/// Lets the next sync of the log, or of a snapshot file, fail within four seconds. Returns whether
/// the node stopped because of it.
pub async fn fail_next_sync(cluster: &Cluster, node: u64, files: bool) -> bool {
    cluster.with_control(node, |c| c.may_end = true);
    let d = disks(cluster, node);
    if files {
        d.snapshots.fail_syncs(1)
    } else {
        d.wal.fail_syncs(1)
    }
    let mut failed = wait_for_end(cluster, node, 4_000).await;
    d.wal.fail_syncs(0);
    d.snapshots.fail_syncs(0);
    // A node whose sync failed at the last moment may still be stopping.
    if failed.is_none() {
        failed = wait_for_end(cluster, node, 1_000).await;
    }
    if failed.is_none() {
        cluster.with_control(node, |c| c.may_end = false);
    }
    failed.is_some()
}
async fn fail_sync(cluster: &Arc<Cluster>, node: u64, files: bool, clean: bool, down: Ms) -> bool {
    if !cluster.is_up(node) || !fail_next_sync(cluster, node, files).await {
        return false;
    }
    cluster.kill_as(node, if clean { Crash::CleanPages } else { Crash::KillProcess });
    pause(down).await;
    cluster.restart(node);
    true
}

/// Damages a file while the node is stopped. The node must refuse to start with a damaged log or
/// snapshot, and start again with the original bytes. It replaces a damaged checkpoint store, and
/// discards a snapshot that it had not finished receiving.
async fn flip_bit(cluster: &Arc<Cluster>, node: u64, damage: Damage, at: u64, down: Ms) -> bool {
    if !cluster.is_up(node) {
        return false;
    }
    cluster.kill(node, false);
    let d = disks(cluster, node);
    let whole = d.copy();
    cluster.with_control(node, |c| c.may_end = true);
    if damage == Damage::Checkpoint {
        d.state.set_damaged();
        pause(down).await;
        return start_despite(cluster, node, "a damaged checkpoint store").await;
    }
    let disk = if damage == Damage::Log { &d.wal } else { &d.snapshots };
    let names = Disks::files(disk);
    let Some(name) = names.get(at as usize % names.len().max(1)) else {
        cluster.restart(node);
        cluster.with_control(node, |c| c.may_end = false);
        return false;
    };
    disk.damage(name, |bytes| {
        let place = (at >> 16) as usize % bytes.len().max(1);
        if let Some(b) = bytes.get_mut(place) {
            *b ^= 1 << (at % 8)
        }
    });
    cluster.event(format!("a bit flips in {name} of node {node}"));
    if name.ends_with(".part") {
        return start_despite(cluster, node, "a damaged, unfinished transfer").await;
    }
    cluster.restart(node);
    let up = wait_for_start(cluster, node, 20_000).await;
    if up {
        cluster.record_violation(
            "durable",
            format!("node {node} starts although a bit in {name} has flipped"),
        );
    }
    let refused = cluster.ended(node);
    cluster.kill_as(node, Crash::KillProcess);
    cluster.with_control(node, |c| c.may_end = false);
    set_disks(cluster, node, whole);
    pause(down).await;
    cluster.restart(node);
    refused.is_some()
}

/// Restarts a node that must recover from the damage by itself.
async fn start_despite(cluster: &Arc<Cluster>, node: u64, damage: &str) -> bool {
    cluster.restart(node);
    let up = wait_for_start(cluster, node, 20_000).await;
    cluster.with_control(node, |c| c.may_end = false);
    if !up && !cluster.has_violation() && cluster.ended(node).is_some() {
        cluster.record_violation(
            "durable",
            format!("node {node} does not start with {damage}: {:?}", cluster.ended(node)),
        );
    }
    up
}

async fn start_with_empty_disk(cluster: &Arc<Cluster>, node: u64, ms: Ms) -> bool {
    if !cluster.is_up(node) {
        return false;
    }
    cluster.kill(node, false);
    let own = disks(cluster, node);
    set_disks(cluster, node, Disks::default());
    cluster.with_control(node, |c| {
        (c.may_end, c.directory) = (true, Some(0xe << 32 | u128::from(node)))
    });
    cluster.restart(node);
    let refused = wait_for_end(cluster, node, ms + 3_000).await;
    if cluster.is_up(node) {
        cluster.record_violation(
            "durable",
            format!("node {node} serves requests with an empty data directory"),
        );
    }
    cluster.kill_as(node, Crash::KillProcess);
    set_disks(cluster, node, own);
    cluster.with_control(node, |c| (c.may_end, c.directory) = (false, None));
    cluster.restart(node);
    refused.is_some()
}

/// The number of entries that a node has applied in each shard.
pub fn applied(cluster: &Cluster, node: u64) -> Vec<u64> {
    let observed = cluster.observed();
    observed
        .nodes
        .get(&node)
        .map(|n| {
            (0..cluster.plan.shards)
                .map(|s| n.inspect(s, |_| ()).map_or(0, |(at, ())| at))
                .collect()
        })
        .unwrap_or_default()
}

/// Restores an old copy of a node's data directory. Its peers have stayed up and know that it
/// contained more, so they refuse it, and the node never returns (`safety.md` 22). `rewinds`
/// simulates the cases in which they cannot know.
async fn restore_old_copy(cluster: &Arc<Cluster>, node: u64, age: Ms) -> bool {
    let starts = |w: &Cluster| {
        super::harness::NODES
            .map(|n| (w.with_control(n, |c| c.starts), w.is_up(n)))
            .collect::<Vec<_>>()
    };
    if !cluster.is_up(node) || cluster.members().len() < 3 {
        return false;
    }
    let (copy, before, then) =
        (disks(cluster, node).copy(), starts(cluster), applied(cluster, node));
    pause(age.saturating_sub(3_000)).await;
    let grew = applied(cluster, node).iter().zip(&then).any(|(now, then)| *now > then + 12);
    // Nodes exchange every second what is durable.
    pause(3_000).await;
    if !grew || starts(cluster) != before || before.iter().any(|(_, up)| !up) {
        return false;
    }
    cluster.kill(node, false);
    set_disks(cluster, node, copy);
    cluster.with_control(node, |c| c.may_end = true);
    cluster.event(format!("node {node} is restored from a copy that is {age} ms old"));
    cluster.restart(node);
    let refused = wait_for_end(cluster, node, 10_000).await;
    if cluster.has_violation() {
        return false;
    }
    match &refused {
        Some(why) if why.contains("old copy") => {}
        other => cluster.record_violation(
            "durable",
            format!(
                "node {node} was restored from a copy that is {age} ms old, but is not refused: \
                 {other:?}"
            ),
        ),
    }
    cluster.with_control(node, |c| c.out = true);
    cluster.observed().nodes.remove(&node);
    cluster.sim.kill(cluster.host(node));
    true
}
