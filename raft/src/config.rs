//! The settings of the Raft layer.

use std::sync::Arc;

use baton_security::{ClusterSecret, NodeTls, Resolver};

use crate::api::RaftStartError;
use crate::identity::{AcceptAnyPeer, IdentityVerifier};
use crate::ids::NodeId;
use crate::refusals::{ForgetRefusals, RefusalStore};
use crate::refused_connections::Refusals;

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
