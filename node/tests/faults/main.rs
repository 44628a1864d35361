//! Faults of one machine that must not harm the cluster.
#![cfg(not(madsim))]

#[path = "../common/mod.rs"]
mod common;

mod clocks;
mod full_disks;
mod lag;
mod memory;
mod pauses;
mod stalls;
