//! Runs break no invariant, trigger all faults and are deterministic.

use baton_core_sim::{batch, run, work};

/// A run allocates many small objects.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// `cargo xtask test simulations` also runs these tests in the optimized build of the simulated cluster.
const IS_OPTIMIZED: bool = cfg!(madsim);
const RUNS: u64 = if IS_OPTIMIZED { 400 } else { 40 };
const WORK_RUNS: u64 = if IS_OPTIMIZED { 140 } else { 3 };

#[test]
fn runs_break_no_invariant() {
    let seeds = batch::seeds_of_test(RUNS);
    let jobs = std::thread::available_parallelism().map_or(1, usize::from);
    let summary = batch::run_batch(seeds.clone(), 0, jobs);
    summary.totals.counts().report();
    summary.check().expect("the summary names failed seeds");
    let report = summary.linearizability;
    assert!(report.undecided.is_empty() && report.calls > 100 * seeds.count(), "{report}");
}

#[test]
fn hand_over_in_the_batch_that_ends_a_pause_has_a_cause() {
    // Few seeds have this case.
    let broken = run(1_799_052_856_003_793, 0, false).broken;
    assert!(broken.is_none(), "{broken:?}");
}

#[test]
fn no_handler_begins_to_hang_after_the_faults_have_ended() {
    // In this seed, a drain waits for 77 s until a failed start counts as over.
    let broken = run(1_799_217_191_689_688, 0, false).broken;
    assert!(broken.is_none(), "{broken:?}");
}

#[test]
fn runs_of_one_seed_are_equal() {
    for seed in 0..RUNS / 20 {
        let (a, b) = (run(seed, 0, false), run(seed, 0, true));
        assert_eq!(a.digest, b.digest, "seed {seed}");
        assert!(!b.log.is_empty());
    }
}

#[test]
fn healthy_keys_are_worked_on_while_others_fail() {
    // These add a new leader beside hanging handlers, standbys for failing keys, and tied suspects.
    let rare = [348, 700, 983, 1199, 1254, 1311, 1425, 1516];
    let rare = rare.into_iter().filter(|_| IS_OPTIMIZED);
    // The first seeds have outages. These add a rollback and a worker that cannot prepare.
    for seed in batch::seeds_of_test(WORK_RUNS).chain([12, 15]).chain(rare) {
        if let Err(why) = work::run(seed, false, &mut Vec::new()) {
            panic!("{why}\nreplay: cargo xtask sim work --seeds {seed}..{}", seed + 1);
        }
    }
}
