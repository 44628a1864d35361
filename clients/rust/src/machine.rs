//! The member's side of the group protocol as a pure state machine, without clock and I/O. Time and
//! random numbers are arguments.
//!
//! `driver.rs` runs it in a loop: call `tick`, carry out every effect, send the heartbeat that
//! `next_heartbeat` returns. One heartbeat is in flight at a time.
//!
//! Guarantees:
//! - A partition is used only from its grant until it is stopped or its deadline passes.
//! - The deadline is counted from the time the renewing heartbeat was *sent*.
//! - The member confirms a revocation or rejoins only after the listener has stopped the
//!   partitions.
//!
//! A step visits only the partitions that a response or a callback names, so its cost does not grow
//! with the assignment.

mod assignment;
mod effect;
mod holdings;
mod keys;
mod schedule;
mod statements;
mod strain;
#[cfg(test)]
mod tests;
mod upcoming;

pub use assignment::by_topic;
pub use effect::{Callback, Effect, StopReason};
pub use upcoming::{Preparation, PreparationId};

use crate::{
    clock::Nanos,
    partition::{Granted, Partition},
};
use baton_api_types::{HeartbeatRequest, HeartbeatResponse, Problem, code};
use holdings::{Holdings, Use};
use keys::Keys;
use statements::Statements;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use strain::Strain;
use upcoming::Upcoming;

/// Settings of a member.
#[derive(Clone, Debug)]
pub struct Config {
    pub member_id: String,
    /// Whether the member id is random. A member that was replaced then takes a new id.
    pub member_id_is_random: bool,
    pub topics: Vec<String>,
    pub rebalance_timeout_ms: u64,
    pub instance_id: Option<String>,
    pub rack: Option<String>,
    pub assignor: Option<String>,
    pub predecessor_dead: bool,
    /// Maximum duration of a long poll; 0 turns long polls off.
    pub long_poll_ms: u64,
    /// Time limit of one heartbeat, in addition to the long poll.
    pub request_timeout_ms: u64,
    /// Whether the member stops at its deadline. False only in tests that show why it must.
    pub self_fencing: bool,
}

/// A heartbeat to send now.
#[derive(Clone, Debug)]
pub struct OutgoingHeartbeat {
    pub ticket: HeartbeatTicket,
    pub member_id: String,
    pub timeout_ms: u64,
    /// Send the heartbeat to further nodes if the first does not respond soon. Set when the lease
    /// is at risk. A heartbeat may arrive more than once.
    pub hedged: bool,
    pub body: HeartbeatRequest,
}

/// Identifies the heartbeat that a response belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeartbeatTicket {
    pub number: u64,
    sent_at: Nanos,
    revision: u64,
    wait_ms: u64,
    /// The value of `MemberStateMachine::news` that it reports.
    news: u64,
    hedged: bool,
    /// Whether it has statements, and whether it says that the member leaves.
    states: bool,
    leaves: bool,
    /// Whether its response may list only the grants since `revision`.
    differences: bool,
}
impl HeartbeatTicket {
    fn is_long_poll(&self) -> bool {
        self.wait_ms > 0
    }
}

/// The result of a heartbeat.
#[derive(Clone, Debug)]
pub enum HeartbeatOutcome {
    Accepted(Box<HeartbeatResponse>),
    Refused(Problem),
    NoAnswer,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The next heartbeat joins the group.
    Joining,
    Joined,
    /// All partitions are lost. The member rejoins when the listener has stopped them.
    Losing,
    Leaving,
}

/// A member of a group.
pub struct MemberStateMachine {
    config: Config,
    entropy: Box<dyn FnMut() -> u128 + Send>,
    incarnation: u128,
    phase: Phase,
    /// Member epoch; 0 while the member is not in the group.
    epoch: i32,
    /// Revision of the newest assignment received.
    seen: u64,
    /// Revision of the newest assignment whose revocations and losses the listener has completed.
    applied: u64,
    /// The newest assignment: partition to token.
    assignment: BTreeMap<Partition, u64>,
    /// A response did not fit `assignment`, so the member asks for the whole one.
    doubts_assignment: bool,
    owned: Holdings,
    /// The partitions that the next step may have to revoke, grant or prepare.
    unsettled: BTreeSet<Partition>,
    deadline: Option<Nanos>,
    interval_ms: u64,
    /// 0 before the first response.
    lease_ms: u64,
    in_flight: Option<HeartbeatTicket>,
    /// How far the wall clock has jumped since the last heartbeat was sent.
    jumped_in_flight: Nanos,
    last_ticket: u64,
    /// When the next heartbeat is due.
    due: Nanos,
    /// Heartbeats without success in a row.
    failures: u32,
    strain: Strain,
    /// Score of failed long polls; see `FAILED_POLLS_MAX`.
    failed_polls: u32,
    /// Something of `news` is not confirmed to the coordinator yet.
    unconfirmed: bool,
    /// Counts what the coordinator has to know: applied assignments and stopped partitions.
    news: u64,
    /// The last response has listed partitions whose revocation the member has to confirm.
    is_revoking: bool,
    statements: Statements,
    upcoming: Upcoming,
    keys: Keys,
    /// Minimum delay of the next join.
    rejoin_after_ms: u64,
    effects: VecDeque<Effect>,
}

const REPLACED_RETRY_MS: u64 = 1_000;
const REFUSED_RETRY_MS: u64 = 5_000;
const DEFAULT_INTERVAL_MS: u64 = 1_000;

impl MemberStateMachine {
    /// Creates a member that joins immediately. `entropy` returns random numbers.
    pub fn new(config: Config, mut entropy: Box<dyn FnMut() -> u128 + Send>) -> MemberStateMachine {
        let incarnation = entropy();
        MemberStateMachine {
            config,
            entropy,
            incarnation,
            phase: Phase::Joining,
            epoch: 0,
            seen: 0,
            applied: 0,
            assignment: BTreeMap::new(),
            doubts_assignment: false,
            owned: Holdings::default(),
            unsettled: BTreeSet::new(),
            deadline: None,
            interval_ms: DEFAULT_INTERVAL_MS,
            lease_ms: 0,
            in_flight: None,
            jumped_in_flight: 0,
            last_ticket: 0,
            due: 0,
            failures: 0,
            strain: Strain::default(),
            failed_polls: 0,
            unconfirmed: false,
            news: 0,
            is_revoking: false,
            statements: Statements::default(),
            upcoming: Upcoming::default(),
            keys: Keys::default(),
            rejoin_after_ms: 0,
            effects: VecDeque::new(),
        }
    }
    pub fn member_id(&self) -> &str {
        &self.config.member_id
    }
    pub fn incarnation(&self) -> u128 {
        self.incarnation
    }
    /// Revision of the newest assignment received. A leave carries it: once the member owns
    /// nothing, every grant up to this revision is stopped.
    pub fn seen(&self) -> u64 {
        self.seen
    }
    /// The heartbeat in flight. The driver cancels a request with another ticket.
    pub fn in_flight(&self) -> Option<HeartbeatTicket> {
        self.in_flight
    }
    /// Whether the member is leaving and has stopped all partitions, so that the leave can be sent.
    /// A leave that overtakes the join would not end the membership.
    pub fn can_leave(&self) -> bool {
        let joins = self.epoch == 0 && self.in_flight.is_some();
        self.phase == Phase::Leaving
            && self.owned.is_empty()
            && !joins
            && !self.must_say_that_it_leaves()
    }
    pub fn next_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    /// The next time at which `tick` or `next_heartbeat` has something to do.
    pub fn next_wakeup(&self) -> Nanos {
        let heartbeat =
            if self.in_flight.is_none() && self.should_heartbeat() { self.due } else { Nanos::MAX };
        let caps = self.owned.caps().map(|(_, at)| at);
        let expiry = if self.config.self_fencing {
            self.deadline.into_iter().chain(caps).min().unwrap_or(Nanos::MAX)
        } else {
            Nanos::MAX
        };
        heartbeat.min(expiry).min(self.upcoming.hand_over.map_or(Nanos::MAX, |h| h.until))
    }

    /// Does what is due at this time.
    pub fn tick(&mut self, now: Nanos) {
        if self.config.self_fencing {
            self.expire(now);
        }
        self.continue_hand_over(now);
    }

    /// Ends the use of all partitions if the lease has expired, and of each partition at its cap.
    fn expire(&mut self, now: Nanos) {
        if let Some(deadline) = self.deadline
            && now >= deadline
        {
            self.lose_all(StopReason::Lapsed, deadline, now, 0);
        }
        let expired = Vec::from_iter(self.owned.caps().filter(|(_, at)| now >= *at));
        for (granted, at) in expired {
            self.lose(vec![granted], StopReason::Taken, at);
        }
    }

    /// Processes the result of a heartbeat. Ignores results of heartbeats that are no longer in
    /// flight.
    pub fn handle_response(
        &mut self,
        ticket: HeartbeatTicket,
        outcome: HeartbeatOutcome,
        now: Nanos,
    ) {
        self.tick(now);
        if self.in_flight != Some(ticket) {
            return;
        }
        self.in_flight = None;
        self.record_long_poll(ticket, &outcome);
        self.record_strain(ticket, &outcome, now);
        match outcome {
            HeartbeatOutcome::NoAnswer => self.schedule_retry(now, None),
            HeartbeatOutcome::Refused(problem) => self.refused(ticket, problem, now),
            HeartbeatOutcome::Accepted(r) => self.accepted(ticket, *r, now),
        }
    }

    /// Tells the member that a callback of the listener has returned.
    pub fn callback_finished(&mut self, callback: Callback, granted: &[Granted], now: Nanos) {
        self.tick(now);
        let state = match callback {
            Callback::Revoke => Use::Revoking,
            Callback::Lost => Use::Lost,
        };
        let mut stopped = Vec::new();
        for (p, token) in granted {
            if self.owned.get(p) == Some((*token, state)) {
                self.owned.remove(p);
                self.unsettled.insert(p.clone());
                stopped.push((p.clone(), *token));
            }
        }
        let has_stopped = !stopped.is_empty();
        if callback == Callback::Revoke && has_stopped {
            self.effects.push_back(Effect::Stop(stopped));
        }
        self.confirm_stopped(has_stopped, now);
        match self.phase {
            Phase::Losing if self.owned.is_empty() => self.schedule_join(now),
            Phase::Joined => self.apply_assignment_step(now),
            _ => {}
        }
    }

    /// Starts to leave the group: revokes all partitions, and renews the lease until the listener
    /// has stopped them. `can_leave` tells when the leave can be sent.
    pub fn leave(&mut self) {
        self.phase = Phase::Leaving;
        self.upcoming.hand_over = None;
        self.discard_preparations();
        self.assignment.clear();
        self.statements.given_up.clear();
        self.revoke(self.owned.select(|state| state == Use::Active));
    }

    fn accepted(&mut self, ticket: HeartbeatTicket, r: HeartbeatResponse, now: Nanos) {
        let own_deadline = self.deadline_of(ticket, r.lease_ms);
        let late = self.config.self_fencing && now >= own_deadline;
        let is_newer = r.assignment_revision > self.seen;
        if late {
            return self.schedule_retry(now, None);
        }
        if is_newer && r.assignment.is_none() && !(ticket.differences && self.adds_up(&r)) {
            self.doubts_assignment = true;
            return self.schedule_retry(now, None);
        }
        self.failures = 0;
        self.interval_ms = r.heartbeat_interval_ms.max(1);
        self.lease_ms = r.lease_ms;
        if self.phase == Phase::Joining {
            self.phase = Phase::Joined;
            // The statement was about the processes before this join.
            self.config.predecessor_dead = false;
            self.effects.push_back(Effect::Joined);
        }
        if self.phase == Phase::Leaving && self.epoch == 0 {
            // The member starts nothing of what its join has brought.
            self.seen = self.seen.max(r.assignment_revision);
        }
        let epoch_changed = r.member_epoch > self.epoch;
        self.epoch = self.epoch.max(r.member_epoch);
        if ticket.news == self.news {
            self.unconfirmed = false;
        }
        self.is_revoking = !r.pending_revocation.is_empty() || !r.taken.is_empty();
        let has_stopped = self.note_accepted_fields(ticket, &r);
        // The caps of taken partitions come before the lease, because the renewal excludes them.
        let previous = self.deadline;
        self.cap_taken_partitions(&r, previous.unwrap_or(now));
        // The new lease can be shorter. An earlier membership under the same id does not lengthen it.
        if previous != Some(own_deadline) {
            self.deadline = Some(own_deadline);
            self.effects.push_back(Effect::Lease { deadline: own_deadline });
        }
        self.schedule_heartbeat(ticket, now);
        if is_newer {
            self.lose_unlisted(&r, now);
        }
        if self.phase == Phase::Joined {
            if is_newer {
                self.take_assignment(r, now);
            } else {
                self.apply_assignment_step(now);
            }
        }
        self.confirm_stopped(has_stopped, now);
        self.note_accepted_reports(ticket, now);
        if self.unconfirmed || self.should_long_poll(ticket, epoch_changed, now) {
            self.due = now;
        }
    }

    fn refused(&mut self, ticket: HeartbeatTicket, problem: Problem, now: Nanos) {
        let retry_after = problem.retry_after_ms;
        match problem.code.as_str() {
            // The node does not know a statement. The protocol says to retry without them.
            code::INVALID_FIELD if ticket.states => {
                self.stop_statements();
                self.schedule_retry(now, None);
            }
            code::FENCED_MEMBER_EPOCH => self.rejoin(StopReason::Fenced, now),
            code::FENCED_REMOVED => self.rejoin(StopReason::Removed, now),
            code::UNKNOWN_MEMBER | code::UNKNOWN_GROUP => {
                self.rejoin(StopReason::UnknownMember, now)
            }
            code::FENCED_INCARNATION => {
                self.lose_all(StopReason::Replaced, now, now, REPLACED_RETRY_MS);
                self.reset_incarnation(false);
            }
            // The other process may end before its session does.
            code::MEMBER_ID_IN_USE if self.epoch == 0 => {
                self.schedule_retry(now, retry_after.map(|ms| ms.min(schedule::RETRY_MAX_MS)))
            }
            // This member used the id, so another process has replaced it.
            code::MEMBER_ID_IN_USE => {
                self.lose_all(StopReason::Replaced, now, now, REPLACED_RETRY_MS)
            }
            _ if problem.retriable => self.schedule_retry(now, retry_after),
            _ => {
                self.effects.push_back(Effect::Refused(problem));
                // The coordinator may have rejected the revision that the member claims to have
                // seen. A new incarnation claims none.
                let has_seen_assignment = self.seen > 0;
                self.lose_all(StopReason::Refused, now, now, REFUSED_RETRY_MS);
                if has_seen_assignment {
                    self.reset_incarnation(false);
                }
            }
        }
    }

    /// A member joins again as soon as it has stopped. A join that is itself refused backs off,
    /// because it can be refused for a whole session.
    fn rejoin(&mut self, reason: StopReason, now: Nanos) {
        if self.epoch == 0 {
            self.schedule_retry(now, None);
        } else {
            self.lose_all(reason, now, now, 0);
        }
    }

    /// Ends the use of all partitions at `at` and leaves the group locally. The member rejoins with
    /// epoch 0 when the listener has stopped the partitions.
    fn lose_all(&mut self, reason: StopReason, at: Nanos, now: Nanos, rejoin_after_ms: u64) {
        self.in_flight = None;
        self.epoch = 0;
        self.deadline = None;
        self.unconfirmed = false;
        self.assignment.clear();
        self.statements.given_up.clear();
        self.discard_preparations();
        self.rejoin_after_ms = rejoin_after_ms;
        let granted = self.owned.select(|state| state != Use::Lost);
        if !granted.is_empty() {
            self.lose(granted, reason, at);
        }
        if self.phase != Phase::Leaving {
            self.phase = Phase::Losing;
        }
        if self.phase == Phase::Losing && self.owned.is_empty() {
            self.schedule_join(now);
        }
    }

    /// Starts a new incarnation. For the coordinator it is a new process without an assignment.
    pub(crate) fn reset_incarnation(&mut self, keeps_id: bool) {
        self.incarnation = (self.entropy)();
        if self.config.member_id_is_random && !keeps_id {
            self.config.member_id =
                crate::member_id::renew(&self.config.member_id, (self.entropy)());
        }
        // The process that replaced this one is alive.
        self.config.predecessor_dead = false;
        self.seen = 0;
        self.applied = 0;
        self.effects.push_back(Effect::IncarnationChanged {
            member_id: self.config.member_id.clone(),
            incarnation: self.incarnation,
        });
    }

    /// A random number below `limit`; 0 if `limit` is 0.
    fn random(&mut self, limit: u64) -> u64 {
        ((self.entropy)() % u128::from(limit.max(1))) as u64
    }
}
