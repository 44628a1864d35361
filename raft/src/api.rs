//! Public types of this crate: settings, the [`StateMachine`] trait and errors.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;

use baton_security::{ClusterSecret, NodeTls, Resolver};

use crate::checkpoint::{Changes, CheckpointReader};
use crate::identity::{AcceptAnyPeer, IdentityVerifier};
use crate::peer::Refusals;
use crate::refusals::{ForgetRefusals, RefusalStore};

/// Number of a Raft group. 0 is the meta group, shards start at 1.
pub type GroupNo = u16;
/// Id of a node. It is unique in the cluster and never reused for another data directory.
pub type NodeId = u64;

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

/// Settings of the Raft layer. The times must be equal on all nodes, because leases depend on them.
#[derive(Clone, Debug)]
pub struct RaftConfig {
    pub node: NodeId,
    /// `host:port` to listen on for peers.
    pub listen: String,
    /// `host:port` at which other nodes reach this one. The node announces it to them, so that it can
    /// return with another address. Empty: it announces none.
    pub advertise: String,
    /// Shared secret of the cluster. Peers without it are refused.
    pub secret: ClusterSecret,
    /// Where the node notes the peers that fail the handshake, also while it starts.
    pub refusals: Refusals,
    /// Encrypts connections to peers, and refuses peers without a certificate of the CA.
    pub tls: Option<Arc<NodeTls>>,
    /// Verifies the cluster and data directory of peers.
    pub identity: Arc<dyn IdentityVerifier>,
    pub refusal_store: Arc<dyn RefusalStore>,
    pub resolver: Resolver,
    pub heartbeat_ms: u64,
    pub election_min_ms: u64,
    pub election_max_ms: u64,
    /// Maximum age of a quorum's acknowledgement for a valid leader lease. Must be below
    /// `election_max_ms` by a margin for clock drift (`safety.md` 10).
    pub lease_age_ms: u64,
    /// Restart guard: how long a restarted node stays silent, until its forgotten promise to the
    /// old leader has expired (`safety.md` 21). Must exceed `election_max_ms` by a margin for clock
    /// drift (`safety.md` 10). 0 only in tests.
    pub guard_ms: u64,
    /// Log entries between two snapshots.
    pub snapshot_every: u64,
    /// Bytes appended to a group between two snapshots.
    pub snapshot_bytes: u64,
    /// A group takes a snapshot when its oldest entry is more than this many log segments old.
    pub pin_segments: u64,
    /// Above this size of all log entries in memory, the largest groups take snapshots. Above twice
    /// that, new entries are delayed.
    pub cached_log_bytes: u64,
    /// Time between two checkpoints. Bounds what a restart has to replay; large states are written
    /// less often.
    pub checkpoint_ms: u64,
}

impl Default for RaftConfig {
    fn default() -> Self {
        RaftConfig {
            node: 0,
            listen: "127.0.0.1:7400".into(),
            advertise: String::new(),
            secret: "".into(),
            refusals: Refusals::default(),
            tls: None,
            identity: Arc::new(AcceptAnyPeer),
            refusal_store: Arc::new(ForgetRefusals),
            resolver: Resolver::default(),
            heartbeat_ms: 100,
            election_min_ms: 300,
            election_max_ms: 600,
            lease_age_ms: 480,
            guard_ms: 664,
            snapshot_every: 10_000,
            snapshot_bytes: 64 << 20,
            pin_segments: 2,
            cached_log_bytes: 512 << 20,
            checkpoint_ms: 2_000,
        }
    }
}

/// How much faster or slower than real time a node's clock may run (`safety.md` 10).
const DRIFT_PERCENT: u64 = 5;

impl RaftConfig {
    /// Multiplies the election timeouts, the leader lease and the restart guard. With longer ones,
    /// a test's leader stays in place on a busy machine.
    pub fn with_timers_scaled(self, factor: u64) -> RaftConfig {
        RaftConfig {
            election_min_ms: factor * self.election_min_ms,
            election_max_ms: factor * self.election_max_ms,
            lease_age_ms: factor * self.lease_age_ms,
            guard_ms: factor * self.guard_ms,
            ..self
        }
    }

    /// Verifies that the lease and the restart guard leave room for clock drift.
    pub(crate) fn check_drift_margins(&self) -> Result<(), RaftStartError> {
        let (slow, fast) = (100 - DRIFT_PERCENT, 100 + DRIFT_PERCENT);
        let promise = self.election_max_ms;
        let (lease_age_max, guard_min) = (promise * slow / fast, (promise * fast).div_ceil(slow));
        let violated = if self.lease_age_ms > lease_age_max {
            format!("lease_age_ms must be at most {lease_age_max}")
        } else if self.guard_ms != 0 && self.guard_ms < guard_min {
            format!("guard_ms must be at least {guard_min}")
        } else {
            return Ok(());
        };
        Err(RaftStartError::Config(format!(
            "{violated}: election_max_ms is {promise}, and clocks may drift by {DRIFT_PERCENT} %"
        )))
    }
}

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

/// When followers learn that an entry is committed, and so when their readers see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitNotice {
    Immediate,
    /// Up to 15 ms later, which saves messages if more entries follow.
    Deferred,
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
