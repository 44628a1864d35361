//! Checks that keys are worked on, not only owned, and that operators hear of those that are not.

use crate::{CheckResult, violation};

/// A failure must be reported after this time, and a suspended key must have stopped, ms.
const REPORT_MS: u64 = 20_000;
const STOP_MS: u64 = 3_000;

/// What really happens to a key, whatever the coordinator believes.
#[derive(Clone, Copy, Debug, Default)]
pub struct KeySample {
    pub is_worked_on: bool,
    /// Its last attempt has failed.
    pub is_failing: bool,
    pub is_suspended: bool,
    /// Nothing but the coordinator's decisions keeps it from being worked on.
    pub is_healthy: bool,
}

#[derive(Clone, Copy, Default)]
struct Times {
    idle_ms: u64,
    failing_ms: u64,
    suspended_ms: u64,
}

pub struct WorkChecker {
    keys: Vec<Times>,
    /// How long one healthy key may be idle in total.
    idle_max_ms: u64,
    healthy_ms: u64,
}

impl WorkChecker {
    pub fn new(keys: usize, idle_max_ms: u64) -> Self {
        Self { keys: vec![Times::default(); keys], idle_max_ms, healthy_ms: 0 }
    }

    /// Accounts for `ms` in this state. `reported` is the number of keys that are shown as failing,
    /// if the group needs attention.
    pub fn check(
        &mut self,
        samples: &[KeySample],
        reported: Option<usize>,
        ms: u64,
    ) -> CheckResult {
        let lasting = |so_far: u64, holds: bool| if holds { so_far + ms } else { 0 };
        for (n, (key, s)) in self.keys.iter_mut().zip(samples).enumerate() {
            self.healthy_ms += ms * u64::from(s.is_healthy);
            key.idle_ms += ms * u64::from(s.is_healthy && !s.is_worked_on);
            key.failing_ms = lasting(key.failing_ms, s.is_failing && !s.is_suspended);
            key.suspended_ms = lasting(key.suspended_ms, s.is_suspended && s.is_worked_on);
            if key.idle_ms > self.idle_max_ms {
                return violation("worked-on", format!("key {n} was idle for {} ms", key.idle_ms));
            }
            if key.suspended_ms > STOP_MS {
                return violation("worked-on", format!("key {n} runs although it is suspended"));
            }
        }
        let (failing, shown) = (
            self.keys.iter().filter(|key| key.failing_ms > REPORT_MS).count(),
            reported.unwrap_or(0),
        );
        if shown < failing {
            return violation("reported", format!("{failing} keys fail, but {shown} are shown"));
        }
        Ok(())
    }

    /// Checks the mean idle time of `count` healthy keys.
    pub fn check_mean(&self, count: usize, mean_max_ms: u64) -> CheckResult {
        let mean_ms = self.keys.iter().map(|key| key.idle_ms).sum::<u64>() / count.max(1) as u64;
        if mean_ms > mean_max_ms {
            return violation("worked-on", format!("keys were idle for {mean_ms} ms on average"));
        }
        Ok(())
    }

    /// A new leader needs its own time to notice failures.
    pub fn note_new_leader(&mut self) {
        self.keys.iter_mut().for_each(|key| key.failing_ms = 0);
    }

    /// The share of time for which healthy keys were idle.
    pub fn idle_percent(&self) -> f64 {
        let idle_ms: u64 = self.keys.iter().map(|key| key.idle_ms).sum();
        100.0 * idle_ms as f64 / self.healthy_ms.max(1) as f64
    }
}
