//! Requests and responses for the committed offsets of a group.

use serde::{Deserialize, Serialize};

/// Body of `PUT /v1/groups/{group}/offsets`.
///
/// A member sets `member_id`, `incarnation` and `commit_seq`. An administrator sets none of them;
/// the group must be empty then, unless all offsets belong to keys that are suspended and free.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CommitRequest {
    /// A member sets member_id, incarnation and commit_seq. An administrator sets none of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member_id: Option<String>,
    /// The incarnation of the member, in 32 hexadecimal digits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incarnation: Option<String>,
    /// Increases with every commit of an incarnation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit_seq: Option<u64>,
    /// How long the client waits for the response; 5,000 if not set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    /// At most 10,000 offsets.
    pub offsets: Vec<CommitOffset>,
}

/// One offset of a commit.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CommitOffset {
    /// Topic name. Required without `key`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// Partition number, starting at 0. Required without `key`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<i32>,
    /// Name of a key, in place of topic and partition. Either all offsets of a commit have one, or
    /// none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Fencing token under which the member owns the partition; absent in an administrator's
    /// commit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<u64>,
    /// Position in the partition. By convention, the next record to process.
    pub offset: i64,
    /// Text to store with the offset, at most 4,096 bytes; empty if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<String>,
    /// Kafka's leader epoch of the last processed record; Baton only stores it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader_epoch: Option<i32>,
}

/// One result for each offset, in the order of the request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CommitResponse {
    /// One result for each offset, in the order of the request.
    pub results: Vec<CommitResult>,
}

/// The result for one offset.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CommitResult {
    /// Topic name.
    pub topic: String,
    /// Partition number, starting at 0.
    pub partition: i32,
    /// The key's name, if the partition is a key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Why the offset is rejected; null if it is committed.
    pub code: Option<String>,
}

/// Query of `GET /v1/groups/{group}/offsets`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OffsetsQuery {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// Requires `topic`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<i32>,
    /// In place of `topic` and `partition`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
}

/// Committed offsets. Partitions without one are not listed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OffsetsResponse {
    /// The last committed offset of each partition.
    pub offsets: Vec<CommittedOffset>,
}

/// One committed offset.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CommittedOffset {
    /// Topic name.
    pub topic: String,
    /// Partition number, starting at 0.
    pub partition: i32,
    /// The key's name, if the partition is a key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Position in the partition. By convention, the next record to process.
    pub offset: i64,
    /// The text that was committed with the offset.
    pub metadata: String,
    /// Kafka's leader epoch of the last processed record; Baton only stores it.
    pub leader_epoch: Option<i32>,
    /// Time of the commit, as Unix time in milliseconds.
    pub committed_at_ms: u64,
}

/// Query of `DELETE /v1/groups/{group}/offsets`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeleteOffsetsQuery {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
}

/// Number of deleted offsets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DeleteOffsetsResponse {
    /// Number of deleted offsets.
    pub count: u64,
}
