//! This node's replica of each shard, and the driver that serves it while the node leads.

pub mod budget;
pub mod changes;
pub mod checksums;
pub mod client_load;
pub mod driver;
pub mod history;
pub mod latency;
pub mod queue;
pub mod rounds;
pub mod state_machine;
pub mod step_time;
