//! Measured load: the reports of members, and the load of a group.
//!
//! A *share* is the load of a member of mean capacity when all members are even.

use crate::null_as_default;
use serde::{Deserialize, Serialize};

/// What a load counts, per second.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(inline))]
#[serde(rename_all = "snake_case")]
pub enum LoadUnit {
    /// Seconds of CPU time, so cores.
    Cpu,
    /// Whatever the program counts.
    Own,
    /// Records that arrive in Kafka partitions.
    Records,
}

/// The rates of a member since its last report. An invalid value drops the report with a notice, and
/// never fails the heartbeat.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct LoadReport {
    /// `cpu` or `own`. The group uses the unit of most members.
    pub unit: LoadUnit,
    /// The partitions with the most load, at most 1,000 in all.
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
    /// Name of the topic.
    pub topic: String,
    /// Numbers of the partitions. Those that the member does not own are ignored.
    pub partitions: Vec<i32>,
    /// The load of each of them, 0 to 1e12.
    pub values: Vec<Option<f64>>,
}

/// Query of `GET /v1/groups/{group}/load`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LoadQuery {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub per_member: Option<f64>,
}

/// Response of `GET /v1/groups/{group}/load`. Loads are means of the last minute.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GroupLoad {
    /// Null if nothing was measured.
    pub unit: Option<LoadUnit>,
    /// The load of all partitions together.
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
    /// Why the group is not balanced by load, or cannot become even.
    pub problems: Vec<LoadProblem>,
}

/// The load of a member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MemberLoad {
    /// Id of the member.
    pub member_id: String,
    /// The sum over its partitions.
    pub load: f64,
    /// The load relative to the member's capacity; 1 if all members are even.
    pub share: f64,
    /// Number of its partitions.
    pub partitions: u64,
    /// Unix time in milliseconds since which its share is above 1.25; null if it is not.
    pub overloaded_since_ms: Option<u64>,
    /// The records per second that a Kafka consumer managed while it fell behind; null if it did
    /// not. It gets at most 80 % of that.
    pub limit: Option<f64>,
}

/// The load of a partition.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PartitionLoad {
    /// Name of the topic.
    pub topic: String,
    /// Number of the partition, from 0.
    pub partition: i32,
    /// The name, if the partition is a key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The member that has it or is about to get it.
    pub member_id: Option<String>,
    /// The measured load.
    pub load: f64,
    /// What it counts as, in shares of a mean member. A weight replaces the measurement.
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

/// Why a group is not balanced by load, or cannot become even.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LoadProblem {
    /// The kind of the problem, for programs.
    pub code: LoadProblemCode,
    /// What is wrong and what to do, as a sentence.
    pub detail: String,
}

/// The kind of a [`LoadProblem`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(inline))]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum LoadProblemCode {
    /// The group uses another assignor than `load`.
    OtherAssignor,
    /// The clients of a classic group assign its partitions.
    ClassicGroup,
    /// Members send no reports.
    NoReports,
    /// Members report in another unit than most.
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
    /// The load of the member that gives it, before the move.
    pub from_before: f64,
    /// The same after the move.
    pub from_after: f64,
    /// The load of the member that gets it, before the move.
    pub to_before: f64,
    /// The same after the move.
    pub to_after: f64,
    /// The gain in percent of the price. Below 100 the move does not pay yet, and is not made.
    pub gain_percent: u32,
}
