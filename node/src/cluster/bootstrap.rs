//! Cluster formation at the first start, and registration of data directories at every start.
//!
//! A node with an empty data directory never votes before every initial node has reported that it
//! knows of no cluster (`safety.md` 22). Otherwise a node that has lost its disk could vote a second
//! time in one term.
//!
//! After these reports the node marks its log as used. If it dies while the cluster forms, it finds
//! the mark at its next start and continues, because its log contains every promise that it has
//! made. The Raft groups get their voters only when all nodes run them, so no node is still waiting
//! for reports at that time.

use crate::{
    errors::{MetaRequestError, StartError},
    health::upgrade::describe_old_peer,
    messages::{
        peer::{PeerRequest, PeerResponse},
        status::Phase,
    },
    raft_group::META,
    random::random_id,
    requests::forward,
    state::inner::{Inner, Node},
};
use baton_coordinator::types::{
    encoding::FeatureLevel,
    topics::{CounterFloors, MetaCommand, MetaError},
};
use baton_raft::NodeId;
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

const RETRY_INTERVAL: Duration = Duration::from_millis(200);
const PING_TIMEOUT: Duration = Duration::from_millis(1_000);

/// Waits until every peer has reported its status. Fails if a peer belongs to a cluster or has other
/// settings for the new one.
pub async fn check_peers(inner: &Arc<Inner>) -> Result<(), StartError> {
    let (node, own) = (inner.config.node, inner.own_status());
    let mut waiting: Vec<NodeId> = inner.other_nodes().collect();
    let mut rounds = 0u32;
    while !waiting.is_empty() {
        let mut silent = Vec::new();
        for peer in waiting {
            match forward::call(inner, peer, &PeerRequest::Ping(own.clone()), PING_TIMEOUT).await {
                Ok(PeerResponse::Pong(status))
                    if status.newest_level < FeatureLevel::OLDEST_SERVED =>
                {
                    return Err(StartError::Config(describe_old_peer(peer)));
                }
                Ok(PeerResponse::Pong(status)) if status.phase == Phase::Member => {
                    return Err(StartError::ClusterExists { node, peer });
                }
                Ok(PeerResponse::Pong(status))
                    if status.shards != own.shards || status.peers != own.peers =>
                {
                    return Err(StartError::Config(format!(
                        "node {node} has {} shards and the initial nodes {:?}, but node {peer} has \
                         {} shards and the initial nodes {:?}: use the same settings on all \
                         initial nodes",
                        own.shards, own.peers, status.shards, status.peers
                    )));
                }
                Ok(PeerResponse::Pong(status)) => inner.receive_status(peer, status),
                _ => silent.push(peer),
            }
        }
        waiting = silent;
        if !waiting.is_empty() {
            if rounds.is_multiple_of(25) {
                tracing::info!(nodes = ?waiting, "first start: waiting for other nodes");
            }
            rounds += 1;
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
    Ok(())
}

/// Registers the empty data directory of this node in the cluster that it joins.
///
/// The cluster accepts one directory for each node id. So a node that has lost its directory, and
/// with it its votes, cannot return under its old id.
pub async fn join(inner: &Arc<Inner>) -> Result<(), StartError> {
    let (node, directory) = (inner.config.node, inner.config.directory);
    let register = PeerRequest::Meta(MetaCommand::RegisterDirectory { node, directory });
    let mut rounds = 0u32;
    // Nodes that join together list each other too, but they have higher ids than the first node.
    let first_node = inner.other_nodes().min();
    let mut cluster_exists = false;
    loop {
        let mut listed_by = None;
        for peer in inner.other_nodes() {
            let ping = PeerRequest::Ping(inner.own_status());
            match forward::call(inner, peer, &ping, PING_TIMEOUT).await {
                Ok(PeerResponse::Pong(status))
                    if status.newest_level < FeatureLevel::OLDEST_SERVED =>
                {
                    return Err(StartError::Config(describe_old_peer(peer)));
                }
                Ok(PeerResponse::Pong(status)) if status.phase == Phase::Member => {
                    cluster_exists = true;
                    if status.shards != inner.config.shards {
                        return Err(StartError::Config(format!(
                            "the cluster has {} shards: set --shards {}",
                            status.shards, status.shards
                        )));
                    }
                    // An initial node may have voted before it registered its directory.
                    if status.peers.contains(&node) {
                        return Err(StartError::NodeIdUsed { node });
                    }
                }
                Ok(PeerResponse::Pong(status)) if Some(peer) == first_node => {
                    listed_by = status.peers.contains(&node).then_some(peer);
                    continue;
                }
                _ => continue,
            }
            match forward::call(inner, peer, &register, PING_TIMEOUT).await {
                Ok(PeerResponse::Meta(Ok(_))) => return Ok(()),
                Ok(PeerResponse::Meta(Err(MetaError::OtherDirectory { .. }))) => {
                    return Err(StartError::NodeIdUsed { node });
                }
                // Only the leader of the meta group can register it.
                _ => {}
            }
        }
        if let Some(peer) = listed_by.filter(|_| !cluster_exists) {
            return Err(StartError::Config(format!(
                "there is no cluster to join yet, and node {peer} lists node {node} as an initial \
                 node: start all initial nodes without --join"
            )));
        }
        if rounds.is_multiple_of(25) {
            tracing::info!("waiting for the cluster to accept this node");
        }
        rounds += 1;
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Gives all Raft groups their voters and creates the record of the cluster. Only the node with the
/// lowest id does this.
///
/// After an interrupted first start it completes the rest: a group that its log does not know has
/// never had voters.
pub async fn initialize_groups(inner: Arc<Inner>) {
    let lowest = inner.config.peers.keys().next().copied();
    let Some(raft) = inner.raft.get().cloned() else { return };
    if lowest != Some(inner.config.node) || inner.config.join {
        return;
    }
    while !raft.is_initialized(META.0) && !all_forming(&inner).await {
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    for raft_group in inner.raft_groups() {
        while !raft.is_initialized(raft_group.0) {
            match raft.initialize(raft_group.0, inner.config.peers.clone()).await {
                Ok(()) => break,
                Err(reason) => {
                    tracing::warn!(
                        group = raft_group.0,
                        %reason,
                        "cannot initialize a Raft group, retrying"
                    );
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
            }
        }
    }
    if !inner.config.restoring {
        wait_for_earlier_leases(&inner).await;
        create_cluster(inner, CounterFloors::default()).await;
    }
}

/// An empty cluster may replace one that has lost its disks, and whose workers still have leases
/// (`safety.md` 38). That cluster is gone at the latest when all new nodes run.
async fn wait_for_earlier_leases(inner: &Inner) {
    let wait = Duration::from_millis(inner.config.new_cluster_wait_ms);
    if wait.is_zero() || inner.config.cluster != 0 {
        return;
    }
    tracing::info!(
        wait_s = wait.as_secs_f64(),
        "this cluster is new and may replace one that has lost its disks, so it waits for that \
         cluster's leases to expire; --new-cluster-wait-ms sets the time"
    );
    // An interrupted first start may have created the cluster.
    let _ = tokio::time::timeout(wait, inner.meta.wait(|meta| meta.cluster_id != 0)).await;
}

/// Creates the record of the cluster. Its groups are served from then on.
pub async fn create_cluster(inner: Arc<Inner>, floors: CounterFloors) {
    let node = Node(inner.clone());
    let (cluster_id, shards) = (random_id(), inner.config.shards);
    while inner.meta.image().cluster_id == 0 {
        let create = MetaCommand::CreateCluster { cluster_id, shards, floors };
        match node.change_metadata(create).await {
            Ok(_) => tracing::info!(cluster = format!("{cluster_id:032x}"), "cluster created"),
            Err(MetaRequestError::Meta(MetaError::ClusterExists)) => {}
            Err(error) => tracing::debug!(%error, "cannot create the cluster yet, retrying"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Whether every other node runs its Raft groups.
async fn all_forming(inner: &Arc<Inner>) -> bool {
    for node in inner.other_nodes() {
        let ping = PeerRequest::Ping(inner.own_status());
        match forward::call(inner, node, &ping, PING_TIMEOUT).await {
            Ok(PeerResponse::Pong(status)) if status.phase != Phase::Asking => {
                inner.receive_status(node, status)
            }
            _ => return false,
        }
    }
    true
}

/// Verifies that this node has the data directory that the cluster knows for its id. Registers the
/// directory if the id is new.
pub async fn register(inner: Arc<Inner>) {
    let node = Node(inner.clone());
    let (id, directory) = (inner.config.node, inner.config.directory);
    let image = inner.meta.wait(|m| m.cluster_id != 0).await;
    let expected = inner.config.cluster;
    if expected != 0 && expected != image.cluster_id {
        return inner.fail(format!(
            "the data directory belongs to cluster {expected:032x}, but its log to cluster \
             {:032x}: start with an empty data directory under a new node id",
            image.cluster_id
        ));
    }
    if image.shards != inner.config.shards {
        return inner.fail(format!(
            "the cluster has {} shards, but node {id} is configured for {}: correct the number of \
             shards, which cannot change",
            image.shards, inner.config.shards
        ));
    }
    loop {
        match inner.meta.image().directories.get(&id).copied() {
            Some(known) if known == directory => break,
            Some(_) => return inner.fail(MetaError::OtherDirectory { node: id }.to_string()),
            None => {}
        }
        match node.change_metadata(MetaCommand::RegisterDirectory { node: id, directory }).await {
            Ok(_) => {}
            Err(MetaRequestError::Meta(e)) => return inner.fail(e.to_string()),
            Err(error) => {
                tracing::debug!(%error, "cannot register the data directory yet, retrying");
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }
    inner.registered.store(true, Ordering::Release);
}
