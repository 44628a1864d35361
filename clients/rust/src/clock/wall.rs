//! Notices when the wall clock jumps.

use super::{MS, Nanos, nanos, now};
use std::{
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicI64, AtomicU64, Ordering::SeqCst},
    },
    time::{SystemTime, UNIX_EPOCH},
};

/// Smaller changes add up until they exceed this.
const JUMP_MIN: i64 = 50 * MS as i64;
/// The lead before the first reading. Every real one is a backward jump from it.
const UNKNOWN_LEAD: i64 = i64::MAX;

/// The wall clock, since the Unix epoch.
pub fn wall() -> Nanos {
    nanos(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
}

/// The sum of the wall clock's forward jumps since the first call in this process.
pub fn jumps() -> Nanos {
    static JUMPS: Jumps = Jumps::new();
    JUMPS.read(wall, now)
}

struct Jumps {
    /// How far the wall clock was ahead of the other clock after its last jump.
    lead: AtomicI64,
    sum: AtomicU64,
    update: Mutex<()>,
}

impl Jumps {
    const fn new() -> Jumps {
        Jumps { lead: AtomicI64::new(UNKNOWN_LEAD), sum: AtomicU64::new(0), update: Mutex::new(()) }
    }

    fn read(&self, wall: impl Fn() -> Nanos, steady: impl Fn() -> Nanos) -> Nanos {
        let lead = |wall: Nanos, steady: Nanos| wall.wrapping_sub(steady) as i64;
        if lead(wall(), steady()).abs_diff(self.lead.load(SeqCst)) > JUMP_MIN as u64 {
            let _update = self.update.lock().unwrap_or_else(PoisonError::into_inner);
            // The thread can be preempted between two readings, so they give only bounds.
            let (before, wall, after) = (steady(), wall(), steady());
            let (least, most, known) =
                (lead(wall, after), lead(wall, before), self.lead.load(SeqCst));
            if least.saturating_sub(known) > JUMP_MIN {
                // The sum comes first, because a thread that sees the new lead takes no lock.
                self.sum.fetch_add(least.abs_diff(known), SeqCst);
                self.lead.store(least, SeqCst);
            } else if known.saturating_sub(most) > JUMP_MIN {
                self.lead.store(most, SeqCst);
            }
        }
        self.sum.load(SeqCst)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    const START: Nanos = 1_800_000_000_000;

    #[test]
    fn forward_jumps_add_up_even_after_a_backward_one() {
        let jumps = Jumps::new();
        let at =
            |wall: Nanos, steady: Nanos| jumps.read(|| (START + wall) * MS, || steady * MS) / MS;
        assert_eq!([at(9_000, 0), at(9_500, 500), at(14_600, 600)], [0, 0, 5_000]);
        assert_eq!([at(700, 700), at(2_800, 800)], [5_000, 7_000]);
        assert_eq!([at(2_930, 900), at(3_060, 1_000)], [7_000, 7_060], "small steps accumulate");
    }

    #[test]
    fn a_pause_between_two_readings_is_no_jump() {
        for paused_reading in 5..12 {
            let (jumps, time, readings) = (Jumps::new(), Cell::new(0), Cell::new(0));
            let read = || {
                readings.set(readings.get() + 1);
                time.set(time.get() + if readings.get() == paused_reading { 900 * MS } else { 1 });
                time.get()
            };
            for _ in 0..5 {
                assert_eq!(jumps.read(|| START * MS + read(), read), 0);
            }
        }
    }
}
