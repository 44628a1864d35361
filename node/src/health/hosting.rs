//! Gathers the facts that the placement of shards reads.

use crate::{
    locks::lock,
    messages::status::{Hosting, ShardSize, Usage},
    policy::placement::{Health, Host, Hosts, ShardFacts, Shards},
    raft_group::{META, RaftGroup},
    state::inner::Inner,
    voters::Nodes,
};
use baton_coordinator::types::ids::Millis;
use baton_raft::NodeId;
use std::{collections::BTreeMap, sync::atomic::Ordering::Relaxed};

/// How long a node may fail until others get its votes. A restart takes less.
const LOST_MS: Millis = 10_000;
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
            silent_peers: self.other_nodes().filter(|node| !self.is_alive(*node)).collect(),
        }
    }

    /// What each node has last reported, even if it is dead now.
    pub fn hostings(&self) -> BTreeMap<NodeId, Hosting> {
        let own = (self.config.node, self.own_hosting());
        let peers = lock(&self.peers);
        let theirs = peers.iter().filter_map(|(node, peer)| {
            Some((*node, peer.status.details.hosting.as_deref()?.clone()))
        });
        theirs.chain([own]).collect()
    }

    /// The largest replica of each shard on a running node. That is the same for every observer.
    pub fn shard_sizes(
        &self,
        hostings: &BTreeMap<NodeId, Hosting>,
    ) -> BTreeMap<RaftGroup, ShardSize> {
        let mut sizes = BTreeMap::<RaftGroup, ShardSize>::new();
        let running = hostings.iter().filter(|(node, _)| self.is_alive(**node));
        for (group, size) in running.flat_map(|(_, hosting)| &hosting.sizes) {
            let largest = sizes.entry(*group).or_default();
            largest.state_bytes = largest.state_bytes.max(size.state_bytes);
            largest.disk_bytes = largest.disk_bytes.max(size.disk_bytes);
        }
        sizes
    }

    /// The shards whose voters this node knows, and the nodes of `cluster`.
    pub fn placement_facts(&self, cluster: &Nodes) -> (Shards, Hosts) {
        let hostings = self.hostings();
        let sizes = self.shard_sizes(&hostings);
        let facts = |group| {
            let (report, size) =
                (self.report(group), sizes.get(&group).copied().unwrap_or_default());
            (group, ShardFacts { voters: report.voters, members: report.members, size })
        };
        let mut shards: Shards = self.shard_groups().map(facts).collect();
        shards.retain(|_, shard| !shard.voters.is_empty());
        let (view, metadata_bytes) = (self.leadership_view(), self.budget.used_by_metadata());
        let host = |node: NodeId| {
            let health = self.failure_of(node).unwrap_or_else(|| {
                let is_steady = view.is_node_steady(node, self.config.steady_ms);
                if is_steady { Health::Steady } else { Health::Unsteady }
            });
            let hosting = hostings.get(&node);
            let current = hosting.filter(|_| self.is_alive(node));
            let budget = hosting.map_or(u64::MAX, |hosting| hosting.state_budget.total_bytes);
            Host {
                health,
                zone: hosting.and_then(|hosting| hosting.zone.clone()),
                budget_bytes: budget.saturating_sub(metadata_bytes),
                disk_bytes: hosting.and_then(|h| h.spare_disk_bytes).unwrap_or(u64::MAX),
                silent_peers: current.map(|h| h.silent_peers.clone()).unwrap_or_default(),
            }
        };
        (shards, cluster.iter().map(|node| (*node, host(*node))).collect())
    }

    /// None if a node answers and can store entries.
    fn failure_of(&self, node: NodeId) -> Option<Health> {
        if self.is_alive(node) && self.can_store(node) {
            return None;
        }
        let worked_at = lock(&self.peers).get(&node).map_or(0, |peer| peer.worked_at);
        let is_lost = node != self.config.node && self.is_long_ago(worked_at);
        Some(if is_lost { Health::Lost } else { Health::Failing })
    }

    /// This node knows nothing about the time before its start.
    fn is_long_ago(&self, at: Millis) -> bool {
        self.now() >= at.max(self.started) + LOST_MS
    }
}
