//! What a run checks: after each tick, when the trouble ends, and when the group has recovered.

use super::{
    DRAINED, Run, TICK_MS,
    plan::{Event, LOAD_MS, Library, Trouble},
    process::{Process, State},
};
use baton_checkers::{CheckResult, violation};

/// How long a group may start a rebalance in every tick.
const REBALANCING_MAX_MS: u64 = 2_500;
/// How much longer than a failed start a probe must run, including a heartbeat interval.
const PROOF_MS: u64 = 7_000;

impl Run {
    pub(super) fn check(&mut self, now: u64) -> CheckResult {
        // The first worker has got all keys, and hands them on before it has loaded any.
        let lost_ms: u64 = self.machines.iter().flat_map(|m| &m.process).map(|p| p.lost_ms).sum();
        self.was_even = self.was_even || now >= 1_000 + LOAD_MS && self.is_even();
        if !self.was_even && now >= 1_000 + LOAD_MS + lost_ms && self.plan.library != Library::Old {
            return violation("worked-on", format!("after a cold start: {:?}", self.shares()));
        }
        let epoch = self.w.group().epoch;
        self.epoch = (epoch, if epoch == self.epoch.0 { 0 } else { self.epoch.1 + 1 });
        if self.epoch.1 * TICK_MS >= REBALANCING_MAX_MS {
            return violation("live", "each target starts another rebalance".to_string());
        }
        self.sample(now)?;
        if self.plan.trouble == Trouble::Poison(self.isolated.len()) {
            self.isolated_after.get_or_insert(self.crashes);
        }
        if let Trouble::NoStarts { fails_to_prepare } = self.plan.trouble {
            // Until the first failed start is reported, Baton knows of no risk.
            let report_ms = LOAD_MS + if self.plan.library == Library::Old { 6_000 } else { 1_000 };
            if !fails_to_prepare && now == self.plan.during.start + report_ms {
                self.orphans
                    .extend((0..self.plan.size()).filter(|n| !self.samples[*n].is_worked_on));
            }
            if now >= self.plan.during.start + report_ms {
                self.check_risked(if fails_to_prepare { 0 } else { self.leaders })?;
            }
        }
        if now == self.plan.during.start && self.breaks_probe() {
            self.plan.events.push((now + 120_000, Event::Rebalance));
        }
        let is_last_tick = now + TICK_MS == self.plan.during.end;
        if is_last_tick && matches!(self.plan.trouble, Trouble::FailingKeys(_)) && !self.is_even() {
            return violation("worked-on", format!("healthy keys are uneven: {:?}", self.shares()));
        }
        self.checker.check(&self.samples, self.reported(), TICK_MS)
    }

    /// Whether a key turns bad so soon after its move that it seems unable to start. Nothing tells
    /// that from an outage, so no other key may be risked until an operator lifts the limit.
    fn breaks_probe(&self) -> bool {
        let plan = &self.plan;
        let is_unproven = |at: u64| at + LOAD_MS + plan.hang_ms + PROOF_MS > plan.during.start;
        let mut keys = self.machines.iter().flat_map(|m| &m.process).flat_map(|p| &p.keys);
        matches!(plan.trouble, Trouble::FailingKeys(_))
            && keys.any(|(n, key)| {
                plan.is_bad(*n) && !plan.background.contains(n) && is_unproven(key.granted_at)
            })
    }

    /// Records the state of each key. Only healthy keys count as idle, which excludes the time of a
    /// pause or of an operator's suspension.
    fn sample(&mut self, now: u64) -> CheckResult {
        let (plan, g) = (&self.plan, self.w.group());
        for (n, s) in self.samples.iter_mut().enumerate() {
            s.is_healthy = now >= plan.during.start && !plan.is_bad(n) && g.pause.is_none();
            s.is_healthy &= !plan.background.contains(&n);
            (s.is_worked_on, s.is_suspended) = (false, false);
        }
        for (n, key) in self.machines.iter().flat_map(|m| &m.process).flat_map(|p| &p.keys) {
            let s = &mut self.samples[*n];
            if key.state == State::Working && std::mem::replace(&mut s.is_worked_on, true) {
                return violation("one-believer", format!("two processes work on key {n}"));
            }
            s.is_failing = match key.state {
                State::Working => false,
                // An old library says nothing until it gives up, and may crash before that.
                State::FailingSince(_) if plan.library == Library::Old => s.is_failing,
                State::Loading | State::Hanging => s.is_failing,
                State::FailingSince(_) | State::GivenUp => true,
            };
            // Such a worker has chosen to keep the key.
            let is_kept = plan.library == Library::RetriesForever
                && matches!(plan.trouble, Trouble::FailingWorker(_));
            s.is_healthy &= !(is_kept && matches!(key.state, State::FailingSince(_)));
        }
        for (n, suspension) in g.suspensions().map(|(n, s)| (n as usize, s)) {
            (self.samples[n].is_suspended, self.samples[n].is_failing) = (true, false);
            match suspension.until_ms {
                None => self.samples[n].is_healthy = false,
                Some(_) if !plan.is_bad(n) => _ = self.innocent.insert(n),
                Some(_) if !suspension.is_trial => _ = self.isolated.insert(n),
                Some(_) => {}
            }
        }
        Ok(())
    }

    /// While nothing can start, only this many units stop besides those of the restarted worker.
    /// A key that cannot start does not count as idle.
    fn check_risked(&mut self, units_max: usize) -> CheckResult {
        for (n, s) in self.samples.iter_mut().enumerate() {
            if s.is_healthy && s.is_failing && !self.orphans.contains(&n) {
                self.risked.insert(self.plan.unit_of(n));
            }
            s.is_healthy &= !s.is_failing;
        }
        // Suspending the probe is how an operator asks for another one.
        self.risked.retain(|n| !self.samples[*n].is_suspended);
        if self.risked.len() > units_max {
            return violation("worked-on", format!("working keys were stopped: {:?}", self.risked));
        }
        Ok(())
    }

    /// The number of failing keys that operators see, if the group needs attention.
    pub(super) fn reported(&self) -> Option<usize> {
        let stalls = self.w.shard.stalled_groups(None, self.w.now).into_values().next()?;
        stalls.problem.map(|_| stalls.failing as usize)
    }

    /// The keys of a process that do not fail everywhere.
    fn share(&self, p: &Process) -> Vec<usize> {
        p.keys.keys().copied().filter(|n| !self.plan.fails(*n, self.w.now.mono_ms)).collect()
    }

    pub(super) fn shares(&self) -> Vec<Vec<usize>> {
        self.machines.iter().flat_map(|m| &m.process).map(|p| self.share(p)).collect()
    }

    /// Whether no move of a healthy unit would lower the higher of two costs.
    pub(super) fn is_even(&self) -> bool {
        let plan = &self.plan;
        let serving = || {
            let machines = self.machines.iter().enumerate();
            machines
                .filter(|(n, _)| !self.is_draining || *n != DRAINED)
                .flat_map(|(_, m)| &m.process)
        };
        let costs = |p| self.share(p).into_iter().map(|n| plan.cost(n));
        let has_room = |p: &&Process| {
            plan.maximum.is_none_or(|max| p.keys.len() as u32 + plan.unit_size() <= max)
        };
        // A worker that fails at all its keys and gives none up cannot be told from a broken one.
        let is_trusted = |p: &&Process| {
            plan.library != Library::RetriesForever
                || p.keys.is_empty()
                || !self.share(p).is_empty()
        };
        let lowest: u32 = serving()
            .filter(has_room)
            .filter(is_trusted)
            .map(|p| costs(p).sum())
            .min()
            .unwrap_or(0);
        serving().all(|p| {
            costs(p).sum::<u32>() <= lowest + plan.unit_size() * costs(p).min().unwrap_or(0)
        })
    }

    pub(super) fn has_whole_units(&self) -> bool {
        let mut processes = self.machines.iter().flat_map(|m| &m.process);
        processes.all(|p| p.keys.keys().all(|n| p.keys.contains_key(&self.plan.unit_of(*n))))
    }
}
