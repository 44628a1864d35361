//! Executes the requests of other nodes.

use crate::{
    admission::Overloaded,
    cluster::leaders,
    messages::peer::{PeerRequest, PeerResponse, decode, encode, encode_status, read_rest},
    read_budget::{ReadPurpose, SMALL_READ_MAX},
    replica::queue::Outcome,
    requests::admission::is_from_stranger,
    state::inner::Inner,
};
use baton_coordinator::{
    command::{Command, Request},
    types::encoding::FeatureLevel,
};
use baton_raft::NodeId;
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

/// How long this node works on a forwarded request that states no limit.
const DEFAULT_WAIT_MS: u64 = 60_000;

/// The upper limit, for joins of Kafka members that wait for the others.
const MAX_WAIT_MS: u64 = 3_600_000;

/// How long the sender of a forwarded request waits. Its budget does not include a long poll.
fn waiting_time(request: &Request) -> Duration {
    let budget_ms = request.budget_ms.unwrap_or(DEFAULT_WAIT_MS);
    Duration::from_millis(budget_ms.saturating_add(request.command.wait_ms()).min(MAX_WAIT_MS))
}

/// Executes a request of a peer and returns the encoded response.
pub async fn handle_peer_request(inner: &Arc<Inner>, from: NodeId, body: Vec<u8>) -> Vec<u8> {
    let Some((level, request)) = decode(&body) else {
        let reason = "this version cannot read the request".into();
        return encode(FeatureLevel::OLDEST, &PeerResponse::NotExecuted(reason));
    };
    // A status always has level 1, and a new node that runs 0.9 registers at level 9.
    let is_exempt = matches!(request, PeerRequest::Ping(_) | PeerRequest::Meta(_));
    if level < FeatureLevel::OLDEST_SERVED && !is_exempt {
        let reason = "the cluster has raised its feature level: retry".into();
        return encode(level, &PeerResponse::NotExecuted(reason));
    }
    let size = inner.forwarded_size(&request);
    // Boxed to keep the future of a long poll small.
    match request {
        request if size > SMALL_READ_MAX => Box::pin(read(inner, from, level, request, size)).await,
        PeerRequest::Request(request) => encode(level, &execute(inner, request).await),
        request => Box::pin(answer(inner, from, level, request, &body)).await,
    }
}

/// Executes a read of about `size` bytes within the budget for forwarded reads.
async fn read(
    inner: &Arc<Inner>,
    from: NodeId,
    level: FeatureLevel,
    request: PeerRequest,
    size: usize,
) -> Vec<u8> {
    let refuse = |reason: String| encode(level, &PeerResponse::NotExecuted(reason));
    let purpose = match request {
        PeerRequest::Routes(_) => ReadPurpose::Routes,
        _ => ReadPurpose::Other,
    };
    let claim = match inner.forwarded_reads.admit_for(purpose, size).await {
        Ok(claim) => claim,
        Err(refusal) => {
            let Overloaded { retry_after_ms } = inner.admission.refuse_for_memory();
            // The senders of other reads try another replica.
            return match request {
                PeerRequest::Request(_) => {
                    encode(level, &PeerResponse::Overloaded { retry_after_ms })
                }
                _ => refuse(refusal.to_string()),
            };
        }
    };
    let inner = inner.clone();
    match claim.build(async move { answer(&inner, from, level, request, &[]).await }).await {
        Ok((response, _)) => response,
        Err(_) => refuse("the read caused a panic".into()),
    }
}

async fn execute(inner: &Inner, mut request: Box<Request>) -> PeerResponse {
    let _permit = match inner.work_of(&request) {
        Some(work) => match Box::pin(inner.admit(work, &mut request)).await {
            Ok(permit) => Some(permit),
            Err(Overloaded { retry_after_ms }) => {
                return PeerResponse::Overloaded { retry_after_ms };
            }
        },
        None => None,
    };
    let wait = waiting_time(&request);
    let is_heartbeat = matches!(request.command, Command::Heartbeat(_));
    match inner.request_local(request, wait).await {
        Outcome::Done(Err(e)) if is_heartbeat && is_from_stranger(&e) => {
            Box::pin(inner.slow_down_stranger()).await;
            PeerResponse::Done(Err(e))
        }
        Outcome::Done(result) => PeerResponse::Done(result),
        Outcome::NotExecuted(reason) => PeerResponse::NotExecuted(reason),
    }
}

async fn answer(
    inner: &Arc<Inner>,
    from: NodeId,
    level: FeatureLevel,
    request: PeerRequest,
    body: &[u8],
) -> Vec<u8> {
    let response = match request {
        PeerRequest::Ping(mut status) => {
            let message = PeerRequest::Ping(status.clone());
            read_rest(&mut status, &message, body);
            inner.receive_status(from, status);
            let own = inner.own_status();
            return encode_status(&PeerResponse::Pong(own.clone()), &own);
        }
        PeerRequest::Request(request) => execute(inner, request).await,
        PeerRequest::Meta(_)
        | PeerRequest::MetaWithTicket(..)
        | PeerRequest::MetaTicket(_)
        | PeerRequest::MetaRevision => inner.execute_meta(&request).await,
        PeerRequest::Transfer { shard, to } => {
            PeerResponse::Transferred(inner.transfer_local(shard, to).await)
        }
        PeerRequest::ChangeNodes(change) => {
            PeerResponse::NodesChanged(inner.change_nodes(&change).await)
        }
        PeerRequest::Drain => {
            // Before the response, so that a cancellation cannot overtake it.
            inner.draining.store(true, Ordering::Release);
            let this = inner.clone();
            inner.spawn(async move { leaders::drain(&this).await });
            PeerResponse::Transferred(Ok(()))
        }
        PeerRequest::CancelDrain => PeerResponse::Transferred(inner.cancel_own_drain()),
        PeerRequest::ReadShards(queries) => {
            PeerResponse::ShardsRead(inner.read_hosted_shards(&queries).await)
        }
        PeerRequest::HasLeft { shard } => {
            PeerResponse::HasLeft(inner.term_without(shard, from).await)
        }
        PeerRequest::Gateway(message) => inner.answer_gateway_call(message).await,
        PeerRequest::Lag(query) => PeerResponse::Lag(inner.answer_lag_query(query).await),
        PeerRequest::Routes(query) => {
            let found = inner.settled_routes(&query).await.transpose();
            found.map_or(PeerResponse::TooLarge, PeerResponse::Routes)
        }
        PeerRequest::PollAborted(aborted) => {
            inner.poll_aborted(aborted);
            PeerResponse::Noted
        }
    };
    encode(level, &response)
}
