//! Runs whose workers back off as the libraries do. They bound the time from a repair until each key
//! works and is shown as working, and what a bad key or a bad worker costs the others.
//!
//! If an outage ends before the first give-up, Baton cannot tell how long a failure takes, and gets
//! `RECOVERY_MAX_MS` more to show the key as working.

use super::{
    Run, TICK_MS,
    plan::{BACKOFF_MAX_MS, LOAD_MS, Trouble},
};
use baton_checkers::{CheckResult, InvariantViolation, violation};
use baton_coordinator::health::RECOVERY_MAX_MS;
use std::collections::BTreeSet;

/// A key works this long after a repair, and is shown as working this long after that.
const REPAIR_MS: u64 = 15_000;
/// A key has left a broken worker this long after keys work elsewhere.
const LEAVE_MS: u64 = 45_000;
/// A key that fails everywhere moves once in this time, after each worker has tried it.
const MOVE_MS: u64 = 30_000;
/// Only a give-up shows that the failures of a long-running handler are quick. It takes this long.
const GIVE_UP_MS: u64 = 5_000;

impl Run {
    pub(super) fn repair(&mut self) -> CheckResult {
        self.until(self.plan.during.start)?;
        match self.plan.trouble {
            Trouble::Database { ends_at, stay_broken } => {
                self.check_outage(ends_at, stay_broken)?
            }
            Trouble::CannotPrepare => self.check_last_choice()?,
            _ => self.check_bad_key()?,
        }
        self.until(self.plan.during.end)?;
        self.recover()?;
        let name = match self.plan.trouble {
            Trouble::Database { stay_broken: 0, .. } => "ms from an outage until the group is even",
            _ => "ms from another repair until the group is even",
        };
        self.figures.push((name, self.w.now.mono_ms.saturating_sub(self.plan.during.end)));
        Ok(())
    }

    /// Runs until `is_done`, and returns how long that took.
    fn measure(
        &mut self,
        name: &'static str,
        max_ms: u64,
        mut is_done: impl FnMut(&Run) -> bool,
    ) -> Result<u64, InvariantViolation> {
        let start = self.w.now.mono_ms;
        while !is_done(self) {
            if self.w.now.mono_ms >= start + max_ms {
                let shown = self.w.shard.stalled_groups(None, self.w.now);
                violation(
                    "worked-on",
                    format!("at {start}: more than {max_ms} {name}: {shown:?}"),
                )?;
            }
            self.tick()?;
        }
        self.figures.push((name, self.w.now.mono_ms - start));
        Ok(self.w.now.mono_ms - start)
    }

    fn check_outage(&mut self, ends_at: u64, stay_broken: usize) -> CheckResult {
        self.until(ends_at)?;
        // With a longer backoff, the group only has to recover in the end.
        if self.plan.backoff_max_ms != Some(BACKOFF_MAX_MS) {
            return Ok(());
        }
        let mut waiting: BTreeSet<usize> = (0..self.plan.size()).collect();
        let each_has_worked = |run: &Run| {
            waiting.retain(|n| !run.samples[*n].is_worked_on);
            waiting.is_empty()
        };
        let mut shown_max_ms = REPAIR_MS;
        if stay_broken == 0 {
            self.measure("ms from a repair until each key works", REPAIR_MS, each_has_worked)?;
        } else if stay_broken == self.plan.workers {
            let name = "ms from a rollback until each key works";
            shown_max_ms -= self.measure(name, REPAIR_MS, each_has_worked)?;
        } else {
            let any_works = |run: &Run| run.samples.iter().any(|s| s.is_worked_on);
            self.measure("ms until a key works beside broken workers", REPAIR_MS, any_works)?;
            self.measure("ms until each key has left broken workers", LEAVE_MS, each_has_worked)?;
        }
        if ends_at < self.plan.during.start + GIVE_UP_MS {
            shown_max_ms += RECOVERY_MAX_MS;
        }
        let none_fails = |run: &Run| {
            run.w.shard.stalled_groups(None, run.w.now).values().all(|x| x.failing == 0)
        };
        self.measure("ms until working keys are shown as working", shown_max_ms, none_fails)?;
        Ok(())
    }

    /// The worker that cannot prepare needs attention, and gets no key of one that stops.
    fn check_last_choice(&mut self) -> CheckResult {
        // `load` lets a new worker wait for the keys of the next one that stops.
        if self.plan.assignor_name() != "load" {
            let needs_attention = |run: &Run| run.reported().is_some();
            self.measure("ms until postponed moves need attention", 20_000, needs_attention)?;
        }
        let mut idle_ms = vec![0; self.plan.size()];
        while self.w.now.mono_ms + TICK_MS < self.plan.during.end {
            self.tick()?;
            for (n, ms) in idle_ms.iter_mut().enumerate() {
                *ms = if self.samples[n].is_worked_on { 0 } else { *ms + TICK_MS };
            }
            let mut broken = self.machines.iter().skip(self.plan.workers).flat_map(|m| &m.process);
            if broken.any(|p| !p.keys.is_empty()) || idle_ms.iter().any(|ms| *ms > 2 * LOAD_MS) {
                return violation(
                    "worked-on",
                    "a worker that cannot prepare has stopped a key".to_string(),
                );
            }
        }
        Ok(())
    }

    /// Once the healthy keys are even, only the bad key moves, and not often.
    fn check_bad_key(&mut self) -> CheckResult {
        let settled_at = self.plan.during.start + 60_000;
        self.until(settled_at)?;
        let (mut moves, mut holder) = (0, None);
        while self.w.now.mono_ms + TICK_MS < self.plan.during.end {
            self.tick()?;
            for (machine, p) in self.machines.iter().flat_map(|m| &m.process).enumerate() {
                for (n, key) in &p.keys {
                    if self.plan.is_bad(*n) {
                        moves += u64::from(holder.replace(machine).is_some_and(|m| m != machine));
                    } else if key.granted_at > settled_at {
                        return violation("worked-on", format!("a bad key has moved key {n}"));
                    }
                }
            }
        }
        self.figures.push(("moves of a bad key in 11 minutes", moves));
        if moves > (self.plan.during.end - settled_at) / MOVE_MS {
            return violation("worked-on", format!("a bad key has moved {moves} times"));
        }
        Ok(())
    }
}
