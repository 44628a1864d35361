//! The changes of keys, and the commits of handlers that are stopping.

use super::*;
use baton_coordinator::types::keys::key_partition;

/// The number of ordinary keys. A removal replaces its key, or is undone soon.
pub const KEYS: usize = 20;
/// A pool that most workers serve.
pub const SHARED_POOL: &str = "eu";
/// The pool of the slowest keys, which only one worker serves. One of them is always stopping.
pub const OWN_POOL: &str = "own";
/// How long their handlers take to stop: just less than the rebalance timeout.
const SLOWEST_STOP_MS: Ms = 55_000;
/// The time until a removal or a change of pool is undone, while most handlers are still stopping.
const UNDO_MS: Ms = 1_000;
/// How often the workers act.
const PERIOD_MS: Ms = 100;

pub struct Workload {
    rng: Rng,
    interval_ms: Ms,
    keys: Vec<KeyName>,
    slowest: KeyName,
    changes: u64,
    next_change_at: Ms,
    next_slowest_at: Ms,
    undos: Vec<(Ms, KeysChange)>,
    /// A member that has crashed. Changes prefer its keys.
    pub dead: Option<MemberId>,
}

fn put(key: &KeyName) -> KeysChange {
    let add = [(key.clone(), None)].into();
    KeysChange { add, restores: true, force: true, ..KeysChange::default() }
}

fn put_in_pool(key: &KeyName, pool: &str) -> KeysChange {
    KeysChange { pools: [(key.clone(), pool.into())].into(), ..put(key) }
}

fn send(w: &mut Simulation, change: KeysChange) {
    w.log_message(|_| format!("keys of {GROUP}: {change:?}"));
    w.send_admin_call(&GROUP.into(), Command::Keys(KeysCommand::Change(change)));
}

impl Workload {
    /// Adds the first keys.
    pub fn start(w: &mut Simulation, rng: Rng, interval_ms: Ms) -> Workload {
        let keys: Vec<KeyName> = (0..KEYS).map(|n| format!("k{n}").into()).collect();
        let slowest = KeyName::from("slowest");
        let mut change = put_in_pool(&slowest, OWN_POOL);
        change.add.extend(keys.iter().map(|key| (key.clone(), None)));
        change.pools.extend(keys.iter().step_by(3).map(|key| (key.clone(), SHARED_POOL.into())));
        send(w, change);
        Workload {
            rng,
            interval_ms,
            keys,
            slowest,
            changes: 0,
            next_change_at: w.now + PROTOCOL_MS,
            next_slowest_at: w.now + PROTOCOL_MS,
            undos: Vec::new(),
            dead: None,
        }
    }

    pub fn step(&mut self, w: &mut Simulation) {
        if !w.now.is_multiple_of(PERIOD_MS) {
            return;
        }
        if w.now >= self.next_change_at {
            self.next_change_at = w.now + self.interval_ms;
            let change = self.change_a_key(w);
            send(w, change);
        }
        if w.now >= self.next_slowest_at {
            // The next key has started by then, and the last one has not finished stopping.
            self.next_slowest_at = w.now + SLOWEST_STOP_MS - PROTOCOL_MS;
            let change = self.stop_slowest_key();
            send(w, change);
        }
        let now = w.now;
        for (_, undo) in self.undos.extract_if(.., |(at, _)| *at <= now) {
            send(w, undo);
        }
        self.run_handlers(w);
    }

    fn new_name(&mut self, prefix: &str) -> String {
        self.changes += 1;
        format!("{prefix}-{}", self.changes)
    }

    fn put_new_value(&mut self, key: &KeyName) -> KeysChange {
        KeysChange {
            values: [(key.clone(), self.new_name("value").as_str().into())].into(),
            ..put(key)
        }
    }

    /// Restarts or removes the slowest key, and adds the one to stop next.
    fn stop_slowest_key(&mut self) -> KeysChange {
        let next = KeyName::from(self.new_name("slowest"));
        let stopped = std::mem::replace(&mut self.slowest, next.clone());
        let mut change = match self.rng.pct(50) {
            true => self.put_new_value(&stopped),
            false => KeysChange { remove: [stopped].into(), ..put(&next) },
        };
        change.add.insert(next.clone(), None);
        change.pools.insert(next, OWN_POOL.into());
        change
    }

    fn change_a_key(&mut self, w: &mut Simulation) -> KeysChange {
        if let Some(key) = self.key_of_dead_member(w) {
            w.event_counts.hit("value changed at a dead member");
            return self.put_new_value(&key);
        }
        let is_undone =
            |key: &KeyName| self.undos.iter().any(|(_, undo)| undo.add.contains_key(key));
        let settled: Vec<usize> = (0..KEYS).filter(|n| !is_undone(&self.keys[*n])).collect();
        let n = *self.rng.pick(&settled).expect("few changes wait to be undone");
        let key = self.keys[n].clone();
        let (pool, other_pool) = match n.is_multiple_of(3) {
            true => (SHARED_POOL, "default"),
            false => ("default", SHARED_POOL),
        };
        match self.rng.below(10) {
            0..5 => self.put_new_value(&key),
            5..8 => {
                self.keys[n] = self.new_name("new").into();
                KeysChange { remove: [key].into(), ..put_in_pool(&self.keys[n], pool) }
            }
            8 => {
                self.undos.push((w.now + UNDO_MS, put_in_pool(&key, pool)));
                KeysChange { remove: [key].into(), ..KeysChange::default() }
            }
            _ => {
                self.undos.push((w.now + UNDO_MS, put_in_pool(&key, pool)));
                put_in_pool(&key, other_pool)
            }
        }
    }

    fn key_of_dead_member(&self, w: &Simulation) -> Option<KeyName> {
        let group = w.busy_group()?;
        let dead = group.members.get(self.dead.as_ref()?)?;
        let mut names = dead.assigned.keys().filter_map(|p| group.key_of(p));
        names.find(|name| self.keys.contains(name)).cloned()
    }

    /// Tells the workers which of their keys are slowest, and lets stopping handlers commit.
    fn run_handlers(&mut self, w: &mut Simulation) {
        let Some(group) = w.replicas.newest().shard.state().groups.get(&GROUP.into()).cloned()
        else {
            return;
        };
        let pools = group.keys.iter().flat_map(|table| table.pools().iter());
        let slowest = pools.filter(|(_, pool)| pool.as_str() == OWN_POOL);
        let stop_times: BTreeMap<Partition, Ms> =
            slowest.map(|(number, _)| (key_partition(*number), SLOWEST_STOP_MS)).collect();
        for i in w.live_members() {
            let process = &mut w.processes[i];
            let member = group.members.get(&process.id).filter(|_| process.group.as_str() == GROUP);
            let Some(member) = member else { continue };
            process.stop_times.clone_from(&stop_times);
            let stopping =
                process.owned.iter().filter(|(p, token)| process.target.get(*p) != Some(token));
            let stopping: Vec<(Partition, u64)> =
                stopping.map(|(p, token)| (p.clone(), *token)).collect();
            let Some((p, token)) = self.rng.pick(&stopping).filter(|_| self.rng.pct(20)) else {
                continue;
            };
            if member.profile.room_beside(member.grants().count()) == 0 {
                w.event_counts.hit("member at its maximum while it releases");
            }
            if group.targets(&process.id, p)
                && member.pending.get(p).is_some_and(|x| !x.is_outdated)
            {
                w.event_counts.hit("key returns during its release");
            }
            w.event_counts.hit("commit during a release");
            w.send_commit(i, p.clone(), *token);
        }
    }
}
