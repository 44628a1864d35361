//! The simulated cluster.

use baton_cluster_sim::{
    self as cluster, ClusterRunResult, DRIFT_PPM, Exit, FAULTS, Plan, PlannedStep, Report, Step,
};
use baton_core_sim::{batch::seeds_of_test, plan::is_strict, totals::Totals};
use baton_testkit::Count;
use std::collections::{BTreeMap, BTreeSet};

const RUNS: u64 = 30;
/// README's test command has this many strict runs that mix faults.
const STRICT_MIXED_RUNS: usize = 6;
/// The number is odd, so that both kinds of runs are repeated.
const REPEAT_INTERVAL: usize = 15;

/// Panics with the last events of a failed run.
pub fn check(o: &ClusterRunResult) {
    let Some((at, why)) = &o.broken else { return };
    for line in o.log.iter().rev().take(400).rev() {
        println!("{line}");
    }
    panic!("seed {0}: {why} (at {at} ms)\n  replay: cargo xtask sim cluster replay {0}", o.seed);
}

/// Random numbers must come from the seed, otherwise no run could be repeated.
#[test]
fn random_numbers_come_from_the_seed() {
    let draw = |seed| {
        std::thread::spawn(move || {
            madsim::runtime::Runtime::with_seed_and_config(seed, madsim::Config::default())
                .block_on(async { (baton_node::Node::random_id(), baton_node::Node::random_id()) })
        })
        .join()
        .unwrap()
    };
    assert_eq!(draw(1), draw(1));
    assert_ne!(draw(1), draw(2));
    assert_ne!(draw(1).0, draw(1).1);
}

/// Runs on two threads. Some runs are repeated to verify that runs are deterministic.
#[test]
fn runs_break_no_invariant() {
    let (mut totals, mut digests, mut broken, mut report) =
        (Totals::default(), BTreeMap::new(), Vec::new(), Report::default());
    cluster::run_seeds(seeds_of_test(RUNS), 2, 0, |run| {
        println!(
            "seed {}: digest {:016x}, {} events, {} ms, {:?}",
            run.seed, run.digest, run.events, run.simulated_ms, run.work
        );
        totals.add(run.counts(), &cluster::fault_events());
        report += run.linearizability.clone();
        digests.insert(run.seed, (run.digest, run.events));
        if run.broken.is_some() {
            broken.push(run);
        }
    });
    totals.print();
    totals.counts().report();
    if let Some(o) = broken.iter().min_by_key(|o| o.seed) {
        check(o);
    }
    for (seed, first) in digests.iter().skip(REPEAT_INTERVAL - 1).step_by(REPEAT_INTERVAL) {
        let repeated = cluster::run_seed(*seed, 0);
        assert_eq!((repeated.digest, repeated.events), *first, "seed {seed} is not deterministic");
    }
    println!("linearizability: {report}");
    assert!(report.undecided.is_empty() && report.objects > digests.len(), "{report}");
}

/// Seeds that `runs_break_no_invariant` does not use.
fn later_seeds() -> std::ops::RangeFrom<u64> {
    seeds_of_test(0).start + cluster::BATCH..
}

fn check_and_count(totals: &mut Totals, run: &ClusterRunResult) {
    totals.add(run.counts(), &cluster::fault_events());
    if run.broken.is_some() {
        totals.counts().report();
    }
    check(run);
}

/// A run counts only if its overlapping faults have taken effect. The plans are small, because
/// README's test command does not optimize the simulation.
#[test]
fn strict_mixed_runs_break_no_invariant() {
    let is_suitable = |seed: &u64| {
        let plan = Plan::draw(*seed);
        let is_small = plan.shards == 1 && plan.groups * plan.members <= 4;
        let is_short = plan.disturbed_until() < 40_000 && plan.wait_for_copies_ms == 0;
        plan.strict && is_small && is_short && cluster::is_mixed(&plan.steps)
    };
    let mut totals = Totals::default();
    let mut mixed = 0;
    for seed in later_seeds().take(100_000).filter(is_suitable).take(10 * STRICT_MIXED_RUNS) {
        let run = cluster::run_seed(seed, 0);
        check_and_count(&mut totals, &run);
        mixed += usize::from(run.is_mixed);
        if mixed == STRICT_MIXED_RUNS {
            break;
        }
    }
    totals.counts().report();
    assert_eq!(mixed, STRICT_MIXED_RUNS, "too few runs have mixed their faults");
}

/// Each fault must take effect in a strict run, unless it is risky.
#[test]
fn every_fault_and_required_event_occurs() {
    let mut totals = Totals::default();
    let safe =
        Vec::from_iter(FAULTS.iter().filter(|fault| !fault.is_risky).map(|fault| fault.name));
    let seeds = later_seeds().filter(|seed| is_strict(*seed));
    cluster::cover_events(safe.clone(), seeds, |run| check_and_count(&mut totals, &run));
    let missing = totals.strict_events.missing(&[&safe]);
    assert!(missing.is_empty(), "no strict run had these faults: {missing:?}");

    let required = cluster::required_events();
    let missing = totals.events.missing(&[&required]);
    let seeds = later_seeds().filter(|seed| !is_strict(*seed));
    cluster::cover_events(missing, seeds, |run| check_and_count(&mut totals, &run));
    totals.counts().report();
    let missing = totals.events.missing(&[&required]);
    assert!(missing.is_empty(), "required events did not occur: {missing:?}");
}

/// The margins allow clocks that differ by 5 %. With 20 % a member uses its partitions for too
/// long, and a checker must detect it.
#[test]
fn clock_drift_beyond_the_margins_is_detected() {
    let found = (0..400).filter(|seed| !Plan::draw_as(*seed, false).must_mask).find_map(|seed| {
        cluster::run_plan(seed, Plan { drift_ppm: 4 * DRIFT_PPM, ..Plan::draw_as(seed, false) }, 0)
            .broken
            .map(|(_, why)| (seed, why))
    });
    println!("{found:?}");
    // The first sign is that a member expires while its lease still runs.
    let is_expected = |why: &baton_checkers::InvariantViolation| {
        ["one-believer", "fencing", "lease"].contains(&why.invariant)
            || why.details.contains("before its lease ended")
    };
    assert!(found.as_ref().is_some_and(|(_, why)| is_expected(why)), "{found:?}");
}

/// Its successor replaces it at once, which is no early expiry.
#[test]
fn a_static_member_leaves_and_is_then_killed() {
    let steps = vec![
        PlannedStep::new(
            6_000,
            "static member restarted",
            Step::ReplaceStaticMember { group: 0, exit: Exit::Crash, ms: 2_000 },
        ),
        PlannedStep::new(8_000, "member leaves", Step::Leave { member: 1 }),
    ];
    let plan = Plan {
        shards: 1,
        groups: 1,
        members: 1,
        partitions: 3,
        session_ms: 6_000,
        long_poll_ms: 700,
        snapshot_every: 155,
        guard_ms: 664,
        half_open: 9,
        late_timers: (14, 200),
        readers: 1,
        steps,
        faults_end: 12_000,
        ..Plan::default()
    };
    // With some seeds, a half-open connection delays the leave until the member is killed.
    let has_left_in_time = |seed| {
        let run = cluster::run_plan(seed, plan.clone(), 0);
        check(&run);
        let mut log = run.log.iter();
        let events = ["w1 left: Ok", "w1 is killed", "w2 joins"];
        events.iter().all(|event| log.any(|line| line.contains(event)))
    };
    let count = (0..10).filter(|seed| has_left_in_time(*seed)).count();
    assert!(count >= 3, "the member has left in only {count} runs");
}

#[test]
fn runs_of_one_seed_are_equal() {
    let mut digests = BTreeSet::new();
    for seed in 0..3 {
        let (a, b) = (cluster::run_seed(seed, 0), cluster::run_seed(seed, 0));
        if let Some((x, y)) = a.log.iter().zip(&b.log).find(|(x, y)| x != y) {
            panic!("seed {seed} differs: {x} / {y}");
        }
        assert_eq!((a.digest, a.events), (b.digest, b.events), "seed {seed} is not deterministic");
        digests.insert(a.digest);
    }
    assert_eq!(digests.len(), 3, "different seeds have different runs");
}

/// Nodes differ only in what they lead, so the cases of five nodes with node 2 down stand for those
/// with another one. `BATON_ALL_CASES=1` runs them all.
#[test]
fn node_commands_end_or_are_refused_and_leave_a_quorum() {
    let all = std::env::var_os("BATON_ALL_CASES").is_some();
    let cases = [1, 3, 5].into_iter().flat_map(cluster::NodeCase::all);
    let cases = cases.filter(|case| all || case.nodes < 5 || case.down.is_none_or(|n| n == 2));
    let failed = (seeds_of_test(0).start..).zip(cases).filter_map(|(seed, case)| {
        case.run(seed).err().map(|why| format!("seed {seed}, {case:?}: {why}"))
    });
    assert_eq!(failed.collect::<Vec<_>>().join("\n"), "");
}

#[test]
fn removal_finishes_although_the_removed_node_is_elected() {
    let command = cluster::NodeCommand::RemoveAndElect(3);
    for seed in seeds_of_test(3) {
        assert_eq!(cluster::NodeCase { nodes: 4, down: Some(4), command }.run(seed), Ok(()));
    }
}

/// A batch of the usual size continues until each mechanism has been needed.
#[test]
fn rewound_disks_never_leave_replicas_silently_different() {
    use cluster::RewindOutcome::*;
    let mut missing = BTreeSet::from([LostEntries, LogsContradict, Outvoted]);
    let std::ops::Range { start, end } = seeds_of_test(RUNS);
    let is_small = end - start < RUNS;
    for seed in start..end + 400 {
        let outcome = cluster::run_rewind(seed, 0);
        missing.remove(&outcome.unwrap_or_else(|why| panic!("rewind seed {seed}: {why}")));
        Count::SimulatedFaults.report(1);
        if seed + 1 >= end && (is_small || missing.is_empty()) {
            return;
        }
    }
    panic!("these outcomes did not occur: {missing:?}");
}
