//! Errors of requests and of the start of a node.

use baton_coordinator::{command::GroupError, types::topics::MetaError};
use thiserror::Error;

/// Why a request to a group failed.
#[derive(Clone, Debug, PartialEq, Error)]
pub enum RequestError {
    /// The leader of the group refused the request under a valid lease. Never
    /// `GroupError::Unavailable`, which becomes [`RequestError::Unavailable`].
    #[error(transparent)]
    Group(#[from] GroupError),
    /// No leader, or the outcome is unknown. The caller may send the same request again.
    #[error("{reason}")]
    Unavailable { reason: String, leader_http: Option<String>, retry_after_ms: u64 },
    /// As `Unavailable`, but the cause is load. The caller should back off, and stay connected.
    #[error("{reason}")]
    Overloaded { reason: String, leader_http: Option<String>, retry_after_ms: u64 },
}

/// Why a change of the metadata failed.
#[derive(Clone, Debug, PartialEq, Error)]
pub enum MetaRequestError {
    /// The change is not allowed. The metadata is unchanged.
    #[error(transparent)]
    Meta(#[from] MetaError),
    /// No leader, or the outcome is unknown.
    #[error("{reason}")]
    Unavailable { reason: String, leader_http: Option<String>, retry_after_ms: u64 },
}

/// Why a node did not start. The message says what to do.
#[derive(Debug, Error)]
pub enum StartError {
    #[error("invalid configuration: {0}")]
    Config(String),
    #[error("cannot open the log: {0}")]
    Log(String),
    #[error(
        "the log is empty, but checkpoints or snapshots of it exist, so it was lost or moved: \
         restore the log, or remove the node from the cluster and add it with an empty data \
         directory under a new node id"
    )]
    LogLost,
    #[error("cannot open the checkpoints or snapshots: {0}")]
    State(String),
    #[error(
        "node {node} has an empty data directory, but node {peer} already belongs to a cluster. If \
         the directory of node {node} is lost, replace the node: run `baton node replace {node} \
         HOST:PORT` with the peer address of the new node, which gets a new node id. For an \
         additional node run `baton node add HOST:PORT`. If this is the new node already, start \
         it with --join"
    )]
    ClusterExists { node: u64, peer: u64 },
    #[error(
        "node id {node} was used before with another data directory, which may have voted: run \
         `baton node replace {node} HOST:PORT`, which starts the new node under a new node id"
    )]
    NodeIdUsed { node: u64 },
    #[error("cannot read random numbers: {0}")]
    Random(String),
    #[error(transparent)]
    Raft(#[from] baton_raft::RaftStartError),
}
