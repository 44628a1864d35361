//! Tells a standing backlog from a pause. Both make a period end late. But a paused node works its
//! backlog off, and the following periods end on time.

use std::time::Duration;

/// A period that overruns by more is late. A leader's lease needs round trips of at most 240 ms,
/// and each of them waits for CPU time several times.
pub const DELAY_MAX: Duration = Duration::from_millis(50);
/// However long a single pause lasts, it counts as this much at most.
const PAUSE_MAX: Duration = Duration::from_millis(300);
/// A backlog of this size is standing.
const STANDING: Duration = Duration::from_millis(600);
/// A period that is on time makes up for this multiple of its length. The backlog therefore grows
/// only while the node is late for more than two thirds of the time.
const RECOVERY: u32 = 2;

/// The delays that the node has not made up for yet.
#[derive(Debug, Default)]
pub struct Backlog(Duration);

impl Backlog {
    pub fn is_empty(&self) -> bool {
        self.0.is_zero()
    }

    /// Notes the end of a period, and returns whether it shows a standing backlog. If the node
    /// `was_overloaded` lately, any delay on top of another one does.
    pub fn note(&mut self, took: Duration, delay: Duration, was_overloaded: bool) -> bool {
        if delay <= DELAY_MAX {
            self.0 = self.0.saturating_sub(RECOVERY * took);
            return false;
        }
        if self.is_empty() {
            self.0 = delay.min(PAUSE_MAX);
            return false;
        }
        self.0 += delay;
        let is_standing = was_overloaded || self.0 >= STANDING;
        if is_standing {
            // The cut answers the earlier delays.
            self.0 = delay.min(PAUSE_MAX);
        }
        is_standing
    }
}
