//! Exchange of status between nodes, balancing of leaderships, and their transfer before a stop.
//!
//! Safety does not depend on this module, because Raft executes every transfer.

use crate::{
    locks::lock,
    messages::{
        peer::{PeerRequest, PeerResponse},
        status::NodeStatus,
    },
    placement,
    raft_group::RaftGroup,
    requests::forward::{self, PeerCallError},
    state::inner::Inner,
};
use baton_raft::NodeId;
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

const STATUS_INTERVAL: Duration = Duration::from_millis(1_000);
/// Shortest interval, while requests wait for the leader of a shard that this node does not host.
const MIN_STATUS_INTERVAL: Duration = Duration::from_millis(100);
const BALANCE_INTERVAL: Duration = Duration::from_millis(2_000);
/// The time that nodes need to learn of a new leader.
const TRANSFER_TIME: Duration = Duration::from_millis(300);
const DRAIN_MS: u64 = 8_000;
pub const PING_TIMEOUT: Duration = Duration::from_millis(300);

/// Exchanges the status with every peer, until the node stops. All at the same time, so that silent
/// peers do not make the others look dead.
pub async fn exchange_status(inner: Arc<Inner>) {
    loop {
        let exchange = |node| tokio::spawn(exchange_status_with(inner.clone(), node));
        let running: Vec<_> = inner.other_nodes().chain(strangers(&inner)).map(exchange).collect();
        let regular = async {
            for exchange in running {
                // An error means that the node stops.
                let _ = exchange.await;
            }
            baton_raft::tick::sleep(STATUS_INTERVAL).await;
        };
        let earliest = tokio::time::Instant::now() + MIN_STATUS_INTERVAL;
        let early = async {
            inner.status_wanted.notified().await;
            tokio::time::sleep_until(earliest).await;
        };
        tokio::select! { biased;
            () = regular => {}
            () = early => {}
        }
    }
}

/// The nodes in the settings that have never belonged to this cluster. If they refuse this node, it
/// has another cluster's data directory.
fn strangers(inner: &Inner) -> Vec<NodeId> {
    let (image, members) = (inner.meta.image(), inner.nodes());
    let is_known =
        |node: &NodeId| members.contains_key(node) || image.directories.contains_key(node);
    inner.config.peers.keys().copied().filter(|n| *n != inner.config.node && !is_known(n)).collect()
}

async fn exchange_status_with(inner: Arc<Inner>, node: NodeId) {
    let status = inner.own_status();
    if ping(&inner, node, status, STATUS_INTERVAL).await.is_none() {
        inner.note_silence(node);
    }
}

/// Sends the status of this node to a peer, and returns that of the peer if it answers in time.
pub async fn ping(
    inner: &Inner,
    node: NodeId,
    own: NodeStatus,
    timeout: Duration,
) -> Option<NodeStatus> {
    let sent = inner.now();
    let response = forward::call(inner, node, &PeerRequest::Ping(own), timeout).await;
    if let Err(PeerCallError::NotExecuted(_)) = response
        && let Some(peer) = lock(&inner.peers).get_mut(&node)
        && !peer.is_unreachable
    {
        peer.is_unreachable = true;
        inner.peer_lost.notify_one();
    }
    let Ok(PeerResponse::Pong(status)) = response else { return None };
    inner.compare_clock(node, status.details.wall_us, sent);
    inner.receive_status(node, status.clone());
    Some(status)
}

/// Whether the node answers now and accepts leaderships.
async fn accepts_leaderships(inner: &Inner, node: NodeId) -> bool {
    ping(inner, node, inner.own_status(), PING_TIMEOUT).await.is_some_and(|status| !status.draining)
}

/// Distributes the leaderships evenly over the nodes, until this node stops.
pub async fn balance(inner: Arc<Inner>) {
    loop {
        baton_raft::tick::sleep(BALANCE_INTERVAL).await;
        // A draining node may have been elected since.
        if inner.draining.load(Ordering::Acquire) && led_groups(&inner).next().is_some() {
            drain(&inner).await;
        }
        while transfer_one(&inner).await {}
    }
}

/// Transfers one leadership if this node leads too many shards. Returns whether the transfer has
/// succeeded.
async fn transfer_one(inner: &Inner) -> bool {
    if inner.draining.load(Ordering::Acquire) {
        return false;
    }
    let voters = inner.shard_voters().into_iter();
    let leaders = voters.filter_map(|(no, mut voters)| {
        voters.retain(|node| !inner.is_outvoted(*node, no));
        Some((no, (inner.leader(no)?, voters)))
    });
    let available = inner.nodes().into_keys().filter(|node| inner.is_available(*node)).collect();
    let next = placement::next_transfer(&leaders.collect(), &available, inner.config.node);
    let Some((no, to)) = next else { return false };
    let shard = no.shard();
    // The node may have stopped since its last status.
    if !accepts_leaderships(inner, to).await {
        return false;
    }
    if let Err(reason) = inner.transfer_local(shard, to).await {
        tracing::debug!(shard, to, %reason, "leadership not transferred");
        return false;
    }
    tokio::time::sleep(TRANSFER_TIME).await;
    !inner.leads(no)
}

/// The Raft groups that this node leads.
fn led_groups(inner: &Inner) -> impl Iterator<Item = RaftGroup> {
    inner.raft_groups().filter(|no| inner.leads(*no))
}

/// Transfers all leaderships, including that of the meta group. Long polls end when this node steps
/// down. The caller has marked the node as draining.
pub async fn drain(inner: &Inner) {
    let _one_at_a_time = inner.transferring.lock().await;
    let end = inner.now() + DRAIN_MS;
    while inner.now() < end && inner.draining.load(Ordering::Acquire) {
        // This also reports the draining state, so that no node transfers a leadership back.
        let mut targets = Vec::new();
        for node in inner.other_nodes() {
            if accepts_leaderships(inner, node).await {
                targets.push(node);
            }
        }
        if led_groups(inner).next().is_none() {
            return;
        }
        if targets.is_empty() {
            tracing::warn!("no other node is available: this node keeps its leaderships");
            return;
        }
        hand_over(inner, &targets).await;
        // A transfer usually takes a few ms.
        for _ in 0..20 {
            tokio::time::sleep(TRANSFER_TIME / 20).await;
            if led_groups(inner).next().is_none() {
                return;
            }
        }
    }
}

/// Asks these nodes to take over the Raft groups that this node leads.
pub async fn hand_over(inner: &Inner, targets: &[NodeId]) {
    let led: Vec<RaftGroup> = led_groups(inner).collect();
    for (i, no) in led.into_iter().enumerate() {
        let Some(group) = inner.group(no) else { continue };
        let mut voters = group.voters();
        voters.retain(|node| !inner.is_outvoted(*node, no));
        let mut next = targets.iter().cycle().skip(i).take(targets.len());
        if let Some(to) = next.find(|node| voters.contains(node)).copied()
            && let Err(reason) = group.transfer_leadership_to(to).await
        {
            tracing::debug!(group = no.0, to, %reason, "leadership not transferred");
        }
    }
}
