//! Forms the cluster, changes its nodes, and distributes votes and leaderships.

pub mod addresses;
pub mod balance;
pub mod bootstrap;
pub mod drain;
pub mod handover;
pub mod history_budget;
pub mod identity;
pub mod membership;
pub mod moved_shards;
pub mod stall;
