//! Members of the consumer protocol in a migration. An empty report proves that one has stopped only
//! if it has reported its partitions before (`safety.md` 46).

use super::{Migrates, MigratingMember, Phase, Route, Situation};
use crate::{
    codec::messages::{
        ConsumerGroupHeartbeatRequest as Heartbeat, ConsumerGroupHeartbeatResponse as Response,
        ConsumerGroupHeartbeatResponseAssignment as Assignment,
        ConsumerGroupHeartbeatResponseTopicPartitions as TopicPartitions,
    },
    error_codes::COORDINATOR_NOT_AVAILABLE,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

/// The interval of a member that waits for the end of a takeover.
const WAITING_INTERVAL_MS: i32 = 200;

/// Topic ids and partition numbers.
pub type Partitions = BTreeSet<(u128, i32)>;

#[derive(Debug, Default)]
pub struct Reports {
    /// The member's assignment at the upstream.
    assigned: Option<Partitions>,
    reported: Option<Partitions>,
    /// Partitions that it was sent and has not reported, and when the last one was added.
    unseen: Partitions,
    unseen_since: Option<Instant>,
    /// An error has made it send all fields.
    was_provoked: bool,
    /// No earlier leader can have sent an empty assignment that it is still applying.
    is_history_known: bool,
}

impl Reports {
    pub(super) fn are_complete(&self, now: Instant, patience: Duration) -> bool {
        let is_overdue = self.unseen_since.is_some_and(|since| now - since >= patience);
        self.assigned.is_some() && self.reported.is_some() && (self.unseen.is_empty() || is_overdue)
    }

    fn note_report(&mut self, report: Partitions, is_after_loss: bool) {
        // A client skips an assignment that a newer one has replaced.
        let received = self.assigned.as_ref().filter(|_| !is_after_loss);
        self.unseen.retain(|p| !report.contains(p) && received.is_none_or(|a| a.contains(p)));
        self.reported = Some(report);
    }

    fn await_assigned(&mut self, now: Instant) {
        let is_new = |p: &&(u128, i32)| self.reported.as_ref().is_none_or(|r| !r.contains(p));
        for p in self.assigned.iter().flatten().filter(is_new) {
            if self.unseen.insert(*p) {
                self.unseen_since = Some(now);
            }
        }
    }
}

impl MigratingMember {
    /// Takes the assignment from the upstream's description if no response has shown it.
    pub fn learn_assignment(&mut self, described: &Partitions, now: Instant) {
        if let Some(r) = self.reports.as_mut().filter(|r| r.assigned.is_none()) {
            r.assigned = Some(described.clone());
            r.await_assigned(now);
        }
    }

    /// A response of the upstream is lost, and may have changed the assignment.
    pub fn forget_assignment(&mut self) {
        self.reports.iter_mut().for_each(|r| r.assigned = None);
    }

    fn follow_report(&mut self, h: &Heartbeat, s: Situation) {
        let r = self.reports.get_or_insert_default();
        let Some(topics) = &h.topic_partitions else {
            // franz-go repeats no report, even after an error. It would have reported a change.
            let is_steady = r.reported.is_none() && r.was_provoked && !s.is_after_loss;
            if let Some(assigned) = r.assigned.clone().filter(|_| is_steady) {
                r.note_report(assigned, false);
            }
            return;
        };
        let report = flatten(topics.iter().map(|t| (t.topic_id, &t.partitions)));
        if h.member_epoch == 0 {
            *r = Reports { is_history_known: true, ..Reports::default() };
            self.phase = Phase::Stopped;
        } else if report.is_empty() && matches!(self.phase, Phase::Releasing(_)) {
            let may_restart = s.is_after_loss && !r.is_history_known;
            self.phase = if may_restart { Phase::Reading } else { Phase::Stopped };
            r.is_history_known = true;
        }
        r.note_report(report, s.is_after_loss);
        if self.phase == Phase::Reading {
            r.await_assigned(s.now);
        }
    }
}

impl Migrates for Heartbeat {
    fn route(&self, m: &mut MigratingMember, s: Situation) -> Route<Response> {
        m.note_epoch(self.member_epoch);
        if self.member_epoch == 0 && s.is_takeover {
            m.follow_report(self, s);
            return Route::Hold;
        }
        let r = m.reports.get_or_insert_default();
        let is_silent = self.member_epoch > 0 && self.topic_partitions.is_none();
        if is_silent && r.reported.is_none() && r.assigned.is_some() && !r.was_provoked {
            r.was_provoked = true;
            return Route::Respond(Response {
                error_code: COORDINATOR_NOT_AVAILABLE,
                error_message: Some("the group is migrating to Baton: send all fields".into()),
                ..Default::default()
            });
        }
        Route::Upstream
    }

    fn follow(&self, response: &mut Response, m: &mut MigratingMember, s: Situation) {
        if self.member_epoch < 0 {
            m.phase = Phase::Stopped;
            return;
        }
        m.note_epoch(response.member_epoch);
        m.note_timeout(self.rebalance_timeout_ms);
        m.follow_report(self, s);
        let is_idle =
            |r: &Reports| r.unseen.is_empty() && r.reported.as_ref().is_some_and(|p| p.is_empty());
        if s.is_takeover && m.phase == Phase::Reading && m.is_ready(s.now) {
            let is_idle = m.reports.as_ref().is_some_and(is_idle);
            m.phase = if is_idle { Phase::Stopped } else { Phase::Releasing(s.now) };
        } else if !s.is_takeover && (m.has_stopped() || m.is_overdue(s.now)) {
            // Not earlier: the upstream would take the empty report for a release of this grant.
            m.phase = Phase::Reading;
        }
        let r = m.reports.get_or_insert_default();
        if let Some(assignment) = &response.assignment {
            let topics = assignment.topic_partitions.iter();
            r.assigned = Some(flatten(topics.map(|t| (t.topic_id, &t.partitions))));
        }
        if m.phase != Phase::Reading {
            response.assignment = Some(Assignment::default());
            if !s.times_out {
                response.heartbeat_interval_ms = WAITING_INTERVAL_MS;
            }
        } else if r.assigned != r.reported || s.is_after_loss {
            // The upstream repeats no assignment that it considers unchanged.
            r.await_assigned(s.now);
            response.assignment = r.assigned.as_ref().map(by_topic);
        }
    }
}

fn flatten<'a>(topics: impl Iterator<Item = (u128, &'a Vec<i32>)>) -> Partitions {
    topics.flat_map(|(id, partitions)| partitions.iter().map(move |p| (id, *p))).collect()
}

fn by_topic(partitions: &Partitions) -> Assignment {
    let mut topics = BTreeMap::<u128, Vec<i32>>::new();
    for (id, partition) in partitions {
        topics.entry(*id).or_default().push(*partition);
    }
    let topic = |(topic_id, partitions)| TopicPartitions { topic_id, partitions };
    Assignment { topic_partitions: topics.into_iter().map(topic).collect() }
}
