//! Raft messages over peer connections: the network adapter of openraft (`RaftNetworkV2`) for
//! sending, and [`handle`] for receiving.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::v2::RaftNetworkV2;
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{BasicNode, OptionalSend};
use tokio::time::Instant;

use crate::api::PeerError;
use crate::election::LeaderContact;
use crate::ids::{GroupNo, NodeId};
use crate::message_kinds::{
    APPEND, LOST_ENTRY, MESSAGE_END, MESSAGE_PART, PRE_VOTE, PROBE_PART, TRANSFER, VOTE,
};
use crate::peer::{Delivery, Peers};
use crate::snapshot::{Snapshot, StoredSnapshot};
use crate::types::{LogId, TypeConfig, Vote, decode, encode};

mod copy;
mod incoming;
mod notices;
pub mod parts;
mod receive;
mod replica;
pub mod wire;

use parts::{Content, MAX_WHOLE};
pub use receive::{handle, refuse};
pub use replica::Replica;
use wire::AppendResponse;

/// openraft's own timeouts suit only a fast network and disk, but it accepts later replies. A lease
/// counts from the time of sending, so a late reply cannot lengthen it.
const APPEND_TIMEOUT: Duration = Duration::from_millis(1000);
const PRE_VOTE_TIMEOUT: Duration = Duration::from_millis(1000);
/// A vote waits for the voter's disk.
const VOTE_TIMEOUT: Duration = Duration::from_millis(3000);

/// Time to store a message of this length.
fn time_for(length: usize) -> Duration {
    APPEND_TIMEOUT + Duration::from_micros(length as u64)
}

/// Creates the clients of one group.
pub struct NetworkFactory {
    pub peers: Peers,
    pub group: GroupNo,
    pub leader_contact: Arc<LeaderContact>,
}

/// Sends the messages of one group to one peer.
pub struct PeerClient {
    peers: Peers,
    group: GroupNo,
    to: NodeId,
    leader_contact: Arc<LeaderContact>,
    /// The last logged reason why a copy did not advance.
    reported: Option<(String, Instant)>,
    has_logged_loss: bool,
}

impl RaftNetworkFactory<TypeConfig> for NetworkFactory {
    type Network = PeerClient;

    async fn new_client(&mut self, to: NodeId, node: &BasicNode) -> PeerClient {
        self.peers.set_address(to, &node.addr);
        PeerClient::new(self.peers.clone(), self.group, to, self.leader_contact.clone())
    }
}

/// Why a message has no reply.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Lost(PeerError),
    #[error("{0}")]
    Refused(String),
}

impl Failure {
    /// The message cannot be read or encoded on this node.
    fn local(e: io::Error) -> Failure {
        Failure::Lost(PeerError::NotSent(e.to_string()))
    }
}

impl From<Failure> for RPCError<TypeConfig> {
    fn from(failure: Failure) -> RPCError<TypeConfig> {
        match failure {
            Failure::Lost(e @ PeerError::OutcomeUnknown(_)) => {
                RPCError::Network(NetworkError::new(&e))
            }
            // openraft waits before it repeats the message.
            failure => RPCError::Unreachable(Unreachable::new(&failure)),
        }
    }
}

/// Sends `length` bytes to a peer in the way that a large entry travels. Returns whether all have
/// arrived.
pub async fn send_probe(peers: Peers, to: NodeId, length: usize) -> bool {
    let client = PeerClient::new(peers, 0, to, Arc::default());
    client.send_parts(PROBE_PART, 0, Content::Message(&vec![0; length]), |_, _| {}).await.is_ok()
}

impl PeerClient {
    fn new(peers: Peers, group: GroupNo, to: NodeId, leader_contact: Arc<LeaderContact>) -> Self {
        PeerClient { peers, group, to, leader_contact, reported: None, has_logged_loss: false }
    }

    async fn rpc<Q: serde::Serialize, R: serde::de::DeserializeOwned>(
        &self,
        kind: u8,
        request: &Q,
        timeout_after: Duration,
    ) -> Result<R, RPCError<TypeConfig>> {
        let body = encode(request).map_err(Failure::local)?;
        Ok(self.call(kind, body, false, timeout_after).await?)
    }

    /// Sends a message. `bulk`: over the connection for large ones.
    async fn call<R: serde::de::DeserializeOwned>(
        &self,
        kind: u8,
        body: Vec<u8>,
        bulk: bool,
        timeout_after: Duration,
    ) -> Result<R, Failure> {
        let delivery = if bulk { Delivery::Bulk } else { Delivery::Normal };
        let answer =
            self.peers.call(self.to, self.group, kind, body, delivery, timeout_after).await;
        let answer: Result<R, String> =
            decode(&answer.map_err(Failure::Lost)?).map_err(Failure::local)?;
        answer.map_err(Failure::Refused)
    }

    /// Tells a follower that its log was rewound. Its reply counts as lost, so the follower neither
    /// renews the lease nor appears to be up to date.
    async fn report_lost_entry(&mut self, leader: Vote, entry: LogId) -> Failure {
        const REASON: &str = "peer refused: its log has lost acknowledged entries";
        if !std::mem::replace(&mut self.has_logged_loss, true) {
            tracing::error!(
                node = self.to,
                group = self.group,
                entry = entry.index + 1,
                "{REASON}"
            );
        }
        // The next heartbeat repeats a lost report.
        let _ = self.rpc::<_, ()>(LOST_ENTRY, &(leader, entry), APPEND_TIMEOUT).await;
        Failure::Refused(REASON.into())
    }

    fn note_advance(&self) {
        self.leader_contact.advances.record(self.to, Instant::now());
    }

    /// Sends log entries. Heartbeats do not wait for them, however many there are.
    async fn send_entries(&mut self, body: Vec<u8>) -> Result<AppendResponse, Failure> {
        if body.len() <= MAX_WHOLE {
            return self.call(APPEND, body, false, APPEND_TIMEOUT).await;
        }
        let transfer = parts::new_transfer();
        let on_part = |_, remaining| {
            if let Some(remaining) = remaining {
                self.leader_contact.deliveries.record(self.to, remaining, Instant::now());
                self.note_advance();
            }
        };
        self.send_parts(MESSAGE_PART, transfer, Content::Message(&body), on_part).await?;
        let end = encode(&transfer).map_err(Failure::local)?;
        self.call(MESSAGE_END, end, false, time_for(body.len())).await
    }
}

type Appended = Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>;

impl RaftNetworkV2<TypeConfig> for PeerClient {
    type SnapshotData = StoredSnapshot;

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        o: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Appended>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        stream_append_sequential(self, notices::merge(requests).boxed(), o)
    }

    async fn append_entries(
        &mut self,
        q: AppendEntriesRequest<TypeConfig>,
        _o: RPCOption,
    ) -> Appended {
        let mut body = encode(&q).map_err(Failure::local)?;
        // Before the request: a conflict that precedes the acknowledgement proves nothing.
        let acknowledged = self.leader_contact.quorum.acknowledged(self.to, q.vote);
        let response = if q.entries.is_empty() {
            body.extend_from_slice(&self.leader_contact.quorum.statement());
            self.call(APPEND, body, false, APPEND_TIMEOUT).await?
        } else {
            self.send_entries(body).await?
        };
        if response == AppendResponse::Conflict
            && let Some(entry) = acknowledged.filter(|entry| q.prev_log_id <= Some(*entry))
        {
            return Err(self.report_lost_entry(q.vote, entry).await.into());
        }
        if let Some(last) = q.entries.last().filter(|_| response == AppendResponse::Success) {
            self.leader_contact.copies.advance(self.to, last.log_id.index, Instant::now());
            self.note_advance();
        }
        Ok(response.into_openraft(&q).map_err(Failure::local)?)
    }

    async fn vote(
        &mut self,
        q: VoteRequest<TypeConfig>,
        _o: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.rpc(VOTE, &wire::VoteRequest::from(q), VOTE_TIMEOUT).await
    }

    async fn pre_vote(
        &mut self,
        q: VoteRequest<TypeConfig>,
        _o: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        // Every election starts here, whichever timer has triggered it.
        if self.leader_contact.awaits_election(Instant::now()) {
            return Err(Failure::Refused("the last election may still succeed".into()).into());
        }
        let sent = Instant::now();
        let mut response: VoteResponse<TypeConfig> =
            self.rpc(PRE_VOTE, &wire::VoteRequest::from(q), PRE_VOTE_TIMEOUT).await?;
        response.vote_granted &= !self.leader_contact.must_yield(sent.elapsed(), Instant::now());
        Ok(response)
    }

    async fn transfer_leader(
        &mut self,
        q: TransferLeaderRequest<TypeConfig>,
        o: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.rpc(TRANSFER, &q, o.hard_ttl()).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _o: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tokio::select! { biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            copied = self.copy_snapshot(vote, snapshot) => copied,
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(Duration::from_millis(100))))
    }
}
