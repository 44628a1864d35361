//! What a target assignment was computed from, as far as no other record contains it.

use super::{
    encoding::{is_zero, since_v0_2, since_v0_3, since_v0_4, since_v0_9},
    ids::MemberId,
    load::RecordedLoad,
    shared::Shared,
    streams::StandbyTarget,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Inputs of a target besides members, topics and settings. A record that changes one of those
/// raises the group epoch itself.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TargetInputs {
    /// The name of the assignor. Empty if unknown: the target is from feature level 1.
    pub assignor: String,
    /// The metadata revision of the zones and weights. 0 if the assignor does not use them.
    pub metadata_revision: u64,
    /// The limit on moves kept the target from being balanced. The next one continues.
    pub moves_left: bool,
    /// The standby tasks that belong to the target of a streams group.
    #[serde(default, with = "since_v0_2", skip_serializing_if = "StandbyTarget::is_empty")]
    pub standbys: StandbyTarget,
    /// The number of partitions that no member has room for under its `max_partitions`.
    #[serde(default, with = "since_v0_3", skip_serializing_if = "is_zero")]
    pub unplaced: u64,
    /// The measured loads, if the assignor has used any.
    #[serde(default, with = "since_v0_3", skip_serializing_if = "Option::is_none")]
    pub load: Option<Shared<RecordedLoad>>,
    /// The members that may get more once failures and probations have ended.
    #[serde(default, with = "since_v0_4", skip_serializing_if = "BTreeSet::is_empty")]
    pub passed_over: BTreeSet<MemberId>,
    /// Only leaders up to 0.5 set it, if give-ups or strikes have shaped the target.
    #[serde(default, with = "since_v0_4", skip_serializing_if = "Option::is_none")]
    pub uneven_until_ms: Option<u64>,
    /// The number of keys in pools without members.
    #[serde(default, with = "since_v0_9", skip_serializing_if = "is_zero")]
    pub unserved: u64,
}

impl TargetInputs {
    /// Whether another target follows when members have recovered.
    pub fn is_provisional(&self) -> bool {
        !self.passed_over.is_empty() || self.uneven_until_ms.is_some()
    }
}
