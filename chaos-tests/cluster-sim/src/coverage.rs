//! Makes sure that a batch of runs exercises every fault. A fault that never takes effect tests
//! nothing, and a fixed range of seeds would cover the rare faults only by luck.

use super::{
    ClusterRunResult,
    events::{ADDED_NODE_HIT, LATE_COPY, REQUIRED_EVENTS, WARM_EVENTS},
    plan::{FAULTS, Plan, Target},
    run_seed,
};
use std::cmp::Reverse;

/// The number of plans from which each run is chosen.
const CANDIDATES: usize = 300;
/// An event that is still missing after this many runs is considered unreachable.
const MAX_RUNS: usize = 600;

/// The events that summaries count as faults.
pub fn fault_events() -> Vec<&'static str> {
    let faults = FAULTS.iter().filter(|fault| fault.target != Target::Workload);
    faults.map(|fault| fault.name).collect()
}

/// The events that must occur in a full batch.
pub fn required_events() -> Vec<&'static str> {
    FAULTS.iter().map(|fault| fault.name).chain(REQUIRED_EVENTS.iter().copied()).collect()
}

/// Runs the most promising of `seeds` until all `missing` events have occurred or a run fails.
/// Passes the results to `each`.
pub fn cover_events(
    mut missing: Vec<&str>,
    mut seeds: impl Iterator<Item = u64>,
    mut each: impl FnMut(ClusterRunResult),
) {
    for _ in 0..MAX_RUNS {
        if missing.is_empty() {
            return;
        }
        let candidates = seeds.by_ref().take(CANDIDATES);
        let best = candidates.max_by_key(|seed| rate_plan(&Plan::draw(*seed), &missing));
        let Some(seed) = best else { return };
        let run = run_seed(seed, 0);
        missing.retain(|event| !run.event_counts.0.contains_key(event));
        println!(
            "seed {seed}: {} ms, {} events missing, among them {:?}",
            run.simulated_ms,
            missing.len(),
            missing.first()
        );
        let has_failed = run.broken.is_some();
        each(run);
        if has_failed {
            return;
        }
    }
}

/// Counts the missing events that a plan can cause. A single-kind run counts more, because nothing
/// there keeps the fault from taking effect. Of equally promising plans, the cheapest is the best.
fn rate_plan(plan: &Plan, missing: &[&str]) -> (usize, Reverse<u64>) {
    let count = missing.iter().filter(|event| can_cause(plan, event)).count();
    let hosts = u64::from(plan.shards) * plan.founders().end() + plan.groups * plan.members;
    // Small plans would never cause the remaining events, which any run may have.
    let cost = if count > 0 { hosts * plan.faults_end } else { u64::from(plan.must_mask) };
    (if plan.single_kind { 3 * count } else { count }, Reverse(cost))
}

fn can_cause(plan: &Plan, event: &str) -> bool {
    match event {
        LATE_COPY => plan.wait_for_copies_ms > 0 && !plan.single_kind,
        ADDED_NODE_HIT => plan.nodes_change,
        _ if WARM_EVENTS.contains(&event) => plan.has_warm_group && !plan.single_kind,
        _ => plan.steps.iter().any(|planned| planned.fault.name == event),
    }
}
