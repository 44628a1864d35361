//! A target assignment as its difference from the previous one.

use crate::types::{
    ids::*, shared::PartitionSet, shared_map::SharedMap, target_inputs::TargetInputs,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// See [`Record::TargetChanged`](super::Record::TargetChanged).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TargetChanged {
    pub epoch: Epoch,
    /// The partitions that a member's target gains or loses. A new member's starts empty.
    pub toggled: BTreeMap<MemberId, PartitionSet>,
    /// Members that the target does not contain any more.
    pub dropped: Vec<MemberId>,
    pub inputs: TargetInputs,
}

impl TargetChanged {
    /// None if the difference is not much smaller than the new target itself.
    pub fn between(
        old: &SharedMap<MemberId, PartitionSet>,
        new: &BTreeMap<MemberId, PartitionSet>,
        epoch: Epoch,
        inputs: &TargetInputs,
    ) -> Option<Self> {
        let toggle = |(m, partitions): (&MemberId, &PartitionSet)| match old.get(m) {
            Some(before) if before == partitions => None,
            Some(before) => Some((m.clone(), before.symmetric_difference(partitions))),
            None => Some((m.clone(), partitions.clone())),
        };
        let toggled: BTreeMap<_, _> = new.iter().filter_map(toggle).collect();
        let dropped: Vec<_> = old.keys().filter(|m| !new.contains_key(m)).cloned().collect();
        let size =
            |all: &BTreeMap<_, PartitionSet>| all.values().map(|p| 1 + p.len()).sum::<usize>();
        (2 * (size(&toggled) + dropped.len()) <= size(new)).then(|| Self {
            epoch,
            toggled,
            dropped,
            inputs: inputs.clone(),
        })
    }
}
