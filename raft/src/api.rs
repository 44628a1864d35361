//! Public types of this crate: the [`StateMachine`] trait, errors and the status of a group.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;

use crate::checkpoint::{Changes, CheckpointReader};
use crate::ids::{GroupNo, NodeId};

/// Deterministic state of one group, changed only by committed log entries.
///
/// Every node makes the same calls in the same order. After a restart, `load` restores the newest
/// local checkpoint, and `apply` replays the entries after it.
pub trait StateMachine: Send + 'static {
    /// Applies one committed payload and returns the reply to its proposer. Indexes start at 1.
    fn apply(&mut self, index: u64, term: u64, payload: &[u8]) -> Vec<u8>;
    /// Returns the changes since the last call. This must be cheap, because it blocks the apply
    /// path; the changes are encoded later on another thread.
    fn freeze(&mut self) -> FrozenChanges;
    /// The oldest changes from `freeze` that were not reported yet are persisted now.
    fn on_changes_persisted(&mut self) {}
    /// Replaces the whole state by the stored one. Earlier changes from `freeze` are dropped.
    fn load(&mut self, stored: &CheckpointReader) -> Result<(), String>;
    /// Called once before all other methods, for machines that read stored pairs besides their
    /// state.
    fn attach_checkpoint(&mut self, _stored: CheckpointReader) {}
    /// Called after every entry, also after entries without a payload.
    fn on_applied(&mut self, _index: u64, _term: u64) {}
}

/// Changes of a state machine, encoded when they are written.
pub type FrozenChanges = Box<dyn FnOnce() -> Changes + Send>;

/// Handles an opaque call of a peer and returns the reply.
pub type ForwardHandler =
    Arc<dyn Fn(NodeId, Vec<u8>) -> Pin<Box<dyn Future<Output = Vec<u8>> + Send>> + Send + Sync>;

/// Why a node or a group did not start.
#[derive(Debug, thiserror::Error)]
pub enum RaftStartError {
    #[error("settings: {0}")]
    Config(String),
    #[error("listen on {0}: {1}")]
    Listen(String, io::Error),
    #[error("storage: {0}")]
    Io(#[from] io::Error),
    #[error(
        "snapshot of group {group}: {reason}; restore the file from a backup, or remove this node \
         and add it again under a new node id with an empty directory"
    )]
    Snapshot { group: GroupNo, reason: String },
    #[error(
        "group {group}: the checkpoint cannot be loaded: {reason}; start a version that supports \
         it, or rename the directory `state`: snapshots and the log restore it"
    )]
    Checkpoint { group: GroupNo, reason: String },
    #[error(
        "group {group}: {reason}. The log has lost acknowledged entries (a file is missing, or an \
         old copy was restored), so this node must not vote: remove it from the cluster and add it \
         again under a new node id with an empty directory"
    )]
    LogBehindState { group: GroupNo, reason: String },
    #[error("group {group}: {reason}")]
    Group { group: GroupNo, reason: String },
}

/// Why a call to a peer has no reply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// The peer cannot have received the call. It is safe to repeat.
    #[error("not sent: {0}")]
    NotSent(String),
    /// The peer may have executed the call.
    #[error("outcome unknown: {0}")]
    OutcomeUnknown(String),
}

/// Why a proposal has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("proposal failed: {reason}")]
pub struct ProposeError {
    pub leader: Option<NodeId>,
    pub reason: String,
    /// The entry may be in a log and may still be committed.
    pub outcome_unknown: bool,
}

/// This node has no valid lease for the group.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no lease, leader is {leader:?}")]
pub struct NoLease {
    pub leader: Option<NodeId>,
}

/// State of a group as this node knows it. May lag slightly behind the Raft core.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupStatus {
    pub term: u64,
    pub leader: Option<NodeId>,
    pub is_leader: bool,
    pub committed: u64,
    pub last_applied: u64,
    pub last_log: u64,
    pub voters: Vec<NodeId>,
    /// Why this node no longer takes part in the group, for example a failed disk. Only a restart
    /// helps.
    pub failed: Option<String>,
}
