//! Brings a target that a job has computed up to date with the keys that have changed meanwhile.
//!
//! Discarding the target instead would be a trap: while keys keep changing, every result is outdated
//! on arrival (`safety.md` 54).

use crate::{
    assign::{NextTarget, Targets},
    types::{ids::*, keys::*, shared::PartitionSet, state::Group},
};
use std::collections::BTreeSet;

/// Drops the removed keys from `targets`, and keeps the new ones where they were placed. Returns
/// whether the result is as good as a new computation, apart from its balance.
pub fn follow_keys(group: &Group, computed: &NextTarget, targets: &mut Targets) -> bool {
    let none = KeyTable::default();
    let (old, new) =
        (computed.keys.as_deref().unwrap_or(&none), group.keys.as_deref().unwrap_or(&none));
    // A number can have passed to another key, or to the same name in another pool.
    let changed = new.all().changed_keys(old.all()).chain(new.pools().changed_keys(old.pools()));
    let is_live = |number: &i32| old.live(*number).or(new.live(*number)).is_some();
    let changed: BTreeSet<i32> = changed.copied().filter(is_live).collect();
    if changed.is_empty() {
        return true;
    }
    let changed_in = |target: &PartitionSet| -> Vec<Partition> {
        let is_changed = |p: &&Partition| p.topic.is_keys() && changed.contains(&p.partition);
        target.iter().filter(is_changed).cloned().collect()
    };
    let mut dropped = 0;
    for target in targets.values_mut() {
        for p in changed_in(target) {
            target.set(&p, false);
            dropped += 1;
        }
    }
    let mut kept = 0;
    for (id, placed) in &group.target {
        let profile = &group.members[id].profile;
        let planned = computed.planned.moves.get(id).map_or(0, BTreeSet::len);
        for p in changed_in(placed).iter().filter(|p| group.is_assignable(p)) {
            let target = targets.entry(id.clone()).or_default();
            if profile.room_beside(target.len() + planned) > 0 {
                target.set(p, true);
                kept += 1;
            }
        }
    }
    let count_in = |table: &KeyTable| changed.iter().filter(|n| table.live(**n).is_some()).count();
    dropped == count_in(old) && kept == count_in(new) && computed.inputs.unplaced == 0
}
