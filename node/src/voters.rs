//! Sets of nodes, and their majorities.

use baton_raft::NodeId;
use std::collections::BTreeSet;

/// The number of voters of a shard, if the cluster has as many nodes. One of them can fail.
pub const VOTERS: usize = 3;

pub type Nodes = BTreeSet<NodeId>;

/// Whether `count` nodes are more than half of `all`.
pub fn is_majority(count: usize, all: usize) -> bool {
    2 * count > all
}

/// For example `1, 2, 4`.
pub fn list(nodes: &Nodes) -> String {
    nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(", ")
}
