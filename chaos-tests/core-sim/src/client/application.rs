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
    /// Those of them whose topic was deleted. The client reads them by name until their revocation.
    deleted: Assignment,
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

    pub fn note_deleted_topics(&mut self, topics: &ClientTopics) {
        if self.protocol != ClientProtocol::Consumer {
            return;
        }
        for p in &self.application.starting {
            let current = topics.get(&p.topic).map(|(id, _)| id);
            if let Some(id) = self.owned.get(p).filter(|id| Some(*id) != current) {
                self.application.deleted.insert(p.clone(), *id);
            }
        }
    }

    /// Whether the partition's topic was deleted before the client had reported it.
    pub fn started_deleted(&self, p: &Partition) -> bool {
        self.application.deleted.get(p).is_some_and(|id| self.owned.get(p) == Some(id))
    }

    /// Whether the client has received the partition, and has not finished releasing it.
    pub fn has_received(&self, p: &Partition) -> bool {
        let next = self.application.next.iter().map(|(next, _)| next);
        let mut all = next.chain([&self.target, &self.owned, &self.application.finished]);
        all.any(|assignment| assignment.contains_key(p))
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
