//! Partitions that a member prepares while another one owns them.

use serde::{Deserialize, Serialize};

/// The partitions of one topic that a member is asked to prepare.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct UpcomingTopic {
    /// Topic name.
    pub topic: String,
    /// 32 hexadecimal digits. Prepared state is valid only for a grant with the same id.
    pub topic_id: String,
    /// The partitions to prepare.
    pub partitions: Vec<UpcomingPartition>,
}

/// One partition that a member is asked to prepare.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct UpcomingPartition {
    /// Partition number, starting at 0.
    pub partition: i32,
    /// The key's name, if the partition is a key. Prepared state is valid only for a grant of this
    /// name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Identifies this preparation; below 2^53. If the id changes, the member starts over.
    pub id: u64,
    /// The member gets the partition only if its owner disappears. Absent for a planned move.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub standby: bool,
    /// The `address` of the member that works on the partition, to copy state from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// The key's value. Prepared state is valid only for a grant with this value. Absent if the key
    /// has none, or if the assignment of the request's `assignment_revision` already had this id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
}

/// A finished preparation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Prepared {
    /// Topic name.
    pub topic: String,
    /// Partition number, starting at 0.
    pub partition: i32,
    /// The `id` in `upcoming`.
    pub id: u64,
    /// Why the preparation failed; absent if the member is prepared. The move is then postponed or
    /// happens cold, and the text is recorded in the group's history.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// A partition that a member of a described group prepares or has prepared.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PreparationView {
    /// Topic name.
    pub topic: String,
    /// Partition number, starting at 0.
    pub partition: i32,
    /// The key's name, if the partition is a key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// True if the member is its standby, false if it moves to the member.
    pub standby: bool,
    /// The progress of the preparation.
    pub state: PreparationState,
    /// Time until the preparation of a move times out; absent for others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remaining_ms: Option<u64>,
}

/// The progress of a preparation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(inline))]
#[serde(rename_all = "snake_case")]
pub enum PreparationState {
    /// The member is loading the partition, or has not started yet.
    Preparing,
    /// The member can start working immediately.
    Prepared,
    /// The member has reported an error, or has exceeded `consumer.prepare.timeout.ms`.
    Failed,
}
