//! The cluster, its nodes and shards.

use serde::{Deserialize, Serialize};

/// Response of `GET /v1/cluster`: the cluster as the responding node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClusterView {
    /// 32 hexadecimal digits; null until the cluster is formed.
    pub cluster_id: Option<String>,
    /// The `--cluster-name` of the first node that has one; null if none has.
    #[serde(default)]
    pub name: Option<String>,
    /// The responding node.
    pub node_id: u64,
    /// The id for the next new node. Ids of removed nodes are never reused.
    #[serde(default)]
    pub next_node_id: u64,
    /// New nodes that are running and wait to be added under their own ids; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waiting_nodes: Vec<WaitingNode>,
    /// Revision of topics and settings that the responding node has applied.
    pub meta_revision: u64,
    /// The responding node's `baton serve` options that a new node also needs. `FILE` replaces
    /// paths.
    #[serde(default)]
    pub new_node_options: Vec<String>,
    /// The formats and features that the cluster uses. Every node supports them.
    #[serde(default)]
    pub feature_level: u16,
    /// Set after an upgrade, until the cluster uses the formats of the new version.
    #[serde(default)]
    pub next_feature_level: Option<NextFeatureLevel>,
    /// How many more nodes can fail while every shard keeps a quorum; null if a shard has none.
    #[serde(default)]
    pub spare_nodes: Option<u64>,
    /// Whether the meta group and every shard keep a quorum if any one zone fails; null if that is
    /// unknown, because nodes have no `--zone`.
    #[serde(default)]
    pub zone_can_fail: Option<bool>,
    /// Why `zone_can_fail` is not true, and what to do. Absent for up to three nodes without zones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone_advice: Option<String>,
    /// The responding node's state budget. The available bytes are those of the node with the least
    /// room, which limits the cluster. Absent if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state_budget: Option<Usage>,
    /// All nodes, including those that are joining.
    pub nodes: Vec<NodeView>,
    /// The Raft group that stores topics and settings. Ignore its `shard`.
    pub meta: ShardView,
    /// The shards, ordered by number.
    pub shards: Vec<ShardView>,
    /// Problems outside Baton that keep groups from working, for example in the upstream Kafka
    /// cluster, as seen by any node. A restored cluster also says here how long it still waits.
    #[serde(default)]
    pub problems: Vec<ClusterProblem>,
}

/// Something outside Baton that keeps groups from working.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClusterProblem {
    /// The group; null if several are affected.
    pub group: Option<String>,
    /// What happened and what to do.
    pub text: String,
    /// The group's `missing_topics` that the text explains: they exist in the Kafka cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub topics: Vec<String>,
}

/// A feature level that every node supports, and that the cluster does not use yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NextFeatureLevel {
    /// Number of the feature level.
    pub level: u16,
    /// Unix time at which the cluster starts using it. Until then, every node can be rolled back.
    pub begins_at_ms: u64,
}

/// Response of `POST /v1/upgrade/finish`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct FinishUpgradeResponse {
    /// The feature level that the cluster uses now.
    pub feature_level: u16,
}

/// A node that was started with `--join`, and has not been added yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WaitingNode {
    /// Node id.
    pub node_id: u64,
    /// Address for the other nodes.
    pub peer: String,
}

/// A node of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeView {
    /// Node id.
    pub node_id: u64,
    /// HTTP address (`host:port`); null while the responding node does not know it.
    pub http: Option<String>,
    /// Address for the other nodes.
    pub peer: String,
    /// The node's `--zone`; absent if it has none, or the responding node does not know it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// False while the node joins the cluster and has no vote.
    #[serde(default = "yes")]
    pub voter: bool,
    /// Whether the node has recently answered the responding node.
    pub alive: bool,
    /// Whether the node is transferring its leaderships before it stops.
    pub draining: bool,
    /// The version of the node and its commit; null while the responding node does not know it.
    #[serde(default)]
    pub version: Option<String>,
    /// Why the node is stalled; null if it is not.
    #[serde(default)]
    pub stall: Option<String>,
    /// In what way the node is sick, and what to check; absent if it is well.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sickness: Option<String>,
    /// The same for programs: `slow_disk`, `hanging_disk`, `slow_link`, `flapping_link`,
    /// `cannot_commit`, `behind`, `no_meta_leader` or `no_upstream`. Later versions may add codes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sickness_code: Option<String>,
    /// Which of the node's data differs from that of other nodes; absent if none does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub divergence: Option<String>,
    /// True if the node's principals have differed from those of most nodes for 30 s.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub principals_differ: bool,
    /// True if the node has refused connections, joins, commits or reads in the last 10 s,
    /// because it was overloaded.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shedding_load: bool,
    /// How far its wall clock is ahead of the cluster's; null if unknown.
    #[serde(default)]
    pub clock_offset_ms: Option<i64>,
    /// The node's own `--cluster-name`; null if it has none.
    #[serde(default)]
    pub cluster_name: Option<String>,
    /// Time since its process started; null if unknown.
    #[serde(default)]
    pub uptime_ms: Option<u64>,
    /// The file system of its data directory; null if unknown.
    #[serde(default)]
    pub disk: Option<Usage>,
    /// The resident memory of its process, and how much it may use; null if unknown.
    #[serde(default)]
    pub memory: Option<Usage>,
    /// Its own state budget; absent if unknown. The bytes in use can exceed it after a repair.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state_budget: Option<Usage>,
}

/// How much of a resource is in use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Usage {
    /// Bytes in use.
    pub used_bytes: u64,
    /// Bytes in use plus bytes available.
    pub total_bytes: u64,
}

fn yes() -> bool {
    true
}

/// Body of `PUT /v1/nodes/{id}`, which adds a node to the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NodeRequest {
    /// Address (`host:port`) at which the other nodes reach the new one.
    pub peer: String,
    /// Id of the node that the new one replaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<u64>,
}

/// Response of `PUT` and `DELETE /v1/nodes/{id}`. Poll until `done` is true.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeChangeResponse {
    /// Whether the change is complete.
    pub done: bool,
    /// What the change is waiting for, or its result.
    pub detail: String,
}

/// One Raft group of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ShardView {
    /// Shard number, starting at 0.
    pub shard: u16,
    /// Whether a quorum of voters is responding. Without it, requests to the shard fail.
    #[serde(default)]
    pub quorum: bool,
    /// Id of the leading node; null if no leader has a quorum.
    pub leader: Option<u64>,
    /// The current Raft term.
    pub term: u64,
    /// Last log index applied by the responding node, or by the leader if it lacks the shard.
    pub applied: u64,
    /// Last log index stored by the same node.
    pub last_log: u64,
    /// Ids of the voting nodes.
    pub voters: Vec<u64>,
    /// What a replica of the shard takes of a node's state budget; absent if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state_bytes: Option<u64>,
    /// Nodes to which a copy of the shard has not advanced for 10 s, and that still receive no large
    /// messages; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stuck_targets: Vec<u64>,
    /// Whether the responding node leads the shard and serves its requests.
    pub serving: bool,
    /// Why the responding node has stopped applying entries; null if it has not.
    pub stopped: Option<String>,
}
