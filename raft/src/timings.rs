//! How quickly this node's disk and peers have responded lately.
//!
//! Nodes exchange these figures to choose leaders and to name a sick node. Safety does not depend on
//! them.

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

#[derive(Clone, Copy)]
struct Limits {
    /// A longer sample is late.
    late: Duration,
    /// One sample of this length is an interruption.
    interrupted: Duration,
}

/// A leader has one heartbeat in flight per follower, so its lease must last for two round trips.
const LINK: Limits =
    Limits { late: Duration::from_millis(240), interrupted: Duration::from_millis(480) };
/// Syncs of 300 ms are supported, and heartbeats do not wait for them.
const DISK: Limits =
    Limits { late: Duration::from_millis(400), interrupted: Duration::from_millis(800) };
/// Only the newest samples count, and only until they reach this age.
const SAMPLES_MAX: usize = 8;
const SAMPLE_AGE_MAX: Duration = Duration::from_secs(15);
/// This many late samples or interruptions are no coincidence.
const REPEATED: usize = 3;
/// Interruptions that are further apart than this do not count as recurring.
const RECURRENCE: Duration = Duration::from_secs(90);

/// The condition of a disk, or of the link to a peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Condition {
    /// Several recent samples were late or have failed.
    pub is_poor: bool,
    /// The duration that several recent samples have reached, if that is late.
    pub slow_ms: Option<u64>,
    /// It is interrupted again and again.
    pub is_flapping: bool,
    /// Time since it was last poor or interrupted, or since the process started.
    pub steady_ms: u64,
}

/// The recent samples of a disk or a link.
pub struct Timings {
    limits: Limits,
    /// When each sample ended, and its duration. `None`: it failed.
    samples: VecDeque<(Instant, Option<Duration>)>,
    steady_since: Instant,
    interruptions: usize,
    interrupted_at: Instant,
}

/// The timings of a disk.
impl Default for Timings {
    fn default() -> Timings {
        let now = Instant::now();
        Timings {
            limits: DISK,
            samples: VecDeque::new(),
            steady_since: now,
            interruptions: 0,
            interrupted_at: now,
        }
    }
}

fn exceeds(took: Option<Duration>, limit: Duration) -> bool {
    took.is_none_or(|took| took > limit)
}

impl Timings {
    pub fn of_link() -> Timings {
        Timings { limits: LINK, ..Timings::default() }
    }

    /// For a link on which every sample above `limit` is an interruption.
    pub fn with_limit(limit: Duration) -> Timings {
        Timings { limits: Limits { late: limit, interrupted: limit }, ..Timings::default() }
    }

    /// Adds a sample. `took` is `None` after a failure.
    pub fn record(&mut self, took: Option<Duration>, now: Instant) {
        let Limits { late, interrupted } = self.limits;
        if exceeds(took, interrupted) {
            if now > self.interrupted_at + RECURRENCE {
                self.interruptions = 0;
            }
            let is_new = self.samples.back().is_some_and(|(_, last)| !exceeds(*last, interrupted));
            self.interruptions += usize::from(is_new);
            self.interrupted_at = now;
        }
        if self.samples.len() == SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.samples.push_back((now, took));
        if exceeds(took, interrupted) || exceeds(took, late) && self.condition(now).is_poor {
            self.steady_since = now;
        }
    }

    pub fn condition(&self, now: Instant) -> Condition {
        let recent = self.samples.iter().filter(|(at, _)| now <= *at + SAMPLE_AGE_MAX);
        let mut late: Vec<_> =
            recent.map(|(_, took)| *took).filter(|took| exceeds(*took, self.limits.late)).collect();
        late.sort_unstable();
        let slow = late.iter().rev().flatten().nth(REPEATED - 1);
        Condition {
            is_poor: late.len() >= REPEATED,
            slow_ms: slow.map(|took| took.as_millis() as u64),
            is_flapping: self.interruptions >= REPEATED && now <= self.interrupted_at + RECURRENCE,
            steady_ms: now.saturating_duration_since(self.steady_since).as_millis() as u64,
        }
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;

    const FAILED: u64 = u64::MAX;

    /// The condition `idle_s` after the last of these samples, which are a second apart.
    fn condition(samples_ms: &[u64], idle_s: u64) -> Condition {
        let mut timings = Timings::of_link();
        let mut now = timings.steady_since;
        for ms in samples_ms {
            now += Duration::from_secs(1);
            timings.record((*ms != FAILED).then(|| Duration::from_millis(*ms)), now);
        }
        timings.condition(now + Duration::from_secs(idle_s))
    }

    #[test]
    fn only_repeated_delays_are_slow() {
        let healthy = Condition { steady_ms: 4_000, ..Condition::default() };
        assert_eq!(condition(&[240, 400, 240, 400], 0), healthy);
        let slow =
            Condition { is_poor: true, slow_ms: Some(300), is_flapping: false, steady_ms: 1_000 };
        assert_eq!(condition(&[400, 1, 300, 350, 1], 0), slow);
    }

    #[test]
    fn a_disk_at_the_supported_limit_is_steady() {
        let mut disk = Timings::default();
        let now = disk.steady_since + Duration::from_secs(9);
        for _ in 0..SAMPLES_MAX {
            disk.record(Some(Duration::from_millis(330)), now);
        }
        assert_eq!(disk.condition(now), Condition { steady_ms: 9_000, ..Condition::default() });
    }

    #[test]
    fn slowness_ends_with_quick_samples_or_with_time() {
        assert_eq!(condition(&[300, 300, 300, 1, 1, 1, 1, 1, 1], 0).slow_ms, None);
        assert_eq!(condition(&[300, 300, 300], 15).slow_ms, None);
    }

    #[test]
    fn one_long_outage_is_neither_slow_nor_flapping() {
        let recovering = Condition { is_poor: true, steady_ms: 1_000, ..Condition::default() };
        assert_eq!(condition(&[1, FAILED, FAILED, FAILED, FAILED, 1], 0), recovering);
    }

    #[test]
    fn three_interruptions_are_flapping_until_they_stop() {
        let samples = [1, FAILED, 1, 700, 1, FAILED];
        assert!(!condition(&samples[..5], 0).is_flapping);
        assert!(condition(&samples, 90).is_flapping);
        assert!(!condition(&samples, 91).is_flapping);
        let much_later = [&samples[..], &[1; 90], &[FAILED]].concat();
        assert!(!condition(&much_later, 0).is_flapping);
    }
}
