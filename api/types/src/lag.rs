//! The lag of Kafka groups, and the groups that use a topic.

use serde::{Deserialize, Serialize};

/// Response of `GET /v1/groups/{group}/lag`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GroupLagView {
    /// Group id.
    pub group: String,
    /// The lag of all its partitions. Null if Baton stores the group's offsets, which then have no
    /// lag: `GET /v1/groups/{group}/offsets` returns them.
    pub total: Option<Lag>,
    /// The members that own partitions, ordered by id.
    pub members: Vec<MemberLag>,
    /// The partitions of all topics that the group subscribes to or has commits for, ordered by topic
    /// and number.
    pub partitions: Vec<PartitionLagView>,
    /// Explains each `reason` in `partitions`.
    pub notes: Vec<LagNote>,
}

/// The lag of a group, in all its topics or in one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Lag {
    /// Records between the committed offsets and the end offsets. A lower bound if some partitions
    /// are unknown. Null if unknown: it is 0 only if no partition can be behind.
    pub lag: Option<u64>,
    /// Partitions that may have a lag which `lag` omits. A topic whose partitions are unknown counts
    /// once.
    pub unknown_partitions: u64,
    /// Time since the offsets were read; null if they have not been read yet.
    pub age_ms: Option<u64>,
    /// Why the offsets cannot be read now; null if they can.
    pub problem: Option<String>,
    /// If there is a `problem`, the lag as of `age_ms` ago, if it was known.
    pub stale_lag: Option<u64>,
}

/// The lag of one member's partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MemberLag {
    /// Member id.
    pub member_id: String,
    /// A lower bound if some partitions are unknown; null if unknown.
    pub lag: Option<u64>,
    /// Partitions that may have a lag which `lag` omits.
    pub unknown_partitions: u64,
}

/// The offsets of a Kafka group in one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PartitionLagView {
    /// Topic name.
    pub topic: String,
    /// Partition number. Null stands for a whole topic whose partitions are unknown.
    pub partition: Option<i32>,
    /// The member that reads the partition; null if none does.
    pub owner: Option<String>,
    /// Null if the group has no commit.
    pub committed_offset: Option<i64>,
    /// The high watermark; null if unknown.
    pub end_offset: Option<i64>,
    /// The difference between the two offsets; null if there is a `reason`.
    pub lag: Option<u64>,
    /// Why the lag is unknown; null if it is known.
    pub reason: Option<LagReason>,
}

/// Why a lag or an end offset is unknown. Later versions may add reasons.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum LagReason {
    /// The group has not committed an offset.
    NoCommit,
    /// The committed offset is beyond the end of the partition.
    BeyondEnd,
    /// The topic does not exist.
    UnknownTopic,
    /// The partition has no leader.
    NoLeader,
    /// Baton's account lacks an ACL on the topic.
    MissingAcl,
    /// The partition's leader does not answer.
    Unreachable,
    /// The offsets are from an earlier read.
    Stale,
    /// A reason that this version does not know.
    #[serde(other)]
    Other,
}

/// Explains why some partitions have no lag or no end offset.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LagNote {
    /// The reason that these partitions have.
    pub reason: LagReason,
    /// What happened and what to do.
    pub text: String,
}

/// Response of `GET /v1/lag`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LagList {
    /// The groups whose offsets are in Kafka, ordered by id.
    pub groups: Vec<GroupLagSummary>,
    /// Why groups are missing from the list.
    pub problems: Vec<String>,
}

/// A group and its lag, in a list.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GroupLagSummary {
    /// Group id.
    pub group: String,
    /// Number of its members.
    pub members: u64,
    /// Null if Baton stores the group's offsets.
    pub total: Option<Lag>,
}

/// Response of `GET /v1/topics/{topic}/status`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TopicStatus {
    /// Topic name.
    pub topic: String,
    /// 32 hexadecimal digits.
    pub topic_id: String,
    /// Whether the topic belongs to the upstream Kafka cluster.
    pub upstream: bool,
    /// All partitions, ordered by number.
    pub partitions: Vec<PartitionStatus>,
    /// Explains each `reason` in `partitions`.
    pub notes: Vec<LagNote>,
    /// The groups that subscribe to the topic or have commits for it, with their lag in this topic.
    pub groups: Vec<GroupLagSummary>,
    /// Why groups are missing from the list.
    pub problems: Vec<String>,
}

/// A partition of a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PartitionStatus {
    /// Partition number.
    pub partition: i32,
    /// The zones that are close to it.
    pub zones: Vec<String>,
    /// Its weight for the `weighted` assignor.
    pub weight: u32,
    /// The high watermark at the upstream; null if unknown, or if only Baton has the topic.
    pub end_offset: Option<i64>,
    /// Why the upstream has not returned the end offset; null otherwise.
    pub reason: Option<LagReason>,
}
