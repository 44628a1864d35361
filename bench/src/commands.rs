//! One module for each subcommand.

pub mod balance;
pub mod commits;
pub mod core;
pub mod handover;
pub mod kafka;
pub mod many_topics;
pub mod workers;
