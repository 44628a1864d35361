//! Forms the cluster, changes its nodes, and distributes votes and leaderships.

pub mod addresses;
pub mod balance;
pub mod bootstrap;
pub mod drain;
pub mod history_budget;
pub mod identity;
pub mod leaders;
pub mod membership;
pub mod moved_shards;
pub mod pings;
pub mod removed_keys;
pub mod replicas;
pub mod stall;
