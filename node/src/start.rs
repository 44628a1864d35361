//! Start of a node: opens its storage, starts its Raft groups and spawns its tasks.

use crate::{
    cluster::{
        addresses, bootstrap, history_budget::trim_history, identity::PeerVerifier, leaders,
        moved_shards::remove_moved, pings, removed_keys::forget_removed_keys, replicas, stall,
    },
    config::{NodeConfig, storage_ident},
    errors::StartError,
    health::{hosting, quorum, upgrade, vitals},
    locks::lock,
    panics::{self, catch_panic},
    peer_requests::handle_peer_request,
    raft_group::META,
    replica::state_machine::{MetaStateMachine, ShardStateMachine},
    requests::aborted_polls::watch_pauses,
    state::inner::{Inner, Node},
};
use baton_raft::{BoxFuture, CheckpointStore, ForwardHandler, RaftConfig, RaftNode, StateMachine};
use baton_storage::{
    Disk, KvLocation, SimKv,
    wal::{GroupLog, Wal, WalOptions},
};
use std::{
    collections::BTreeMap,
    io::ErrorKind,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

const FULL_DISK_RETRY: Duration = Duration::from_secs(1);

impl Node {
    /// Starts a node that keeps its checkpoints in memory, for tests. A restart loads the snapshots
    /// and replays the log after them.
    pub async fn start<D: Disk + Clone + Sync>(
        config: NodeConfig,
        wal_disk: D,
        snapshots: D,
    ) -> Result<Node, StartError> {
        Node::start_with_state(config, wal_disk, snapshots, &SimKv::default()).await
    }

    /// Starts a node that keeps its checkpoints in `state`.
    ///
    /// With empty storage the node forms a new cluster. It then returns only after every initial
    /// node has answered.
    pub async fn start_with_state<D: Disk + Clone + Sync>(
        mut config: NodeConfig,
        wal_disk: D,
        snapshots: D,
        state: &dyn KvLocation,
    ) -> Result<Node, StartError> {
        check_config(&config)?;
        config.raft.node = config.node;
        config.raft.advertise = config.peers[&config.node].clone();
        let Storage { wal, logs, checkpoints, empty } =
            open_storage(&config, wal_disk, &snapshots, state).await?;
        let inner = Inner::new(config);
        inner.restore_verdicts();
        let machines = if empty { BTreeMap::new() } else { inner.state_machines() };
        let raft = RaftNode::start(
            RaftConfig { identity: PeerVerifier::of(&inner), ..inner.config.raft.clone() },
            (wal, logs),
            snapshots,
            checkpoints,
            machines,
            inner.config.peers.clone(),
            peer_request_handler(&inner),
        )
        .await?;
        if inner.raft.set(raft.clone()).is_err() {
            unreachable!("only this function sets the Raft node");
        }
        run(inner, raft, empty).await
    }
}

/// Starts the tasks of a node whose Raft groups run.
fn run(
    inner: Arc<Inner>,
    raft: RaftNode,
    empty: bool,
) -> BoxFuture<'static, Result<Node, StartError>> {
    Box::pin(async move {
        let node = Node(inner.clone());
        let (watched, weak) = (raft.clone(), Arc::downgrade(&inner));
        inner.spawn(async move {
            let reason = watched.wait_for_failure().await;
            if let Some(inner) = weak.upgrade() {
                inner.fail(reason);
            }
        });
        if empty && let Err(e) = start_empty(&inner, &raft).await {
            node.shutdown().await;
            return Err(e);
        }
        if empty {
            lock(&inner.work).record_first_start(inner.now());
        }
        inner.formed.store(true, Ordering::Release);
        inner.await_peer_clocks();
        inner.spawn(inner.rounds.clone().watch_deadlines());
        lock(&inner.tasks).push(raft.spawn(Box::pin(inner.rounds.clone().run_proposals())));
        inner.shards.iter().for_each(|shard| inner.start_driver(shard));
        inner.spawn(bootstrap::initialize_groups(inner.clone()));
        inner.spawn(bootstrap::register(inner.clone()));
        inner.spawn(pings::exchange_status(inner.clone()));
        inner.spawn(quorum::run_housekeeping(inner.clone()));
        inner.spawn(leaders::run(inner.clone(), empty && !inner.config.join));
        inner.spawn(vitals::probe_after_failed_writes(inner.clone()));
        inner.spawn(upgrade::raise_feature_level(inner.clone()));
        inner.spawn(addresses::follow(inner.clone()));
        inner.spawn(replicas::place_shards(inner.clone()));
        inner.spawn(hosting::watch_copies(inner.clone()));
        inner.spawn(remove_moved(inner.clone()));
        inner.spawn(trim_history(inner.clone()));
        inner.spawn(forget_removed_keys(inner.clone()));
        inner.spawn(watch_pauses(inner.clone()));
        lock(&inner.tasks).push(raft.spawn(Box::pin(stall::watch(inner.clone(), raft.clone()))));
        Ok(node)
    })
}

fn check_config(config: &NodeConfig) -> Result<(), StartError> {
    let error = if config.node == 0 {
        "the node id must be at least 1".into()
    } else if config.directory == 0 {
        "the data directory has no id".into()
    } else if !(1..=256).contains(&config.shards) {
        format!("the number of shards must be 1 to 256, not {}", config.shards)
    } else if !config.peers.contains_key(&config.node) {
        format!("the list of peers does not contain this node ({})", config.node)
    } else {
        return Ok(());
    };
    Err(StartError::Config(error))
}

struct Storage<D: Disk> {
    wal: Wal<D>,
    logs: BTreeMap<u16, GroupLog>,
    checkpoints: CheckpointStore,
    /// The node has never taken part in a cluster with this storage.
    empty: bool,
}

async fn open_storage<D: Disk + Sync>(
    config: &NodeConfig,
    wal_disk: D,
    snapshots: &D,
    state: &dyn KvLocation,
) -> Result<Storage<D>, StartError> {
    let ident = storage_ident(config.directory, config.node);
    let (wal, logs) = Wal::open(wal_disk, WalOptions::new(config.segment_bytes, ident))
        .map_err(|e| StartError::Log(e.to_string()))?;
    let checkpoints = open_checkpoints(config, state).await?;
    let empty = logs.values().all(|g| g.last == 0 && g.purged == 0 && g.meta.is_empty());

    let files = snapshots.list().map_err(|e| StartError::State(e.to_string()))?;
    let has_snapshots = files.iter().any(|f| f.starts_with("snapshot-") && !f.ends_with(".tmp"));
    if empty && (has_snapshots || !checkpoints.is_empty()) {
        return Err(StartError::LogLost);
    }
    Ok(Storage { wal, logs, checkpoints, empty })
}

/// Waits while the disk is full, because sled writes to its files when it opens them.
async fn open_checkpoints(
    config: &NodeConfig,
    state: &dyn KvLocation,
) -> Result<CheckpointStore, StartError> {
    let ident = storage_ident(config.directory, config.node);
    let mut has_warned = false;
    loop {
        // The store recovers from a panic of sled on damaged files, so the process must not exit.
        let opened = panics::catch(|| CheckpointStore::open(state, ident, META.0..=config.shards))
            .map_err(|_| StartError::State("opening it panicked".into()))?;
        match opened {
            Err(e) if matches!(e.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {}
            opened => return opened.map_err(|e| StartError::State(e.to_string())),
        }
        if !std::mem::replace(&mut has_warned, true) {
            tracing::error!(
                "the disk is full: free some space, and this node starts automatically"
            );
        }
        tokio::time::sleep(FULL_DISK_RETRY).await;
    }
}

fn peer_request_handler(inner: &Arc<Inner>) -> ForwardHandler {
    let weak = Arc::downgrade(inner);
    Arc::new(move |from, body| {
        let inner = weak.upgrade();
        Box::pin(async move {
            match inner {
                Some(inner) => {
                    let request = std::pin::pin!(handle_peer_request(&inner, from, body));
                    catch_panic(request).await.unwrap_or_default()
                }
                None => Vec::new(),
            }
        })
    })
}

/// Starts the Raft groups of a node with empty storage, after the cluster has registered its data
/// directory, or every peer has reported that it knows of no cluster (`safety.md` 22).
async fn start_empty(inner: &Arc<Inner>, raft: &RaftNode) -> Result<(), StartError> {
    let allowed = async {
        if inner.config.join {
            bootstrap::join(inner).await
        } else {
            bootstrap::check_peers(inner).await
        }
    };
    tokio::select! { biased;
        allowed = allowed => allowed?,
        reason = raft.wait_for_failure() => return Err(StartError::Log(reason)),
    }
    // Before the first vote: a node that dies while the cluster forms finds this mark at its next
    // start and continues. Without the mark it would count as a node that has lost its disk.
    raft.mark_used().await.map_err(|e| StartError::Log(e.to_string()))?;
    for (group, machine) in inner.state_machines() {
        raft.add_group(group, machine).await?;
    }
    Ok(())
}

impl Inner {
    fn state_machines(&self) -> BTreeMap<u16, Box<dyn StateMachine>> {
        let mut machines: BTreeMap<u16, Box<dyn StateMachine>> = BTreeMap::new();
        machines.insert(META.0, Box::new(MetaStateMachine::new(self.meta.clone())));
        for (group, shard) in (1..).zip(&self.shards) {
            machines.insert(group, Box::new(ShardStateMachine::new(shard.clone())));
        }
        machines
    }
}
