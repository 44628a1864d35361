//! Latencies of the shards. They are measured on the clock of the node, so the simulation controls
//! them.

use baton_coordinator::types::ids::Millis;
use baton_raft::Histogram;
use std::time::Duration;

/// The latencies of one shard.
#[derive(Default)]
pub struct ShardLatency {
    /// From the arrival of a request until its shard takes it from the queue.
    pub queue: Histogram,
    /// One iteration of the loop of the shard.
    pub step: Histogram,
    /// From the arrival of a request until its response, without long polls.
    pub request: Histogram,
    /// The same for long polls.
    pub long_poll: Histogram,
    /// From the proposal of a log entry until it is committed and applied.
    pub commit: Histogram,
    /// From the election of the leader until it serves requests.
    pub takeover: Histogram,
    /// From the change of a group until every member has its new partitions.
    pub rebalance: Histogram,
}

/// The time between two readings of the clock.
pub fn between(began: Millis, now: Millis) -> Duration {
    Duration::from_millis(now.saturating_sub(began))
}
