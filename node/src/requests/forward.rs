//! Calls to other nodes outside Raft: forwarded requests and status reports.
//!
//! A request is forwarded once, over one hop. The sender keeps no lease, cache or timer for it
//! (`safety.md` 5), and the receiver never forwards it again.

use crate::{
    messages::peer::{PeerRequest, PeerResponse, decode, encode, encode_status, read_rest},
    read_budget::is_in_large_read,
    state::inner::Inner,
};
use baton_raft::{Delivery, NodeId, PeerError};
use std::time::Duration;

/// Why a call to a peer failed.
pub enum PeerCallError {
    /// The peer has not executed the request. It may be sent again.
    NotExecuted(String),
    /// The peer may have executed the request.
    OutcomeUnknown(String),
}

/// Sends a request to a peer once and waits for the response.
pub async fn call(
    inner: &Inner,
    to: NodeId,
    request: &PeerRequest,
    timeout: Duration,
) -> Result<PeerResponse, PeerCallError> {
    match exchange(inner, to, request, timeout).await? {
        PeerResponse::NotExecuted(reason) => Err(PeerCallError::NotExecuted(reason)),
        PeerResponse::OutcomeUnknown(reason) => Err(PeerCallError::OutcomeUnknown(reason)),
        response => Ok(response),
    }
}

/// Like `call`, but an error means that the peer has not answered.
pub async fn exchange(
    inner: &Inner,
    to: NodeId,
    request: &PeerRequest,
    timeout: Duration,
) -> Result<PeerResponse, PeerCallError> {
    let raft = inner
        .raft
        .get()
        .ok_or_else(|| PeerCallError::NotExecuted("this node is starting".into()))?;
    let body = match request {
        PeerRequest::Ping(status) => encode_status(request, status),
        _ => encode(inner.meta.image().feature_level, request),
    };
    let bytes =
        raft.call_on(delivery_of(request), to, body, timeout).await.map_err(|e| match e {
            PeerError::NotSent(_) => {
                PeerCallError::NotExecuted(format!("node {to} is unreachable: {e}"))
            }
            PeerError::OutcomeUnknown(_) => {
                PeerCallError::OutcomeUnknown(format!("node {to}: {e}"))
            }
        })?;
    match decode(&bytes).map(|(_, response)| response) {
        Some(PeerResponse::Pong(mut status)) => {
            let message = PeerResponse::Pong(status.clone());
            read_rest(&mut status, &message, &bytes);
            Ok(PeerResponse::Pong(status))
        }
        Some(response) => Ok(response),
        None => Err(PeerCallError::OutcomeUnknown(format!(
            "this version cannot read the response of node {to}"
        ))),
    }
}

fn delivery_of(request: &PeerRequest) -> Delivery {
    use PeerRequest::{CancelDrain, ChangeNodes, Drain, Meta, Request};
    match request {
        Request(request) if request.command.is_administrative_change() => Delivery::WhileAwaited,
        Meta(_) | ChangeNodes(_) | Drain | CancelDrain => Delivery::WhileAwaited,
        _ if is_in_large_read() => Delivery::Bulk,
        _ => Delivery::Normal,
    }
}

/// The error for a response that does not match the request.
pub fn unexpected_response(from: NodeId) -> String {
    format!("node {from} sent an unexpected response: report this as a bug")
}
