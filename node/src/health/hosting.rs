//! What this node reports for the placement of shards.

use crate::{
    locks::lock,
    messages::status::{Hosting, ShardSize, Usage},
    raft_group::{META, RaftGroup},
    state::inner::Inner,
};
use std::sync::atomic::Ordering::Relaxed;

/// Snapshots and the checkpoint take up to this multiple of a shard's state and history.
const DISK_FACTOR: u64 = 10;

impl Inner {
    pub fn own_hosting(&self) -> Hosting {
        // Without this limit, a node would get back what has just filled its disk.
        let has_run_out = lock(&self.work).has_run_out_of_space;
        let disk = self.group(META).and_then(|meta| meta.disk_space()).filter(|_| has_run_out);
        let size = |group: RaftGroup| {
            let shard = &self.shards[usize::from(group.shard())];
            let state_bytes = shard.bytes.load(Relaxed);
            let disk_bytes = DISK_FACTOR * (state_bytes + shard.history_bytes.load(Relaxed));
            (group, ShardSize { state_bytes, disk_bytes })
        };
        let (used_bytes, total_bytes) = (self.budget.used(), self.config.state_budget);
        Hosting {
            zone: self.config.zone.clone(),
            state_budget: Usage { used_bytes, total_bytes },
            spare_disk_bytes: disk.map(|(_, free, wanted)| free.saturating_sub(wanted)),
            sizes: self.shard_groups().filter(|group| self.hosts(*group)).map(size).collect(),
            silent_peers: self
                .other_nodes()
                .filter(|node| self.peer(*node).current().is_none())
                .collect(),
        }
    }
}
