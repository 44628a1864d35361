//! The tick on which all periodic loops of a node wake.
//!
//! Waking a thread costs more than most of these loops do, so they share their wake-ups. Timeouts
//! and other exact timers do not use the tick.

use std::time::Duration;

use crate::runtime::since_boot;

pub const TICK_MS: u64 = 250;
pub const TICK: Duration = Duration::from_millis(TICK_MS);

/// The time until the next multiple of [`TICK`] on the clock of leases.
pub fn until_next() -> Duration {
    until_next_after(since_boot())
}

/// Sleeps until the tick that is nearest to the end of `interval`. An interval below one tick is
/// kept exactly.
pub fn sleep(interval: Duration) -> tokio::time::Sleep {
    tokio::time::sleep(round(interval, since_boot()))
}

fn round(interval: Duration, now: Duration) -> Duration {
    if interval < TICK {
        return interval;
    }
    let shortest = interval - TICK / 2;
    shortest + until_next_after(now + shortest)
}

fn until_next_after(time: Duration) -> Duration {
    TICK - Duration::from_nanos((time.as_nanos() % TICK.as_nanos()) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loops_wake_on_a_tick_and_keep_their_interval() {
        for now in (0..1_000_000).step_by(997).map(Duration::from_micros) {
            assert_eq!(round(TICK / 2, now), TICK / 2);
            for interval in [250, 300, 2_000].map(Duration::from_millis) {
                let pause = round(interval, now);
                assert_eq!((now + pause).as_nanos() % TICK.as_nanos(), 0);
                assert!(pause.abs_diff(interval) <= TICK / 2);
            }
        }
    }
}
