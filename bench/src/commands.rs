//! One module for each subcommand.

pub mod balance;
pub mod commits;
pub mod core;
pub mod kafka;
pub mod many_topics;
pub mod serving;
pub mod state;
pub mod workers;
