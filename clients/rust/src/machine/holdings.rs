//! The partitions that a member owns. Those that stop are indexed, so that finding them does not
//! take a search through all others.

use crate::{
    clock::Nanos,
    partition::{Granted, Partition},
};
use std::collections::{BTreeMap, BTreeSet};

/// The state of an owned partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Use {
    Active,
    /// `on_revoked` runs; the partition may still be used.
    Revoking,
    /// `on_lost` runs; the partition may not be used.
    Lost,
}

#[derive(Default)]
pub(super) struct Holdings {
    /// Each partition's token and state.
    all: BTreeMap<Partition, (u64, Use)>,
    /// Those that are not active.
    stopping: BTreeSet<Partition>,
    /// When the use of each taken partition ends, unless it is already lost.
    caps: BTreeMap<Partition, Nanos>,
}

impl Holdings {
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub fn has_active(&self) -> bool {
        self.all.len() > self.stopping.len()
    }

    pub fn contains(&self, partition: &Partition) -> bool {
        self.all.contains_key(partition)
    }

    pub fn get(&self, partition: &Partition) -> Option<(u64, Use)> {
        self.all.get(partition).copied()
    }

    pub fn partitions(&self) -> impl Iterator<Item = &Partition> {
        self.all.keys()
    }

    pub fn stopping(&self) -> &BTreeSet<Partition> {
        &self.stopping
    }

    /// Searches all partitions for those in some states.
    pub fn select(&self, condition: impl Fn(Use) -> bool) -> Vec<Granted> {
        let selected = self.all.iter().filter(|(_, (_, state))| condition(*state));
        selected.map(|(p, (token, _))| (p.clone(), *token)).collect()
    }

    /// Adds a grant, or changes its state.
    pub fn set(&mut self, (partition, token): &Granted, state: Use) {
        self.all.insert(partition.clone(), (*token, state));
        if state != Use::Active {
            self.stopping.insert(partition.clone());
        }
        if state == Use::Lost {
            self.caps.remove(partition);
        }
    }

    pub fn remove(&mut self, partition: &Partition) {
        self.all.remove(partition);
        self.stopping.remove(partition);
        self.caps.remove(partition);
    }

    pub fn caps(&self) -> impl Iterator<Item = (Granted, Nanos)> {
        self.caps.iter().map(|(p, at)| ((p.clone(), self.all[p].0), *at))
    }

    /// Returns the grant, unless it has a cap already or is not in use.
    pub fn cap(&mut self, partition: Partition, at: Nanos) -> Option<Granted> {
        let (token, state) = self.get(&partition)?;
        if state == Use::Lost || self.caps.contains_key(&partition) {
            return None;
        }
        self.caps.insert(partition.clone(), at);
        Some((partition, token))
    }

    pub fn caps_mut(&mut self) -> impl Iterator<Item = &mut Nanos> {
        self.caps.values_mut()
    }
}
