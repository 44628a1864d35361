//! Messages between nodes outside Raft: forwarded requests and status reports.
//!
//! A request is forwarded once, over one hop. The sender keeps no lease, cache or timer for it
//! (`safety.md` 5), and the receiver never forwards it again.

use crate::{
    balance,
    driver::Outcome,
    inner::Inner,
    lag::{LagAnswer, LagQuery},
    membership::{NodeChange, NodeChangeStatus},
    profile::NodeProfile,
    replicas::ShardReport,
    routes::RoutesQuery,
    shard_reads::{ShardAnswer, ShardQuery},
    status::ClusterProblem,
};
use baton_coordinator::{
    command::{AbortedPoll, Command, GroupError, Request, Response},
    decide::Silence,
    routes::Routes,
    types::encoding::{self, FeatureLevel},
    types::ids::{GroupId, Term},
    types::topics::{MetaCommand, MetaError},
};
use baton_raft::{NodeId, PeerError};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

/// How long this node works on a forwarded request that states no limit.
const DEFAULT_WAIT_MS: u64 = 60_000;
/// The longest time, for joins of Kafka members that wait for the others.
const MAX_WAIT_MS: u64 = 3_600_000;

/// How far a node is in joining or forming a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Phase {
    /// The data directory is empty. The node asks its peers whether a cluster exists, and runs no
    /// Raft group.
    Asking,
    /// No peer knows of a cluster. The Raft groups of the node run but have no voters yet.
    Forming,
    /// The Raft groups have voters.
    Member,
}

/// The status that a node reports to its peers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeStatus {
    pub http: String,
    pub phase: Phase,
    pub draining: bool,
    pub shards: u16,
    /// The ids of the nodes of its cluster. While the cluster forms: of the initial nodes in its
    /// configuration.
    pub peers: Vec<NodeId>,
    /// The newest feature level that the node supports. Not part of the encoded status: it follows
    /// the message, where nodes of feature level 1 ignore it.
    #[serde(skip)]
    pub newest_level: FeatureLevel,
    /// The shards that the node hosts, by Raft group. Follows the newest level.
    #[serde(skip)]
    pub hosted_shards: BTreeMap<u16, ShardReport>,
    /// Follows the hosted shards.
    #[serde(skip)]
    pub details: NodeDetails,
}

/// What a node reports in addition. Nodes of earlier versions report none of it, and ignore it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeDetails {
    /// The address at which the other nodes reach this one, as its settings name it.
    pub peer_address: String,
    /// The disk of the node is full.
    pub disk_full: bool,
    /// Groups of the shards that the node leads, with partitions that stand still because their
    /// members are silent. Only the leader knows them.
    pub silent_groups: BTreeMap<GroupId, Silence>,
    /// Unix time since which the node runs a version with its newest feature level.
    pub newest_level_since_ms: Option<u64>,
    /// The version of the node and its commit, for people.
    pub version: Option<String>,
    /// See [`Node::set_problems`](crate::Node::set_problems).
    pub problems: Vec<ClusterProblem>,
    /// Why the node makes no progress.
    pub stall: Option<String>,
    /// The wall clock of the node's machine, in µs.
    pub wall_us: Option<u64>,
    /// The bytes of its state budget that the node does not use.
    pub free_bytes: Option<u64>,
    pub profile: NodeProfile,
}

impl NodeDetails {
    /// Whether the node can store log entries now.
    pub fn can_store(&self) -> bool {
        !self.disk_full && self.stall.is_none()
    }
}

#[derive(Serialize, Deserialize)]
// Requests are sent and dropped at once, so their size does not matter.
#[allow(clippy::large_enum_variant)]
pub enum PeerRequest {
    Ping(NodeStatus),
    /// `budget_ms` contains the remaining time.
    Request(Box<Request>),
    Meta(MetaCommand),
    /// Asks for the newest committed revision of the metadata.
    MetaRevision,
    Transfer {
        shard: u16,
        to: NodeId,
    },
    ChangeNodes(NodeChange),
    /// Starts to transfer all leaderships of the receiver to other nodes.
    Drain,
    /// Reads shards (from 0) that the receiver hosts.
    ReadShards(BTreeMap<u16, ShardQuery>),
    /// Asks the leader of a shard whether the sender is no longer a member.
    HasLeft {
        shard: u16,
    },
    /// A message for the receiver's Kafka gateway. From feature level 5 on.
    Gateway(Vec<u8>),
    /// The receiver accepts leaderships again. Versions before 0.3 answer that they cannot read it.
    CancelDrain,
    /// Only for nodes that support feature level 5.
    Lag(LagQuery),
    /// Only for nodes that support feature level 5.
    Routes(RoutesQuery),
    /// From feature level 5 on.
    PollAborted(AbortedPoll),
}

#[derive(Serialize, Deserialize)]
pub enum PeerResponse {
    Pong(NodeStatus),
    Done(Result<Response, GroupError>),
    Meta(Result<u64, MetaError>),
    Transferred(Result<(), String>),
    /// The request was not executed and may be sent again.
    NotExecuted(String),
    /// The request may have been executed.
    OutcomeUnknown(String),
    NodesChanged(Result<NodeChangeStatus, String>),
    ShardsRead(BTreeMap<u16, ShardAnswer>),
    /// The term of the leader, if the sender has left the shard.
    HasLeft(Option<Term>),
    Gateway(Vec<u8>),
    Lag(Result<LagAnswer, String>),
    Routes(Result<Routes, GroupError>),
    Noted,
}

/// Why a call to a peer failed.
pub enum PeerCallError {
    /// The peer has not executed the request. It may be sent again.
    NotExecuted(String),
    /// The peer may have executed the request.
    OutcomeUnknown(String),
}

/// Encodes a message. At feature level 1, no level precedes it.
pub(crate) fn encode<T: Serialize>(level: FeatureLevel, message: &T) -> Vec<u8> {
    if level == FeatureLevel::OLDEST {
        level.encode_body(message)
    } else {
        encoding::encode(level, message)
    }
}

/// Decodes a message of any supported feature level.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<(FeatureLevel, T)> {
    match bytes {
        // A message starts with its level, big-endian, so the second byte is not 0. At level 1 it
        // starts with the number of its variant, little-endian and below 256, so that byte is 0.
        [_, second, ..] if *second != 0 => encoding::decode(bytes).ok(),
        _ => Some((FeatureLevel::OLDEST, FeatureLevel::OLDEST.decode_body(bytes).ok()?)),
    }
}

/// Encodes a message that contains the status of this node. It uses feature level 1, which every
/// version can read. The newest level that this node supports, the shards that it hosts, the details
/// and the length of the details follow.
fn encode_status<T: Serialize>(message: &T, status: &NodeStatus) -> Vec<u8> {
    let mut bytes = encode(FeatureLevel::OLDEST, message);
    bytes.extend_from_slice(&FeatureLevel::NEWEST.0.to_be_bytes());
    bytes.extend(FeatureLevel::NEWEST.encode_body(&status.hosted_shards));
    let details = FeatureLevel::NEWEST.encode_body(&status.details);
    bytes.extend_from_slice(&details);
    bytes.extend_from_slice(&(details.len() as u32).to_be_bytes());
    bytes
}

/// Adds to a status what follows its message in `bytes`. Earlier versions send less.
fn read_rest<T: Serialize>(status: &mut NodeStatus, message: &T, bytes: &[u8]) {
    let length = encode(FeatureLevel::OLDEST, message).len();
    if let Some((level, rest)) = bytes.get(length..).and_then(|rest| rest.split_first_chunk::<2>())
    {
        status.newest_level = FeatureLevel(u16::from_be_bytes(*level));
        status.hosted_shards = FeatureLevel::NEWEST.decode_body(rest).unwrap_or_default();
        if status.newest_level >= FeatureLevel::V0_2
            && let Some((rest, length)) = rest.split_last_chunk::<4>()
            && let Some(start) = rest.len().checked_sub(u32::from_be_bytes(*length) as usize)
        {
            status.details = FeatureLevel::NEWEST.decode_body(&rest[start..]).unwrap_or_default();
        }
    }
}

/// How long the sender of a forwarded request waits. Its budget does not include a long poll.
fn waiting_time(request: &Request) -> Duration {
    let long_poll_ms = match &request.command {
        Command::Heartbeat(heartbeat) => heartbeat.wait_ms,
        _ => 0,
    };
    let budget_ms = request.budget_ms.unwrap_or(DEFAULT_WAIT_MS);
    Duration::from_millis(budget_ms.saturating_add(long_poll_ms).min(MAX_WAIT_MS))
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

/// As `call`, but an error means that the peer has not answered.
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
    let bytes = raft.call(to, body, timeout).await.map_err(|e| match e {
        PeerError::NotSent(_) => {
            PeerCallError::NotExecuted(format!("node {to} is unreachable: {e}"))
        }
        PeerError::OutcomeUnknown(_) => PeerCallError::OutcomeUnknown(format!("node {to}: {e}")),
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

/// The error for a response that does not fit the request.
pub fn unexpected_response(from: NodeId) -> String {
    format!("node {from} sent an unexpected response: report this as a bug")
}

/// Executes a request of a peer and returns the encoded response.
pub async fn handle_peer_request(inner: &Arc<Inner>, from: NodeId, body: Vec<u8>) -> Vec<u8> {
    let Some((level, request)) = decode(&body) else {
        let reason = "this version cannot read the request".into();
        return encode(FeatureLevel::OLDEST, &PeerResponse::NotExecuted(reason));
    };
    match request {
        PeerRequest::Request(request) => encode(level, &execute(inner, request).await),
        // Boxed to keep the future of a long poll small.
        request => Box::pin(answer(inner, from, level, request, &body)).await,
    }
}

async fn execute(inner: &Inner, request: Box<Request>) -> PeerResponse {
    let wait = waiting_time(&request);
    match inner.request_local(request, wait).await {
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
        PeerRequest::Meta(command) => match inner.propose_meta(&command).await {
            Ok(result) => PeerResponse::Meta(result),
            Err(PeerCallError::NotExecuted(reason)) => PeerResponse::NotExecuted(reason),
            Err(PeerCallError::OutcomeUnknown(reason)) => PeerResponse::OutcomeUnknown(reason),
        },
        PeerRequest::MetaRevision => match inner.meta_revision().await {
            Ok(revision) => PeerResponse::Meta(Ok(revision)),
            Err(reason) => PeerResponse::NotExecuted(reason),
        },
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
            inner.spawn(async move { balance::drain(&this).await });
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
        PeerRequest::Routes(query) => PeerResponse::Routes(inner.hosted_routes(&query).await),
        PeerRequest::PollAborted(aborted) => {
            inner.poll_aborted(aborted);
            PeerResponse::Noted
        }
    };
    encode(level, &response)
}
