//! How long a client waits for an offset request.
//!
//! Its heartbeats are on the same connection and wait too. So it waits as long as with Kafka's own
//! coordinator while the upstream is merely slow, and only briefly once the upstream has failed.

use super::{Lane, LaneError, RETRY_INTERVAL, RETRY_TIMEOUT};
use crate::upstream::warnings;
use std::{
    pin::pin,
    sync::atomic::Ordering::Relaxed,
    time::{Duration, Instant},
};
use tokio::time::{sleep, timeout};

/// The time limit while the upstream fails.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// The time limit otherwise, as Kafka's default of `offsets.commit.timeout.ms`.
const SLOW_ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

impl Lane {
    /// Waits for an answer. The time limit restarts while the upstream delays the first lock, and
    /// while this node is overloaded.
    pub async fn in_time<T>(&self, answer: impl Future<Output = T>) -> Result<T, LaneError> {
        let (mut answer, mut since, mut step) = (pin!(answer), Instant::now(), ANSWER_TIMEOUT);
        loop {
            if let Ok(answer) = timeout(step, &mut answer).await {
                return Ok(answer);
            }
            if self.is_stalled.load(Relaxed) || since.elapsed() >= SLOW_ANSWER_TIMEOUT {
                self.is_stalled.store(true, Relaxed);
                return Err(LaneError::Unavailable("the upstream did not respond in time".into()));
            }
            if self.awaits_first_lock() || self.node.admission().is_overloaded() {
                since = Instant::now();
            }
            step = RETRY_INTERVAL;
        }
    }

    /// Whether a request that got its turn at `start`, and has found no leader, may go on. The lease
    /// of an overloaded leader lapses for moments, which its clients must not take for a move.
    pub(super) async fn regains_lease(&self, start: Instant) -> bool {
        while start.elapsed() < RETRY_TIMEOUT
            && self.node.admission().is_overloaded()
            && !self.node.is_led_elsewhere(&self.group)
        {
            sleep(RETRY_INTERVAL).await;
            if self.node.leading_term(&self.group).await.is_some() {
                return true;
            }
        }
        false
    }

    /// A request that got its turn at `start` has to be retried.
    pub(super) fn note_retry(&self, start: Instant, reason: &str) {
        self.is_stalled.store(true, Relaxed);
        if start.elapsed() > RETRY_TIMEOUT {
            let text = format!("offsets cannot be read or committed: {reason}");
            warnings::report("offsets", self.group.as_str(), text);
        }
    }
}
