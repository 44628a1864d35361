//! Draws a run's steps from the fault table.
//!
//! A *combined* run enables a random subset of the table, and may also change the nodes. A
//! *single-kind* run repeats one fault while members come and go. Its checks are stricter, because
//! nothing else disturbs the cluster.

use super::{
    BEGIN, FAULTS, Ms, Plan,
    fault::{Draw, Fault, Mixing, Target},
};
use crate::step::Step;
use baton_testkit::Rng;
use std::fmt;

/// A step, its start time, and its row in the fault table.
#[derive(Clone, Copy)]
pub struct PlannedStep {
    pub at: Ms,
    pub fault: &'static Fault,
    pub step: Step,
}

impl PlannedStep {
    /// A step of a handwritten plan. Panics unless the table has a row with this name.
    pub fn new(at: Ms, name: &str, step: Step) -> PlannedStep {
        let fault = FAULTS.iter().find(|fault| fault.name == name);
        PlannedStep { at, fault: fault.expect("the table has this fault"), step }
    }
}

impl fmt::Debug for PlannedStep {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        write!(formatter, "{:>6} ms  {}: {:?}", self.at, self.fault.name, self.step)
    }
}

/// Whether different node, disk, link or clock faults overlap in time. Only steps with a known
/// [`Step::outage`] count, so the result errs towards false.
pub fn is_mixed(steps: &[PlannedStep]) -> bool {
    let outages = steps
        .iter()
        .filter(|planned| !matches!(planned.fault.target, Target::Member | Target::Workload))
        .filter_map(|planned| {
            Some((planned.fault.name, planned.at..planned.at + planned.step.outage()?))
        });
    outages.clone().any(|(name, outage)| {
        outages.clone().any(|(other, later)| other != name && outage.contains(&later.start))
    })
}

/// The rows that a plan may use.
fn allowed_faults(plan: &Plan) -> impl Iterator<Item = &'static Fault> + use<> {
    let strict = plan.strict;
    FAULTS.iter().filter(move |fault| !(strict && fault.is_risky))
}

fn add_step(plan: &mut Plan, at: Ms, fault: &'static Fault, rng: &mut Rng) -> Step {
    let step = (fault.draw)(&mut Draw { plan, rng });
    plan.steps.push(PlannedStep { at, fault, step });
    step
}

pub(super) fn draw_combined(plan: &mut Plan, rng: &mut Rng) {
    let mut schedule = Vec::new();
    if plan.nodes_change {
        plan.shards = Draw { plan, rng }.pick(&[1, 2, 2, 5, 8]);
        let mut at = BEGIN + rng.below(4_000);
        for fault in allowed_faults(plan).filter(|fault| fault.mixing == Mixing::NodeChange) {
            schedule.push((at, fault));
            at += rng.range(6_000, 12_000);
        }
        plan.faults_end = at;
    }
    let may_mix = |fault: &&Fault| match fault.mixing {
        Mixing::Free | Mixing::Background => true,
        Mixing::FixedNodes(_) => !plan.nodes_change,
        Mixing::NodeChange | Mixing::Alone(_) => false,
    };
    let enabled: Vec<&Fault> =
        allowed_faults(plan).filter(may_mix).filter(|fault| rng.pct(fault.weight)).collect();
    let mut at = BEGIN;
    while at < plan.faults_end {
        schedule.extend(rng.pick(&enabled).map(|fault| (at, *fault)));
        at += rng.range(50, 2_500);
    }
    // The settings come first, because the lengths of steps depend on them.
    for (_, fault) in &schedule {
        (fault.configure)(plan);
    }
    for (at, fault) in schedule {
        add_step(plan, at, fault, rng);
    }
}

pub(super) fn draw_single_kind(plan: &mut Plan, rng: &mut Rng) {
    let fault = pick_fault(plan, rng, |fault| fault.single_weight);
    (fault.configure)(plan);
    let mut at = BEGIN;
    for _ in 0..rng.range(1, 3) {
        let duration = add_step(plan, at, fault, rng).duration();
        for _ in 0..rng.range(1, 4) {
            let background = pick_fault(plan, rng, |fault| {
                if fault.mixing == Mixing::Background { fault.weight } else { 0 }
            });
            add_step(plan, at + rng.below(duration), background, rng);
        }
        at += duration + rng.range(500, 4_000);
        // Steps that outlast the default session take too long to repeat.
        if plan.must_mask || plan.strict && duration > plan.session_ms {
            break;
        }
    }
    plan.faults_end = at;
}

/// Picks a row with a probability in proportion to `weight`.
fn pick_fault(plan: &Plan, rng: &mut Rng, weight: fn(&Fault) -> u64) -> &'static Fault {
    let ticket = rng.below(allowed_faults(plan).map(weight).sum());
    let mut total = 0;
    let picked = allowed_faults(plan).find(|fault| {
        total += weight(fault);
        ticket < total
    });
    picked.expect("some row has a weight")
}
