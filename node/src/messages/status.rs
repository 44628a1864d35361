//! The status of nodes, shards and the cluster.

use crate::{raft_group::RaftGroup, replica::checksums::ChecksumReport, voters::Nodes};
use baton_coordinator::{
    command::Stalls,
    decide::Silence,
    types::{
        encoding::FeatureLevel,
        ids::{GroupId, Millis, Term, TopicName},
    },
};
use baton_raft::{Condition, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// How far a node is in joining or forming a cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Phase {
    /// The data directory is empty. The node asks its peers whether a cluster exists, and runs no
    /// Raft group.
    #[default]
    Asking,
    /// No peer knows of a cluster. The Raft groups of the node run but have no voters yet.
    Forming,
    /// The Raft groups have voters.
    Member,
}

/// The status that a node reports to its peers.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NodeStatus {
    pub http: String,
    pub phase: Phase,
    /// The node accepts no leaderships: it is draining or stalled, or it alone lacks disk space.
    pub draining: bool,
    pub shards: u16,
    /// The ids of the nodes of its cluster. While the cluster forms: of the initial nodes in its
    /// configuration.
    pub peers: Vec<NodeId>,
    /// The newest feature level that the node supports. Not part of the encoded status: it follows
    /// the message.
    #[serde(skip)]
    pub newest_level: FeatureLevel,
    /// The shards that the node hosts, by Raft group. Follows the newest level.
    #[serde(skip)]
    pub hosted_shards: BTreeMap<RaftGroup, ShardReport>,
    /// Follows the hosted shards.
    #[serde(skip)]
    pub details: NodeDetails,
}

/// What a node reports in addition.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeDetails {
    /// The address at which the other nodes reach this one, as its settings name it.
    pub peer_address: String,
    /// The disk of the node is full.
    pub disk_full: bool,
    /// The node accepts no leaderships, although nobody has drained it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub gives_way: bool,
    /// Groups of the shards that the node leads, with partitions that are stalled because their
    /// members are silent. Only the leader knows them.
    pub silent_groups: BTreeMap<GroupId, Silence>,
    /// Unix time since which the node runs a version with its newest feature level.
    pub newest_level_since_ms: Option<u64>,
    /// The version of the node and its commit, for people.
    pub version: Option<String>,
    /// See [`Node::set_problems`](crate::Node::set_problems).
    pub problems: Vec<ClusterProblem>,
    /// Why the node makes no progress.
    pub stall: Option<String>,
    /// The wall clock of the node's machine, in µs.
    pub wall_us: Option<u64>,
    /// The bytes of its state budget that the node does not use.
    pub free_bytes: Option<u64>,
    pub profile: NodeProfile,
    /// Groups of the shards that the node leads, with failing or loading partitions that need
    /// attention. Only the leader knows them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub stalled_groups: BTreeMap<GroupId, Stalls>,
    /// The Raft groups that the node hosts.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub checksums: BTreeMap<RaftGroup, ChecksumReport>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vitals: Option<Box<Vitals>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hosting: Option<Box<Hosting>>,
    /// The new addresses that the node has seen in use, until the meta group stores them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub moved_nodes: BTreeMap<NodeId, String>,
}

/// What the placement of shards needs to know about a node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Hosting {
    pub zone: Option<String>,
    /// The node's own state budget, and what its metadata and shards take. That can be more.
    pub state_budget: Usage,
    /// The disk space that further replicas can use. None unless its disk has been full.
    pub spare_disk_bytes: Option<u64>,
    /// The shards that it hosts.
    pub sizes: BTreeMap<RaftGroup, ShardSize>,
    /// The peers that do not answer it.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub silent_peers: Nodes,
    /// The peers that answer, but to which it has failed to copy a shard.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub stuck_targets: BTreeMap<RaftGroup, Nodes>,
}

/// What one replica of a shard takes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ShardSize {
    pub state_bytes: u64,
    pub disk_bytes: u64,
}

/// What a node has measured of its disk, its links and its work.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Vitals {
    pub disk: Condition,
    pub links: BTreeMap<NodeId, Condition>,
    /// The node hears from a leader of the meta group that has a quorum.
    pub has_meta_leader: bool,
    /// If it does not: for how long.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub meta_silence_ms: Option<Millis>,
    /// The Raft groups that the node leads, but in which it does not commit.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub overdue: BTreeMap<RaftGroup, OverdueWrite>,
    /// The Raft groups in which the node's replica stays behind its leader's.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub behind: BTreeSet<RaftGroup>,
    /// The Raft groups whose entries the node cannot apply.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub stopped: BTreeSet<RaftGroup>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed_write: Option<FailedWrite>,
    /// The node has just started for the first time, so it cannot have been steady for long.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_new: bool,
    /// The node has refused work lately, because it was overloaded.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_shedding: bool,
    /// Its timers have repeatedly fired late. That shows an overload before anything is refused.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_starved: bool,
    /// None unless the node serves Kafka clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upstream_link: Option<UpstreamLink>,
}

/// A node's link to the brokers of the upstream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct UpstreamLink {
    /// Time since a probe last failed or was slow, or since the first probe.
    pub steady_ms: Millis,
    /// Time since a broker last answered quickly.
    pub answered_ms_ago: Option<Millis>,
    /// If the link has been poor or flapping, and not steady since: for how long it has been failing.
    pub broken_ms: Option<Millis>,
}

/// An entry that has waited too long for a quorum, and is not about to commit.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct OverdueWrite {
    pub waited_ms: Millis,
    /// Its parts are still reaching a follower.
    pub is_advancing: bool,
}

/// The last time that a node gave a leadership away because it could not commit.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct FailedWrite {
    pub ms_ago: Millis,
    /// None until a probe has shown that the node's links carry large entries.
    pub cleared_ms_ago: Option<Millis>,
}

impl NodeDetails {
    /// Whether the node can store log entries now.
    pub fn can_store(&self) -> bool {
        !self.disk_full && self.stall.is_none()
    }
}

/// A shard as one of its nodes sees it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ShardReport {
    pub term: Term,
    pub leader: Option<NodeId>,
    /// A quorum of the voters answers the leader.
    pub quorum: bool,
    pub applied: u64,
    pub last_log: u64,
    /// While they change, the next ones.
    pub voters: Nodes,
    /// The voters, and the nodes that catch up to become voters.
    pub members: Nodes,
    /// No change of the members is in progress.
    pub settled: bool,
    /// The voters that answer the leader and have nearly all its entries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ready: Option<Nodes>,
}

/// Each field is None until the node has reported it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeProfile {
    pub cluster_name: Option<String>,
    /// Time since the process started.
    pub uptime_ms: Option<u64>,
    /// The file system of the data directory.
    pub disk: Option<Usage>,
    /// The resident memory of the process, and how much it may use.
    pub memory: Option<Usage>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub principals: Option<PrincipalsInUse>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct PrincipalsInUse {
    /// None: the node does not authenticate its clients.
    pub digest: Option<u64>,
    /// Time since the node loaded them.
    pub age_ms: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Usage {
    pub used_bytes: u64,
    pub total_bytes: u64,
}

/// What keeps groups from working outside Baton, for example at the upstream Kafka cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClusterProblem {
    /// None: it concerns several groups.
    pub group: Option<GroupId>,
    /// What happened and what to do.
    pub text: String,
    /// Subscribed topics that the text explains: they exist, but the group gets nothing of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub topics: Vec<TopicName>,
}

/// The part of the program that reports a [`ClusterProblem`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProblemSource {
    Upstream,
    Restore,
}

/// The cluster as one node sees it.
#[derive(Clone, Debug, PartialEq)]
pub struct ClusterStatus {
    /// 0 until the cluster has been formed.
    pub cluster_id: u128,
    /// The same on every node, see [`NodeProfile::cluster_name`].
    pub name: Option<String>,
    /// The node that reports this status.
    pub node: u64,
    /// The id for the next new node. Ids of removed nodes are never used again.
    pub next_node: u64,
    /// The peer addresses of new nodes that were started before they were added.
    pub waiting_nodes: BTreeMap<NodeId, String>,
    pub meta_revision: u64,
    /// See [`NodeConfig`](crate::NodeConfig::new_node_options).
    pub new_node_options: Vec<String>,
    pub feature_level: FeatureLevel,
    /// The next feature level, and the Unix time in ms at which it begins. None unless every node
    /// supports one.
    pub next_feature_level: Option<(FeatureLevel, u64)>,
    /// How many more nodes can fail while every shard keeps a quorum. None: some shard has none.
    pub spare_nodes: Option<u64>,
    pub zone_tolerance: ZoneTolerance,
    /// This node's state budget. Its free part is that of the node with the least room.
    pub state_budget: Usage,
    pub nodes: Vec<ClusterNode>,
    /// The meta group. Its `shard` has no meaning.
    pub meta: ShardStatus,
    /// Ordered by shard.
    pub shards: Vec<ShardStatus>,
    /// What the live nodes have reported with [`Node::set_problems`](crate::Node::set_problems).
    pub problems: Vec<ClusterProblem>,
}

/// Whether the meta group and every shard would keep a quorum without any one zone.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ZoneTolerance {
    /// None if that is unknown.
    pub can_fail: Option<bool>,
    /// Why not, and what to do. None for a cluster of up to three nodes without zones.
    pub advice: Option<String>,
}

/// One node of the cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct ClusterNode {
    pub id: u64,
    /// Its HTTP address. None until the node has reported it.
    pub http: Option<String>,
    /// Its address for peers.
    pub peer: String,
    /// None if the node has none, or has not reported it.
    pub zone: Option<String>,
    /// See [`Hosting::state_budget`].
    pub state_budget: Option<Usage>,
    /// False while the node joins the cluster.
    pub voter: bool,
    /// The node has answered the reporting one within the last 3 s.
    pub alive: bool,
    pub draining: bool,
    /// None until the node has reported it.
    pub version: Option<String>,
    /// Why the node makes no progress.
    pub stall: Option<String>,
    pub sickness: Option<Sickness>,
    /// See [`Vitals::is_shedding`].
    pub is_shedding: bool,
    /// It reaches no broker of the upstream, although other nodes do.
    pub lacks_upstream: bool,
    /// Which of its data differs from that of other nodes.
    pub divergence: Option<String>,
    /// How far its wall clock is ahead of that of the cluster, in ms. None if that is unknown.
    pub clock_offset_ms: Option<i64>,
    pub profile: NodeProfile,
}

/// Why the leadership policy rates a node as sick.
#[derive(Clone, Debug, PartialEq)]
pub struct Sickness {
    /// For programs, such as `slow_disk`.
    pub code: &'static str,
    /// What is wrong, and what to check.
    pub text: String,
}

/// The Raft group of a shard as one node sees it.
#[derive(Clone, Debug, PartialEq)]
pub struct ShardStatus {
    /// From 0.
    pub shard: u16,
    /// A quorum of the voters answers the leader now. Without it, nothing can be decided.
    pub quorum: bool,
    /// None without a quorum.
    pub leader: Option<u64>,
    pub term: u64,
    /// The last log index that is applied on this node, or on the leader if this node does not have
    /// the data of the shard.
    pub applied: u64,
    /// The last log index on the same node.
    pub last_log: u64,
    pub voters: Vec<u64>,
    /// What a replica takes of a state budget. None if that is unknown.
    pub state_bytes: Option<u64>,
    /// The nodes to which a replica cannot be copied.
    pub stuck_targets: Vec<u64>,
    /// This node leads the shard and serves requests.
    pub serving: bool,
    /// Why this node has stopped applying entries.
    pub stopped: Option<String>,
}
