//! This node's replica of each shard, and the driver that serves it while the node leads.

pub mod budget;
pub mod changes;
pub mod checksums;
pub mod driver;
pub mod history;
pub mod latency;
pub mod queue;
pub mod retries;
pub mod rounds;
pub mod state_machine;
pub mod step_time;
