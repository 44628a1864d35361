//! Tells an overloaded cluster from a failed node, so that retries do not add to an overload.
//!
//! After one silent node, the next attempt should be quick. If several in a row are silent, or say
//! that they are overloaded, haste does harm: each timeout closes a connection, and the next one
//! needs a handshake.

use super::{HeartbeatOutcome, HeartbeatTicket, MemberStateMachine};
use crate::clock::{MS, Nanos};

/// Heartbeats are hedged until they have failed for this long, which is longer than an election.
const HEDGED_MAX_MS: u64 = 1_000;
/// How often the timeouts and pauses of a member without a lease double.
const DOUBLINGS_MAX: u32 = 2;

#[derive(Default)]
pub(super) struct Strain {
    /// Joins in a row that have timed out, or that an overloaded node has refused.
    joins: u32,
    /// The time spent on hedged heartbeats since the last accepted one.
    hedged_ms: u64,
}

impl Strain {
    pub fn may_hedge(&self) -> bool {
        self.hedged_ms < HEDGED_MAX_MS
    }

    /// The factor for timeouts and pauses. It is 1 while the member has a lease.
    pub fn factor(&self) -> u64 {
        1 << self.joins.saturating_sub(1).min(DOUBLINGS_MAX)
    }
}

impl MemberStateMachine {
    pub(super) fn record_strain(
        &mut self,
        ticket: HeartbeatTicket,
        outcome: &HeartbeatOutcome,
        now: Nanos,
    ) {
        let took_ms = now.saturating_sub(ticket.sent_at) / MS;
        if ticket.hedged {
            self.strain.hedged_ms += took_ms;
        }
        match outcome {
            HeartbeatOutcome::Accepted(_) => self.strain = Strain::default(),
            _ if self.deadline.is_some() => {}
            HeartbeatOutcome::Refused(problem) if !problem.is_overload() => self.strain.joins = 0,
            // A closed port says nothing about load.
            HeartbeatOutcome::NoAnswer if took_ms < self.usual_timeout_ms() / 2 => {}
            _ => self.strain.joins = self.strain.joins.saturating_add(1),
        }
    }
}
