//! Plans: what would move if a group changed.

use super::load::LoadMove;
use crate::types::{history::Moved, ids::*};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The changes to plan for. Without any, the plan is what a rebalance would do now.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PlanChanges {
    /// These members are gone.
    pub without: BTreeSet<MemberId>,
    /// All members in these racks are gone.
    pub without_racks: BTreeSet<String>,
    /// These topics have this number of partitions.
    pub partitions: BTreeMap<TopicName, i32>,
    /// The group uses this assignor.
    pub assignor: Option<String>,
}

/// What would move.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PlanView {
    pub assignor: String,
    /// The number of partitions of all subscribed topics.
    pub partitions: u64,
    /// Partitions that would change their owner, in order.
    pub moves: Vec<Moved>,
    pub members: Vec<PlannedMember>,
    /// The limit on moves delays further moves until these are done.
    pub moves_left: bool,
    /// The moves by load among `moves`, and the best moves whose gain is still below their price.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub by_load: Vec<LoadMove>,
}

/// The number of partitions of a member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PlannedMember {
    pub member: MemberId,
    pub before: u64,
    pub after: u64,
}
