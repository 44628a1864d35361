//! How librdkafka, the Java client and Kafka Streams apply an assignment.
//!
//! They apply one at a time, and skip those that a newer one replaces before they begin. Heartbeats
//! continue meanwhile, and report the last assignment that the client has finished.

use super::*;

type Assignment = BTreeMap<Partition, u128>;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    /// Before the first assignment, librdkafka sends all fields in every heartbeat.
    #[default]
    Initial,
    Idle,
    Revoking,
    /// The assign callback runs until this time.
    Assigning(Ms),
    /// The next assignment waits until a heartbeat has reported this one.
    Acknowledging,
}

#[derive(Clone, Debug, Default)]
pub struct Application {
    stage: Stage,
    /// The next assignment, and when the client has looked up its topics.
    next: Option<(Assignment, Ms)>,
    pub(super) finished: Assignment,
    /// Partitions that no answered heartbeat has reported.
    starting: BTreeSet<Partition>,
}

impl Application {
    pub(super) fn is_initial(&self) -> bool {
        self.stage == Stage::Initial
    }

    pub(super) fn note_response(&mut self) {
        if self.stage == Stage::Idle {
            self.starting.clear();
        }
    }

    /// Whether the heartbeat that is being built acknowledges an assignment.
    pub(super) fn take_acknowledgement(&mut self) -> bool {
        let acknowledges = self.stage == Stage::Acknowledging;
        if acknowledges {
            self.stage = Stage::Idle;
        }
        acknowledges
    }
}

impl KafkaClient {
    pub(super) fn receive_assignment(&mut self, assignment: Assignment, now: Ms, r: &mut Rng) {
        match &mut self.application.next {
            Some((next, _)) => *next = assignment,
            None if assignment == self.target => {}
            None => self.application.next = Some((assignment, now + self.draw_delay(r))),
        }
    }

    /// A consumer cannot start a partition whose topic has been deleted.
    pub fn drop_deleted_topics(&mut self, topics: &ClientTopics) {
        if self.protocol != ClientProtocol::Consumer {
            return;
        }
        for p in &self.application.starting {
            if self.owned.get(p) != topics.get(&p.topic).map(|(id, _)| id) {
                self.owned.remove(p);
            }
        }
    }

    /// Takes the next step towards the newest assignment.
    pub(super) fn apply_assignment(&mut self, now: Ms, r: &mut Rng) {
        match self.application.stage {
            Stage::Initial | Stage::Idle => {
                if let Some((next, _)) = self.application.next.take_if(|(_, at)| now >= *at) {
                    self.set_assignment(next, now, r);
                    self.application.stage = Stage::Revoking;
                }
            }
            Stage::Revoking if now >= self.stop_at => {
                let new = self.target.iter().filter(|(p, id)| self.owned.get(p) != Some(id));
                self.application.starting.extend(new.map(|(p, _)| p.clone()));
                self.owned = self.target.clone();
                self.application.stage = Stage::Assigning(now + self.draw_delay(r));
            }
            Stage::Assigning(until) if now >= until => {
                self.application.finished = self.target.clone();
                self.application.stage = Stage::Acknowledging;
            }
            Stage::Acknowledging if !self.is_after_loss => self.next_send = now,
            Stage::Revoking | Stage::Assigning(_) | Stage::Acknowledging => {}
        }
    }
}
