//! The measured load of a group, and the moves that it causes.
//!
//! A *share* is the load of a member of mean capacity when all members are even.

use crate::types::{history::Moved, ids::*, load::LoadUnit};
use serde::{Deserialize, Serialize};
use std::fmt;

/// A move by load, with the figures that explain it. Loads are in shares.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LoadMove {
    pub moved: Moved,
    pub size: f32,
    /// The load of the member that gives it, before and after.
    pub from: (f32, f32),
    pub to: (f32, f32),
    /// The move is made if this is above 100.
    pub gain_percent: u32,
}

impl fmt::Display for LoadMove {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Moved { partition, key, from, to } = &self.moved;
        let name = key.as_ref().map_or_else(|| partition.to_string(), KeyName::to_string);
        let (from, to) = (from.clone().unwrap_or_default(), to.clone().unwrap_or_default());
        write!(
            f,
            "{name} ({:.2} of a share) moves by load: {from} {:.2} -> {:.2}, {to} {:.2} -> {:.2}; \
             the gain is {} % of the price",
            self.size, self.from.0, self.from.1, self.to.0, self.to.1, self.gain_percent
        )
    }
}

/// The load of a group as its leader knows it. Loads are means of the last minute.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LoadView {
    /// None: nothing was measured.
    pub unit: Option<LoadUnit>,
    pub total: f64,
    pub members: Vec<MemberLoad>,
    /// The partitions with the most load, in descending order.
    pub largest: Vec<PartitionLoad>,
    /// The wall clock at the end of each slot, and the shares of its busiest member. Oldest first.
    pub peaks: Vec<(u64, f32)>,
    /// None without a load per member, or without a minute of measurements.
    pub members_needed: Option<u64>,
    pub problems: Vec<LoadProblem>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MemberLoad {
    pub member: MemberId,
    pub load: f32,
    /// Relative to what its capacity entitles it to.
    pub share: f32,
    pub partitions: u64,
    /// Since when it is overloaded, on the wall clock.
    pub overloaded_since_ms: Option<u64>,
    /// The most records per second that a Kafka consumer has managed while it fell behind.
    pub limit: Option<f32>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PartitionLoad {
    pub partition: Partition,
    pub key: Option<KeyName>,
    pub member: Option<MemberId>,
    pub load: f32,
    pub share: f32,
}

/// Why the group is not balanced by load, or cannot become even.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LoadProblem {
    pub kind: LoadProblemKind,
    pub detail: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LoadProblemKind {
    OtherAssignor,
    ClientsAssign,
    NoReports,
    OtherUnit,
    OffsetsUnreadable,
    HotPartition,
}
