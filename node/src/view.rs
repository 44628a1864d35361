//! What one node knows about all nodes and Raft groups.

use crate::{messages::status::Vitals, raft_group::RaftGroup, voters::Nodes};
use baton_raft::{Condition, NodeId};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default)]
pub struct View {
    /// A node that is missing here has been removed.
    pub nodes: BTreeMap<NodeId, NodeFacts>,
    pub groups: BTreeMap<RaftGroup, GroupFacts>,
}

#[derive(Clone, Debug, Default)]
pub struct NodeFacts {
    pub is_down: bool,
    pub is_removed: bool,
    pub is_draining: bool,
    pub is_stalled: bool,
    pub is_disk_full: bool,
    /// The groups in which a quorum has other data than this node (`safety.md` 26).
    pub outvoted: BTreeSet<RaftGroup>,
    /// None if the node is dead.
    pub vitals: Option<Vitals>,
}

#[derive(Clone, Debug, Default)]
pub struct GroupFacts {
    pub leader: Option<NodeId>,
    pub voters: Nodes,
    /// Every voter answers the leader, and has nearly all of its entries.
    pub are_voters_ready: bool,
}

impl View {
    pub fn vitals(&self, node: NodeId) -> Option<&Vitals> {
        self.nodes.get(&node)?.vitals.as_ref()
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
        2 * count > self.voters(group).count()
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
