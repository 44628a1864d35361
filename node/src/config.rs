//! The configuration of a node.

use crate::clock::Clock;
use baton_coordinator::types::config::Limits;
use baton_raft::RaftConfig;
use std::collections::BTreeMap;

/// The configuration of a node. `peers`, `shards` and the times in `raft` must be equal on all
/// initial nodes.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// The id of this node, from 1. Never reuse an id with another data directory.
    pub node: u64,
    /// The HTTP address of this node for clients of other nodes, as `host:port`.
    pub http_advertise: String,
    /// The initial nodes, including this one: node id to peer address.
    pub peers: BTreeMap<u64, String>,
    /// Nodes of one zone may fail together, so the replicas of a shard go to different zones.
    pub zone: Option<String>,
    /// The node joins an existing cluster instead of forming a new one with `peers`, which are then
    /// nodes of that cluster and this one.
    pub join: bool,
    /// The new cluster is filled from a backup: [`Node::create_cluster`](crate::Node::create_cluster)
    /// creates it afterwards.
    pub restoring: bool,
    /// How long a new, empty cluster waits for the leases of a cluster that it may replace.
    pub new_cluster_wait_ms: u64,
    /// The cluster distributes the shards over its nodes. Simulations that change the voters of
    /// single shards turn this off.
    pub place_shards: bool,
    /// The number of shards, 1 to 256. It can never change.
    pub shards: u16,
    pub limits: Limits,
    /// Up to this many concurrent commits never wait for a round. At least 1.
    pub commits_without_rounds: usize,
    /// How many bytes of state this node accepts, see [`state_budget`].
    pub state_budget: u64,
    /// How many bytes of history this node keeps, see [`history_budget`].
    pub history_budget: u64,
    /// The Unix time in ms before which this node deletes no history for that budget.
    pub keeps_history_until_ms: u64,
    /// How many bytes the responses to large reads may take, see [`read_budget`].
    pub read_budget: usize,
    /// A node that has made no progress for this time is stalled.
    pub stall_ms: u64,
    /// How long nodes must be steady before a leadership or a replica moves to them for balance.
    pub steady_ms: u64,
    /// The topics follow those of a Kafka cluster, so users cannot change them here.
    pub topics_from_upstream: bool,
    /// The field `node` above replaces `raft.node`.
    pub raft: RaftConfig,
    /// The random id of the data directory, never 0.
    pub directory: u128,
    /// The cluster that the data directory belongs to, or 0 if it is not known yet.
    pub cluster: u128,
    /// The size of a log segment, in bytes.
    pub segment_bytes: u64,
    /// Options of `baton serve` that a new node of the cluster needs too. The status of the cluster
    /// shows them.
    pub new_node_options: Vec<String>,
    pub clock: Clock,
}

impl Default for NodeConfig {
    fn default() -> Self {
        Self {
            node: 0,
            http_advertise: String::new(),
            peers: BTreeMap::new(),
            zone: None,
            join: false,
            restoring: false,
            new_cluster_wait_ms: 0,
            place_shards: true,
            shards: 8,
            limits: Limits::default(),
            commits_without_rounds: 4,
            state_budget: state_budget(8 << 30),
            history_budget: history_budget(8 << 30),
            keeps_history_until_ms: 0,
            read_budget: read_budget(8 << 30),
            stall_ms: 4_000,
            steady_ms: 30_000,
            topics_from_upstream: false,
            raft: RaftConfig::default(),
            directory: 0,
            cluster: 0,
            segment_bytes: 64 << 20,
            new_node_options: Vec::new(),
            clock: Clock::system(),
        }
    }
}

/// The state budget of a node that may use `memory` bytes. The rest is for the recent log, the copies
/// that checkpoints and jobs make, and requests.
pub fn state_budget(memory: u64) -> u64 {
    memory / 8
}

/// The history budget of a node that may use `memory` bytes. The history is on disk, but its index
/// is in memory, and every start and snapshot reads all of it.
pub fn history_budget(memory: u64) -> u64 {
    memory / 8
}

/// The share of large reads on a node that may use `memory` bytes.
pub fn read_budget(memory: u64) -> usize {
    usize::try_from(memory / 16).unwrap_or(usize::MAX / 2)
}

/// What the log and the checkpoints of a node are labelled with.
pub fn storage_ident(directory: u128, node: u64) -> [u8; 24] {
    let mut ident = [0; 24];
    ident[..16].copy_from_slice(&directory.to_be_bytes());
    ident[16..].copy_from_slice(&node.to_be_bytes());
    ident
}
