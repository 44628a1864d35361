//! Decides which nodes vote in which shard.
//!
//! These functions are pure: every node computes the same from the same facts, which are the
//! membership of the Raft groups and what the nodes report. Each leader then changes its own shards
//! (`cluster/replicas.rs`), so an interrupted change continues with the next leader.

mod plan;
#[cfg(all(test, not(madsim)))]
mod tests;

use crate::{
    messages::status::ShardSize,
    raft_group::RaftGroup,
    view::{GroupFacts, NodeState, View},
    voters::Nodes,
};
use baton_raft::{Condition, NodeId};
use plan::Plan;
use std::collections::BTreeMap;

pub type Hosts = BTreeMap<NodeId, Host>;
pub type Shards = BTreeMap<RaftGroup, ShardFacts>;
/// The voters of each shard.
pub type Placement = BTreeMap<RaftGroup, Nodes>;

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct Host {
    pub health: Health,
    /// A node without a zone shares one with no other node.
    pub zone: Option<String>,
    /// The part of its state budget that shards can use.
    pub budget_bytes: u64,
    /// The disk space that further replicas can use.
    pub disk_bytes: u64,
    /// The nodes that do not answer it, or only at times. As a leader, it would replace them.
    pub silent_peers: Nodes,
}

/// A steady node without a zone, which has room for everything.
impl Default for Host {
    fn default() -> Host {
        Host {
            health: Health::Steady,
            zone: None,
            budget_bytes: u64::MAX,
            disk_bytes: u64::MAX,
            silent_peers: Nodes::new(),
        }
    }
}

/// From worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    /// It has been failing for so long that other nodes take over its replicas.
    Lost,
    /// It does not answer, or cannot store. Its shards stay where they are.
    Failing,
    /// It gets replicas for any reason but even counts.
    Unsteady,
    Steady,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct ShardFacts {
    pub voters: Nodes,
    /// The voters, and the nodes that are receiving a replica.
    pub members: Nodes,
    pub size: ShardSize,
    /// The nodes that answer, but to which the shard cannot be copied.
    pub stuck_targets: Nodes,
}

impl View {
    /// The voters that each shard should have among the nodes of `cluster`. Shards that no running
    /// node reports are missing.
    pub fn placement(&self, cluster: &Nodes) -> Placement {
        place(&self.shard_facts(), &self.hosts(cluster))
    }

    pub(super) fn shard_facts(&self) -> Shards {
        let known = self.shards().filter(|(_, facts)| !facts.voters.is_empty());
        let shard = |(group, facts): (RaftGroup, &GroupFacts)| {
            let shard = ShardFacts {
                voters: facts.voters.clone(),
                members: facts.members.clone(),
                size: self.size(group).unwrap_or_default(),
                stuck_targets: self.stuck_targets(group),
            };
            (group, shard)
        };
        known.map(shard).collect()
    }

    pub(super) fn hosts(&self, cluster: &Nodes) -> Hosts {
        cluster.iter().map(|node| (*node, self.host(*node))).collect()
    }

    fn host(&self, node: NodeId) -> Host {
        let health = match self.state(node) {
            NodeState::Lost => Health::Lost,
            NodeState::Down | NodeState::CannotStore => Health::Failing,
            NodeState::Working if self.is_node_steady(node) => Health::Steady,
            NodeState::Draining | NodeState::Working => Health::Unsteady,
        };
        let Some(facts) = self.nodes.get(&node) else { return Host { health, ..Host::default() } };
        let Some(hosting) = facts.hosting() else { return Host { health, ..Host::default() } };
        let mut silent_peers = self.flapping_peers(node);
        if facts.current().is_some() {
            silent_peers.extend(&hosting.silent_peers);
        }
        Host {
            health,
            zone: hosting.zone.clone(),
            budget_bytes: hosting
                .state_budget
                .total_bytes
                .saturating_sub(self.local.metadata_bytes),
            disk_bytes: hosting.spare_disk_bytes.unwrap_or(u64::MAX),
            silent_peers,
        }
    }

    /// The peers whose link to `node` keeps failing, although both ends have steady links to others.
    /// If all links of one end have failed, that node was away, and its zone needs it back at once.
    fn flapping_peers(&self, node: NodeId) -> Nodes {
        let is_steady = |link: &Condition| link.steady_ms >= self.steady_ms;
        let has_steady_link = |end: NodeId| {
            let mut peers =
                self.nodes.keys().filter(|peer| **peer != end && self.vitals(**peer).is_some());
            peers.any(|peer| self.link(end, *peer).all(is_steady))
        };
        let is_flapping = |peer: &NodeId| {
            self.link(node, *peer).any(|link| link.is_flapping && !is_steady(link))
                && has_steady_link(node)
                && has_steady_link(*peer)
        };
        self.nodes.keys().copied().filter(is_flapping).collect()
    }
}

/// The voters that each shard should have, with few changes. No goal is pursued at the cost of an
/// earlier one:
///
/// 1. *Redundancy:* three voters, none of them lost.
/// 2. *Spread:* as many zones as possible.
/// 3. *Room:* no node is over its state budget.
/// 4. *Even counts* of replicas.
pub(super) fn place(shards: &Shards, hosts: &Hosts) -> Placement {
    let mut plan = Plan::new(shards, hosts);
    shards.keys().for_each(|group| plan.restore_redundancy(*group));
    shards.keys().for_each(|group| plan.spread(*group));
    // Each step leaves fewer nodes over budget, or more even counts, or less to copy. So this ends.
    while plan.make_room() || plan.even_out() || plan.undo_needless_move() {}
    plan.into_placement()
}
