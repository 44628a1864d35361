//! Raft groups and their storage in one process, in real time.
#![cfg(not(madsim))]

#[path = "../common/mod.rs"]
mod common;

mod checkpoints;
mod copying;
mod members;
mod one_node;
mod openraft_suite;
mod removal;
mod restarts;
mod three_nodes;
