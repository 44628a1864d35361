//! Exchange of status between nodes, and the handover of leaderships that a node must not keep.
//!
//! Safety does not depend on this module, because Raft executes every transfer.

use crate::{
    locks::lock,
    messages::{
        peer::{PeerRequest, PeerResponse},
        status::NodeStatus,
    },
    raft_group::{META, RaftGroup},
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
/// The time that nodes need to learn of a new leader.
pub const TRANSFER_TIME: Duration = Duration::from_millis(300);
const DRAIN_MS: u64 = 8_000;
/// A leader with longer round trips loses its leaderships in an election.
pub const PING_TIMEOUT: Duration = Duration::from_millis(600);
/// How long a node may lead shards without hearing of new topics and settings.
const META_SILENCE_MAX: Duration = Duration::from_secs(5);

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
pub async fn accepts_leaderships(inner: &Inner, node: NodeId) -> bool {
    ping(inner, node, inner.own_status(), PING_TIMEOUT).await.is_some_and(|status| !status.draining)
}

/// The Raft groups that this node leads.
pub fn led_groups(inner: &Inner) -> impl Iterator<Item = RaftGroup> {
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
    for (turn, no) in led.into_iter().enumerate() {
        transfer(inner, no, targets, turn).await;
    }
}

/// Hands over the groups that this node serves badly, if another node would do better. Without that
/// condition, a fault that affects all nodes would pass the groups around forever.
pub async fn give_way_if_unfit(inner: &Inner) {
    let vitals = inner.cluster_vitals();
    let uptime = Duration::from_millis(inner.now() - inner.started);
    let meta_silence = inner.group(META).and_then(|meta| meta.quorum_age()).unwrap_or(uptime);
    let led: Vec<RaftGroup> = led_groups(inner).collect();
    for (turn, no) in led.into_iter().enumerate() {
        let Some(voters) = inner.group(no).map(|group| group.voters()) else { continue };
        let is_slow = vitals.is_too_slow_to_lead(inner.config.node, &voters);
        if !is_slow && meta_silence < META_SILENCE_MAX {
            continue;
        }
        let is_better = |node: &NodeId| {
            inner.is_available(*node)
                && vitals.reaches_quorum(*node, &voters)
                && (is_slow || vitals.has_meta_leader(*node))
        };
        let targets: Vec<NodeId> = inner.other_nodes().filter(is_better).collect();
        if let Some(to) = transfer(inner, no, &targets, turn).await {
            let reason =
                if is_slow { "its links are slow" } else { "it lacks the meta group's leader" };
            tracing::warn!(group = no.0, to, reason, "this node hands over a leadership");
        }
    }
}

/// Asks one of the targets to take over a group, and returns it. The targets take turns, and a sick
/// one is the last resort.
async fn transfer(inner: &Inner, no: RaftGroup, targets: &[NodeId], turn: usize) -> Option<NodeId> {
    let (group, vitals) = (inner.group(no)?, inner.cluster_vitals());
    let voters = group.voters();
    let in_turn = targets.iter().copied().cycle().skip(turn).take(targets.len());
    let to = in_turn
        .filter(|node| voters.contains(node) && !inner.is_outvoted(*node, no))
        .min_by_key(|node| vitals.describe_sickness(*node).is_some())?;
    if let Err(reason) = group.transfer_leadership_to(to).await {
        tracing::debug!(group = no.0, to, %reason, "leadership not transferred");
        return None;
    }
    Some(to)
}
