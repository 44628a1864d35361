//! The history as the assignor sees it: for each partition a row of loads in shares.

use super::history::{History, RECENT_SLOTS, SLOTS};
use crate::types::load::*;
use std::array::from_fn;

/// Slots are added up in this many lanes, which the compiler turns into vector instructions.
const LANES: usize = 8;
const WIDTH: usize = SLOTS.next_multiple_of(LANES);

/// A value for each slot, the newest first. Slots that do not exist yet have 0.
pub type Row = [f32; WIDTH];

/// Slot i has the weight 1/(i + 2).
pub const WEIGHTS: Row = {
    let (mut weights, mut i) = ([0.0; WIDTH], 0);
    while i < SLOTS {
        weights[i] = 1.0 / (i + 2) as f32;
        i += 1;
    }
    weights
};

/// The part of the mean that is added to each partition, so that idle ones do not pile up.
const LEAST: f64 = 0.02;
/// The cores up to which the CPU time of a mean member is filled, so that noise moves nothing.
const IDLE_CORES: f64 = 0.1;

pub fn dot(a: &Row, b: &Row) -> f32 {
    let mut lanes = [0.0; LANES];
    for (a, b) in a.as_chunks::<LANES>().0.iter().zip(b.as_chunks::<LANES>().0) {
        lanes = from_fn(|i| lanes[i] + a[i] * b[i]);
    }
    lanes.iter().sum()
}

pub struct Shares {
    pub unit: LoadUnit,
    /// Each slot sums to the number of members.
    pub rows: Vec<Row>,
    /// The weights of the slots that exist, and 0 for the others.
    pub weights: Row,
    /// False if the only slot is what the last target has recorded.
    pub is_measured: bool,
    /// In the unit: the weighted mean of each partition, its mean of the last minute, and its load
    /// in the last slot.
    pub loads: Vec<f32>,
    pub recent: Vec<f32>,
    pub newest: Vec<f32>,
}

impl Shares {
    /// The shares of these partitions. An operator's weight other than 1 counts as that many mean
    /// partitions. None if nothing is known.
    pub fn of(
        history: &History,
        recorded: Option<&RecordedLoad>,
        partitions: &[(LoadId, u32)],
        members: usize,
    ) -> Option<Shares> {
        let is_measured = !history.slots.is_empty();
        let unit = if is_measured { history.unit? } else { recorded?.unit };
        let slots = history.slots.len().max(1);
        let mut shares = Shares {
            unit,
            rows: vec![[0.0; WIDTH]; partitions.len()],
            weights: from_fn(|i| if i < slots { WEIGHTS[i] } else { 0.0 }),
            is_measured,
            loads: vec![0.0; partitions.len()],
            recent: vec![0.0; partitions.len()],
            newest: Vec::new(),
        };
        let Some(newest) = history.slots.first() else {
            let column: Vec<f32> =
                partitions.iter().map(|(id, _)| recorded.map_or(0.0, |r| r.get(*id))).collect();
            shares.add_slot((0, 1), &column, partitions, members);
            return Some(shares);
        };
        let mut order: Vec<usize> = (0..partitions.len()).collect();
        order.sort_unstable_by_key(|i| partitions[*i].0);
        // A partition has its oldest value in the slots before it existed, and a new one the mean.
        let mut column = vec![(newest.total / newest.ids.len() as f64) as f32; partitions.len()];
        for (age, slot) in history.slots.iter().enumerate() {
            let mut known = slot.ids.iter().zip(slot.values.iter()).peekable();
            for i in &order {
                while known.next_if(|(id, _)| **id < partitions[*i].0).is_some() {}
                if let Some((_, value)) = known.peek().filter(|(id, _)| **id == partitions[*i].0) {
                    column[*i] = **value;
                }
            }
            shares.add_slot((age, slots), &column, partitions, members);
        }
        Some(shares)
    }

    fn add_slot(
        &mut self,
        (age, slots): (usize, usize),
        column: &[f32],
        partitions: &[(LoadId, u32)],
        members: usize,
    ) {
        let all = || column.iter().zip(partitions).map(|(load, (_, w))| (f64::from(*load), *w));
        let measured = || all().filter(|(_, weight)| *weight == 1).map(|(load, _)| load);
        let mean = measured().sum::<f64>() / measured().count().max(1) as f64;
        let idle = match self.unit {
            LoadUnit::Cpu => IDLE_CORES * members as f64 / column.len() as f64 - mean,
            LoadUnit::Own | LoadUnit::Records => 0.0,
        };
        // Without any load, all partitions are equal.
        let added = if mean > 0.0 { (LEAST * mean).max(idle) } else { 1.0 };
        let padded = |(load, weight): (f64, u32)| match weight {
            1 => load + added,
            _ => f64::from(weight) * (mean + added),
        };
        let scale = members as f64 / all().map(padded).sum::<f64>();
        if age == 0 {
            self.newest = column.to_vec();
        }
        let weight = self.weights[age] / self.weights.iter().sum::<f32>();
        for (i, x) in all().enumerate() {
            self.rows[i][age] = (padded(x) * scale) as f32;
            self.loads[i] += column[i] * weight;
            if age < RECENT_SLOTS {
                self.recent[i] += column[i] / slots.min(RECENT_SLOTS) as f32;
            }
        }
    }

    /// The weighted mean of a row.
    pub fn mean(&self, row: &Row) -> f32 {
        dot(row, &self.weights) / self.weights.iter().sum::<f32>()
    }

    /// The mean of a row over the last minute.
    pub fn recent_mean(&self, row: &Row) -> f32 {
        let slots = self.weights.iter().take(RECENT_SLOTS).filter(|w| **w > 0.0).count();
        row[..slots].iter().sum::<f32>() / slots as f32
    }
}
