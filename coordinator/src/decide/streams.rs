//! The protocol of Kafka Streams (KIP-1071).
//!
//! A streams group is a group whose partitions are tasks. Its members join, prove their epochs and
//! leave as consumer members do (`kafka_member`), and an accepted heartbeat renews the session in the
//! same place as theirs: `renew_session` in `shard/sessions.rs`. The assignor is `assign/tasks.rs`.
//! What differs is here: the topology and its topics, standby tasks, and what only the leader
//! remembers.

mod endpoints;
mod heartbeat;
mod memory;
mod reconciliation;
mod topology;
mod view;

pub use heartbeat::{compute_target, heartbeat};
pub use view::{describe, problem};
