//! Calls to other nodes outside Raft: forwarded requests and status reports.
//!
//! A request is forwarded once, over one hop. The sender keeps no lease, cache or timer for it
//! (`safety.md` 5), and the receiver never forwards it again. Only a large read may be sent twice.

use crate::{
    messages::{
        peer::{PeerRequest, PeerResponse, encode, encode_status},
        response,
    },
    read_budget::is_in_large_read,
    state::inner::Inner,
};
use baton_coordinator::command::Command;
use baton_raft::{Delivery, NodeId, PeerError};
use std::time::Duration;
use tokio::time::Instant;

/// Why a call to a peer failed.
pub enum PeerCallError {
    /// The peer has not executed the request. It may be sent again.
    NotExecuted(String),
    /// The peer may have executed the request.
    OutcomeUnknown(String),
}

/// Sends a request to a peer and waits for the response.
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
        _ => encode(inner.request_level(), request),
    };
    let delivery = delivery_of(request);
    let sent = if delivery == Delivery::Bulk && is_read(request) {
        let send = |timeout| raft.call_on(delivery, to, body.clone(), timeout);
        // Boxed to keep the future of a long poll small.
        Box::pin(retry_if_broken(send, timeout)).await
    } else {
        raft.call_on(delivery, to, body, timeout).await
    };
    let bytes = sent.map_err(|e| match e {
        PeerError::NotSent(reason) => {
            PeerCallError::NotExecuted(format!("node {to} is unreachable: {reason}"))
        }
        PeerError::OutcomeUnknown(_) => PeerCallError::OutcomeUnknown(format!("node {to}: {e}")),
    })?;
    response::decode(bytes).ok_or_else(|| {
        PeerCallError::OutcomeUnknown(format!("this version cannot read the response of node {to}"))
    })
}

/// The connection for large reads can be idle for so long that a firewall forgets it. The first
/// attempt then finds it broken, and the second one opens a new connection.
async fn retry_if_broken<F>(send: impl Fn(Duration) -> F, timeout: Duration) -> F::Output
where
    F: Future<Output = Result<Vec<u8>, PeerError>>,
{
    let began = Instant::now();
    let result = send(timeout).await;
    let left = timeout.saturating_sub(began.elapsed());
    match result {
        Err(PeerError::OutcomeUnknown(_)) if !left.is_zero() => send(left).await,
        result => result,
    }
}

/// Whether a request that is part of a large read is known to change nothing.
fn is_read(request: &PeerRequest) -> bool {
    use Command::{Describe, DescribeStreams, FetchOffsets, History, KafkaFetch, Load, Plan};
    use PeerRequest::{Lag, MetaRevision, ReadShards, Request, Routes};
    match request {
        Request(request) => matches!(
            request.command,
            Describe
                | DescribeStreams
                | FetchOffsets { .. }
                | History { .. }
                | KafkaFetch(_)
                | Load { .. }
                | Plan(_)
        ),
        _ => matches!(request, Lag(_) | MetaRevision | ReadShards(_) | Routes(_)),
    }
}

fn delivery_of(request: &PeerRequest) -> Delivery {
    use PeerRequest::{CancelDrain, ChangeNodes, Drain, Meta, MetaWithTicket, Request};
    match request {
        Request(request) if request.command.is_administrative_change() => Delivery::WhileAwaited,
        Meta(_) | MetaWithTicket(..) | ChangeNodes(_) | Drain | CancelDrain => {
            Delivery::WhileAwaited
        }
        _ if is_in_large_read() => Delivery::Bulk,
        _ => Delivery::Normal,
    }
}

/// The error for a response that does not match the request.
pub fn unexpected_response(from: NodeId) -> String {
    format!("node {from} sent an unexpected response: report this as a bug")
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;
    use baton_testkit::PATIENCE;
    use std::{cell::Cell, future::ready};

    #[tokio::test]
    async fn a_read_is_retried_once_and_only_within_its_timeout() {
        for (breaks, timeout, expected) in [
            (0, PATIENCE, (true, 1)),
            (1, PATIENCE, (true, 2)),
            (2, PATIENCE, (false, 2)),
            (1, Duration::ZERO, (false, 1)),
        ] {
            let attempts = Cell::new(0);
            let send = |_| {
                attempts.set(attempts.get() + 1);
                let broken = PeerError::OutcomeUnknown("the connection broke".into());
                ready(if attempts.get() > breaks { Ok(Vec::new()) } else { Err(broken) })
            };
            let result = retry_if_broken(send, timeout).await;
            assert_eq!((result.is_ok(), attempts.get()), expected);
        }
    }
}
