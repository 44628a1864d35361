//! The invariants and their checkers, shared by all test layers.
//!
//! Checkers only read: the core simulation, the simulated cluster and the runs with real processes
//! pass them applied state, records, responses and beliefs. `names` lists the invariants and the
//! layers that check them. The checkers that need no coordinator state come from `baton-verdict`.

mod batches;
pub mod leaders;
pub mod responses;
mod revocations;
pub mod sink;
pub mod state;
pub mod timers;
pub mod work;

use baton_coordinator::types::ids::{GroupId, Partition};
pub use baton_verdict::{
    CheckResult, InvariantViolation, belief, durable, linear, names, process_run, summary,
    takeovers, violation, worker_log,
};

/// A partition of a group.
pub type GroupPartition = (GroupId, Partition);
