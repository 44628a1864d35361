//! The size of a shard's state, and the room that its leader has for a group (`safety.md` 39).

use super::{actions::Now, entry_builder::EntryBuilder, fields::Shard, leader_state::LeaderState};
use crate::{
    budget::{Budget, Room},
    footprint,
    records::*,
    timer::Timer,
    types::{ids::*, state::*},
};
use std::collections::BTreeMap;

impl Shard {
    /// The estimated size of the state in bytes, with what the entry in flight adds.
    pub fn state_bytes(&self) -> u64 {
        let in_flight = self.leader_state.as_ref().and_then(|l| l.in_flight.as_ref());
        self.bytes + in_flight.map_or(0, |f| f.growth)
    }

    /// The estimated size of the removed keys, which [`state_bytes`](Self::state_bytes) leaves out.
    pub fn removed_bytes(&self) -> u64 {
        self.removed_bytes
    }

    /// The wall-clock times and sizes of each group's oldest removals, until they add up to `bytes`.
    pub fn oldest_removals(&self, bytes: u64) -> BTreeMap<u64, u64> {
        let mut removals = BTreeMap::new();
        for group in self.state.groups.values() {
            let mut listed = 0;
            for (at, amount) in group.removed_keys.oldest_first() {
                if listed >= bytes {
                    break;
                }
                *removals.entry(at.wall_ms).or_default() += amount.bytes;
                listed += amount.bytes;
            }
        }
        removals
    }

    /// Forgets the keys that were removed by this wall-clock time, if this node leads.
    pub fn forget_removed_keys(&mut self, until_ms: u64, now: Now) {
        let Some(leader) = &mut self.leader_state else { return };
        for (id, group) in &self.state.groups {
            let oldest = group.removed_keys.oldest_first().next();
            if oldest.is_some_and(|(at, _)| at.wall_ms <= until_ms) {
                leader.queue_timer(id, Timer::ForgetRemovedKeys { until_ms }, now);
            }
        }
    }

    /// The estimated size of an applied group in bytes. 0 if it does not exist.
    pub fn group_bytes(&self, id: &GroupId) -> u64 {
        self.group_bytes.get(id).copied().unwrap_or(0)
    }

    /// Sets the budget for the next decisions. Without this call it is unlimited.
    pub fn set_budget(&mut self, budget: Budget) {
        self.budget = budget;
        if let Some(leader) = self.leader_state.as_mut().filter(|_| !budget.is_tight())
            && std::mem::take(&mut leader.counts_growth)
        {
            leader.groups.values_mut().for_each(|g| g.grown = 0);
        }
    }

    /// Lets the next entry drop each group's history records below a number, if this node leads.
    /// The numbers must come from the applied state. They cannot affect a later group of the same
    /// name, because deleting and creating it takes two entries.
    pub fn trim_history(&mut self, trimmed: BTreeMap<GroupId, u64>) {
        if let Some(leader) = &mut self.leader_state {
            leader.persist_time |= !trimmed.is_empty();
            leader.trimmed = trimmed;
        }
    }

    /// Follows a replayed batch. `before` is its group before the entry.
    pub(super) fn count_bytes(&mut self, batch: &Batch, before: Option<&Group>) {
        let after = self.state.groups.get(&batch.group).map(|g| &**g);
        let change = match (before, after) {
            (Some(_), Some(_)) => footprint::change(before, after, &batch.records),
            _ => footprint::change(before, after, &[Record::Created]),
        };
        self.bytes = self.bytes.saturating_add_signed(change);
        let removed = |g: Option<&Group>| g.map_or(0, |g| g.removed_keys.total().bytes);
        self.removed_bytes = self.removed_bytes + removed(after) - removed(before);
        if after.is_none() {
            self.group_bytes.remove(&batch.group);
        } else if change != 0 {
            let bytes = self.group_bytes.entry(batch.group.clone()).or_default();
            *bytes = bytes.saturating_add_signed(change);
        }
        let free = self.budget.free.saturating_sub(change.max(0) as u64);
        let is_tight = Budget { free, ..self.budget }.is_tight();
        let Some(leader) = self.leader_state.as_mut().filter(|_| is_tight) else { return };
        if before.and(after).is_none() {
            leader.groups.entry(batch.group.clone()).and_modify(|g| g.grown = 0);
        } else if change != 0 {
            // The reserve is there for replacing members, so a replacement must not use it up.
            let former = |g: Option<&Group>| g.map_or(0, footprint::of_former_members) as i64;
            leader.group_mut(&batch.group).grown += change - (former(after) - former(before));
            leader.counts_growth = true;
        }
    }
}

impl EntryBuilder {
    /// What a group may use after the commands of this entry.
    pub(super) fn room<'a>(
        &self,
        state: &'a ShardState,
        leader: &LeaderState,
        id: &GroupId,
    ) -> Room<'a> {
        let drafted = self.grown.get(id).copied().unwrap_or(0) as i64;
        Room {
            budget: self.budget,
            group: state.groups.get(id).map(|g| &**g),
            grown: leader.group(id).grown + drafted,
        }
    }

    /// Takes the growth of a group from the budget.
    pub(super) fn spend(&mut self, id: &GroupId, bytes: u64) {
        if bytes > 0 {
            self.budget.free = self.budget.free.saturating_sub(bytes);
            *self.grown.entry(id.clone()).or_default() += bytes;
        }
    }
}
