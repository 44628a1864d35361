//! The state that the parts of a node share.

use crate::{
    budget::NodeBudget,
    config::NodeConfig,
    forward::NodeStatus,
    gateway_calls::GatewayHandler,
    lag::LagCache,
    outages::Outages,
    pauses::Pauses,
    placement::Nodes,
    profile::NodeProfile,
    routes::ServedVersions,
    state_machine::{SharedMetadata, SharedShard, lock},
    status::ClusterProblem,
};
use baton_coordinator::types::ids::Millis;
use baton_raft::{GroupHandle, NodeId, RaftNode};
use std::{
    collections::BTreeMap,
    future::Future,
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicBool, AtomicU64},
    },
};
use tokio::{sync::Notify, task::JoinHandle};

/// The meta group. The Raft group of shard `s` is `s + 1`.
pub const META: u16 = 0;

/// The last status that a peer sent.
#[derive(Clone, Debug)]
pub struct PeerStatus {
    pub status: NodeStatus,
    /// When the peer had last answered this node at the arrival, on this node's clock. 0: never.
    pub at: Millis,
    /// False if the peer has not answered the last status of this node.
    pub answers: bool,
}

/// The state behind a [`Node`](crate::Node), shared with the tasks of the node.
pub struct Inner {
    pub config: NodeConfig,
    /// Time of the start, on this node's clock.
    pub started: Millis,
    /// Set once, while the node starts.
    pub raft: OnceLock<RaftNode>,
    pub meta: Arc<SharedMetadata>,
    pub shards: Vec<Arc<SharedShard>>,
    pub peers: Mutex<BTreeMap<NodeId, PeerStatus>>,
    /// The Raft groups of this node run.
    pub formed: AtomicBool,
    pub draining: AtomicBool,
    /// The drain cannot be cancelled, because the process exits.
    pub stopping: AtomicBool,
    /// Why this node makes no progress.
    pub stall: Mutex<Option<String>>,
    pub budget: Arc<NodeBudget>,
    /// Held while this node transfers its leaderships.
    pub transferring: tokio::sync::Mutex<()>,
    /// Requests a status of all peers now.
    pub status_wanted: Notify,
    /// The cluster knows the data directory of this node.
    pub registered: AtomicBool,
    pub tasks: Mutex<Vec<JoinHandle<()>>>,
    /// Why the node has failed.
    pub failure: Mutex<Option<String>>,
    pub failed: Notify,
    pub outages: Mutex<Outages>,
    pub gateway: OnceLock<GatewayHandler>,
    /// See [`Node::set_problems`](crate::Node::set_problems).
    pub problems: Mutex<Vec<ClusterProblem>>,
    pub profile: Mutex<NodeProfile>,
    pub lag: LagCache,
    pub served_routes: Mutex<ServedVersions>,
    /// The number of long polls that were given an id.
    pub watched_polls: AtomicU64,
    pub pauses: Mutex<Pauses>,
}

impl Inner {
    pub fn new(mut config: NodeConfig) -> Arc<Inner> {
        // Several nodes of a process may have been given clones of one clock.
        config.clock.peers = Arc::default();
        let shards: Vec<_> =
            (0..config.shards).map(|s| SharedShard::new(s, config.limits.clone())).collect();
        let meta = SharedMetadata::new(shards.clone());
        Arc::new(Inner {
            started: config.clock.mono_ms(),
            raft: OnceLock::new(),
            budget: NodeBudget::new(config.state_budget, meta.clone(), shards.clone()),
            meta,
            shards,
            peers: Mutex::default(),
            formed: AtomicBool::new(false),
            draining: AtomicBool::new(false),
            stopping: AtomicBool::new(false),
            stall: Mutex::default(),
            transferring: tokio::sync::Mutex::default(),
            status_wanted: Notify::new(),
            registered: AtomicBool::new(false),
            tasks: Mutex::default(),
            failure: Mutex::default(),
            failed: Notify::new(),
            outages: Mutex::default(),
            gateway: OnceLock::new(),
            problems: Mutex::default(),
            profile: Mutex::default(),
            lag: LagCache::default(),
            served_routes: Mutex::default(),
            watched_polls: AtomicU64::new(0),
            pauses: Mutex::new(Pauses::new(config.clock.mono_ms())),
            config,
        })
    }

    pub fn now(&self) -> Millis {
        self.config.clock.mono_ms()
    }

    /// Runs a task until the node is shut down.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        lock(&self.tasks).push(tokio::spawn(task));
    }

    /// Reports a failure that only an operator can repair.
    pub fn fail(&self, reason: String) {
        tracing::error!(%reason, "node failed");
        *lock(&self.failure) = Some(reason);
        self.failed.notify_waiters();
    }

    /// The nodes of the cluster with their peer addresses: the members of the meta group, or the
    /// configured nodes while this node does not know them.
    pub fn nodes(&self) -> BTreeMap<NodeId, String> {
        let members = self.group(META).map(|g| g.members()).unwrap_or_default();
        if members.is_empty() { self.config.peers.clone() } else { members }
    }

    /// All nodes of the cluster except this one.
    pub fn other_nodes(&self) -> impl Iterator<Item = NodeId> + use<> {
        let this = self.config.node;
        self.nodes().into_keys().filter(move |node| *node != this)
    }

    pub fn group(&self, no: u16) -> Option<GroupHandle> {
        self.raft.get()?.group(no)
    }

    /// The voters of each shard, by the number of its Raft group. While they change, the next ones.
    pub fn shard_voters(&self) -> BTreeMap<u16, Nodes> {
        (1..=self.config.shards).map(|no| (no, self.report(no).voters)).collect()
    }

    /// Whether this node leads Raft group `no`.
    pub fn leads(&self, no: u16) -> bool {
        self.group(no).is_some_and(|g| g.status().is_leader)
    }

    /// The leader of Raft group `no`, as far as this node knows.
    pub fn leader(&self, no: u16) -> Option<NodeId> {
        // With a stalled disk this node cannot store a vote, so it does not learn of new leaders.
        if self.is_stalled()
            && let Some(report) = self.peer_report(no)
        {
            return report.leader;
        }
        if self.hosts(no) { self.raft.get()?.leader(no) } else { self.report(no).leader }
    }

    /// The HTTP address of that leader.
    pub fn leader_http(&self, no: u16) -> Option<String> {
        self.leader(no).and_then(|n| self.http(n))
    }

    pub fn http(&self, node: NodeId) -> Option<String> {
        if node == self.config.node {
            Some(self.config.http_advertise.clone())
        } else {
            lock(&self.peers).get(&node).map(|p| p.status.http.clone())
        }
    }
}
