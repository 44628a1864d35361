//! The history of a group.

use serde::{Deserialize, Serialize};

/// Query of `GET /v1/groups/{group}/history`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HistoryQuery {
    /// First revision to return: the `next` of the previous response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<u64>,
    /// Last revision to return.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<u64>,
    /// Only changes that concern this member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
    /// Only changes that move this partition, in the form `topic:number`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<String>,
    /// Only changes that add, remove, suspend, resume, move or give up this key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
}

/// A group's changes and their causes, oldest first.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HistoryResponse {
    /// The changes, oldest first.
    pub records: Vec<HistoryRecord>,
    /// Value of `since` to continue after this response.
    pub next: u64,
    /// True if older records or their lists may be missing. A group keeps up to 1,000 records
    /// within the history budget, and a response lists about 100,000 moves.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub truncated: bool,
    /// Set if the records up to this revision come without their lists, marked as `incomplete`.
    /// Pass it as `until` to read them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shortened_until: Option<u64>,
    /// Periods in which the group had no quorum and could not change: the last 20 since the
    /// responding node started.
    #[serde(default)]
    pub outages: Vec<Outage>,
}

/// A period without a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Outage {
    /// Start of the outage, as Unix time in milliseconds.
    pub from_ms: u64,
    /// End of the outage; null while it continues.
    pub until_ms: Option<u64>,
}

/// A change of a group.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HistoryRecord {
    /// Revision of the group after the change.
    pub revision: u64,
    /// Time of the change, as Unix time in milliseconds.
    pub at_ms: u64,
    /// Kind of the change, for example `joined`, `left`, `expired`, `moved` or `stable`.
    pub kind: String,
    /// Human-readable reason for the change.
    pub cause: String,
    /// The member affected by the change.
    pub member_id: Option<String>,
    /// Partitions whose owner changed, in order. Beyond 1,000, records of the kind `moved` follow.
    pub moved: Vec<Moved>,
    /// True if partitions may have moved that no returned record lists. The filters `key` and
    /// `partition` keep such records.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub incomplete: bool,
    /// Duration of a completed rebalance. 0 in a record of the kind `keys` if it needed none.
    pub took_ms: Option<u64>,
    /// Set if the member's session expired or it was taken over: the time from its last heartbeat,
    /// or from when its connection closed, until `at_ms`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silent_ms: Option<u64>,
    /// Keys that were added, removed, reweighted, suspended, resumed or given up, at most 1,000.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<String>,
    /// Moves that were decided by load (`load`), that the member begins to prepare (`preparing`) or
    /// has not prepared (`cold`, `postponed`, `standby_failed`), at most 1,000.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub planned: Vec<Moved>,
}

impl HistoryRecord {
    /// The member that this change removes from the group.
    pub fn removed_member(&self) -> Option<&str> {
        let kinds = ["left", "expired", "removed", "fenced", "takeover"];
        self.member_id.as_deref().filter(|_| kinds.contains(&self.kind.as_str()))
    }
}

/// A partition whose owner changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Moved {
    /// Topic name.
    pub topic: String,
    /// Partition number, starting at 0.
    pub partition: i32,
    /// The key's name, if the partition is a key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Previous owner; null if the partition had none.
    pub from: Option<String>,
    /// New owner; null if the partition has none.
    pub to: Option<String>,
}
