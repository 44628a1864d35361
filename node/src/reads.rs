//! Reads that need no decision: lists of groups, events, routes, lag and backups.

pub mod events;
pub mod groups;
mod keys;
pub mod lag;
mod pages;
mod problems;
pub mod routes;
pub mod sizes;
pub mod stopped;
