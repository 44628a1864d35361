//! What the member states about its partitions, to coordinators that accept it: that the process
//! stops, which partitions it cannot work on, and each partition whose use has ended.

use super::{Effect, HeartbeatTicket, MemberStateMachine, Phase, Use, assignment::withdrawn};
use crate::{
    clock::{MS, Nanos},
    partition::{Granted, Partition},
};
use baton_api_types::{GiveUp, HeartbeatRequest, HeartbeatResponse, RequestField};
use std::collections::BTreeMap;

/// After so many failures in a row the member leaves without having said it.
const FAILURES_BEFORE_LEAVE: u32 = 3;
/// A longer reason is cut off.
pub(super) const REASON_CHARS: usize = 200;

#[derive(Default)]
pub(super) struct Statements {
    /// Whether the last response accepts the fields.
    pub are_accepted: bool,
    pub accepts_differences: bool,
    /// When the process ends at the latest. Set when the member leaves.
    pub works_until: Option<Nanos>,
    /// The coordinator knows that the member leaves.
    says_that_it_leaves: bool,
    /// The grants that the member has given up, with the reasons. It never starts them again.
    pub given_up: BTreeMap<Partition, (u64, String)>,
}

impl Statements {
    pub fn has_given_up(&self, p: &Partition, token: u64) -> bool {
        self.given_up.get(p).is_some_and(|(given_up, _)| *given_up == token)
    }
    /// The optional fields of a heartbeat, which are sent only if the node lists them in `accepts`.
    pub fn fields(&self, ticket: HeartbeatTicket) -> HeartbeatRequest {
        let give_up = |(p, (_, reason)): (&Partition, &(u64, String))| GiveUp {
            topic: p.topic.clone(),
            partition: p.partition,
            reason: reason.clone(),
        };
        let works_until = self.works_until.filter(|_| ticket.leaves);
        HeartbeatRequest {
            obeys_taken: ticket.states,
            differences: ticket.differences,
            leaving_ms: works_until.map(|until| until.saturating_sub(ticket.sent_at) / MS),
            give_up: self.given_up.iter().filter(|_| ticket.states).map(give_up).collect(),
            ..HeartbeatRequest::default()
        }
    }
}

impl MemberStateMachine {
    /// Like [`leave`](Self::leave). Also tells the coordinator how long the process can still work.
    /// The member then gets nothing more, and each partition is free when its use has ended.
    pub fn leave_within(&mut self, ms: u64, now: Nanos) {
        self.leave();
        self.statements.works_until = Some(now.saturating_add(ms.saturating_mul(MS)));
        if self.statements.are_accepted {
            self.report_news(now);
        }
    }

    /// Gives a partition up, so that another member gets it. `ended`: its work has ended. Otherwise
    /// it is revoked like others, and free when the listener has stopped it.
    ///
    /// Returns false if the coordinator does not support it, or if the member does not use the
    /// partition. Then nothing changes.
    pub fn give_up(&mut self, granted: &Granted, reason: &str, ended: bool, now: Nanos) -> bool {
        let (p, token) = granted;
        let is_used = self.owned.get(p) == Some((*token, Use::Active));
        if !self.statements.are_accepted || self.phase != Phase::Joined || !is_used {
            return false;
        }
        let reason = reason.chars().take(REASON_CHARS).collect();
        self.statements.given_up.insert(p.clone(), (*token, reason));
        if ended {
            self.owned.remove(p);
            self.effects.push_back(Effect::Stop(vec![granted.clone()]));
        } else {
            self.revoke(vec![granted.clone()]);
        }
        self.report_news(now);
        true
    }

    /// Whether the grant is in the newest assignment, or is still being stopped.
    pub(crate) fn has_grant(&self, (p, token): &Granted) -> bool {
        self.assignment.get(p) == Some(token)
            || self.owned.get(p).is_some_and(|(owned, _)| owned == *token)
    }

    /// The coordinator does not accept statements any more. What was given up is granted again.
    pub(super) fn stop_statements(&mut self) {
        self.statements.are_accepted = false;
        self.unsettled.extend(std::mem::take(&mut self.statements.given_up).into_keys());
    }

    /// Whether the last heartbeat has failed.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.failures > 0
    }

    /// Makes a heartbeat due now, unless the member is backing off.
    pub(crate) fn hurry_heartbeat(&mut self, now: Nanos) {
        if self.phase == Phase::Joined && self.failures == 0 {
            self.report_news(now);
        }
    }

    /// How many partitions the next heartbeat gives up.
    pub fn given_up_count(&self) -> usize {
        self.statements.given_up.len()
    }

    /// The coordinator has to know something. The next heartbeat is due now, and replaces a long
    /// poll in flight.
    pub(super) fn report_news(&mut self, now: Nanos) {
        self.news += 1;
        self.unconfirmed = true;
        self.due = now;
    }

    /// Confirms each partition when its own use has ended, if the coordinator accepts statements.
    pub(super) fn confirm_stopped(&mut self, has_stopped: bool, now: Nanos) {
        let is_member = matches!(self.phase, Phase::Joined | Phase::Leaving) && self.epoch > 0;
        if has_stopped && self.statements.are_accepted && is_member {
            self.report_news(now);
        }
    }

    /// Whether the member has to wait until the coordinator knows that it leaves. Before that it
    /// could be given a partition that it never learns of.
    pub(super) fn must_say_that_it_leaves(&self) -> bool {
        let s = &self.statements;
        s.are_accepted
            && s.works_until.is_some()
            && !s.says_that_it_leaves
            && self.epoch > 0
            && self.failures < FAILURES_BEFORE_LEAVE
    }

    /// Takes from a response which fields the coordinator accepts. Returns whether it waits for a
    /// partition that the member does not use any more.
    pub(super) fn note_accepted_fields(
        &mut self,
        ticket: HeartbeatTicket,
        r: &HeartbeatResponse,
    ) -> bool {
        const FIELDS: [RequestField; 3] =
            [RequestField::ObeysTaken, RequestField::LeavingMs, RequestField::GiveUp];
        if !FIELDS.iter().all(|field| r.accepts.contains(field)) {
            self.stop_statements();
            return false;
        }
        self.statements.are_accepted = true;
        self.statements.accepts_differences = r.accepts.contains(&RequestField::Differences);
        if self.phase == Phase::Leaving {
            // The member starts nothing any more, so it has applied every assignment.
            self.seen = self.seen.max(r.assignment_revision);
            self.applied = self.seen;
            self.statements.says_that_it_leaves |= ticket.leaves;
        }
        withdrawn(r).any(|p| !self.owned.contains(&p))
    }
}
