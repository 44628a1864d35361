//! The memory of a stable group on its leader, including timers.

use crate::{memory, shard::BenchShard};

const SIZES: [usize; 5] = [10, 100, 1_000, 10_000, 100_000];
/// Commands decided together while a group is filled.
const AT_ONCE: usize = 100;

#[derive(clap::Args)]
pub struct Options {
    /// Leave out groups with more members
    #[arg(default_value_t = 100_000)]
    members_max: usize,
}

pub fn run(Options { members_max }: Options) {
    memory::start_counting();
    println!(
        "== memory: bytes for each member with one partition, on the leader (without allocator \
         overhead) and in a snapshot"
    );
    for n in SIZES.into_iter().filter(|n| *n <= members_max) {
        let mut members = BenchShard::new(n as i32);
        let used = memory::growth_of(|| {
            members.grow(n, AT_ONCE.max(n / 20));
            members.forget_members();
        });
        println!(
            "{n:>7} members: {} in memory, {} in the snapshot",
            used / n,
            members.harness.shard.snapshot().len() / n
        );
    }
}
