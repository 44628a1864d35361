//! Nodes in one process, connected over loopback.
#![cfg(not(madsim))]

#[path = "../common/mod.rs"]
mod common;

mod addresses;
mod bound;
mod cluster;
mod delayed;
mod events;
mod faults;
mod long_polls;
mod old_age;
mod one_node;
mod order;
mod placement;
mod readiness;
mod restart;
