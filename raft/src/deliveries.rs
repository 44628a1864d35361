//! How far a leader is with the large entries that it sends in parts.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::api::NodeId;

/// A delivery is stuck if no part has arrived for this long. After the last part, the follower
/// needs this time to store the entry.
const STUCK: Duration = Duration::from_millis(1_500);

#[derive(Clone, Copy)]
struct Progress {
    at: Instant,
    delivered: u64,
}

/// One message on its way to one follower.
pub struct Delivery {
    length: u64,
    began: Instant,
    last: Progress,
}

impl Delivery {
    pub fn begin(length: u64, now: Instant) -> Delivery {
        Delivery { length, began: now, last: Progress { at: now, delivered: 0 } }
    }

    /// Returns the time that the rest will take, unless no further bytes have arrived.
    ///
    /// The rate is that of the last part or the average, whichever is higher: the first parts are
    /// small, and a single one may be late.
    pub fn advance(&mut self, delivered: u64, now: Instant) -> Option<Duration> {
        let last = std::mem::replace(&mut self.last, Progress { at: now, delivered });
        let added = delivered.checked_sub(last.delivered).filter(|bytes| *bytes > 0)?;
        let rest = self.length.saturating_sub(delivered) as f64;
        let at_last_rate = (now - last.at).mul_f64(rest / added as f64);
        let at_average_rate = (now - self.began).mul_f64(rest / delivered as f64);
        Some(at_last_rate.min(at_average_rate))
    }
}

/// For each follower, when its last part arrived and how long the rest was going to take.
#[derive(Default)]
pub struct Deliveries(Mutex<BTreeMap<NodeId, (Instant, Duration)>>);

impl Deliveries {
    pub fn record(&self, follower: NodeId, remaining: Duration, now: Instant) {
        self.lock().insert(follower, (now, remaining));
    }

    pub fn shortest_remaining(&self, now: Instant) -> Option<Duration> {
        let mut deliveries = self.lock();
        deliveries.retain(|_, (at, _)| now <= *at + STUCK);
        deliveries.values().map(|(_, remaining)| *remaining).min()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, (Instant, Duration)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn neither_a_slow_start_nor_one_late_part_spoils_the_estimate() {
        let start = Instant::now();
        let mut delivery = Delivery::begin(1_000, start);
        assert_eq!(delivery.advance(0, start + SECOND), None);
        assert_eq!(delivery.advance(500, start + 2 * SECOND), Some(SECOND));
        assert_eq!(delivery.advance(750, start + 6 * SECOND), Some(2 * SECOND));
        assert_eq!(delivery.advance(1_000, start + 7 * SECOND), Some(Duration::ZERO));
    }

    #[test]
    fn only_advancing_deliveries_count() {
        let (start, deliveries) = (Instant::now(), Deliveries::default());
        deliveries.record(2, SECOND, start);
        deliveries.record(3, 9 * SECOND, start + SECOND);
        assert_eq!(deliveries.shortest_remaining(start + SECOND), Some(SECOND));
        assert_eq!(deliveries.shortest_remaining(start + 2 * SECOND), Some(9 * SECOND));
        assert_eq!(deliveries.shortest_remaining(start + 3 * SECOND), None);
    }
}
