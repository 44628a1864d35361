//! Requests between nodes outside Raft, and their encoding.

use crate::messages::{
    queries::{LagAnswer, LagQuery, RoutesQuery, ShardAnswer, ShardQuery},
    status::NodeStatus,
};
use baton_coordinator::{
    command::{AbortedPoll, GroupError, Request, Response},
    routes::Routes,
    types::{
        change_tickets::{ChangeTicket, TicketOrder},
        encoding::{self, FeatureLevel},
        ids::Term,
        topics::{MetaCommand, MetaError},
    },
};
use baton_raft::NodeId;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::collections::BTreeMap;

/// A change of the nodes of the cluster. With both fields a node replaces another.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeChange {
    /// The id and peer address of a new node.
    pub add: Option<(NodeId, String)>,
    pub remove: Option<NodeId>,
}

/// How far a change is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeChangeStatus {
    pub done: bool,
    /// What the change waits for, or its result.
    pub detail: String,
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
    /// A message for the receiver's Kafka gateway.
    Gateway(Vec<u8>),
    /// The receiver accepts leaderships again.
    CancelDrain,
    Lag(LagQuery),
    Routes(RoutesQuery),
    PollAborted(AbortedPoll),
    /// Asks for a ticket for `MetaWithTicket`.
    MetaTicket(TicketOrder),
    MetaWithTicket(MetaCommand, ChangeTicket),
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
    /// The caller has asked for routes only if they are small.
    TooLarge,
    Ticket(ChangeTicket),
    /// A client's request got no turn at the leader.
    Overloaded {
        retry_after_ms: u64,
    },
}

/// Encodes a message. At feature level 1, no level precedes it.
pub fn encode<T: Serialize>(level: FeatureLevel, message: &T) -> Vec<u8> {
    if level == FeatureLevel::OLDEST {
        level.encode_body(message)
    } else {
        encoding::encode(level, message)
    }
}

/// Decodes a message of any supported feature level.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<(FeatureLevel, T)> {
    if has_level(bytes) {
        encoding::decode(bytes).ok()
    } else {
        Some((FeatureLevel::OLDEST, encoding::decode_level_1(bytes).ok()?))
    }
}

/// A message starts with its level, big-endian, so the second byte is not 0. At level 1 it starts
/// with the number of its variant, little-endian and below 256, so that byte is 0.
pub fn has_level(bytes: &[u8]) -> bool {
    bytes.get(1).is_some_and(|second| *second != 0)
}

/// Encodes a message that contains the status of this node. It uses feature level 1, which every
/// version can read. The newest level that this node supports, the shards that it hosts, the details
/// and the length of the details follow.
pub fn encode_status<T: Serialize>(message: &T, status: &NodeStatus) -> Vec<u8> {
    let mut bytes = encode(FeatureLevel::OLDEST, message);
    bytes.extend_from_slice(&FeatureLevel::NEWEST.0.to_be_bytes());
    bytes.extend(FeatureLevel::NEWEST.encode_body(&status.hosted_shards));
    let details = FeatureLevel::NEWEST.encode_body(&status.details);
    bytes.extend_from_slice(&details);
    bytes.extend_from_slice(&(details.len() as u32).to_be_bytes());
    bytes
}

/// Adds to a status what follows its message in `bytes`.
pub fn read_rest<T: Serialize>(status: &mut NodeStatus, message: &T, bytes: &[u8]) {
    let length = encode(FeatureLevel::OLDEST, message).len();
    if let Some((level, rest)) = bytes.get(length..).and_then(|rest| rest.split_first_chunk::<2>())
    {
        status.newest_level = FeatureLevel(u16::from_be_bytes(*level));
        status.hosted_shards = FeatureLevel::NEWEST.decode_body(rest).unwrap_or_default();
        if let Some((rest, length)) = rest.split_last_chunk::<4>()
            && let Some(start) = rest.len().checked_sub(u32::from_be_bytes(*length) as usize)
        {
            status.details = FeatureLevel::NEWEST.decode_body(&rest[start..]).unwrap_or_default();
        }
    }
}
