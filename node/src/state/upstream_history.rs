//! How the brokers of the upstream have answered this node lately.
//!
//! The link is measured like one between nodes. It breaks when a probe fails while it is poor or
//! flapping, and stays broken until it has been steady. Slow answers alone break nothing, but they
//! end the steadiness, so a node with a slow Kafka never accuses another.

use crate::messages::status::UpstreamLink;
use baton_coordinator::types::ids::Millis;
use baton_raft::Timings;
use std::time::Duration;
use tokio::time::Instant;

/// A broker that takes longer for one request is slow.
pub const QUICK_UPSTREAM_ANSWER: Duration = Duration::from_secs(1);

pub struct UpstreamHistory {
    timings: Timings,
    /// How long a broken link must be steady.
    steady_ms: Millis,
    answered_at: Option<Instant>,
    /// When the current run of failures began, or the run that has broken the link.
    failing_since: Option<Instant>,
    is_broken: bool,
}

impl UpstreamHistory {
    pub fn new(steady_ms: Millis) -> UpstreamHistory {
        let timings = Timings::with_limit(QUICK_UPSTREAM_ANSWER);
        Self { timings, steady_ms, answered_at: None, failing_since: None, is_broken: false }
    }

    pub fn record_answer(&mut self, took: Duration, now: Instant) {
        self.forgive_if_steady(now);
        self.timings.record(Some(took), now);
        if took <= QUICK_UPSTREAM_ANSWER {
            self.answered_at = Some(now);
        }
        if !self.is_broken {
            self.failing_since = None;
        }
    }

    /// No broker has answered a probe within `waited`.
    pub fn record_silence(&mut self, waited: Duration, now: Instant) {
        self.forgive_if_steady(now);
        self.timings.record(None, now);
        self.failing_since.get_or_insert(now - waited);
        let condition = self.timings.condition(now);
        self.is_broken |= condition.is_poor || condition.is_flapping;
    }

    pub fn link(&mut self, now: Instant) -> UpstreamLink {
        self.forgive_if_steady(now);
        let ms_since = |at: Instant| now.saturating_duration_since(at).as_millis() as Millis;
        UpstreamLink {
            steady_ms: self.timings.condition(now).steady_ms,
            answered_ms_ago: self.answered_at.map(ms_since),
            broken_ms: self.failing_since.filter(|_| self.is_broken).map(ms_since),
        }
    }

    fn forgive_if_steady(&mut self, now: Instant) {
        if self.timings.condition(now).steady_ms >= self.steady_ms {
            self.is_broken = false;
            self.failing_since = None;
        }
    }
}
