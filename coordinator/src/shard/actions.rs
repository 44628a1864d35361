//! What a shard and its driver pass to each other.

use crate::{
    command::*,
    decide::offload::Job,
    records::*,
    types::{ids::*, state::*},
};
use std::sync::Arc;

/// The clocks of the calling node.
#[derive(Clone, Copy, Debug, Default)]
pub struct Now {
    /// A monotonic clock that continues while the machine sleeps. All timers use it.
    pub mono_ms: Millis,
    /// The wall clock. Only a lower bound for new tokens, and the time of history records.
    pub wall_us: u64,
}

/// What the caller of [`Shard::poll`] must do.
#[derive(Clone, Debug)]
pub enum Action {
    /// Propose this entry to the shard's Raft group. Only [`Shard::replay`] tells the outcome; the
    /// result of the proposal does not.
    Propose(LogEntry),
    /// Run this job outside the shard and pass its result to [`Shard::complete_job`].
    RunJob(Job),
    /// Send this response after a lease check in the term of [`Shard::leading_term`] that started
    /// after the request arrived (`safety.md` 3).
    Reply { ticket: Ticket, result: Result<Response, GroupError> },
}

/// Counters of one shard since the process started. They count what this node has decided, once:
/// replay of an entry counts nothing on other nodes, and nothing after a restart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShardStats {
    /// Accepted heartbeats. A long poll counts once.
    pub heartbeats: u64,
    /// Committed offsets.
    pub commits: u64,
    /// Increases of a group epoch, other than by a key change.
    pub rebalances: u64,
    /// Keys that were added, removed or changed.
    pub key_changes: u64,
    pub proposals: u64,
    /// Members that were removed because their session expired.
    pub expired: u64,
    /// Batches that were refused because they break an invariant. Each is a bug of the coordinator.
    pub refused_batches: u64,
    /// Failed runs of an assignor. The old target stayed in force.
    pub failed_assignments: u64,
    /// Batches that were no-ops because they had been decided on another state.
    pub skipped: u64,
    /// Groups that were compared with a metadata image on its arrival or at a takeover.
    pub examined_groups: u64,
}

/// A changed group. None: it was deleted.
pub type ChangedGroup = (GroupId, Option<Arc<Group>>);
