//! Faults of one machine that must not harm the cluster.

mod clocks;
mod full_disks;
mod lag;
mod memory;
mod pauses;
mod stalls;
