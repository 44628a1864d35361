//! The senders of requests that wait for their responses.

use super::{ShardDriver, decided::OVERDUE_MS, lease_lost};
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

/// The time between two batches of refused long polls. Their members all connect to the next leader.
const REFUSAL_INTERVAL_MS: Millis = 50;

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

    /// The leadership has ended. Each long poll is refused in its turn, at the latest when it ends.
    pub(super) fn end_long_polls(&mut self) {
        for (_, caller) in self.callers.extract_if(.., |_, caller| caller.wait_ms > 0) {
            let end = caller.arrived.saturating_add(caller.wait_ms);
            self.ended_polls.push(&caller.group.clone(), end.saturating_sub(OVERDUE_MS), caller);
        }
    }

    pub(super) fn refuse_ended_polls(&mut self, now: Millis) {
        if self.ended_polls.is_empty() || now < self.next_refusals {
            return;
        }
        self.next_refusals = now + REFUSAL_INTERVAL_MS;
        for caller in self.ended_polls.take_batch(now) {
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
