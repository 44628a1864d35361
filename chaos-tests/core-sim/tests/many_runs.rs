//! The runs of the core simulation in CI. They are built with `--cfg madsim`, because that build
//! already exists for the simulated cluster.
#![cfg(madsim)]

use baton_core_sim::batch;

#[test]
fn many_runs_break_no_invariant() {
    let jobs = std::thread::available_parallelism().map_or(1, usize::from);
    batch::run_batch(0..2_000, 0, jobs).expect("the summary above names the failed seeds");
}
