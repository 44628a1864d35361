//! Kafka's classic protocol: JoinGroup, SyncGroup, Heartbeat, LeaveGroup and OffsetCommit.
//!
//! In a classic group a rebalance has two phases. In the join phase every member states its
//! strategies; it ends with a new generation and its list of members. In the sync phase one of them,
//! the assigning member, submits the assignment. The coordinator does not read metadata and
//! assignments, so any protocol type works.
//!
//! The replicated state (`ClassicGroup`) contains the generation, the phase, and for each member
//! its metadata, assignment and session timeout. So no response reveals a generation that the next
//! leader could contradict.
//!
//! The leader's [`VolatileState`] contains the waiting requests, the members that have not synced,
//! and the ids that were assigned but not used yet. A new leader starts without it: all timers
//! start at full length, and clients repeat their requests. A join phase continues. In a sync phase
//! the assigning member computes the assignment again.
//!
//! `join`, `sync`, `leave` and `rebalance` contain the rules; `shard/classic.rs` connects them to
//! the queue of the shard. While a group migrates, classic members also take part in a consumer
//! group: `in_consumer_group` has those rules.

mod generation;
pub(super) mod in_consumer_group;
mod join;
mod leave;
mod rebalance;
mod returned;
mod sync;
mod volatile_state;

pub use rebalance::requested as decide_rebalance;
pub use sync::longest_wait_ms;
pub use volatile_state::{Transition, VolatileState};

use super::removal::disconnected;
use crate::{
    command::{Ticket, classic::ClassicCommand},
    timer::Timer,
};

/// Decides a request to a classic group, or to a group that may become one.
pub fn decide_request(transition: &mut Transition, ticket: Ticket, command: &ClassicCommand) {
    match command {
        ClassicCommand::Join(j) => join::join(transition, ticket, j),
        ClassicCommand::Sync(s) => sync::sync(transition, ticket, s),
        ClassicCommand::Heartbeat(b) => sync::heartbeat(transition, ticket, b),
        ClassicCommand::Leave(leavers) => leave::leave(transition, ticket, leavers),
        ClassicCommand::Commit(c) => sync::commit(transition, ticket, c),
    }
}

/// Decides an expired timer of a classic group.
pub fn decide_timer(transition: &mut Transition, timer: &Timer) {
    match timer {
        Timer::ExpireClassicSession { member } => {
            rebalance::session_timed_out(transition, member, None)
        }
        Timer::Disconnected { member, after_ms, .. } => {
            rebalance::session_timed_out(transition, member, Some(disconnected(member, *after_ms)))
        }
        Timer::EndJoinPhase => rebalance::join_phase_timed_out(transition),
        Timer::EndSyncPhase => rebalance::sync_phase_timed_out(transition),
        _ => {} // `decide::decide_timer` has all others
    }
}
