//! Judges a run by what its workers saw, and draws it as a timeline.
//!
//! The tests and `baton stress` share this crate. It is the only test code in the server, and has
//! no dependencies (`docs/internals/adr/007-verdict.md`).

pub mod belief;
pub mod durable;
pub mod linear;
pub mod names;
pub mod process_run;
pub mod summary;
pub mod takeovers;
pub mod timeline;
pub mod worker_log;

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

/// A time in ns as text, such as `1.250 s`.
pub fn seconds(ns: u64) -> String {
    format!("{}.{:03} s", ns / 1_000_000_000, ns / 1_000_000 % 1_000)
}
