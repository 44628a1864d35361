//! Calls between the Kafka gateways of two nodes. The node only carries their bytes.

use crate::{
    messages::peer::{PeerRequest, PeerResponse},
    requests::forward::{self, PeerCallError},
    state::inner::{GatewayHandler, Inner, Node},
};
use baton_raft::{BoxFuture, NodeId, PeerError};
use std::time::Duration;

impl Node {
    /// Sets the handler for calls of other gateways. Only the first handler is used.
    pub fn serve_gateway_calls(&self, handler: GatewayHandler) {
        self.0.gateway.get_or_init(|| handler);
    }

    /// Sends a message to the gateway of another node, once, and waits for its reply.
    pub fn call_gateway(
        &self,
        to: NodeId,
        message: Vec<u8>,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Vec<u8>, PeerError>> {
        Box::pin(async move {
            match forward::call(&self.0, to, &PeerRequest::Gateway(message), timeout).await {
                Ok(PeerResponse::Gateway(reply)) => Ok(reply),
                Ok(_) => Err(PeerError::OutcomeUnknown(forward::unexpected_response(to))),
                Err(PeerCallError::NotExecuted(reason)) => Err(PeerError::NotSent(reason)),
                Err(PeerCallError::OutcomeUnknown(e)) => Err(PeerError::OutcomeUnknown(e)),
            }
        })
    }
}

impl Inner {
    pub async fn answer_gateway_call(&self, message: Vec<u8>) -> PeerResponse {
        let reply = match self.gateway.get() {
            Some(handler) => handler(message).await,
            None => None,
        };
        let refused = || {
            PeerResponse::NotExecuted("this node has no Kafka gateway to handle the request".into())
        };
        reply.map_or_else(refused, PeerResponse::Gateway)
    }
}
