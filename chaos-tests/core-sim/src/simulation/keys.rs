//! Named keys that come and go while everything else fails.

use super::*;
use baton_coordinator::{
    records::{Batch, KeysChanged, Record},
    types::keys::{key_partition, keys_topic},
};

/// The share of runs in which a first group of HTTP members has keys.
const RUNS_PCT: u64 = 50;
/// Few names, so that they return while they have owners, and so that numbers are reused.
const NAMES: [&str; 4] = ["acme", "bolt", "cato", "dune"];
/// The share of the runs with keys in which they have values and pools.
const OPTIONS_PCT: u64 = 60;
const VALUES: [&str; 3] = ["", "red", "blue"];
const POOLS: [&str; 3] = ["default", "eu", "us"];

/// Gives some runs keys. The others stay as the seed has drawn them.
pub(super) fn with_keys(seed: u64, plan: FaultPlan) -> FaultPlan {
    let mut r = Rng(seed ^ 0x6e75);
    let has_keys = plan.mixes[0] == Mix::Http && r.pct(RUNS_PCT);
    let keys = if has_keys { r.range(2_000, 20_000) } else { 0 };
    FaultPlan { keys, key_options: has_keys && r.pct(OPTIONS_PCT), ..plan }
}

impl Simulation {
    /// The subscription of an HTTP member. In a run with keys, most members subscribe to them.
    pub(super) fn random_subscription(&mut self) -> BTreeSet<TopicName> {
        let mut topics = self.random_topics();
        if self.plan.singleton || (self.plan.keys > 0 && self.rng.pct(85)) {
            topics.insert(keys_topic().clone());
        }
        topics
    }

    pub(super) fn random_pools(&mut self) -> BTreeSet<PoolName> {
        let pools = POOLS.into_iter().filter(|_| self.plan.key_options && self.rng.pct(50));
        pools.map(PoolName::from).collect()
    }

    fn add_key_options(&mut self, change: &mut KeysChange) {
        for name in change.add.keys() {
            let value = self.rng.pick(&VALUES).filter(|_| self.rng.pct(40));
            change.values.extend(value.map(|value| (name.clone(), (*value).into())));
            let pool = self.rng.pick(&POOLS).filter(|_| self.rng.pct(40));
            change.pools.extend(pool.map(|pool| (name.clone(), (*pool).into())));
        }
    }

    pub(super) fn change_keys(&mut self) {
        if self.plan.keys == 0 || !self.rng.ppm(self.plan.keys) {
            return;
        }
        let mut change =
            KeysChange { replaces: self.rng.pct(20), force: true, ..Default::default() };
        for name in NAMES.map(KeyName::from) {
            match self.rng.below(10) {
                0..3 => drop(change.add.insert(name, None)),
                3 => drop(change.add.insert(name, Some(self.rng.range(1, 5) as u32))),
                4..7 if !change.replaces => drop(change.remove.insert(name)),
                _ => {}
            }
        }
        if self.plan.key_options {
            self.add_key_options(&mut change);
        }
        change.restores = change.add.len() % 2 == 1;
        let group = self.groups[0].clone();
        let table = self.replicas.newest().shard.group(&group).and_then(|g| g.keys.as_ref());
        if self.rng.pct(30) {
            change = KeysChange::default();
            let names = if self.rng.pct(50) { &mut change.suspend } else { &mut change.resume };
            names.extend(self.rng.pick(&NAMES).map(|name| KeyName::from(*name)));
            self.event_counts.hit("key suspended or resumed");
        }
        let waits = |name| table.and_then(|t| t.find(name)).is_some_and(|(_, k)| k.is_removed);
        if change.add.keys().any(waits) {
            self.event_counts.hit("removed key added while it has an owner");
        }
        self.event_counts.hit("keys changed");
        self.log_event(|_| format!("keys of {group}: {change:?}"));
        self.send_offset_call(&group, Command::Keys(KeysCommand::Change(change)));
    }

    /// No long poll waits while its member could get or lose a key. `n` has nothing left to do.
    pub(super) fn check_waiting_polls(&self, n: usize) -> CheckResult {
        if self.replicas.leader != Some(n) || !self.replicas.nothing_in_flight() {
            return Ok(());
        }
        let node = &self.replicas.nodes[n];
        for (_, call) in self.open_requests.range((n, 0)..(n + 1, 0)) {
            let c = &self.calls[*call];
            // A crash ends earlier requests without a response.
            if let Command::Heartbeat(h) = &c.command
                && c.arrived > node.led_at
                && node.shard.group(&c.group).is_some_and(|g| g.keys.is_some())
            {
                self.checker.check_prompt(&c.group, (&h.member, h.incarnation), node.applied)?;
            }
        }
        Ok(())
    }

    /// The offsets of removed keys go some time later, and those of restored keys return.
    pub(super) fn record_changed_keys(&mut self, node: usize, b: &Batch, change: &KeysChanged) {
        if !change.removed.is_empty() {
            let partitions = change.removed.iter().copied().map(key_partition).collect();
            self.record_expired_offsets(b.group.clone(), partitions);
        }
        let group = self.replicas.nodes[node].shard.group(&b.group);
        let has_owner = |n: &i32| group.is_some_and(|g| g.owners.contains_key(&key_partition(*n)));
        if change.values.keys().any(has_owner) {
            self.event_counts.hit("value of an owned key changed");
        }
        if change.pools.keys().any(has_owner) {
            self.event_counts.hit("pool of an owned key changed");
        }
        if !change.placed.is_empty() {
            self.event_counts.hit(match group.is_some_and(|g| g.epoch > g.target_epoch) {
                true => "key placed while a target is due",
                false => "key placed",
            });
        }
        if !change.restores {
            return;
        }
        self.event_counts.hit("key restored");
        let mut g = self.replicas.nodes[node].shard.state().groups.get(&b.group).cloned();
        let is_change = |r: &Record| matches!(r, Record::Keys(k) if std::ptr::eq(&**k, change));
        for record in b.records.iter().take_while(|r| !is_change(r)) {
            baton_coordinator::replay::apply_record(&mut g, record, &mut 0).expect("a valid batch");
        }
        for (number, name, _) in &change.put {
            let kept = g.as_ref().and_then(|g| g.removed_keys.get(name)?.offset.clone());
            if let Some(o) = kept {
                let value = offsets::Value { offset: o.offset, metadata: o.metadata.into() };
                let (at, key) =
                    (self.next_event_number(), (b.group.clone(), key_partition(*number)));
                self.call_history.begin_call(at, key, offsets::OffsetOp::Set { value });
            }
        }
    }
}
