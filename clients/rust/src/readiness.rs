//! What the calls of `prepare` say about the process, for a readiness probe.

use crate::clock::{MS, Nanos};

/// A failure counts this long if no call follows. It outlasts the time for which the coordinator
/// avoids a failing member, so a broken process is retried before its failure expires.
const FAILURE_RETENTION: Nanos = 900_000 * MS;

#[derive(Clone, Copy)]
pub(crate) enum Outcome {
    Succeeded,
    Failed(Nanos),
}

#[derive(Default)]
pub(crate) struct Readiness {
    running: usize,
    /// The prepared states that wait for their grant or are in use.
    states: usize,
    /// Of the last call that was not cancelled.
    last: Option<Outcome>,
}

impl Readiness {
    pub fn begin_call(&mut self) {
        self.running += 1;
    }

    /// A cancelled call has no outcome. After a success, [`drop_state`](Self::drop_state) follows.
    pub fn end_call(&mut self, outcome: Option<Outcome>) {
        self.running -= 1;
        self.states += usize::from(matches!(outcome, Some(Outcome::Succeeded)));
        self.last = outcome.or(self.last);
    }

    pub fn drop_state(&mut self) {
        self.states -= 1;
    }

    /// Whether the process has yet to show that it can prepare a partition.
    pub fn is_in_doubt(&self, now: Nanos) -> bool {
        match self.last {
            None => self.running > 0,
            Some(Outcome::Succeeded) => false,
            Some(Outcome::Failed(at)) => {
                self.states == 0 && (self.running > 0 || now < at + FAILURE_RETENTION)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(outcomes: &[Option<Outcome>]) -> Readiness {
        let mut readiness = Readiness::default();
        for outcome in outcomes {
            readiness.begin_call();
            readiness.end_call(*outcome);
        }
        readiness
    }

    #[test]
    fn a_cancelled_call_changes_nothing() {
        assert!(!after(&[None]).is_in_doubt(0));
        assert!(after(&[Some(Outcome::Failed(0)), None]).is_in_doubt(0));
    }

    #[test]
    fn a_failure_counts_only_without_a_prepared_state() {
        let mut readiness = after(&[Some(Outcome::Succeeded), Some(Outcome::Failed(0))]);
        assert!(!readiness.is_in_doubt(0));
        readiness.drop_state();
        assert!(readiness.is_in_doubt(0));
    }

    #[test]
    fn a_failure_expires_unless_a_call_runs() {
        let mut readiness = after(&[Some(Outcome::Failed(0))]);
        assert!(readiness.is_in_doubt(FAILURE_RETENTION - 1));
        assert!(!readiness.is_in_doubt(FAILURE_RETENTION));
        readiness.begin_call();
        assert!(readiness.is_in_doubt(FAILURE_RETENTION));
    }
}
