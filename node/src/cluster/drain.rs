//! Starts and cancels the drain of a node for an operator. `leaders.rs` transfers the leaderships.

use crate::{
    cluster::pings::{PROBE_TIMEOUT, probed_view},
    errors::MetaRequestError,
    messages::peer::{PeerRequest, PeerResponse},
    requests::{
        forward::{self, PeerCallError},
        routing::require_connected_client,
    },
    state::inner::Inner,
    voters::Nodes,
};
use baton_raft::NodeId;
use std::{sync::atomic::Ordering, time::Duration};

const TIMEOUT: Duration = Duration::from_secs(1);

impl Inner {
    /// The inner error says why the request is refused.
    pub async fn set_draining(
        &self,
        node: NodeId,
        draining: bool,
    ) -> Result<Result<(), String>, MetaRequestError> {
        if !self.nodes().contains_key(&node) {
            return Ok(Err(format!("node {node} is not in the cluster")));
        }
        if draining && let Err(refusal) = self.check_drain(node).await {
            return Ok(Err(refusal));
        }
        require_connected_client()?;
        self.send_drain(node, draining).await.map_err(|reason| MetaRequestError::Unavailable {
            reason,
            leader_http: None,
            retry_after_ms: 500,
        })
    }

    async fn check_drain(&self, node: NodeId) -> Result<(), String> {
        let others: Nodes = self.other_nodes().filter(|other| *other != node).collect();
        probed_view(self, &others, self.own_status(), PROBE_TIMEOUT).await.check_drain(node)
    }

    /// The outer error says why the node has not answered.
    pub async fn send_drain(
        &self,
        node: NodeId,
        draining: bool,
    ) -> Result<Result<(), String>, String> {
        let request = if draining { PeerRequest::Drain } else { PeerRequest::CancelDrain };
        match forward::exchange(self, node, &request, TIMEOUT).await {
            Ok(PeerResponse::Transferred(result)) => Ok(result),
            Ok(_) => Err(forward::unexpected_response(node)),
            Err(PeerCallError::NotExecuted(r) | PeerCallError::OutcomeUnknown(r)) => Err(r),
        }
    }

    pub fn cancel_own_drain(&self) -> Result<(), String> {
        if self.stopping.load(Ordering::Acquire) {
            return Err(format!("node {} is shutting down: start it again", self.config.node));
        }
        self.draining.store(false, Ordering::Release);
        self.status_wanted.notify_one();
        Ok(())
    }
}
