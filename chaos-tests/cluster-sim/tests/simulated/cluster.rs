//! The simulated cluster.

use baton_cluster_sim::{self as cluster, ClusterRunResult, DRIFT_PPM, Plan, Report, Step};
use baton_core_sim::{
    batch::seeds_of_test,
    plan::{EventCounts, is_strict},
    totals::Totals,
};
use baton_testkit::Count;
use std::collections::{BTreeMap, BTreeSet};

const RUNS: u64 = 30;
/// A larger batch ends after this many runs, once every required event has occurred.
const ENOUGH_RUNS: u64 = 60;
const MORE_RUNS: u64 = 10;
/// The number is odd, so that both kinds of runs are repeated.
const REPEAT_INTERVAL: usize = 15;

/// Panics with the last events of a failed run.
fn check(o: &ClusterRunResult) {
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

/// The events that have not occurred yet.
fn missing(events: &EventCounts) -> Vec<&'static str> {
    events.missing(&[cluster::FAULTS, cluster::REQUIRED_EVENTS])
}

/// Runs on two threads. Some runs are repeated to verify that runs are deterministic.
#[test]
fn runs_break_no_invariant() {
    let (mut totals, mut digests, mut broken, mut report) =
        (Totals::default(), BTreeMap::new(), Vec::new(), Report::default());
    let std::ops::Range { start, end } = seeds_of_test(RUNS);
    let mut next = start..end.min(start + ENOUGH_RUNS);
    while !next.is_empty() && broken.is_empty() {
        cluster::run_seeds(next.clone(), 2, 0, |o| {
            println!(
                "seed {}: digest {:016x}, {} events, {} ms, {:?}",
                o.seed, o.digest, o.events, o.simulated_ms, o.work
            );
            totals.add(o.counts(), cluster::FAULTS);
            report += o.linearizability.clone();
            digests.insert(o.seed, (o.digest, o.events));
            if o.broken.is_some() {
                broken.push(o);
            }
        });
        let more = if missing(&totals.events).is_empty() { 0 } else { MORE_RUNS };
        next = next.end..end.min(next.end + more);
    }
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
    let missing = missing(&totals.events);
    assert!(
        end - start < cluster::BATCH || missing.is_empty(),
        "required events did not occur: {missing:?}"
    );
}

/// For each kind of step that any run has, runs strict seeds until the step has had its effect.
#[test]
fn strict_runs_have_every_fault() {
    let risky =
        ["member with a stopped clock", "session changed", "leader killed after a session change"];
    let kinds = |seed| Vec::from_iter(Plan::draw(seed).steps.iter().map(|(_, step)| step.kind()));
    let drawn: BTreeSet<&str> = (0..2_000).flat_map(kinds).collect();
    let required = cluster::FAULTS.iter().chain(cluster::REQUIRED_EVENTS);
    let mut totals = Totals::default();
    // These seeds follow those of `runs_break_no_invariant`.
    let strict_seeds = (cluster::BATCH..20 * cluster::BATCH).filter(|seed| is_strict(*seed));
    let mut used = BTreeSet::new();
    for kind in required.filter(|kind| drawn.contains(*kind) && !risky.contains(kind)) {
        let mut seeds = strict_seeds.clone().filter(|seed| kinds(*seed).contains(kind)).take(20);
        while totals.strict_events.total(&[kind]) == 0 {
            let seed = seeds.next().unwrap_or_else(|| panic!("no strict run has: {kind}"));
            if used.insert(seed) {
                let run = cluster::run_seed(seed, 0);
                totals.add(run.counts(), cluster::FAULTS);
                check(&run);
            }
        }
    }
    totals.counts().report();
}

/// The margins allow clocks that differ by 5 %. With 20 % a member uses its partitions for too
/// long, and a checker must detect it.
#[test]
fn clock_drift_beyond_the_margins_is_detected() {
    let found = (0..400).find_map(|seed| {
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
        (6_000, Step::ReplaceStaticMember { group: 0, how: 1, ms: 2_000 }),
        (8_000, Step::Leave { member: 1 }),
    ];
    let plan =
        Plan { groups: 1, members: 1, session_ms: 6_000, slow_pct: 0, ..Plan::draw_as(0, false) };
    let plan = Plan { has_keys: false, has_warm_group: false, steps, faults_end: 12_000, ..plan };
    let run = cluster::run_plan(0, plan, 0);
    check(&run);
    let mut log = run.log.iter();
    for event in ["w1 left: Ok", "w1 is killed", "w2 joins"] {
        assert!(log.any(|line| line.contains(event)), "`{event}` is missing: {:#?}", run.log);
    }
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
