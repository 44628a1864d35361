//! What the plans cover. These tests only draw plans, so the cluster's timing cannot affect them.

use baton_cluster_sim::{FAULTS, Fault, Mixing, Plan, PlannedStep, Step, Target, is_mixed};
use std::collections::BTreeSet;

const SEEDS: u64 = 10_000;

#[test]
fn half_of_the_runs_mix_faults_half_have_keys_and_a_tenth_change_nodes() {
    let (strict, others): (Vec<_>, Vec<_>) =
        (0..SEEDS).map(Plan::draw).partition(|plan| plan.strict);
    for (kind, plans) in [("strict", strict), ("other", others)] {
        let check_share = |what: &str, least: f64, holds: fn(&Plan) -> bool| {
            let count = plans.iter().filter(|plan| holds(plan)).count();
            let percent = 100.0 * count as f64 / plans.len() as f64;
            println!("{percent:.1} % of the {kind} runs {what}");
            assert!(percent >= least, "fewer than {least} % of the {kind} runs {what}");
        };
        check_share("mix faults", 50.0, |plan| is_mixed(&plan.steps));
        check_share("have keys", 50.0, |plan| plan.has_keys);
        check_share("change nodes", 10.0, |plan| {
            plan.steps.iter().any(|planned| matches!(planned.step, Step::ReplaceNode { .. }))
        });
        check_share("have a single kind", 20.0, |plan| plan.single_kind);
    }
}

fn may_share_a_run(first: &Fault, second: &Fault) -> bool {
    use Mixing::{Alone, Background, FixedNodes, NodeChange};
    match (first.mixing, second.mixing) {
        (Alone(_), other) | (other, Alone(_)) => other == Background,
        (FixedNodes(_), NodeChange) | (NodeChange, FixedNodes(_)) => false,
        _ => true,
    }
}

/// Two faults meet if one starts while the other lasts.
#[test]
fn every_two_faults_that_may_be_combined_meet() {
    let names: BTreeSet<&str> = FAULTS.iter().map(|fault| fault.name).collect();
    assert_eq!(names.len(), FAULTS.len(), "two rows have the same name");
    let mut unmet = BTreeSet::new();
    for (row, first) in FAULTS.iter().enumerate() {
        for second in &FAULTS[row + 1..] {
            // The operator makes one change of nodes at a time.
            let take_turns = [first.mixing, second.mixing] == [Mixing::NodeChange; 2];
            // The jump of a clock takes no time.
            let are_jumps = [first.target, second.target] == [Target::Clock; 2];
            if may_share_a_run(first, second) && !take_turns && !are_jumps {
                unmet.insert((first.name, second.name));
            }
        }
    }
    for plan in (0..20 * SEEDS).map(Plan::draw) {
        for (index, first) in plan.steps.iter().enumerate() {
            let end = first.at + first.step.outage().unwrap_or(first.step.duration());
            for second in plan.steps[index + 1..].iter().take_while(|second| second.at < end) {
                unmet.remove(&(first.fault.name, second.fault.name));
                unmet.remove(&(second.fault.name, first.fault.name));
            }
        }
        if unmet.is_empty() {
            return;
        }
    }
    panic!("these faults never meet: {unmet:#?}");
}

#[test]
fn plans_obey_the_restrictions_in_the_table() {
    for plan in (0..SEEDS / 5).map(Plan::draw) {
        for first in plan.steps.iter().map(|planned| planned.fault) {
            assert!(!(plan.strict && first.is_risky), "{plan:#?}");
            for second in plan.steps.iter().map(|planned| planned.fault) {
                assert!(first.name == second.name || may_share_a_run(first, second), "{plan:#?}");
            }
        }
    }
}

#[test]
fn only_different_overlapping_faults_of_the_cluster_are_a_mix() {
    let crash = |at| PlannedStep::new(at, "node killed", Step::KillNode { node: 1, down: 100 });
    let full_disk = |at| PlannedStep::new(at, "full disk", Step::FullDisk { node: 2, ms: 100 });
    let pause = PlannedStep::new(50, "member paused", Step::PauseMember { member: 0, ms: 100 });
    assert!(is_mixed(&[crash(0), full_disk(99)]));
    assert!(is_mixed(&[crash(99), full_disk(0)]));
    assert!(!is_mixed(&[crash(0), full_disk(100)]));
    assert!(!is_mixed(&[crash(0), crash(50)]));
    assert!(!is_mixed(&[crash(0), pause]));
}

#[test]
fn steps_select_added_nodes_and_no_removed_ones() {
    let present = [2, 3, 4, 5, 6];
    let steps = (0..100).flat_map(|seed| Plan::draw(seed).steps);
    let selected: BTreeSet<u64> =
        steps.flat_map(|mut planned| planned.step.select_nodes(&present)).collect();
    assert_eq!(selected, BTreeSet::from(present));
}
