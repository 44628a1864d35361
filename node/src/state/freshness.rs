//! How old the data in this node's replica of a Raft group may be.
//!
//! The leadership policy blames a node only for the time in which it had a leader to follow. For a
//! reader, an outage makes the data just as old, so all time counts here.

use baton_coordinator::types::ids::Millis;

/// An older replica serves no routes.
const AGE_MAX_MS: Millis = 5_000;

/// The position that the leader had applied, and when this node learned of it.
#[derive(Clone, Copy, Default)]
pub struct LeaderPosition {
    pub applied: u64,
    pub at: Millis,
}

#[derive(Default)]
pub struct Freshness {
    /// The replica may never reach the newest position of a busy leader, so it aims at this one.
    target: LeaderPosition,
    /// The replica has everything that the leader had reported by then.
    as_of: Millis,
}

impl Freshness {
    pub fn advance(&mut self, applied: u64, newest: LeaderPosition) {
        for reached in [self.target, newest].iter().filter(|leader| applied >= leader.applied) {
            self.as_of = self.as_of.max(reached.at);
            self.target = newest;
        }
    }

    pub fn is_current(&self, now: Millis) -> bool {
        now.saturating_sub(self.as_of) < AGE_MAX_MS
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;

    const START: Millis = 1_000_000;
    const NEVER: [u64; 0] = [];

    /// The seconds in which the replica is outdated. A sample has the replica's position, the
    /// leader's, and the second of the leader's report.
    fn outdated(seconds: u64, sample: impl Fn(u64) -> Option<(u64, u64, u64)>) -> Vec<u64> {
        let mut freshness = Freshness::default();
        let is_outdated = |second: &u64| {
            if let Some((own, applied, reported)) = sample(*second) {
                freshness.advance(own, LeaderPosition { applied, at: START + reported * 1_000 });
            }
            !freshness.is_current(START + second * 1_000)
        };
        (0..seconds).filter(is_outdated).collect()
    }

    #[test]
    fn a_replica_that_keeps_up_is_current() {
        assert_eq!(outdated(30, |s| Some((7, 7, s))), NEVER, "an idle leader");
        assert_eq!(outdated(30, |s| Some((s.saturating_sub(2), s, s))), NEVER, "a busy leader");
    }

    #[test]
    fn a_replica_is_outdated_until_it_catches_up() {
        assert_eq!(outdated(9, |s| Some((if s < 8 { 0 } else { s }, s, s))), [5, 6, 7]);
        assert_eq!(outdated(30, |s| Some((s.saturating_sub(8), s, s))), Vec::from_iter(5..30));
        assert_eq!(outdated(4, |s| Some((if s < 2 { 0 } else { 9 }, 9, s))), [0, 1], "a restart");
    }

    #[test]
    fn time_without_a_leader_counts() {
        assert_eq!(outdated(9, |s| (s % 4 == 0).then_some((0, s, s))), [5, 6, 7, 8]);
    }

    #[test]
    fn an_old_report_proves_nothing_about_the_present() {
        assert_eq!(outdated(7, |_| Some((7, 7, 0))), [5, 6]);
    }
}
