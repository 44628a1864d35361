//! How far a leader is with the large entries that it sends in parts, and which followers advance.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::ids::NodeId;

/// A delivery is stuck if no part has arrived for this long. After the last part, the follower
/// needs this time to store the entry.
const STUCK: Duration = Duration::from_millis(1_500);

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

/// When each follower last received entries, or a part of an entry or of a snapshot.
#[derive(Default)]
pub struct Advances(Mutex<BTreeMap<NodeId, Instant>>);

impl Advances {
    pub fn record(&self, follower: NodeId, now: Instant) {
        self.recent(now).insert(follower, now);
    }

    pub fn is_advancing(&self, follower: NodeId, now: Instant) -> bool {
        self.recent(now).contains_key(&follower)
    }

    fn recent(&self, now: Instant) -> MutexGuard<'_, BTreeMap<NodeId, Instant>> {
        let mut advances = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        advances.retain(|_, at| now <= *at + STUCK);
        advances
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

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
