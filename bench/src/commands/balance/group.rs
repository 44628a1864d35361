//! A group in the real shard whose members report their load once in a tick.

use super::workloads::TICK_MS;
use crate::shard::BenchShard;
use baton_coordinator::{
    command::GroupState,
    load::SLOT_MS,
    shard::Timer,
    types::{
        ids::Millis,
        load::{LoadReport, LoadUnit, NAMED_LOADS_MAX},
    },
};
use baton_shard_harness::timers;

/// The most heartbeats that are decided together.
const AT_ONCE: usize = 64;

pub struct Group {
    pub shard: BenchShard,
    keys: usize,
    /// The workload's number for each member of the shard.
    members: Vec<usize>,
    /// The start of the present tick. Every second tick starts together with a slot.
    tick_start: Millis,
    term: u64,
}

impl Group {
    pub fn new(keys: usize, assignor: &str, alive: &[bool]) -> Group {
        let shard = BenchShard::with_keys(keys, assignor);
        let tick_start = shard.harness.now.mono_ms;
        let mut group = Group { shard, keys, members: Vec::new(), tick_start, term: 1 };
        group.set_members(alive);
        group.tick_start = group.slot_end().map_or(tick_start, |at| at - SLOT_MS);
        group
    }

    fn slot_end(&self) -> Option<Millis> {
        let mut all = timers(&self.shard.harness.shard).into_iter();
        all.find(|(_, timer)| matches!(timer, Timer::CloseSlot)).map(|(at, _)| at)
    }

    /// Members leave and join until exactly these are in the group.
    pub fn set_members(&mut self, alive: &[bool]) {
        while let Some(n) = self.members.iter().position(|m| alive.get(*m) != Some(&true)) {
            self.members.remove(n);
            self.shard.lose(n);
        }
        let is_new = |m: &usize| alive[*m] && !self.members.contains(m);
        let new: Vec<usize> = (0..alive.len()).filter(is_new).collect();
        self.members.extend(&new);
        self.shard.grow(new.len(), AT_ONCE);
    }

    /// The leader forgets all that is not in the log.
    pub fn fail_over(&mut self) {
        self.term += 1;
        let w = &mut self.shard.harness;
        w.shard.lead(1, self.term, w.now);
        self.shard.pass(0);
        // Moves may have taken a moment of this tick.
        self.tick_start = self.shard.harness.now.mono_ms;
    }

    /// The member of each key.
    pub fn owners(&self) -> Vec<usize> {
        let mut owners = vec![None; self.keys];
        for (owned, member) in self.shard.owned().zip(&self.members) {
            owned.iter().for_each(|p| owners[p.partition as usize] = Some(*member));
        }
        owners.into_iter().map(|m| m.expect("each key of a stable group has an owner")).collect()
    }

    /// Members report the CPU time of each key, or only their sum, just before the tick ends. Then
    /// they carry out the moves that follow.
    pub fn end_tick(&mut self, cpu: &[f64], reports_sums: bool) {
        self.tick_start += TICK_MS;
        // In one jump, the shard would think that it was frozen, and postpone the slot.
        while self.shard.harness.move_to_deadline(self.tick_start - 1).is_some() {
            self.shard.pass(0);
        }
        let named = if reports_sums { 0 } else { NAMED_LOADS_MAX };
        for n in 0..self.members.len() {
            let owned = self.shard.owned().nth(n).into_iter().flatten();
            let mut values: Vec<_> =
                owned.map(|p| (p.clone(), cpu[p.partition as usize] as f32)).collect();
            values.sort_by(|a, b| b.1.total_cmp(&a.1));
            let rest = values.drain(named.min(values.len())..).fold(0.0, |sum, (_, x)| sum + x);
            self.shard.report(n, LoadReport { unit: LoadUnit::Cpu, values, rest });
        }
        self.shard.pass(1);
        let slot_end = self.slot_end().unwrap_or(self.tick_start);
        assert_eq!(slot_end % TICK_MS, self.tick_start % TICK_MS, "slots end together with ticks");
        if self.shard.group().state() != GroupState::Stable {
            self.shard.settle(AT_ONCE);
        }
    }
}
