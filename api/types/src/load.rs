//! Measured load: the reports of members, and the load of a group.
//!
//! A *share* is the load of a member of mean capacity when all members are even.

use crate::null_as_default;
use serde::{Deserialize, Serialize};

/// The unit of load, per second.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(inline))]
#[serde(rename_all = "snake_case")]
pub enum LoadUnit {
    /// CPU seconds per second, that is, cores.
    Cpu,
    /// Whatever the program counts.
    Own,
    /// Records that arrive in Kafka partitions.
    Records,
}

/// A member's load since its last report. A report with an invalid value is dropped with a notice;
/// it never fails the heartbeat.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct LoadReport {
    /// `cpu` or `own`. The group uses the unit of most members.
    pub unit: LoadUnit,
    /// The partitions with the most load, at most 1,000 in total.
    #[serde(default, deserialize_with = "null_as_default")]
    pub topics: Vec<TopicLoad>,
    /// The load that is divided evenly among the member's other partitions, 0 to 1e12.
    #[serde(default, deserialize_with = "null_as_default")]
    pub rest: f64,
}

/// The loads of partitions of one topic.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TopicLoad {
    /// Topic name.
    pub topic: String,
    /// Partition numbers. Those that the member does not own are ignored.
    pub partitions: Vec<i32>,
    /// The load of each of them, 0 to 1e12.
    pub values: Vec<Option<f64>>,
}

/// Query of `GET /v1/groups/{group}/load`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LoadQuery {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub per_member: Option<f64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
}

/// Response of `GET /v1/groups/{group}/load`. Loads are averages over the last minute.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GroupLoad {
    /// Null if nothing was measured.
    pub unit: Option<LoadUnit>,
    /// The total load of all partitions.
    pub total: f64,
    /// How many members the group needs if each carries `per_member`; at least 1. A partition counts
    /// as at most one member. Absent without `per_member`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub members_needed: Option<u64>,
    /// The members that get partitions, with planned moves counted as done.
    pub members: Vec<MemberLoad>,
    /// The 500 partitions with the most load, in descending order.
    pub largest: Vec<PartitionLoad>,
    /// The busiest member for each 20 s of the last 15 minutes, oldest first.
    pub peaks: Vec<LoadPeak>,
    /// Why the group is not balanced by load, or cannot be balanced evenly.
    pub problems: Vec<LoadProblem>,
}

/// The load of a member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MemberLoad {
    /// Member id.
    pub member_id: String,
    /// The sum over its partitions.
    pub load: f64,
    /// The load relative to the member's capacity; 1 if all members are even.
    pub share: f64,
    /// Number of its partitions.
    pub partitions: u64,
    /// Unix time in milliseconds since which its share is above 1.25; null if it is not.
    pub overloaded_since_ms: Option<u64>,
    /// The records per second that a Kafka consumer sustained while falling behind; null if it has
    /// not fallen behind. It is assigned at most 80 % of that.
    pub limit: Option<f64>,
}

/// The load of a partition.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PartitionLoad {
    /// Topic name.
    pub topic: String,
    /// Partition number, starting at 0.
    pub partition: i32,
    /// The key's name, if the partition is a key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The member that has it or is about to get it.
    pub member_id: Option<String>,
    /// The measured load.
    pub load: f64,
    /// Its load as a fraction of an average member's share. A weight overrides the measurement.
    pub share: f64,
}

/// The busiest member in a period of 20 s.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LoadPeak {
    /// End of the period, as Unix time in milliseconds.
    pub at_ms: u64,
    /// The member's share.
    pub share: f64,
}

/// Why a group is not balanced by load, or cannot be balanced evenly.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LoadProblem {
    /// Machine-readable problem code.
    pub code: LoadProblemCode,
    /// What is wrong and what to do, in human-readable form.
    pub detail: String,
}

/// The kind of a [`LoadProblem`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(inline))]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum LoadProblemCode {
    /// The group uses an assignor other than `load`.
    OtherAssignor,
    /// The clients of a classic group assign its partitions.
    ClassicGroup,
    /// Members send no load reports, or a member appears stuck because it now reports almost no
    /// load.
    NoReports,
    /// Members report in a different unit from the majority.
    OtherUnit,
    /// The offsets of a Kafka group cannot be read, for example without an ACL.
    OffsetsUnreadable,
    /// One partition has more load than a member should carry.
    HotPartition,
    /// A kind that this version does not know.
    #[serde(other)]
    #[cfg_attr(feature = "schema", schemars(skip))]
    Other,
}

/// A move by load in a plan. Loads are in shares.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LoadMove {
    /// The partition and both members.
    pub moved: crate::Moved,
    /// The load of the partition.
    pub size: f64,
    /// The source member's load before the move.
    pub from_before: f64,
    /// That member's load after the move.
    pub from_after: f64,
    /// The destination member's load before the move.
    pub to_before: f64,
    /// That member's load after the move.
    pub to_after: f64,
    /// The gain as a percentage of the move's price. Below 100, the move is not yet worthwhile and
    /// is not made.
    pub gain_percent: u32,
}
