//! Notices that this node has not run for a while: it was suspended, or starved of CPU time.

use baton_coordinator::types::ids::Millis;

/// A longer time between two ticks is a pause.
const PAUSE_MS: Millis = 500;
/// The time that a node gets to catch up on what arrived during a pause.
const RECOVERY_MS: Millis = 2_000;
/// A tick is late if it follows the previous one after this time, instead of after 250 ms.
const LATE_MS: Millis = 330;
/// A node is starved if two late ticks are at most this far apart.
const REPEATED_MS: Millis = 2_000;
/// It counts as starved until its slow round trips no longer count.
const STARVED_FOR_MS: Millis = 10_000;

pub struct Pauses {
    last_tick: Millis,
    recovered_at: Millis,
    late_at: Option<Millis>,
    starved_until: Millis,
}

impl Pauses {
    pub fn new(now: Millis) -> Self {
        Pauses { last_tick: now, recovered_at: now, late_at: None, starved_until: now }
    }

    /// Notes that the node runs. Returns whether it is still recovering from a pause.
    pub fn tick(&mut self, now: Millis) -> bool {
        if now > self.last_tick + PAUSE_MS {
            self.recovered_at = now + RECOVERY_MS;
        }
        if now > self.last_tick + LATE_MS
            && self.late_at.replace(now).is_some_and(|at| now <= at + REPEATED_MS)
        {
            self.starved_until = now + STARVED_FOR_MS;
        }
        self.last_tick = self.last_tick.max(now);
        now < self.recovered_at
    }

    pub fn is_starved(&self, now: Millis) -> bool {
        now < self.starved_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_recovers_for_two_seconds_from_the_first_tick_after_a_pause() {
        let mut pauses = Pauses::new(0);
        let ticks = (0..=1_000).step_by(500).chain((1_501..5_000).step_by(500));
        let recovering: Vec<Millis> = ticks.filter(|now| pauses.tick(*now)).collect();
        assert_eq!(recovering, [1_501, 2_001, 2_501, 3_001]);
    }

    #[test]
    fn a_node_is_starved_only_if_ticks_are_late_repeatedly() {
        let mut pauses = Pauses::new(0);
        for now in [250, 5_000, 5_250] {
            pauses.tick(now);
        }
        assert!(!pauses.is_starved(5_250), "one pause");
        pauses.tick(5_600);
        assert!(pauses.is_starved(15_599) && !pauses.is_starved(15_600));
    }
}
