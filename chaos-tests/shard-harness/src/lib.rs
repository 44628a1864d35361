//! One leading shard with a log of its own, a simulated clock, and a reference member of each
//! protocol. The coordinator's tests, the golden traces, the scenarios and the benchmarks all drive
//! the core through [`ShardHarness`]. Replicas and faults are in the core simulation.

mod assignors;
mod classic_client;
pub mod client_assignors;
mod harness;
mod http_member;
mod kafka_member;
mod requests;

pub use assignors::{compute_target, run_assignor};
pub use classic_client::{ClassicClient, opaque};
pub use harness::{GROUP, ShardHarness};
pub use http_member::HttpMember;
pub use kafka_member::{KafkaMember, kafka_code};
pub use requests::{commit_offset, timers, topics};
