//! The state that the parts of a node share.

use crate::{
    admission::{Admission, Repetitions},
    config::NodeConfig,
    locks::lock,
    messages::status::{ClusterProblem, NodeProfile, ProblemSource},
    raft_group::{META, RaftGroup},
    read_budget::ReadBudget,
    replica::{
        budget::NodeBudget,
        checksums::{Checksums, Standing},
        driver::ShardDriver,
        retries::Retries,
        rounds::Rounds,
        state_machine::{SharedMetadata, SharedShard},
    },
    state::{
        lag_cache::LagCache, outages::Outages, pauses::Pauses, peers::Peers,
        served_routes::ServedRoutes, stuck_copies::StuckCopies, work::Work,
    },
    view::NodeFacts,
};
use baton_coordinator::{
    command::Stalls,
    decide::Silence,
    shard::shard_of,
    types::{
        change_tickets::ChangeTickets,
        encoding::FeatureLevel,
        ids::{GroupId, Millis},
        shared_map::SharedMap,
        state::Group,
        topics::Metadata,
    },
};
use baton_raft::{BoxFuture, GroupHandle, NodeId, RaftNode};
use std::{
    collections::BTreeMap,
    future::Future,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock,
        atomic::{AtomicBool, AtomicU64},
    },
};
use tokio::{sync::Notify, task::JoinHandle};

/// The last search for groups that need attention, which all event streams share.
#[derive(Default)]
pub struct GroupProblems {
    pub texts: SharedMap<GroupId, Arc<str>>,
    pub valid_until: Millis,
}

/// The last search of the led shards, which the statuses for all peers share.
#[derive(Default)]
pub struct TroubledGroups {
    pub silent: BTreeMap<GroupId, Silence>,
    pub stalled: BTreeMap<GroupId, Stalls>,
    pub valid_until: Millis,
}

/// The state behind a [`Node`], shared with the tasks of the node.
pub struct Inner {
    pub config: NodeConfig,
    /// Time of the start, on this node's clock.
    pub started: Millis,
    /// Set once, while the node starts.
    pub raft: OnceLock<RaftNode>,
    pub meta: Arc<SharedMetadata>,
    /// The tickets that this node has issued as the leader of the meta group.
    pub meta_tickets: tokio::sync::Mutex<ChangeTickets>,
    pub shards: Vec<Arc<SharedShard>>,
    pub peers: Peers,
    /// The Raft groups of this node run.
    pub formed: AtomicBool,
    pub draining: AtomicBool,
    /// The drain cannot be cancelled, because the process exits.
    pub stopping: AtomicBool,
    /// Why this node makes no progress.
    pub stall: Mutex<Option<String>>,
    pub work: Mutex<Work>,
    pub stuck_copies: Mutex<StuckCopies>,
    pub budget: Arc<NodeBudget>,
    /// For the reads of this node's clients.
    pub reads: ReadBudget,
    /// For reads that other nodes forward. With one budget for both, two nodes could each use up
    /// theirs while they wait for the other.
    pub forwarded_reads: ReadBudget,
    pub group_problems: tokio::sync::Mutex<GroupProblems>,
    pub troubled_groups: Mutex<TroubledGroups>,
    /// Held while this node transfers its leaderships.
    pub transferring: tokio::sync::Mutex<()>,
    /// Requests a status of all peers now.
    pub status_wanted: Notify,
    /// A peer has become unreachable.
    pub peer_lost: Notify,
    /// The cluster knows the data directory of this node.
    pub registered: AtomicBool,
    pub tasks: Mutex<Vec<JoinHandle<()>>>,
    /// Why the node has failed.
    pub failure: Mutex<Option<String>>,
    pub failed: Notify,
    pub outages: Mutex<Outages>,
    pub gateway: OnceLock<GatewayHandler>,
    /// See [`Node::set_problems`](crate::Node::set_problems).
    pub problems: Mutex<BTreeMap<ProblemSource, Vec<ClusterProblem>>>,
    pub profile: Mutex<NodeProfile>,
    pub admission: Admission,
    pub repetitions: Mutex<Repetitions>,
    pub rounds: Arc<Rounds>,
    pub lag: LagCache,
    pub served_routes: ServedRoutes,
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
            reads: ReadBudget::with_share(config.read_budget),
            forwarded_reads: ReadBudget::with_share(config.read_budget),
            group_problems: tokio::sync::Mutex::default(),
            troubled_groups: Mutex::default(),
            budget: NodeBudget::new(config.state_budget, meta.clone(), shards.clone()),
            rounds: Rounds::new(shards.clone(), config.commits_without_rounds),
            meta,
            meta_tickets: tokio::sync::Mutex::default(),
            shards,
            peers: Peers::new(config.clock.mono_ms()),
            formed: AtomicBool::new(false),
            draining: AtomicBool::new(false),
            stopping: AtomicBool::new(false),
            stall: Mutex::default(),
            work: Mutex::default(),
            stuck_copies: Mutex::default(),
            transferring: tokio::sync::Mutex::default(),
            status_wanted: Notify::new(),
            peer_lost: Notify::new(),
            registered: AtomicBool::new(false),
            tasks: Mutex::default(),
            failure: Mutex::default(),
            failed: Notify::new(),
            outages: Mutex::default(),
            gateway: OnceLock::new(),
            problems: Mutex::default(),
            profile: Mutex::default(),
            admission: Admission::new(config.shards, &config.limits),
            repetitions: Mutex::default(),
            lag: LagCache::default(),
            served_routes: ServedRoutes::default(),
            watched_polls: AtomicU64::new(0),
            pauses: Mutex::new(Pauses::new(config.clock.mono_ms())),
            config,
        })
    }

    /// Whether this node's metadata has a feature level whose rules this version knows
    /// (`safety.md` 27).
    pub fn has_served_level(&self) -> bool {
        self.meta.image().feature_level >= FeatureLevel::OLDEST_SERVED
    }

    /// The feature level of this node's requests to its peers.
    pub fn request_level(&self) -> FeatureLevel {
        self.meta.image().feature_level.max(FeatureLevel::OLDEST_SERVED)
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

    /// The nodes in the settings that have never belonged to this cluster. If they refuse this node,
    /// it has another cluster's data directory.
    pub fn strangers(&self) -> Vec<NodeId> {
        let image = self.meta.image();
        let members = self.nodes();
        let is_known =
            |node: &NodeId| members.contains_key(node) || image.directories.contains_key(node);
        let listed = self.config.peers.keys().copied();
        listed.filter(|node| *node != self.config.node && !is_known(node)).collect()
    }

    pub fn raft_groups(&self) -> impl Iterator<Item = RaftGroup> + use<> {
        (0..=self.config.shards).map(RaftGroup)
    }

    /// All Raft groups but the meta group.
    pub fn shard_groups(&self) -> impl Iterator<Item = RaftGroup> + use<> {
        (0..self.config.shards).map(RaftGroup::of)
    }

    pub fn raft_group_of(&self, group: &GroupId) -> RaftGroup {
        RaftGroup::of(shard_of(group, self.config.shards))
    }

    pub fn group(&self, group: RaftGroup) -> Option<GroupHandle> {
        self.raft.get()?.group(group.0)
    }

    /// Whether this node leads a Raft group.
    pub fn leads(&self, group: RaftGroup) -> bool {
        self.group(group).is_some_and(|g| g.status().is_leader)
    }

    /// What this node knows about another one.
    pub fn peer(&self, node: NodeId) -> NodeFacts {
        self.peers.facts(node, self.now())
    }

    pub fn http(&self, node: NodeId) -> Option<String> {
        if node == self.config.node {
            Some(self.config.http_advertise.clone())
        } else {
            self.peers.last_status(node).map(|(status, _)| status.http.clone())
        }
    }

    pub fn retries(&self, shard: u16) -> &Arc<Retries> {
        &self.shards[usize::from(shard)].retries
    }

    /// Never waits for a shard's lock.
    pub fn checksums(&self, group: RaftGroup) -> MutexGuard<'_, Checksums> {
        let shard = self.shards.get(usize::from(group.shard()));
        lock(shard.map_or(&self.meta.checksums, |shard| &shard.checksums))
    }

    /// Whether this node's replica of a Raft group is outvoted, so that nothing may read it.
    pub fn is_out_of_use(&self, group: RaftGroup) -> bool {
        self.checksums(group).standing() == Standing::Outvoted
    }

    /// Whether a node must not lead a Raft group. Every shard depends on the metadata.
    pub fn is_outvoted(&self, node: NodeId, group: RaftGroup) -> bool {
        if node == self.config.node {
            return self.is_out_of_use(META) || self.is_out_of_use(group);
        }
        self.peer(node).is_outvoted(group)
    }

    /// Why this node makes no progress.
    pub fn stall(&self) -> Option<String> {
        lock(&self.stall).clone()
    }

    pub fn is_stalled(&self) -> bool {
        lock(&self.stall).is_some()
    }

    /// Also true for a task that runs after a pause before `watch_pauses` does.
    pub fn has_just_resumed(&self) -> bool {
        lock(&self.pauses).tick(self.now())
    }

    /// Starts the driver of a shard. An earlier one ends, because its queue is closed.
    pub fn start_driver(&self, shard: &Arc<SharedShard>) {
        let Some(group) = self.group(RaftGroup::of(shard.id)) else { return };
        let driver = ShardDriver::new(
            &self.config,
            shard.clone(),
            self.meta.clone(),
            self.budget.clone(),
            group,
            self.admission.clone(),
            self.rounds.clone(),
        );
        self.spawn(driver.run());
    }
}

/// A running node. Cheap to clone.
#[derive(Clone)]
pub struct Node(pub(crate) Arc<Inner>);

/// Answers the call of another node's gateway. `None`: nothing was executed.
pub type GatewayHandler = Box<dyn Fn(Vec<u8>) -> BoxFuture<'static, Option<Vec<u8>>> + Send + Sync>;

impl Node {
    /// Whether this node cannot connect to a peer. A crashed peer still counts as alive for a while.
    pub fn is_unreachable(&self, peer: NodeId) -> bool {
        self.0.peers.is_unreachable(peer)
    }

    /// Returns when a peer has become unreachable. Only one task may wait for this.
    pub async fn wait_for_lost_peer(&self) {
        self.0.peer_lost.notified().await;
    }

    /// The metadata that this node has applied. It can be older than that of the leader.
    pub fn metadata(&self) -> Arc<Metadata> {
        self.0.meta.image()
    }

    /// The result of `read` for a group as applied on this node. `None` if this node does not have
    /// the group, or its replica is outvoted. The shard is locked meanwhile, so `read` must be
    /// quick.
    pub fn read_group<T>(&self, group: &GroupId, read: impl FnOnce(&Group) -> T) -> Option<T> {
        let raft_group = self.0.raft_group_of(group);
        if self.0.is_out_of_use(raft_group) {
            return None;
        }
        self.0.shards[usize::from(raft_group.shard())].shard().group(group).map(read)
    }
}
