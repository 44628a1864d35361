//! Notices that this node has not run for a while: it was suspended, or starved of CPU time.

use baton_coordinator::types::ids::Millis;

/// A longer time between two ticks is a pause.
const PAUSE_MS: Millis = 500;
/// The time that a node gets to catch up on what arrived during a pause.
const RECOVERY_MS: Millis = 2_000;

pub struct Pauses {
    last_tick: Millis,
    recovered_at: Millis,
}

impl Pauses {
    pub fn new(now: Millis) -> Self {
        Pauses { last_tick: now, recovered_at: now }
    }

    /// Notes that the node runs. Returns whether it is still recovering from a pause.
    pub fn tick(&mut self, now: Millis) -> bool {
        if now > self.last_tick + PAUSE_MS {
            self.recovered_at = now + RECOVERY_MS;
        }
        self.last_tick = self.last_tick.max(now);
        now < self.recovered_at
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
}
