//! One member of a group that the upstream coordinates, and how a takeover stops it
//! (`safety.md` 32).
//!
//! | member | is asked to stop by | has stopped when it |
//! |---|---|---|
//! | consumer protocol | an empty assignment, once it has reported its partitions | reports none |
//! | classic, eager | a rebalance | joins |
//! | classic, cooperative | a rebalance, and then an empty assignment | joins without partitions |

mod classic;
mod consumer;
#[cfg(test)]
mod tests;

pub use consumer::Partitions;

use crate::codec::Request;
use std::time::{Duration, Instant};

/// The clients' default, for a member that joined under an earlier leader.
const USUAL_REBALANCE_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Reading,
    /// It was asked to give up its partitions at this time.
    Releasing(Instant),
    Stopped,
}

/// What the gateway has seen of a member in this term.
#[derive(Debug, Default)]
pub struct MigratingMember {
    phase: Phase,
    rebalance_timeout: Option<Duration>,
    /// The highest generation or member epoch that it has had at the upstream.
    epoch: i32,
    classic: classic::Generation,
    /// `None` for a classic member.
    reports: Option<consumer::Reports>,
}

/// The circumstances of a request.
#[derive(Clone, Copy, Debug)]
pub struct Situation {
    pub now: Instant,
    /// Baton is taking the group over.
    pub is_takeover: bool,
    /// The client may have missed the previous response.
    pub is_after_loss: bool,
    /// The client gives a heartbeat only one interval.
    pub times_out: bool,
}

/// What happens to a request.
#[derive(Debug, PartialEq)]
pub enum Route<Response> {
    Upstream,
    /// It waits until the takeover has ended.
    Hold,
    Respond(Response),
}

/// The part of a request in a migration.
pub trait Migrates: Request {
    fn route(&self, _: &mut MigratingMember, _: Situation) -> Route<Self::Response> {
        Route::Upstream
    }
    /// Notes a successful response of the upstream, and changes it if the member has to stop.
    fn follow(&self, _: &mut Self::Response, _: &mut MigratingMember, _: Situation) {}
}

impl MigratingMember {
    pub fn has_stopped(&self) -> bool {
        self.phase == Phase::Stopped
    }

    pub fn highest_epoch(&self) -> i32 {
        self.epoch
    }

    fn note_epoch(&mut self, epoch: i32) {
        self.epoch = self.epoch.max(epoch);
    }

    /// A new process has the instance id of this static member, which sends no leave (KIP-345).
    pub fn note_replacement(&mut self) {
        self.phase = Phase::Stopped;
    }

    /// Whether it can be asked to stop: no assignment is still on its way into the application.
    pub fn is_ready(&self, now: Instant) -> bool {
        self.phase != Phase::Reading
            || self.reports.as_ref().is_none_or(|r| r.are_complete(now, self.patience()))
    }

    /// A member that has ignored the request for its rebalance timeout counts as stopped, because
    /// Kafka would remove it too. Returns false if it is overdue, but that timeout is unknown.
    pub fn enforce_timeout(&mut self, now: Instant) -> bool {
        if self.is_overdue(now) && self.rebalance_timeout.is_some() {
            self.phase = Phase::Stopped;
        }
        !self.is_overdue(now)
    }

    fn is_overdue(&self, now: Instant) -> bool {
        matches!(self.phase, Phase::Releasing(since) if now - since >= self.patience())
    }

    fn patience(&self) -> Duration {
        self.rebalance_timeout.unwrap_or(USUAL_REBALANCE_TIMEOUT)
    }

    fn note_timeout(&mut self, ms: i32) {
        if ms > 0 {
            self.rebalance_timeout = Some(Duration::from_millis(ms.unsigned_abs().into()));
        }
    }

    fn ask_to_stop(&mut self, now: Instant) {
        if self.phase == Phase::Reading {
            self.phase = Phase::Releasing(now);
        }
    }
}
