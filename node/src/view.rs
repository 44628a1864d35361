//! What one node knows about all nodes and Raft groups at one moment.
//!
//! `health/gather.rs` builds the view, and the functions in `policy/` decide from it. The observer
//! is an entry like any other: its facts come from the status that it sends to its peers.

mod node_facts;
#[cfg(all(test, not(madsim)))]
pub mod testing;

pub use node_facts::{Contact, NodeFacts, NodeState};

use crate::{
    messages::status::{Hosting, ShardSize, UpstreamLink, Vitals},
    raft_group::{META, RaftGroup},
    voters::{Nodes, is_majority},
};
use baton_coordinator::types::ids::Millis;
use baton_raft::{Condition, NodeId};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default)]
pub struct View {
    /// The observer.
    pub this: NodeId,
    /// A node that is missing here has been removed.
    pub nodes: BTreeMap<NodeId, NodeFacts>,
    /// The meta group and all shards.
    pub groups: BTreeMap<RaftGroup, GroupFacts>,
    /// How long nodes must be steady before a leadership or a replica moves to them for balance.
    pub steady_ms: Millis,
    pub local: LocalFacts,
}

/// A Raft group as the observer, or else another node with its data, knows it.
#[derive(Clone, Debug, Default)]
pub struct GroupFacts {
    pub leader: Option<NodeId>,
    /// A quorum of the voters answers the leader.
    pub has_quorum: bool,
    /// While they change, the next ones. Empty if no running node reports the group.
    pub voters: Nodes,
    /// The voters, and the nodes that catch up to become voters.
    pub members: Nodes,
    /// No change of the members is in progress.
    pub is_settled: bool,
    /// The voters that answer the leader and have nearly all its entries. None without a leader.
    pub ready: Option<Nodes>,
}

/// What the observer knows about itself, but does not tell its peers.
#[derive(Clone, Debug, Default)]
pub struct LocalFacts {
    /// Why the node has failed.
    pub failure: Option<String>,
    /// Why connections to other nodes are refused.
    pub refusals: Option<String>,
    /// Which disks are full, if the node gives way because its own is.
    pub full_disks: Option<String>,
    /// The news that the peers' disks have filled too may still be on its way.
    pub has_disk_just_filled: bool,
    /// The metadata has the record of the cluster.
    pub has_cluster: bool,
    /// The cluster knows the data directory.
    pub is_registered: bool,
    /// The cluster has a feature level whose rules this version knows.
    pub has_served_level: bool,
    /// The voters of the meta group, including those that a change in progress removes. Empty while
    /// the node joins.
    pub meta_voters: Nodes,
    /// The time since the node first had all metadata.
    pub caught_up_ms: Option<Millis>,
    /// The shards that it hosts, but has not caught up with since its start.
    pub catching_up: BTreeSet<RaftGroup>,
    /// What the metadata takes of every node's state budget.
    pub metadata_bytes: u64,
}

impl View {
    pub fn own(&self) -> &NodeFacts {
        &self.nodes[&self.this]
    }

    pub fn others(&self) -> impl Iterator<Item = (NodeId, &NodeFacts)> {
        let all = self.nodes.iter().map(|(node, facts)| (*node, facts));
        all.filter(|(node, _)| *node != self.this)
    }

    /// A node that the view does not contain is down.
    pub fn state(&self, node: NodeId) -> NodeState {
        self.nodes.get(&node).map_or(NodeState::Down, NodeFacts::state)
    }

    /// The nodes that accept leaderships and can store entries.
    pub fn working(&self) -> Nodes {
        let is_working =
            |facts: &NodeFacts| facts.state() == NodeState::Working && !facts.is_removed;
        self.nodes.iter().filter(|(_, facts)| is_working(facts)).map(|(node, _)| *node).collect()
    }

    pub fn shards(&self) -> impl Iterator<Item = (RaftGroup, &GroupFacts)> {
        let all = self.groups.iter().map(|(group, facts)| (*group, facts));
        all.filter(|(group, _)| *group != META)
    }

    /// The largest replica of a shard on a running node. That is the same for every observer.
    pub fn size(&self, shard: RaftGroup) -> Option<ShardSize> {
        let sizes = self.hostings().filter_map(|hosting| hosting.sizes.get(&shard));
        sizes.copied().reduce(|a, b| ShardSize {
            state_bytes: a.state_bytes.max(b.state_bytes),
            disk_bytes: a.disk_bytes.max(b.disk_bytes),
        })
    }

    /// The nodes to which a running node has failed to copy a shard.
    pub fn stuck_targets(&self, shard: RaftGroup) -> Nodes {
        let mut targets: Nodes = self
            .hostings()
            .filter_map(|hosting| hosting.stuck_targets.get(&shard))
            .flatten()
            .copied()
            .collect();
        targets.retain(|node| !self.voters(shard).any(|voter| voter == *node));
        targets
    }

    /// What the running nodes report for the placement.
    fn hostings(&self) -> impl Iterator<Item = &Hosting> {
        self.nodes.values().filter_map(|facts| facts.current()?.details.hosting.as_deref())
    }

    pub fn vitals(&self, node: NodeId) -> Option<&Vitals> {
        self.nodes.get(&node)?.vitals()
    }

    pub fn upstream_link(&self, node: NodeId) -> Option<UpstreamLink> {
        self.vitals(node)?.upstream_link
    }

    pub fn voters(&self, group: RaftGroup) -> impl Iterator<Item = NodeId> + Clone {
        self.groups.get(&group).into_iter().flat_map(|facts| &facts.voters).copied()
    }

    /// What the two ends of a link report of it. A node cannot judge itself: it forgets its crashes,
    /// and cannot tell its own slow network from its peers'. So either end can call a link bad.
    pub fn link(&self, a: NodeId, b: NodeId) -> impl Iterator<Item = &Condition> {
        [(a, b), (b, a)].into_iter().filter_map(|(from, to)| self.vitals(from)?.links.get(&to))
    }

    /// Whether `count` voters are a quorum of the group.
    pub fn is_quorum(&self, group: RaftGroup, count: usize) -> bool {
        is_majority(count, self.voters(group).count())
    }

    /// Whether a node has good links to enough of these voters to keep a leader lease.
    pub fn reaches_quorum(
        &self,
        node: NodeId,
        group: RaftGroup,
        voters: impl Iterator<Item = NodeId>,
    ) -> bool {
        let reached = voters.filter(|voter| !self.link(node, *voter).any(|link| link.is_poor));
        self.is_quorum(group, reached.count())
    }
}
