//! The steps of a member that prepares partitions, and what its coordinator asks of it.

use super::{
    Rng, Walk,
    server::{number, part},
};
use baton_api_types::*;
use baton_client::machine::{Effect, Preparation, PreparationId};
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub fn ids(ids: &[PreparationId]) -> Value {
    super::granted(ids)
}

pub fn preparations(all: &[Preparation]) -> Value {
    let one = |x: &Preparation| {
        let fields =
            json!([x.partition.topic, x.partition.partition, x.id, x.key, x.is_standby, x.from]);
        let fields = fields.as_array().into_iter().flatten().cloned();
        fields.chain(x.value.clone().map(Value::from)).collect::<Value>()
    };
    all.iter().map(one).collect()
}

/// What the coordinator asks the member to prepare, valid or not.
#[derive(Default)]
pub struct Asked {
    entries: BTreeMap<i32, UpcomingPartition>,
    /// The names of the partitions, which stand for keys here, and the id of both topics.
    names: BTreeMap<i32, String>,
    topic_id: u128,
    values: BTreeMap<i32, String>,
    has_values: bool,
}

impl Asked {
    pub fn new(has_values: bool) -> Asked {
        Asked { has_values, ..Asked::default() }
    }

    /// Changes one entry, or what a partition means.
    pub fn change(&mut self, r: &mut Rng, id: u64) {
        let p = r.below(6) as i32;
        match (r.below(20), self.entries.get_mut(&p)) {
            (0, _) => self.topic_id += u128::from(r.chance(30)),
            (1, _) => drop(self.names.insert(p, format!("key-{id}"))),
            (2 | 3, _) if self.has_values => drop(self.values.insert(p, format!("value-{id}"))),
            (2..=5, _) => drop(self.entries.remove(&p)),
            (6..=14, Some(x)) => x.standby = !x.standby,
            _ => {
                let (standby, from) = (r.chance(50), r.chance(50).then(|| "host:80".into()));
                let partition = part(p).partition;
                self.entries.insert(
                    p,
                    UpcomingPartition { partition, key: None, value: None, id, standby, from },
                );
            }
        }
    }

    /// Adds the entries and the names to a response with an assignment, and the values of what is
    /// newer than the request's revision.
    pub fn add_to(&self, request: &HeartbeatRequest, response: &mut HeartbeatResponse) {
        let Some(assignment) = &mut response.assignment else { return };
        let value = |p: i32, since: u64| {
            self.values.get(&p).filter(|_| Some(since) >= request.assignment_revision).cloned()
        };
        for t in assignment {
            t.topic_id = hex128(self.topic_id);
            for x in &mut t.partitions {
                x.key = self.names.get(&number(&t.topic, x.partition)).cloned();
                x.value = value(number(&t.topic, x.partition), x.token);
            }
        }
        let mut by: BTreeMap<String, Vec<UpcomingPartition>> = BTreeMap::new();
        for (p, x) in &self.entries {
            let key = self.names.get(p).cloned();
            by.entry(part(*p).topic).or_default().push(UpcomingPartition {
                key,
                value: value(*p, x.id),
                ..x.clone()
            });
        }
        let topic = |(topic, partitions)| UpcomingTopic {
            topic,
            topic_id: hex128(self.topic_id),
            partitions,
        };
        response.upcoming = by.into_iter().map(topic).collect();
    }
}

impl Walk {
    /// Remembers the last preparations, also those that have ended: their reports come late.
    pub fn note_preparations(&mut self, effect: &Effect) {
        if let Effect::Prepare(all) = effect {
            self.preparing.extend(all.iter().map(|x| (x.partition.clone(), x.id)));
            self.preparing.drain(..self.preparing.len().saturating_sub(4));
        }
    }

    pub fn report_prepared(&mut self) -> Option<Value> {
        let n = self.rng.below(self.preparing.len().max(1) as u64) as usize;
        let (p, id) = self.preparing.get(n)?.clone();
        let error = self.rng.chance(25).then(|| "é".repeat([3, 250][self.rng.below(2) as usize]));
        self.machine.prepared(&(p.clone(), id), error.as_deref(), self.now);
        let preparation = json!([p.topic, p.partition, id]);
        Some(json!({"do": "prepared", "now": self.now, "preparation": preparation, "error": error}))
    }

    pub fn hand_over(&mut self) -> Value {
        let (can_work_ms, finish_ms) = (self.rng.below(12_000), self.rng.below(3_000));
        self.hand_over_within(can_work_ms, finish_ms)
    }

    pub fn hand_over_within(&mut self, can_work_ms: u64, finish_ms: u64) -> Value {
        self.machine.hand_over(can_work_ms, finish_ms, self.now);
        json!({
            "do": "hand_over", "now": self.now, "can_work_ms": can_work_ms, "finish_ms": finish_ms
        })
    }
}
