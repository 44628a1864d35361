//! The coordinator of a walk.

use super::{Kind, Rng, upcoming::Asked};
use baton_api_types::*;
use baton_client::Partition;
use std::collections::BTreeMap;

const TOPICS: [&str; 2] = ["a", "b"];

/// What the coordinator knows of the member. Not a model of the real one: it only has to lead the
/// member into every state, valid or not.
#[derive(Default)]
pub struct Server {
    /// It accepts what members state about their partitions.
    pub statements: bool,
    pub differences: bool,
    epoch: i32,
    revision: u64,
    next: u64,
    assigned: BTreeMap<i32, u64>,
    pending: BTreeMap<i32, u64>,
    taken: Vec<i32>,
    pub asked: Option<Asked>,
}

pub fn part(n: i32) -> Partition {
    Partition::new(TOPICS[(n % 2) as usize], n / 2)
}
pub fn number(topic: &str, partition: i32) -> i32 {
    2 * partition + i32::from(topic == TOPICS[1])
}

fn topics(parts: impl Iterator<Item = i32>) -> Vec<TopicPartitions> {
    let mut by: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    parts.map(part).for_each(|p| by.entry(p.topic).or_default().push(p.partition));
    by.into_iter()
        .map(|(topic, partitions)| TopicPartitions { topic, partitions, keys: Default::default() })
        .collect()
}

impl Server {
    pub fn new(kind: Kind) -> Self {
        let asked = (kind >= Kind::Upcoming).then(|| Asked::new(kind >= Kind::Values));
        let (statements, differences) = (kind >= Kind::Statements, kind >= Kind::Differences);
        Self { statements, differences, asked, next: 10, ..Self::default() }
    }

    fn token(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    /// Changes the assignment without a request.
    pub fn change(&mut self, r: &mut Rng) {
        if let Some(asked) = self.asked.as_mut().filter(|_| r.chance(50)) {
            asked.change(r, self.next);
            return self.revision = self.token();
        }
        let p = r.below(6) as i32;
        match r.below(8) {
            0..=2 if !self.pending.contains_key(&p) => {
                let token = self.token();
                self.assigned.insert(p, token);
            }
            3 | 4 if self.assigned.remove(&p).is_some() => {
                let at = self.token();
                self.pending.insert(p, at);
            }
            5 if self.pending.remove(&p).is_some() => {
                let token = self.token();
                self.assigned.insert(p, token);
            }
            3..=5 => {}
            6 if r.chance(30) => self.taken.extend(self.assigned.remove(&p).map(|_| p)),
            7 if r.chance(20) => drop(self.assigned.remove(&p)),
            _ => return,
        }
        self.revision = self.token();
        self.epoch += r.below(2) as i32;
    }

    /// Takes what the heartbeat states about partitions.
    fn note_statements(&mut self, h: &HeartbeatRequest, owned: &[Partition]) {
        let leaving = self.assigned.keys().filter(|_| h.leaving_ms.is_some()).copied();
        let given_up = h.give_up.iter().map(|g| number(&g.topic, g.partition));
        let given_up = given_up.filter(|p| self.assigned.contains_key(p));
        let (leaving, given_up): (Vec<i32>, Vec<i32>) = (leaving.collect(), given_up.collect());
        if leaving.is_empty() && given_up.is_empty() {
            return;
        }
        self.revision = self.token();
        for p in leaving.into_iter().chain(given_up.iter().copied()) {
            self.assigned.remove(&p);
            if given_up.contains(&p) && owned.contains(&part(p)) {
                self.taken.push(p);
            } else {
                self.pending.insert(p, self.revision);
            }
        }
    }

    pub fn answer(&mut self, h: &HeartbeatRequest, r: &mut Rng) -> HeartbeatResponse {
        if h.member_epoch == 0 {
            self.epoch = self.epoch.max(0) + 1;
            self.pending.clear();
            self.taken.clear();
            let next = &mut self.next;
            self.assigned.values_mut().for_each(|token| {
                *next += 1;
                *token = *next;
            });
            self.revision = self.token();
        }
        let owned: Vec<Partition> = h
            .owned
            .iter()
            .flatten()
            .flat_map(|o| o.partitions.iter().map(|p| Partition::new(o.topic.clone(), *p)))
            .collect();
        let seen = h.assignment_revision.unwrap_or(0);
        if h.owned.is_some() {
            self.pending.retain(|p, at| owned.contains(&part(*p)) || seen < *at);
            self.taken.retain(|p| owned.contains(&part(*p)));
        }
        self.note_statements(h, &owned);
        let mut by: BTreeMap<String, Vec<AssignedPartition>> = BTreeMap::new();
        for (p, token) in &self.assigned {
            let Partition { topic, partition } = part(*p);
            by.entry(topic).or_default().push(AssignedPartition {
                partition,
                token: *token,
                key: None,
                value: None,
            });
        }
        let topic =
            |(topic, partitions)| AssignedTopic { topic, topic_id: String::new(), partitions };
        let full = seen != self.revision || h.member_epoch == 0 || r.chance(10);
        let heartbeat_interval_ms = [100, 1_000][r.below(2) as usize];
        let lease_ms = [1_000, 2_550, 12_750][r.below(3) as usize];
        let assignment = (full && !r.chance(2)).then(|| by.into_iter().map(topic).collect());
        // Sometimes an older node answers.
        let accepts = if self.statements && !r.chance(4) {
            vec![RequestField::ObeysTaken, RequestField::LeavingMs, RequestField::GiveUp]
        } else {
            Vec::new()
        };
        HeartbeatResponse {
            member_id: "m".into(),
            member_epoch: self.epoch,
            group_epoch: self.epoch,
            member_state: MemberState::Stable,
            heartbeat_interval_ms,
            session_timeout_ms: 3_000,
            lease_ms,
            assignment_revision: self.revision,
            assignment,
            granted: None,
            assignment_count: None,
            pending_revocation: topics(self.pending.keys().copied()),
            taken: topics(self.taken.iter().copied()),
            waited_at_most_ms: h.wait_ms,
            notices: vec![],
            accepts,
            upcoming: vec![],
        }
    }

    /// Turns the assignment of a response into a difference, which is sometimes wrong or unwanted.
    pub fn shorten(&self, h: &HeartbeatRequest, response: &mut HeartbeatResponse, r: &mut Rng) {
        if !self.differences || r.chance(5) {
            return;
        }
        response.accepts.push(RequestField::Differences);
        let Some(mut topics) = response.assignment.take_if(|_| h.differences || r.chance(3)) else {
            return;
        };
        for topic in &mut topics {
            topic.partitions.retain(|x| Some(x.token) > h.assignment_revision && !r.chance(3));
        }
        topics.retain(|topic| !topic.partitions.is_empty());
        response.granted = Some(topics);
        response.assignment_count = (!r.chance(2)).then_some(self.assigned.len() as u64);
    }
}
