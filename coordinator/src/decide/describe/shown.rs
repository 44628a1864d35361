//! Limits a group's description to what concerns one key.

use super::{overview::blocked_partitions, silence::partitions_in_use};
use crate::{
    command::HealthView,
    types::{ids::*, keys::key_partition, state::Group},
};
use std::collections::{BTreeMap, BTreeSet};

/// The partitions that a description lists. None: all.
pub struct Shown(Option<BTreeSet<Partition>>);

impl Shown {
    pub const ALL: &Shown = &Shown(None);

    /// One key, the first partition that each member delays, and the stalls that `health` lists.
    /// The key's next owner may need a release to make room for it, so all its delays count.
    pub fn around<'a>(
        group: &'a Group,
        key: &KeyName,
        silent: impl Iterator<Item = &'a MemberId>,
        health: &HealthView,
    ) -> Shown {
        let key = group.keys.as_ref().and_then(|table| table.find(key));
        let key = key.map(|(number, _)| key_partition(number));
        let free = key.as_ref().filter(|p| !group.owners.contains_key(p));
        let next_owner = free.and_then(|p| group.target.iter().find(|(_, all)| all.contains(p)));
        let blocked = blocked_partitions(group).map(|(p, owner)| (p, &owner.member));
        let held = group.holds.iter().map(|(p, hold)| (p, &hold.member));
        let mut members = BTreeSet::new();
        let delayed = blocked.chain(held).filter(|(_, member)| {
            members.insert(*member) || next_owner.is_some_and(|(id, _)| id == *member)
        });
        let mut shown: BTreeSet<Partition> = delayed.map(|(p, _)| p.clone()).collect();
        shown.extend(silent.flat_map(|id| partitions_in_use(group, id).into_iter().take(1)));
        shown.extend(health.stalls.iter().map(|s| s.partition.clone()).chain(key));
        Shown(Some(shown))
    }

    pub fn contains(&self, partition: &Partition) -> bool {
        self.0.as_ref().is_none_or(|shown| shown.contains(partition))
    }

    pub fn select<'a, C: FromIterator<Partition>>(
        &self,
        all: impl Iterator<Item = &'a Partition>,
    ) -> C {
        all.filter(|p| self.contains(p)).cloned().collect()
    }

    pub fn key_names(&self, group: &Group) -> BTreeMap<i32, KeyName> {
        match &self.0 {
            Some(shown) => {
                shown.iter().filter_map(|p| Some((p.partition, group.key_of(p)?.clone()))).collect()
            }
            None => {
                let keys = group.keys.iter().flat_map(|table| table.all());
                keys.map(|(number, key)| (*number, key.name.clone())).collect()
            }
        }
    }
}
