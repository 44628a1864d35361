//! The numbers of nodes and Raft groups.

/// Number of a Raft group. 0 is the meta group, shards start at 1.
pub type GroupNo = u16;
/// Id of a node. It is unique in the cluster and never reused for another data directory.
pub type NodeId = u64;
