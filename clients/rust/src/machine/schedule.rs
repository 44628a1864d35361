//! When the next heartbeat is sent and how long it may take: intervals, long polls and retries.

use super::{HeartbeatOutcome, HeartbeatTicket, MemberStateMachine, OutgoingHeartbeat, Phase};
use crate::clock::{MS, Nanos};
use baton_api_types::HeartbeatRequest;

/// Limits of the pause between two attempts.
pub(super) const RETRY_MIN_MS: u64 = 50;
pub(super) const RETRY_MAX_MS: u64 = 1_000;
const HURRIED_RETRY_MS: u64 = 200;
/// The longest pause that the coordinator can ask a member without a lease to make.
const RETRY_AFTER_MAX_MS: u64 = 15_000;

// A long poll to a node that has failed is noticed only after the wait and the request timeout.
// Several failed nodes in a row and the election of a leader must fit into one lease. Each of these
// times is therefore limited to a fraction of the lease.

/// A long poll takes at most a fifth of the lease.
pub(super) const LONG_POLL_FRACTION: u64 = 5;
/// The request timeout is at most an eighth of the lease.
const TIMEOUT_FRACTION: u64 = 8;
/// The pause before a retry is at most an eighth of the remaining lease.
pub(super) const RETRY_FRACTION: u64 = 8;

/// At this score a long poll no longer follows the previous heartbeat immediately, but after the
/// interval. A long poll without response adds the whole score, because something between member
/// and cluster may break every long poll. A refused one adds 1, because its leader may just have
/// changed.
const FAILED_POLLS_MAX: u32 = 2;
/// After a shorter long poll the next one waits for the interval. This avoids a busy loop.
const LONG_POLL_MIN_MS: u64 = 50;

impl MemberStateMachine {
    /// Returns the next heartbeat if one is due. A confirmation replaces a long poll in flight.
    pub fn next_heartbeat(&mut self, now: Nanos) -> Option<OutgoingHeartbeat> {
        self.tick(now);
        let blocked = self
            .in_flight
            .is_some_and(|t| !(t.is_long_poll() && self.unconfirmed && t.news != self.news));
        if blocked || !self.should_heartbeat() || now < self.due {
            return None;
        }
        let joins = self.epoch == 0;
        // Up to a tenth shorter, so that members that started together do not stay synchronized.
        let wait_ms = self.long_poll_ms().saturating_sub(self.random(self.long_poll_ms() / 10 + 1));
        self.last_ticket += 1;
        let revision = if joins { self.seen } else { self.applied };
        let states = !joins && self.statements.are_accepted;
        // A member without a lease has time. Copies of its join would delay a busy coordinator.
        let at_risk = self
            .remaining_lease_ms(now)
            .is_some_and(|left| self.failures > 0 || left < self.lease_ms / 2);
        let ticket = HeartbeatTicket {
            number: self.last_ticket,
            sent_at: now,
            revision,
            wait_ms,
            news: self.news,
            hedged: wait_ms == 0 && at_risk && self.strain.may_hedge(),
            states,
            leaves: states && self.phase == Phase::Leaving && self.statements.works_until.is_some(),
            differences: states
                && self.statements.accepts_differences
                && self.phase == Phase::Joined
                && !self.doubts_assignment,
        };
        (self.in_flight, self.jumped_in_flight) = (Some(ticket), 0);
        let timeout_ms = self.usual_timeout_ms() * self.strain.factor();
        Some(OutgoingHeartbeat {
            ticket,
            member_id: self.config.member_id.clone(),
            timeout_ms,
            hedged: ticket.hedged,
            body: HeartbeatRequest {
                prepared: self.upcoming.send_reports(ticket.number),
                handing_over: states && self.upcoming.hand_over.is_some(),
                ..self.heartbeat_body(ticket, timeout_ms)
            },
        })
    }

    pub(super) fn usual_timeout_ms(&self) -> u64 {
        if self.lease_ms == 0 {
            return self.config.request_timeout_ms;
        }
        self.config.request_timeout_ms.min((self.lease_ms / TIMEOUT_FRACTION).max(100))
    }

    fn heartbeat_body(&self, ticket: HeartbeatTicket, timeout_ms: u64) -> HeartbeatRequest {
        let (c, joins) = (&self.config, self.epoch == 0);
        let is_idle =
            ticket.is_long_poll() && !self.is_revoking && self.statements.given_up.is_empty();
        HeartbeatRequest {
            member_epoch: self.epoch,
            incarnation: baton_api_types::hex128(self.incarnation),
            predecessor_dead: joins && c.predecessor_dead,
            instance_id: c.instance_id.clone().filter(|_| joins),
            rack: c.rack.clone().filter(|_| joins),
            rebalance_timeout_ms: joins.then_some(c.rebalance_timeout_ms),
            subscribed_topics: joins.then(|| c.topics.clone()),
            assignor: c.assignor.clone().filter(|_| joins),
            // No revocation up to this revision concerns an active partition (`safety.md` 8).
            owned: (!is_idle).then(|| super::by_topic(self.owned.stopping().iter())),
            assignment_revision: Some(ticket.revision),
            wait_ms: ticket.wait_ms,
            timeout_ms: Some(timeout_ms),
            ..self.statements.fields(ticket)
        }
    }

    pub(super) fn should_heartbeat(&self) -> bool {
        match self.phase {
            Phase::Joining | Phase::Joined => true,
            Phase::Losing => false,
            // A member whose lease expires while it leaves does not rejoin.
            Phase::Leaving => {
                self.epoch > 0 && (!self.owned.is_empty() || self.must_say_that_it_leaves())
            }
        }
    }

    fn remaining_lease_ms(&self, now: Nanos) -> Option<u64> {
        self.deadline.map(|d| d.saturating_sub(now) / MS)
    }

    /// Maximum wait of the next heartbeat; 0 if it must be answered immediately.
    fn long_poll_ms(&self) -> u64 {
        let immediate =
            self.epoch == 0 || self.unconfirmed || self.phase != Phase::Joined || self.failures > 0;
        if immediate { 0 } else { self.config.long_poll_ms.min(self.lease_ms / LONG_POLL_FRACTION) }
    }

    /// Updates the score of failed long polls.
    pub(super) fn record_long_poll(&mut self, ticket: HeartbeatTicket, outcome: &HeartbeatOutcome) {
        if !ticket.is_long_poll() {
            return;
        }
        self.failed_polls = match outcome {
            HeartbeatOutcome::NoAnswer => self.failed_polls.saturating_add(FAILED_POLLS_MAX),
            HeartbeatOutcome::Refused(_) => self.failed_polls.saturating_add(1),
            HeartbeatOutcome::Accepted(_) => 0,
        };
    }

    /// Whether a long poll follows this response immediately, so that the member learns of a change
    /// without delay.
    ///
    /// A long poll that returned early without a change is an exception: a server that does not
    /// support long polls would otherwise cause a busy loop.
    pub(super) fn should_long_poll(
        &self,
        ticket: HeartbeatTicket,
        epoch_changed: bool,
        now: Nanos,
    ) -> bool {
        // 90 % of the wait is enough: the server rounds to milliseconds and uses another clock.
        let waited_in_full = ticket.wait_ms >= LONG_POLL_MIN_MS
            && now >= ticket.sent_at.saturating_add(ticket.wait_ms * MS / 10 * 9);
        self.failed_polls < FAILED_POLLS_MAX
            && self.long_poll_ms() > 0
            && self.applied == self.seen
            && (self.is_settled() || self.statements.are_accepted)
            && (!ticket.is_long_poll() || epoch_changed || waited_in_full)
    }

    /// Schedules the next heartbeat one interval after `ticket` was sent. The interval is up to a
    /// tenth shorter, so that members do not send at the same time.
    pub(super) fn schedule_heartbeat(&mut self, ticket: HeartbeatTicket, now: Nanos) {
        let interval_ms = self.interval_ms - self.random(self.interval_ms / 10 + 1);
        self.due = (ticket.sent_at + interval_ms * MS).max(now);
    }

    /// Shortens the pause after a failed heartbeat.
    pub(crate) fn hurry_retry(&mut self, now: Nanos) {
        self.due = self.due.min(now + HURRIED_RETRY_MS * MS);
    }

    pub(super) fn schedule_join(&mut self, now: Nanos) {
        self.phase = Phase::Joining;
        self.applied = self.seen;
        let ms = self.rejoin_after_ms + self.random(self.rejoin_after_ms / 4 + 20);
        self.due = now + ms * MS;
    }

    /// Schedules a retry with exponential backoff and jitter, but not before the time that the
    /// coordinator asks for. The pauses become shorter towards the end of the lease, so that the
    /// member notices a recovered cluster in time.
    pub(super) fn schedule_retry(&mut self, now: Nanos, retry_after_ms: Option<u64>) {
        self.failures = self.failures.saturating_add(1);
        let lease_limit = self
            .remaining_lease_ms(now)
            .map(|left| RETRY_MAX_MS.min((left / RETRY_FRACTION).max(RETRY_MIN_MS)));
        let backoff =
            (RETRY_MIN_MS << self.failures.min(6)).min(lease_limit.unwrap_or(RETRY_MAX_MS));
        let backoff = backoff * self.strain.factor();
        let asked = retry_after_ms.unwrap_or(0).min(lease_limit.unwrap_or(RETRY_AFTER_MAX_MS));
        let ms = (backoff / 2 + self.random(backoff / 2 + 1)).max(asked);
        self.due = now + ms * MS;
    }
}
