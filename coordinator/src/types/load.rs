//! Measured load, as members report it and as a target records it.

use super::{
    ids::*,
    state::{Group, GroupKind},
};
use serde::{Deserialize, Serialize};

/// The name of the assignor that balances by measured load.
pub const LOAD_ASSIGNOR: &str = "load";
/// The most partitions that a report names, and whose loads a target records.
pub const NAMED_LOADS_MAX: usize = 1_000;
/// The highest rate in a report.
const RATE_MAX: f32 = 1e12;

/// What a load counts, per second.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LoadUnit {
    /// Seconds of CPU time, so cores.
    Cpu,
    /// Whatever the program counts.
    Own,
    /// Records that arrive in a Kafka partition.
    Records,
}

/// The rates of a member since its last report.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LoadReport {
    pub unit: LoadUnit,
    pub values: Vec<(Partition, f32)>,
    /// What is divided evenly among the member's other partitions.
    pub rest: f32,
}

impl LoadReport {
    pub fn is_valid(&self) -> bool {
        let mut rates = self.values.iter().map(|(_, rate)| rate).chain([&self.rest]);
        self.values.len() <= NAMED_LOADS_MAX && rates.all(|rate| (0.0..=RATE_MAX).contains(rate))
    }
}

/// Identifies the load of a partition: a key by its name, so that the next key with its number
/// inherits nothing. It is a hash, and a collision only makes a target less even.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LoadId(pub u64);

impl LoadId {
    /// FNV-1a. Targets store it, so it must not change.
    pub fn of(group: &Group, partition: &Partition) -> LoadId {
        let mut hash = 0xcbf2_9ce4_8422_2325_u64;
        let mut add = |bytes: &[u8]| {
            bytes.iter().for_each(|b| hash = (hash ^ u64::from(*b)).wrapping_mul(0x0100_0000_01b3))
        };
        match group.key_of(partition) {
            Some(name) => add(name.as_str().as_bytes()),
            None => {
                add(&group.topics.get(&partition.topic).map_or(0, |t| t.id).to_le_bytes());
                add(&partition.partition.to_le_bytes());
            }
        }
        LoadId(hash)
    }
}

/// The loads that a target was computed from. A new leader has nothing else.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RecordedLoad {
    pub unit: LoadUnit,
    /// Sorted by id.
    pub largest: Vec<(LoadId, f32)>,
    /// The mean of the other partitions.
    pub others: f32,
}

impl RecordedLoad {
    pub fn new(unit: LoadUnit, mut loads: Vec<(LoadId, f32)>) -> Self {
        let mut rest = loads.as_slice();
        if loads.len() > NAMED_LOADS_MAX {
            loads.select_nth_unstable_by(NAMED_LOADS_MAX, |a, b| b.1.total_cmp(&a.1));
            rest = &loads[NAMED_LOADS_MAX..];
        }
        let sum: f64 = rest.iter().map(|(_, load)| f64::from(*load)).sum();
        let others = (sum / rest.len().max(1) as f64) as f32;
        loads.truncate(NAMED_LOADS_MAX);
        loads.sort_unstable_by_key(|(id, _)| *id);
        loads.shrink_to_fit();
        Self { unit, largest: loads, others }
    }

    pub fn get(&self, id: LoadId) -> f32 {
        let found = self.largest.binary_search_by_key(&id, |(id, _)| *id);
        found.map_or(self.others, |at| self.largest[at].1)
    }
}

impl Group {
    /// Whether the last target is one of the assignor `load`.
    pub fn balances_by_load(&self) -> bool {
        self.target_inputs.assignor == LOAD_ASSIGNOR && self.kind() == GroupKind::Consumer
    }
}
