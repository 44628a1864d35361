//! After an outage, members get a full session to reconnect (`safety.md` 19). An overloaded node can
//! need longer to admit them all. Expiring the rest would move their partitions twice, and those
//! rebalances would take the CPU time that their joins are waiting for.

use baton_coordinator::types::ids::Millis;

/// When the timers have run for this long, the leader decides whether to restart them.
const DECIDED_AFTER_MS: Millis = 10_000;
/// Dead members must expire in the end.
const RESTARTS_MAX: u32 = 2;

#[derive(Default)]
pub(super) struct Reconnection {
    restarts_left: u32,
}

impl Reconnection {
    /// An outage has ended.
    pub fn begin(&mut self) {
        self.restarts_left = RESTARTS_MAX;
    }

    /// Whether to restart the timers now. They have run for `served_ms`.
    pub fn needs_restart(&mut self, served_ms: Millis, turns_away: impl FnOnce() -> bool) -> bool {
        if self.restarts_left == 0 || served_ms < DECIDED_AFTER_MS {
            return false;
        }
        let is_needed = turns_away();
        self.restarts_left = if is_needed { self.restarts_left - 1 } else { 0 };
        is_needed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds after an outage at which the timers restart.
    fn restarts(turns_away: impl Fn(u64) -> bool) -> Vec<u64> {
        let (mut reconnection, mut started) = (Reconnection::default(), 0);
        reconnection.begin();
        let restarts_at = |now: &u64| {
            let restarts = reconnection.needs_restart((now - started) * 1_000, || turns_away(*now));
            started = if restarts { *now } else { started };
            restarts
        };
        (0..100).filter(restarts_at).collect()
    }

    #[test]
    fn timers_restart_at_most_twice_and_only_while_members_are_turned_away() {
        assert_eq!(restarts(|_| true), [10, 20]);
        assert_eq!(restarts(|now| now < 15), [10]);
        assert!(restarts(|now| now > 15).is_empty(), "a later overload is no part of the outage");
    }
}
