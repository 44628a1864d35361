//! The client against scripted servers on loopback.

#[path = "../common/mod.rs"]
mod common;

mod listener_backlog;
mod listener_failures;
mod long_polls;
mod member;
mod proxies;
mod tickets;
mod vectors;
mod work;
