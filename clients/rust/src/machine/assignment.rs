//! Applying an assignment: grants, revocations and losses.

use super::{Effect, HeartbeatTicket, MemberStateMachine, OwnedPartition, StopReason, Use};
use crate::{
    clock::{MS, Nanos},
    partition::{Granted, Partition},
};
use baton_api_types::{HeartbeatResponse, Owned, TopicPartitions};
use std::collections::{BTreeMap, BTreeSet};

impl MemberStateMachine {
    /// When the lease expires. None if the member has none.
    pub fn deadline(&self) -> Option<Nanos> {
        self.deadline
    }

    /// The value of a key in the newest assignment.
    pub fn value(&self, granted: &Granted) -> Option<&str> {
        self.values.get(granted)
    }

    /// Treats the lease as expired, for example if the program saw it expire just before a renewal.
    pub fn lapse(&mut self, now: Nanos) {
        self.lose_all(StopReason::Lapsed, now, now, 0);
    }

    /// Counts a forward jump of the wall clock against the lease, and against nothing else. The
    /// process may have been frozen for that long, so a heartbeat is due.
    pub fn count_clock_jump(&mut self, jump: Nanos, now: Nanos) {
        self.jumped_in_flight = self.jumped_in_flight.saturating_add(jump);
        let caps = self.owned.values_mut().filter_map(|owned| owned.cap.as_mut());
        caps.chain(&mut self.deadline).for_each(|end| *end = end.saturating_sub(jump));
        self.effects.extend(self.deadline.map(|deadline| Effect::Lease { deadline }));
        if self.deadline.is_some() || self.in_flight.is_some() {
            self.report_news(now);
        }
    }

    /// The end of the lease that the response to this heartbeat grants.
    pub(super) fn deadline_of(&self, ticket: HeartbeatTicket, lease_ms: u64) -> Nanos {
        let end = ticket.sent_at.saturating_add(lease_ms.saturating_mul(MS));
        end.saturating_sub(self.jumped_in_flight)
    }

    /// Whether the member owns nothing but what the newest assignment contains.
    pub(super) fn is_settled(&self) -> bool {
        self.owned
            .iter()
            .all(|(p, o)| o.state == Use::Active && self.assignment.get(p) == Some(&o.token))
    }

    /// Ends the use of taken partitions at `at`, the deadline before this renewal (`safety.md`
    /// 14).
    pub(super) fn cap_taken_partitions(&mut self, r: &HeartbeatResponse, at: Nanos) {
        for p in partitions(&r.taken) {
            let Some(o) = self.owned.get_mut(&p) else { continue };
            if o.cap.is_some() || o.state == Use::Lost {
                continue;
            }
            o.cap = Some(at);
            self.effects.push_back(Effect::Cap((p, o.token), at));
        }
    }

    /// Loses the partitions that a response with a newer assignment does not list at all, even while
    /// the member leaves. The response does not renew their lease (`safety.md` 9).
    pub(super) fn lose_unlisted(&mut self, r: &HeartbeatResponse, now: Nanos) {
        let listed: BTreeSet<Partition> = grants(r)
            .map(|(p, _)| p)
            .chain(partitions(&r.pending_revocation))
            .chain(partitions(&r.taken))
            .collect();
        let unlisted: Vec<Granted> = self
            .owned
            .iter()
            .filter(|(p, o)| o.state != Use::Lost && !listed.contains(*p))
            .map(|(p, o)| (p.clone(), o.token))
            .collect();
        if !unlisted.is_empty() {
            self.lose(unlisted, StopReason::Taken, now);
        }
    }

    /// Stores a newer assignment and starts to apply it.
    pub(super) fn take_assignment(&mut self, mut r: HeartbeatResponse, now: Nanos) {
        self.seen = r.assignment_revision;
        self.values.complete(&mut r);
        self.take_upcoming(&r);
        self.assignment = grants(&r).collect();
        self.statements.given_up.retain(|p, (token, _)| self.assignment.get(p) == Some(token));
        self.apply_assignment_step(now);
    }

    /// Moves the member towards the newest assignment: revokes partitions that are not in it and
    /// grants new ones. The assignment is applied when all revocations and losses are complete, or
    /// at once if the coordinator learns of each one separately.
    pub(super) fn apply_assignment_step(&mut self, now: Nanos) {
        let assignment = std::mem::take(&mut self.assignment);
        self.revoke_where(|p, o| o.state == Use::Active && assignment.get(p) != Some(&o.token));
        let new: Vec<Granted> = assignment
            .iter()
            .filter(|(p, t)| !self.owned.contains_key(*p) && !self.statements.has_given_up(p, **t))
            .map(|(p, t)| (p.clone(), *t))
            .collect();
        for (p, token) in &new {
            let owned = OwnedPartition { token: *token, state: Use::Active, cap: None };
            self.owned.insert(p.clone(), owned);
        }
        if !new.is_empty() {
            self.effects.push_back(Effect::Grant(new));
        }
        self.assignment = assignment;
        self.start_preparations();
        let is_settled = self.is_settled();
        if self.applied != self.seen && (is_settled || self.statements.are_accepted) {
            self.applied = self.seen;
            // A revocation is confirmed at once. Otherwise the next long poll names the revision.
            if is_settled && (self.is_revoking || self.in_flight.is_some()) {
                self.report_news(now);
            } else if is_settled {
                self.due = now;
            }
        }
    }

    /// Asks the listener to stop the partitions that `condition` selects.
    pub(super) fn revoke_where(&mut self, condition: impl Fn(&Partition, &OwnedPartition) -> bool) {
        let mut granted = Vec::new();
        for (p, o) in &mut self.owned {
            if condition(p, o) {
                o.state = Use::Revoking;
                granted.push((p.clone(), o.token));
            }
        }
        if !granted.is_empty() {
            self.effects.push_back(Effect::Revoke(granted));
        }
    }

    /// Ends the use of the partitions at `at`.
    pub(super) fn lose(&mut self, granted: Vec<Granted>, reason: StopReason, at: Nanos) {
        for (p, token) in &granted {
            if let Some(o) = self.owned.get_mut(p).filter(|o| o.token == *token) {
                o.state = Use::Lost;
            }
        }
        self.effects.push_back(Effect::Lose { granted, reason, at });
    }
}

fn grants(r: &HeartbeatResponse) -> impl Iterator<Item = Granted> + '_ {
    r.assignment.iter().flatten().flat_map(|t| {
        t.partitions.iter().map(|p| (Partition::new(t.topic.clone(), p.partition), p.token))
    })
}

pub(super) fn partitions(topics: &[TopicPartitions]) -> impl Iterator<Item = Partition> + '_ {
    topics.iter().flat_map(|t| t.partitions.iter().map(|p| Partition::new(t.topic.clone(), *p)))
}

/// Groups partitions by topic, as a request lists them.
pub fn by_topic<'a>(partitions: impl Iterator<Item = &'a Partition>) -> Vec<Owned> {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for p in partitions {
        topics.entry(&p.topic).or_default().push(p.partition);
    }
    topics
        .into_iter()
        .map(|(topic, partitions)| Owned { topic: topic.into(), partitions })
        .collect()
}
