//! Requests and responses for planned changes of a group: pauses, drains and plans.

use crate::{LoadMove, admin::Moved, null_as_default};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Body of `POST /v1/groups/{group}/pause`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PauseRequest {
    /// Length of the pause, 1 ms to 24 h.
    pub for_ms: u64,
}

/// Response of `POST /v1/groups/{group}/pause`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PauseResponse {
    /// Time until rebalancing resumes.
    pub paused_for_ms: u64,
}

/// Body of `POST /v1/groups/{group}/drain`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DrainRequest {
    /// Ids of the members to drain.
    #[serde(default, deserialize_with = "null_as_default")]
    pub members: Vec<String>,
    /// Racks whose members are drained.
    #[serde(default, deserialize_with = "null_as_default")]
    pub racks: Vec<String>,
}

/// Response of `POST /v1/groups/{group}/drain`, and of `POST` and `DELETE
/// /v1/groups/{group}/members/{member}/drain`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DrainResponse {
    /// The members that the request selected.
    pub members: Vec<String>,
}

/// Body of `POST /v1/groups/{group}/plan`: the changes to plan for. Without any, the plan is what a
/// rebalance would do now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PlanRequest {
    /// Plan as if these members had left.
    #[serde(default, deserialize_with = "null_as_default")]
    pub without: Vec<String>,
    /// Plan as if the members in these racks had left.
    #[serde(default, deserialize_with = "null_as_default")]
    pub without_racks: Vec<String>,
    /// Number of partitions by topic. The topic need not exist yet.
    #[serde(default, deserialize_with = "null_as_default")]
    pub partitions: BTreeMap<String, i32>,
    /// uniform, range, rack-aware, weighted or load.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub assignor: Option<String>,
}

/// Response of `POST /v1/groups/{group}/plan`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PlanResponse {
    /// The assignor that computed the plan.
    pub assignor: String,
    /// Number of partitions of all subscribed topics.
    pub partitions: u64,
    /// Partitions that would change owner.
    pub moves: Vec<Moved>,
    /// Current members.
    pub members: Vec<PlannedMember>,
    /// Whether consumer.assignment.moves.max delays further moves until these are done.
    pub moves_left: bool,
    /// Details of the load-based moves, at most 1,000, and of the best candidates that are not yet
    /// worthwhile.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub by_load: Vec<LoadMove>,
}

/// How many partitions a member has, and would have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PlannedMember {
    /// Member id.
    pub member_id: String,
    /// Number of its partitions now.
    pub before: u64,
    /// Number of its partitions after the change.
    pub after: u64,
}
