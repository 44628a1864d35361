//! All Raft groups of one process: starts and stops them, and passes messages from peers to them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use baton_storage::Disk;
use baton_storage::wal::{GroupLog, Wal};
use openraft::{BasicNode, Config, SnapshotPolicy, StepDownPolicy};
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use crate::api::{ForwardHandler, PeerError, RaftStartError, StateMachine};
use crate::checkpoint_store::{self, CheckpointStore};
use crate::config::RaftConfig;
use crate::failure::NodeFailure;
use crate::group::GroupHandle;
use crate::histogram::{Histogram, Observations};
use crate::ids::{GroupNo, NodeId};
use crate::log_retention;
use crate::log_store::{GroupLogStore, has_vote, mark_used};
use crate::log_writer::LogWriter;
use crate::message_kinds::{FORWARD, POSITIONS, is_election};
use crate::network::{self, NetworkFactory, Replica};
use crate::peer::{self, Delivery, Handler, LocalIdentity, Peers};
use crate::restore_guard::RestoreGuard;
use crate::runtime::{BoxFuture, Executor, RaftThread};
use crate::snapshot::{SnapshotDir, SnapshotFile};
use crate::state_machine::{Raft, StateMachineAdapter};
use crate::timings::Timings;

mod addresses;
mod elections;
mod probes;
mod removal;

struct Shared {
    config: RaftConfig,
    /// Runs the Raft groups and the connections to peers.
    thread: RaftThread,
    raft_config: Arc<Config>,
    writer: LogWriter,
    snapshots: Box<dyn Fn(GroupNo) -> Arc<dyn SnapshotFile> + Send + Sync>,
    checkpoints: CheckpointStore,
    restore_guard: RestoreGuard,
    identity: LocalIdentity,
    peers: Peers,
    forward: ForwardHandler,
    /// Recovered logs of groups that are not started yet.
    logs: Mutex<BTreeMap<GroupNo, GroupLog>>,
    groups: Mutex<BTreeMap<GroupNo, GroupHandle>>,
    adapters: Mutex<BTreeMap<GroupNo, StateMachineAdapter>>,
    failure: Arc<NodeFailure>,
    checkpointer: Mutex<Option<(Arc<Notify>, JoinHandle<()>)>>,
    /// The recent round trips to each peer.
    links: Mutex<BTreeMap<NodeId, Timings>>,
    /// Allows one `add_group` at a time, so that no group starts twice.
    adding: tokio::sync::Mutex<()>,
    closing: Arc<AtomicBool>,
    listener: Mutex<Option<JoinHandle<()>>>,
}

/// The Raft groups of this process. Clones share them.
#[derive(Clone)]
pub struct RaftNode {
    shared: Arc<Shared>,
}

// The maps are consistent after every statement, so a panic elsewhere does not corrupt them.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn openraft_config(c: &RaftConfig) -> Result<Config, RaftStartError> {
    c.check_drift_margins()?;
    let every = c.snapshot_every.max(10);
    let config = Config {
        cluster_name: "baton".into(),
        heartbeat_interval: c.heartbeat_ms,
        election_timeout_min: c.election_min_ms,
        election_timeout_max: c.election_max_ms,
        // A restarted leader would campaign without a pre-vote, even if its elections are disabled
        // (`safety.md` 20).
        enable_leader_restore: Some(false),
        enable_pre_vote: Some(true),
        // A leader without a quorum falls silent for this long. Otherwise its heartbeats could keep
        // the followers from electing another one.
        quorum_loss_probe_interval: Some(2 * c.election_max_ms),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(every),
        max_in_snapshot_log_to_keep: every / 5,
        replication_lag_threshold: every + every / 2,
        install_snapshot_timeout: 30_000,
        // openraft would transfer the leadership without counting it in
        // `GroupHandle::transfer_count`, and earlier lease checks would seem valid.
        removed_leader_step_down: StepDownPolicy::Never,
        ..Config::default()
    };
    config.validate().map_err(|e| RaftStartError::Config(e.to_string()))
}

/// Handles one Raft message from a peer and returns the reply.
async fn handle(
    shared: Arc<Shared>,
    from: NodeId,
    group: GroupNo,
    kind: u8,
    body: Vec<u8>,
) -> Vec<u8> {
    if kind == POSITIONS {
        shared.restore_guard.record_statement(from, &body);
        return Vec::new();
    }
    let replica = lock(&shared.groups).get(&group).map(|g| Replica::of(g, &shared.peers));
    let Some(replica) = replica else {
        return network::refuse("group is not running on this node");
    };
    if is_election(kind) && replica.store.lacks_removed_entries() {
        return network::refuse("this node does not have all entries yet");
    }
    network::handle(&replica, kind, &body, shared.writer.health()).await
}

impl RaftNode {
    /// Starts the given groups, then accepts peers.
    ///
    /// If the log contains a vote, waits for the restart guard first (`safety.md` 21). A voter
    /// keeps its promise to the leader in memory only. If it voted immediately after a restart, it
    /// could elect a second leader during a valid lease.
    pub async fn start<D: Disk + Clone + Sync>(
        config: RaftConfig,
        wal: (Wal<D>, BTreeMap<GroupNo, GroupLog>),
        snapshots: D,
        checkpoints: CheckpointStore,
        machines: BTreeMap<GroupNo, Box<dyn StateMachine>>,
        peers: BTreeMap<NodeId, String>,
        forward: ForwardHandler,
    ) -> Result<RaftNode, RaftStartError> {
        let raft_config = Arc::new(openraft_config(&config)?);
        let (wal, logs) = wal;
        // A killed process may have named or removed a snapshot without syncing the directory. The
        // log is about to rely on what this process sees there.
        snapshots.sync_dir()?;
        if logs.values().any(has_vote) && config.guard_ms > 0 {
            tokio::time::sleep(Duration::from_millis(config.guard_ms)).await;
        }
        let thread = RaftThread::start(Duration::from_millis(config.heartbeat_ms))?;
        let address = config.listen.clone();
        let listener = thread
            .executor
            .run(async move { TcpListener::bind(address).await })
            .await?
            .map_err(|e| RaftStartError::Listen(config.listen.clone(), e))?;
        let failure = Arc::<NodeFailure>::default();
        let (pin_segments, failed) = (config.pin_segments, failure.clone());
        let start_writer = async move { LogWriter::start(wal, pin_segments, failed) };
        let writer = thread.executor.run(start_writer).await??;
        let restore_guard = RestoreGuard::new(checkpoints.ident(), writer.clone(), failure.clone())
            .with_store(config.refusal_store.clone());
        let identity = LocalIdentity::of(&config, restore_guard.clone());
        let node = RaftNode {
            shared: Arc::new(Shared {
                raft_config,
                writer,
                snapshots: Box::new(move |group| {
                    Arc::new(SnapshotDir::new(snapshots.clone(), group))
                }),
                checkpoints,
                peers: Peers::new(identity.clone(), peers, thread.executor.clone()),
                identity,
                restore_guard,
                forward,
                logs: Mutex::new(logs),
                groups: Mutex::new(BTreeMap::new()),
                adapters: Mutex::new(BTreeMap::new()),
                failure,
                checkpointer: Mutex::new(None),
                links: Mutex::default(),
                adding: tokio::sync::Mutex::new(()),
                closing: Arc::new(AtomicBool::new(false)),
                listener: Mutex::new(None),
                thread,
                config,
            }),
        };
        if let Err(e) = node.start_groups(machines).await {
            node.shutdown().await;
            return Err(e);
        }
        node.listen(listener);
        node.start_background_tasks();
        Ok(node)
    }

    async fn start_groups(
        &self,
        machines: BTreeMap<GroupNo, Box<dyn StateMachine>>,
    ) -> Result<(), RaftStartError> {
        self.count_start().await?;
        for (group, machine) in machines {
            self.add_group(group, machine).await?;
        }
        Ok(())
    }

    fn listen(&self, listener: TcpListener) {
        let shared = Arc::downgrade(&self.shared);
        let outside = Executor::current();
        let handler: Handler = Arc::new(move |from, group, kind, body| {
            let (shared, outside) = (shared.upgrade(), outside.clone());
            let Some(shared) = shared else {
                return Box::pin(async { network::refuse("stopped") });
            };
            // Boxed separately to keep the future of a long poll small.
            let answer = match kind {
                FORWARD => (shared.forward)(from, body),
                _ => Box::pin(handle(shared, from, group, kind, body)),
            };
            if kind != FORWARD {
                return answer;
            }
            // A forwarded request may take long.
            Box::pin(async move { outside.run(answer).await.unwrap_or_else(network::refuse) })
        });
        let s = &self.shared;
        let task = s.thread.executor.spawn(peer::serve(
            listener,
            s.identity.clone(),
            handler,
            s.closing.clone(),
        ));
        *lock(&s.listener) = Some(task);
    }

    /// Starts checkpoints, elections, log retention and the exchange of durable positions.
    fn start_background_tasks(&self) {
        let (shared, stop) = (Arc::downgrade(&self.shared), Arc::new(Notify::new()));
        let adapters = move || {
            shared
                .upgrade()
                .map(|s| lock(&s.adapters).iter().map(|(group, h)| (*group, h.clone())).collect())
        };
        let every = Duration::from_millis(self.shared.config.checkpoint_ms.max(10));
        let task = tokio::spawn(checkpoint_store::run(
            adapters,
            every,
            stop.clone(),
            self.shared.failure.clone(),
        ));
        *lock(&self.shared.checkpointer) = Some((stop, task));
        let shared = Arc::downgrade(&self.shared);
        let groups = move || {
            let s = shared.upgrade().filter(|s| !s.closing.load(Ordering::SeqCst))?;
            let groups = lock(&s.groups).values().cloned().collect();
            Some(groups)
        };
        let longest = Duration::from_millis(self.shared.config.election_max_ms);
        let raft = &self.shared.thread.executor;
        raft.spawn(elections::run(groups.clone(), longest));
        raft.spawn(probes::run(Arc::downgrade(&self.shared)));
        tokio::spawn(log_retention::run(
            groups,
            self.shared.writer.health().clone(),
            self.shared.config.clone(),
            self.shared.failure.clone(),
        ));
    }

    /// Writes a checkpoint of every group now.
    pub async fn checkpoint(&self) -> std::io::Result<()> {
        let adapters: Vec<StateMachineAdapter> =
            lock(&self.shared.adapters).values().cloned().collect();
        for adapter in adapters {
            adapter.checkpoint().await?;
        }
        Ok(())
    }

    /// Waits until this node has to stop because of a disk failure or a restored data directory.
    /// Returns the reason and what to do.
    pub async fn wait_for_failure(&self) -> String {
        self.shared.failure.wait().await
    }

    /// Runs a task on the Raft thread, where it continues if all other tasks of the process are
    /// stalled. It must never block.
    pub fn spawn(&self, task: BoxFuture<'static, ()>) -> JoinHandle<()> {
        self.shared.thread.executor.spawn(task)
    }

    /// Returns when the log writer has finished what it is writing now, or has stopped.
    pub async fn log_writer_answers(&self) {
        let _ = self.shared.writer.durable_positions().await;
    }

    /// Whether the disk is full.
    pub fn is_disk_full(&self) -> bool {
        self.shared.writer.health().has_full_disk()
    }

    /// Size of the log on disk, in bytes.
    pub fn log_bytes(&self) -> u64 {
        self.shared.writer.health().bytes()
    }

    /// Total size of the entries that were appended since the start, in bytes.
    pub fn log_written(&self) -> u64 {
        lock(&self.shared.groups).values().map(|g| g.written()).sum()
    }

    /// How long it takes to write and sync entries to the log.
    pub fn log_sync_time(&self) -> Observations {
        Histogram::sum(std::iter::once(&self.shared.writer.health().sync_time))
    }

    /// Durably marks this log as used. Without this mark a node cannot distinguish a new data
    /// directory from one that lost its log, and with it all votes.
    pub async fn mark_used(&self) -> std::io::Result<()> {
        mark_used(&self.shared.writer).await
    }

    /// Starts a group with the log and snapshot that this node has for it. Does nothing if the
    /// group is running.
    pub fn add_group(
        &self,
        group_no: GroupNo,
        machine: Box<dyn StateMachine>,
    ) -> BoxFuture<'_, Result<(), RaftStartError>> {
        Box::pin(async move {
            let s = &self.shared;
            let _adding = s.adding.lock().await;
            if s.closing.load(Ordering::SeqCst) {
                return Err(RaftStartError::Group {
                    group: group_no,
                    reason: "this node is stopping".into(),
                });
            }
            if lock(&s.groups).contains_key(&group_no) {
                return Ok(());
            }
            let (file, checkpoint) = ((s.snapshots)(group_no), s.checkpoints.group(group_no)?);
            let log = lock(&s.logs).get(&group_no).cloned().unwrap_or_default();
            let (log, checkpoint) = self.finish_removal(group_no, log, &file, checkpoint).await?;
            let store = GroupLogStore::open(group_no, &log, s.writer.clone())?;
            let adapter =
                StateMachineAdapter::open(group_no, machine, checkpoint, file, store.clone())
                    .await?;
            store.repair(s.config.node, adapter.last_applied()?).await?;
            let mut raft_config = s.raft_config.clone();
            Arc::make_mut(&mut raft_config).enable_elect = !store.lacks_removed_entries();
            let leader_contact = store.leader_contact.clone();
            let network = NetworkFactory {
                peers: s.peers.clone(),
                group: group_no,
                leader_contact: leader_contact.clone(),
            };
            // Spawns the tasks of the group on the runtime that it is called on.
            let raft =
                Raft::new(s.config.node, raft_config, network, store.clone(), adapter.clone());
            let raft = (s.thread.executor.run(raft).await?)
                .map_err(|e| RaftStartError::Group { group: group_no, reason: e.to_string() })?;
            let handle = GroupHandle::new(
                group_no,
                s.config.node,
                raft,
                store,
                Duration::from_millis(s.config.lease_age_ms),
                leader_contact,
                &s.thread.executor,
            );
            handle.follow_verdicts(|group| s.config.refusal_store.was_outvoted(group));
            lock(&s.logs).remove(&group_no);
            lock(&s.groups).insert(group_no, handle);
            lock(&s.adapters).insert(group_no, adapter);
            Ok(())
        })
    }

    /// Sets the first voters of a new group. Call it on one node. Does nothing if the group is
    /// already in use.
    pub async fn initialize(
        &self,
        group_no: GroupNo,
        voters: BTreeMap<NodeId, String>,
    ) -> Result<(), String> {
        let group = self
            .group(group_no)
            .ok_or_else(|| format!("group {group_no} is not running on this node"))?;
        if group.is_used() {
            return Ok(());
        }
        let voters: BTreeMap<NodeId, BasicNode> =
            voters.into_iter().map(|(id, address)| (id, BasicNode::new(address))).collect();
        match group.raft().initialize(voters).await {
            Ok(()) => Ok(()),
            // A vote or log entries of a peer have arrived in the meantime.
            Err(_) if group.is_used() => Ok(()),
            Err(e) => Err(e.to_string()),
        }
    }

    /// Whether this node has ever taken part in the group. The group need not be running.
    pub fn is_initialized(&self, group_no: GroupNo) -> bool {
        if let Some(group) = lock(&self.shared.groups).get(&group_no) {
            return group.is_used();
        }
        lock(&self.shared.logs).get(&group_no).is_some_and(|log| has_vote(log) || log.last > 0)
    }

    pub(crate) fn replica(&self, group_no: GroupNo) -> Option<Replica> {
        lock(&self.shared.groups).get(&group_no).map(|group| Replica::of(group, &self.shared.peers))
    }

    pub fn group(&self, group: GroupNo) -> Option<GroupHandle> {
        lock(&self.shared.groups).get(&group).cloned()
    }

    /// See [`GroupHandle::transfer_count`].
    pub fn transfer_count(&self, group: GroupNo) -> Option<u64> {
        Some(lock(&self.shared.groups).get(&group)?.transfer_count())
    }

    /// Returns the leader of a group that this node knows of.
    pub fn leader(&self, group: GroupNo) -> Option<NodeId> {
        lock(&self.shared.groups).get(&group)?.leader()
    }

    /// The newest known term of the group, if this node has a vote in it as far as it knows.
    pub fn term_as_voter(&self, group: GroupNo) -> Option<u64> {
        lock(&self.shared.groups).get(&group)?.term_as_voter()
    }

    /// Sends opaque bytes to the handler of another node, once, and returns the reply.
    pub async fn call(
        &self,
        to: NodeId,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<Vec<u8>, PeerError> {
        self.call_on(Delivery::Normal, to, body, timeout).await
    }

    /// Like [`call`](Self::call), with a choice of how the request travels.
    pub async fn call_on(
        &self,
        delivery: Delivery,
        to: NodeId,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<Vec<u8>, PeerError> {
        if to == self.shared.config.node {
            let answer = (self.shared.forward)(to, body);
            return tokio::time::timeout(timeout, answer)
                .await
                .map_err(|_| PeerError::OutcomeUnknown("timed out waiting for a reply".into()));
        }
        self.shared.peers.call(to, 0, FORWARD, body, delivery, timeout).await
    }

    /// Stops accepting peers, then all groups and the log writer. The disks can be opened again
    /// when this returns.
    pub async fn shutdown(&self) {
        let s = &self.shared;
        s.closing.store(true, Ordering::SeqCst);
        let listener = lock(&s.listener).take();
        if let Some(listener) = listener {
            listener.abort();
            // The port is free after this. The error only says that the task was aborted.
            let _ = listener.await;
        }
        let _adding = s.adding.lock().await;
        let groups = std::mem::take(&mut *lock(&s.groups));
        for (group_no, group) in groups {
            if let Err(e) = group.raft().shutdown().await {
                tracing::warn!(group = group_no, error = %e, "group did not stop cleanly");
            }
        }
        // Waits for the task: aborting it would lose a checkpoint that is being written.
        let checkpointer = lock(&s.checkpointer).take();
        if let Some((stop, task)) = checkpointer {
            stop.notify_one();
            // An error means that the task has already ended.
            let _ = task.await;
        }
        if let Err(e) = self.checkpoint().await {
            tracing::warn!(
                error = %e,
                "no checkpoint at shutdown: the next start replays more of the log"
            );
        }
        lock(&s.adapters).clear();
        s.peers.close();
        s.writer.stop().await;
    }
}
