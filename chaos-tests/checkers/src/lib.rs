//! The invariants and their checkers, shared by all test layers.
//!
//! Checkers only read: the core simulation, the simulated cluster and the runs with real processes
//! pass them applied state, records, responses and beliefs. `names` lists the invariants and the
//! layers that check them.

mod batches;
pub mod belief;
pub mod durable;
pub mod leaders;
pub mod linear;
pub mod names;
pub mod process_run;
pub mod responses;
mod revocations;
pub mod sink;
pub mod state;
pub mod takeovers;
pub mod timers;
pub mod work;
pub mod worker_log;

use baton_coordinator::types::ids::{GroupId, Partition};
use std::fmt;

/// A broken invariant: its name and a description of what was observed.
#[derive(Clone, Debug, PartialEq)]
pub struct InvariantViolation {
    pub invariant: &'static str,
    pub details: String,
}
impl fmt::Display for InvariantViolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.invariant, self.details)
    }
}
/// The result of every check.
pub type CheckResult = Result<(), InvariantViolation>;

/// Returns an [`InvariantViolation`].
///
/// Panics if `invariant` is not in [`names::ALL`].
pub fn violation<T>(
    invariant: &'static str,
    details: impl Into<String>,
) -> Result<T, InvariantViolation> {
    assert!(names::find(invariant).is_some(), "{invariant} is not in the list of invariants");
    Err(InvariantViolation { invariant, details: details.into() })
}

/// A partition of a group.
pub type GroupPartition = (GroupId, Partition);
