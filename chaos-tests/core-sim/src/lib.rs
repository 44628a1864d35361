//! The core simulation: three replicas of a `Shard` on a simplified consensus, model members, a
//! lossy network, drifting clocks and sinks.
//!
//! It uses no async code, threads or clocks. A seed determines everything that happens, and a run
//! takes milliseconds of CPU time. `plan` draws the faults, `simulation` runs them, `member` and
//! `client` are the HTTP and Kafka members. The rules of a node (lease check before a response,
//! start of a leader, restart of timers) are modelled as `node/` implements them. In the runs of
//! `work`, it is the workers and their keys that fail.

pub mod batch;
pub mod client;
pub mod client_checker;
pub mod member;
pub mod plan;
pub mod replicas;
mod request_fields;
pub mod simulation;
pub mod totals;
pub mod work;

pub use baton_verdict::timeline;
pub use simulation::{RunResult, run};
