//! Applying an assignment: grants, revocations and losses.

use super::{Effect, HeartbeatTicket, MemberStateMachine, StopReason, Use};
use crate::{
    clock::{MS, Nanos},
    keys::Key,
    partition::{Granted, Partition},
};
use baton_api_types::{AssignedTopic, HeartbeatResponse, Owned, TopicPartitions};
use std::collections::{BTreeMap, BTreeSet};

impl MemberStateMachine {
    /// When the lease expires. None if the member has none.
    pub fn deadline(&self) -> Option<Nanos> {
        self.deadline
    }

    /// The value of a key in the newest assignment.
    pub fn value(&self, granted: &Granted) -> Option<&str> {
        self.keys.get(granted)?.value.as_deref()
    }

    /// The name and the value of a key in the newest assignment. None for a partition of a topic.
    pub(crate) fn key(&self, granted: &Granted) -> Option<Key> {
        let key = self.keys.get(granted)?;
        Some(Key { name: key.name.clone()?, value: key.value.clone() })
    }

    /// How many partitions the listener has yet to stop.
    pub(crate) fn stopping_count(&self) -> usize {
        self.owned.stopping().len()
    }

    /// Treats the lease as expired, for example if the program saw it expire just before a renewal.
    pub fn lapse(&mut self, now: Nanos) {
        self.lose_all(StopReason::Lapsed, now, now, 0);
    }

    /// Counts a forward jump of the wall clock against the lease, and against nothing else. The
    /// process may have been frozen for that long, so a heartbeat is due.
    pub fn count_clock_jump(&mut self, jump: Nanos, now: Nanos) {
        self.jumped_in_flight = self.jumped_in_flight.saturating_add(jump);
        let ends = self.owned.caps_mut().chain(&mut self.deadline);
        ends.for_each(|end| *end = end.saturating_sub(jump));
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

    /// After a step: whether the member owns nothing but what the newest assignment contains.
    pub(super) fn is_settled(&self) -> bool {
        self.owned.stopping().is_empty()
    }

    /// Ends the use of taken partitions at `at`, the deadline before this renewal (`safety.md`
    /// 14).
    pub(super) fn cap_taken_partitions(&mut self, r: &HeartbeatResponse, at: Nanos) {
        for p in partitions(&r.taken) {
            self.effects.extend(self.owned.cap(p, at).map(|granted| Effect::Cap(granted, at)));
        }
    }

    /// Whether a difference leads to an assignment of the size that the coordinator states.
    pub(super) fn adds_up(&self, r: &HeartbeatResponse) -> bool {
        let named = named_partitions(r);
        let replaced = named.iter().filter(|p| self.assignment.contains_key(*p)).count();
        let count = self.assignment.len() - replaced + grants(r).count();
        r.granted.is_some() && r.assignment_count == Some(count as u64)
    }

    /// Loses the partitions that are neither in a newer assignment nor revoked, even while the
    /// member leaves. The response does not renew their lease (`safety.md` 9).
    pub(super) fn lose_unlisted(&mut self, r: &HeartbeatResponse, now: Nanos) {
        let named = named_partitions(r);
        let doubtful: Vec<&Partition> = match r.assignment {
            Some(_) => self.owned.partitions().collect(),
            // A difference does not repeat the partitions that stay.
            None => {
                self.owned.stopping().iter().filter(|p| !self.assignment.contains_key(*p)).collect()
            }
        };
        let in_use = |p: &Partition| match self.owned.get(p)? {
            (_, Use::Lost) => None,
            (token, _) => Some((p.clone(), token)),
        };
        let unlisted =
            Vec::from_iter(doubtful.into_iter().filter(|p| !named.contains(*p)).filter_map(in_use));
        if !unlisted.is_empty() {
            self.lose(unlisted, StopReason::Taken, now);
        }
    }

    /// Stores a newer assignment and starts to apply it.
    pub(super) fn take_assignment(&mut self, mut r: HeartbeatResponse, now: Nanos) {
        self.seen = r.assignment_revision;
        self.keys.complete(&mut r);
        self.take_upcoming(&r);
        if r.assignment.is_some() {
            self.doubts_assignment = false;
            self.unsettled.extend(std::mem::take(&mut self.assignment).into_keys());
        }
        for p in named_partitions(&r) {
            self.assignment.remove(&p);
            self.unsettled.insert(p);
        }
        self.assignment.extend(grants(&r));
        self.statements.given_up.retain(|p, (token, _)| self.assignment.get(p) == Some(token));
        self.apply_assignment_step(now);
    }

    /// Moves the member towards the newest assignment: revokes partitions that are not in it and
    /// grants new ones. The assignment is applied when all revocations and losses are complete, or
    /// at once if the coordinator learns of each one separately.
    pub(super) fn apply_assignment_step(&mut self, now: Nanos) {
        let unsettled = std::mem::take(&mut self.unsettled);
        let (mut unwanted, mut new) = (Vec::new(), Vec::new());
        for p in &unsettled {
            match (self.owned.get(p), self.assignment.get(p).copied()) {
                (Some((token, Use::Active)), wanted) if wanted != Some(token) => {
                    unwanted.push((p.clone(), token));
                }
                (None, Some(token)) if !self.statements.has_given_up(p, token) => {
                    new.push((p.clone(), token));
                }
                _ => {}
            }
        }
        self.revoke(unwanted);
        new.iter().for_each(|granted| self.owned.set(granted, Use::Active));
        self.emit(Effect::Grant, new);
        self.start_preparations(&unsettled);
        let is_settled = self.is_settled();
        if self.applied != self.seen && (is_settled || self.statements.are_accepted) {
            self.applied = self.seen;
            // A revocation is confirmed at once. Otherwise the next long poll names the revision.
            if is_settled && (self.is_revoking || self.in_flight.is_some()) {
                self.report_news(now);
            } else {
                self.due = now;
            }
        }
    }

    /// Asks the listener to stop these active partitions.
    pub(super) fn revoke(&mut self, granted: Vec<Granted>) {
        granted.iter().for_each(|granted| self.owned.set(granted, Use::Revoking));
        self.emit(Effect::Revoke, granted);
    }

    /// Ends the use of these owned partitions at `at`.
    pub(super) fn lose(&mut self, granted: Vec<Granted>, reason: StopReason, at: Nanos) {
        granted.iter().for_each(|granted| self.owned.set(granted, Use::Lost));
        self.effects.push_back(Effect::Lose { granted, reason, at });
    }

    pub(super) fn emit<T>(&mut self, effect: fn(Vec<T>) -> Effect, items: Vec<T>) {
        if !items.is_empty() {
            self.effects.push_back(effect(items));
        }
    }
}

/// The whole assignment of a response, or its new grants.
pub(super) fn granted_topics(r: &HeartbeatResponse) -> &[AssignedTopic] {
    r.assignment.as_deref().or(r.granted.as_deref()).unwrap_or_default()
}

fn grants(r: &HeartbeatResponse) -> impl Iterator<Item = Granted> + '_ {
    granted_topics(r).iter().flat_map(|t| {
        t.partitions.iter().map(|p| (Partition::new(t.topic.clone(), p.partition), p.token))
    })
}

/// The partitions that a response revokes or takes.
pub(super) fn withdrawn(r: &HeartbeatResponse) -> impl Iterator<Item = Partition> + '_ {
    partitions(&r.pending_revocation).chain(partitions(&r.taken))
}

fn named_partitions(r: &HeartbeatResponse) -> BTreeSet<Partition> {
    grants(r).map(|(p, _)| p).chain(withdrawn(r)).collect()
}

fn partitions(topics: &[TopicPartitions]) -> impl Iterator<Item = Partition> + '_ {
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
