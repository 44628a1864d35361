//! The last 15 minutes of load, for each partition.

use super::{OpenSlot, consumers::Consumers};
use crate::types::{ids::*, load::*, state::Group};
use std::{collections::BTreeMap, sync::Arc};

pub const SLOT_MS: Millis = 20_000;
pub(super) const SLOTS: usize = 45;
/// The slots whose mean is shown as the present load.
pub const RECENT_SLOTS: usize = 3;

#[derive(Clone, Debug, Default)]
pub struct History {
    pub unit: Option<LoadUnit>,
    /// How many slots have ended, also those without any measurement.
    pub closed: u64,
    /// The newest first.
    pub slots: Vec<Slot>,
    /// The unit of each member's last report, and the number of slots since.
    pub reporters: BTreeMap<MemberId, (LoadUnit, usize)>,
    pub(super) consumers: Consumers,
}

/// The loads of all partitions in one period.
#[derive(Clone, Debug)]
pub struct Slot {
    /// Sorted. Slots share it while the partitions stay the same.
    pub(super) ids: Arc<[LoadId]>,
    pub(super) values: Arc<[f32]>,
    /// The wall clock at its end.
    pub ended_ms: u64,
    /// False if all values are those of earlier slots.
    pub is_reported: bool,
    pub total: f64,
    /// In shares: the busiest member under the target of that time, and the largest partition.
    pub peak: f32,
    pub largest: f32,
}

impl Slot {
    fn get(&self, id: LoadId) -> Option<f32> {
        self.ids.binary_search(&id).ok().map(|at| self.values[at])
    }
}

impl History {
    /// The history with one more slot. It has none as long as nothing is known of any partition.
    /// The caller sets `peak` and `largest`.
    pub fn close_slot(&self, group: &Group, open: &OpenSlot, wall_ms: u64) -> History {
        let mut next = self.clone();
        next.closed += 1;
        next.note_reporters(group, open);
        let recorded = group.target_inputs.load.as_deref();
        let unit = next.unit_of_most(group).or(self.unit).or(recorded.map(|r| r.unit));
        let Some(unit) = unit else { return next };
        if next.unit.replace(unit) != Some(unit) {
            next.slots.clear();
        }
        let reported = match unit {
            LoadUnit::Records => next.consumers.read(group, open.offsets.as_ref()),
            LoadUnit::Cpu | LoadUnit::Own => reported(open, unit),
        };
        let (last, recorded) = (next.slots.first(), recorded.filter(|r| r.unit == unit));
        let known = |p: Partition| {
            let id = LoadId::of(group, &p);
            let earlier = || last.map_or(recorded.map(|r| r.get(id)), |slot| slot.get(id));
            (id, reported.get(&p).copied().or_else(earlier))
        };
        let mut loads: Vec<_> = group.partitions_in(&group.topics).map(known).collect();
        let known = || loads.iter().filter_map(|(_, load)| load.map(f64::from));
        if known().next().is_none() {
            return next;
        }
        let mean = known().sum::<f64>() / known().count() as f64;
        loads.sort_unstable_by_key(|(id, _)| *id);
        let ids = || loads.iter().map(|(id, _)| *id);
        let same = last.filter(|slot| slot.ids.iter().copied().eq(ids()));
        let slot = Slot {
            ids: same.map_or_else(|| ids().collect(), |slot| slot.ids.clone()),
            values: loads.iter().map(|(_, load)| load.unwrap_or(mean as f32)).collect(),
            ended_ms: wall_ms,
            is_reported: !reported.is_empty(),
            total: mean * loads.len() as f64,
            peak: 0.0,
            largest: 0.0,
        };
        next.slots.truncate(SLOTS - 1);
        next.slots.insert(0, slot);
        next
    }

    fn note_reporters(&mut self, group: &Group, open: &OpenSlot) {
        self.reporters.values_mut().for_each(|(_, age)| *age += 1);
        let newest = open.reports.iter().filter_map(|(m, all)| Some((m, all.first()?.1.unit)));
        self.reporters.extend(newest.map(|(m, unit)| (m.clone(), (unit, 0))));
        self.reporters.retain(|m, (_, age)| *age < RECENT_SLOTS && group.members.contains_key(m));
    }

    /// A member without partitions does not vote: its program has had nothing to count yet. A tie
    /// keeps the unit.
    fn unit_of_most(&self, group: &Group) -> Option<LoadUnit> {
        if group.has_kafka_members() {
            return Some(LoadUnit::Records);
        }
        let mut votes: BTreeMap<LoadUnit, usize> = BTreeMap::new();
        for (m, (unit, _)) in &self.reporters {
            if group.members.get(m).is_some_and(|m| !m.assigned.is_empty()) {
                *votes.entry(*unit).or_default() += 1;
            }
        }
        let most = votes.into_iter().max_by_key(|(unit, votes)| (*votes, Some(*unit) == self.unit));
        most.map(|(unit, _)| unit)
    }

    /// The most records per second that a Kafka consumer has managed while it fell behind.
    pub fn limit_of(&self, member: &MemberId) -> Option<f32> {
        self.consumers.limit_of(member)
    }

    /// Why the offsets of a Kafka group could not be read.
    pub fn offsets_problem(&self) -> Option<&str> {
        self.consumers.problem()
    }
}

/// The mean of the reports for each partition.
fn reported(open: &OpenSlot, unit: LoadUnit) -> BTreeMap<Partition, f32> {
    let mut sums: BTreeMap<&Partition, (f32, f32)> = BTreeMap::new();
    for (m, report) in open.reports.values().flatten().filter(|(_, r)| r.unit == unit) {
        let owned = report.values.iter().filter(|(p, _)| m.assigned.contains_key(p));
        let named: BTreeMap<&Partition, f32> = owned.map(|(p, rate)| (p, *rate)).collect();
        // With all partitions named, all of them share the rest: a worker may do its work outside
        // the partitions' handlers.
        let (for_named, for_others) = match m.assigned.len() - named.len() {
            0 => (report.rest / named.len().max(1) as f32, 0.0),
            others => (0.0, report.rest / others as f32),
        };
        for p in m.assigned.keys() {
            let (sum, count) = sums.entry(p).or_default();
            *sum += named.get(p).map_or(for_others, |rate| rate + for_named);
            *count += 1.0;
        }
    }
    sums.into_iter().map(|(p, (sum, count))| (p.clone(), sum / count)).collect()
}
