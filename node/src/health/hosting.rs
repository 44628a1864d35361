//! What this node reports for the placement of shards.

use crate::{
    locks::lock,
    messages::status::{Hosting, ShardSize, Usage},
    raft_group::{META, RaftGroup},
    state::{inner::Inner, stuck_copies::Target},
    voters::Nodes,
};
use baton_coordinator::types::ids::Millis;
use futures_util::future::join_all;
use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

/// Snapshots and the checkpoint take up to this multiple of a shard's state and history.
const DISK_FACTOR: u64 = 10;
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
const SAMPLES_PER_PROBE: u64 = 5;
/// Enough to travel in several parts, and little enough for a thin link.
const PROBE_BYTES: usize = 64 << 10;
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

impl Inner {
    pub fn own_hosting(&self) -> Hosting {
        // Without this limit, a node would get back what has just filled its disk.
        let has_run_out = lock(&self.work).has_run_out_of_space;
        let disk = self.group(META).and_then(|meta| meta.disk_space()).filter(|_| has_run_out);
        let size = |group: RaftGroup| {
            let shard = &self.shards[usize::from(group.shard())];
            let state_bytes = shard.bytes.load(Relaxed);
            let other_bytes = shard.removed_bytes.load(Relaxed) + shard.history_bytes.load(Relaxed);
            let disk_bytes = DISK_FACTOR * (state_bytes + other_bytes);
            (group, ShardSize { state_bytes, disk_bytes })
        };
        let (used_bytes, total_bytes) = (self.budget.used(), self.config.state_budget);
        let stuck_targets = lock(&self.stuck_copies).targets();
        Hosting {
            zone: self.config.zone.clone(),
            state_budget: Usage { used_bytes, total_bytes },
            spare_disk_bytes: disk.map(|(_, free, wanted)| free.saturating_sub(wanted)),
            sizes: self.shard_groups().filter(|group| self.hosts(*group)).map(size).collect(),
            silent_peers: self
                .other_nodes()
                .filter(|node| self.peer(*node).current().is_none())
                .collect(),
            stuck_targets,
        }
    }
}

/// Notes which copies of shards are stuck, and clears a target once a probe gets through to it. Runs
/// until the node stops.
pub async fn watch_copies(inner: Arc<Inner>) {
    for turn in 1..u64::MAX {
        baton_raft::tick::sleep(SAMPLE_INTERVAL).await;
        let copies = sample_copies(&inner);
        lock(&inner.stuck_copies).record(&copies, SAMPLE_INTERVAL.as_millis() as Millis);
        if turn.is_multiple_of(SAMPLES_PER_PROBE) {
            probe_stuck_targets(&inner).await;
        }
    }
}

/// The copies that this node is sending, and whether each is waiting. Placement already avoids a
/// silent node, and a shard without a quorum cannot move, so neither counts.
fn sample_copies(inner: &Inner) -> BTreeMap<Target, bool> {
    let mut copies = BTreeMap::new();
    for shard in inner.shard_groups() {
        let learners = inner.group(shard).map(|group| group.waiting_learners()).unwrap_or_default();
        for (node, is_waiting) in learners {
            if inner.quorum_answers(shard) && inner.peer(node).current().is_some() {
                copies.insert((shard, node), is_waiting);
            }
        }
    }
    copies
}

async fn probe_stuck_targets(inner: &Inner) {
    let targets = lock(&inner.stuck_copies).targets();
    let Some(raft) = inner.raft.get().filter(|_| !targets.is_empty()) else { return };
    let hosted: Vec<RaftGroup> =
        targets.keys().copied().filter(|group| inner.hosts(*group)).collect();
    let members: Nodes = inner.other_nodes().collect();
    let nodes = &targets.into_values().flatten().collect::<Nodes>() & &members;
    let probe = |to| tokio::time::timeout(PROBE_TIMEOUT, raft.probe_bandwidth(to, PROBE_BYTES));
    let results = join_all(nodes.iter().copied().map(probe)).await;
    let failed = nodes.iter().zip(results).filter(|(_, result)| !matches!(result, Ok(true)));
    let failed: Nodes = failed.map(|(node, _)| *node).collect();
    lock(&inner.stuck_copies)
        .forget(|(group, node)| !failed.contains(&node) || !hosted.contains(&group));
}
