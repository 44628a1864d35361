//! The exchange of status between nodes.

use crate::{
    messages::{
        peer::{PeerRequest, PeerResponse},
        status::NodeStatus,
    },
    requests::forward::{self, PeerCallError},
    state::inner::Inner,
    view::{Contact, View},
    voters::Nodes,
};
use baton_raft::NodeId;
use futures_util::future::join_all;
use std::{sync::Arc, time::Duration};

const STATUS_INTERVAL: Duration = Duration::from_millis(1_000);
/// Shortest interval, while requests wait for the leader of a shard that this node does not host.
const MIN_STATUS_INTERVAL: Duration = Duration::from_millis(100);
/// How long a node may take to answer before an operator's command treats it as down.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Exchanges the status with every peer, until the node stops. All at the same time, so that silent
/// peers do not make the others look dead.
pub async fn exchange_status(inner: Arc<Inner>) {
    loop {
        let exchange = |node| tokio::spawn(exchange_status_with(inner.clone(), node));
        let running: Vec<_> = inner.other_nodes().chain(inner.strangers()).map(exchange).collect();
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

async fn exchange_status_with(inner: Arc<Inner>, node: NodeId) {
    let status = inner.own_status();
    if ping(&inner, node, status, STATUS_INTERVAL).await.is_none() {
        inner.peers.note_late(node);
    }
}

/// Exchanges the status with these nodes now. In the resulting view, one that has not answered is
/// down.
pub async fn probed_view(inner: &Inner, nodes: &Nodes, own: NodeStatus, timeout: Duration) -> View {
    let peers = || nodes.iter().copied().filter(|node| *node != inner.config.node);
    let pings: Vec<_> = peers().map(|node| ping(inner, node, own.clone(), timeout)).collect();
    let replies = join_all(pings).await;
    let mut view = inner.view();
    for (node, reply) in peers().zip(replies) {
        if let Some(facts) = view.nodes.get_mut(&node).filter(|_| reply.is_none()) {
            facts.contact = Contact::Silent;
        }
    }
    view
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
        && inner.peers.note_unreachable(node)
    {
        inner.peer_lost.notify_one();
    }
    let Ok(PeerResponse::Pong(status)) = response else { return None };
    inner.compare_clock(node, status.details.wall_us, sent);
    inner.receive_status(node, status.clone());
    Some(status)
}
