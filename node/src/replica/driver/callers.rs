//! The senders of requests that wait for their responses.

use super::{ShardDriver, lease_lost};
use crate::replica::{
    latency::{ShardLatency, between},
    queue::{DecidedOutcome, Outcome},
};
use baton_coordinator::{
    command::{GroupError, Response},
    shard::Ticket,
    types::ids::{GroupId, Millis, Term},
};
use std::collections::BTreeSet;
use tokio::sync::oneshot;

/// Long polls that one step of the loop refuses. Each wakes a task, and the requests of other groups
/// wait behind these tasks.
const REFUSALS_PER_STEP: usize = 50;

/// The sender of a request that the shard has not answered yet.
pub(super) struct Caller {
    pub reply: oneshot::Sender<DecidedOutcome>,
    pub group: GroupId,
    pub arrived: Millis,
    /// How long the response may wait for news. 0 unless the request is a long poll.
    pub wait_ms: Millis,
}

impl Caller {
    fn respond(self, outcome: DecidedOutcome, latency: &ShardLatency, now: Millis) {
        let kind = if self.wait_ms > 0 { &latency.long_poll } else { &latency.request };
        kind.record(between(self.arrived, now));
        // The caller may have stopped waiting.
        let _ = self.reply.send(outcome);
    }
}

impl ShardDriver {
    /// Passes a result to the caller. `lease_check` is the term and the start of the lease check
    /// that covers it.
    pub(super) fn respond(
        &mut self,
        ticket: Ticket,
        result: Result<Response, GroupError>,
        lease_check: Option<(Term, Millis)>,
        now: Millis,
    ) {
        if let Some(caller) = self.callers.remove(&ticket) {
            let outcome = DecidedOutcome { outcome: Outcome::Done(result), lease_check };
            caller.respond(outcome, &self.shared.latency, now);
        }
    }

    /// The leadership has ended. The next steps of the loop refuse all long polls.
    pub(super) fn end_long_polls(&mut self) {
        let polls = self.callers.extract_if(.., |_, caller| caller.wait_ms > 0);
        self.ended_polls.extend(polls.map(|(_, caller)| caller));
    }

    pub(super) fn refuse_ended_polls(&mut self, now: Millis) {
        let count = self.ended_polls.len().min(REFUSALS_PER_STEP);
        for caller in self.ended_polls.drain(..count) {
            caller.respond(Outcome::Done(lease_lost()).into(), &self.shared.latency, now);
        }
    }

    /// Cancels the requests of callers that have stopped waiting.
    pub(super) fn drop_closed_callers(&mut self) {
        let closed: BTreeSet<Ticket> =
            self.callers.extract_if(.., |_, c| c.reply.is_closed()).map(|(t, _)| t).collect();
        if !closed.is_empty() {
            self.shared.shard().cancel_requests(&closed);
        }
    }
}
