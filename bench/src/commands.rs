//! One module for each subcommand.

pub mod assignors;
pub mod balance;
pub mod commits;
pub mod compare;
pub mod core;
pub mod kafka;
pub mod many_topics;
pub mod serving;
pub mod state;
pub mod workers;
