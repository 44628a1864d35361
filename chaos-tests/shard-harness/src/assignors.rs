//! Runs an assignor on an input that belongs to no group.

use baton_coordinator::{
    assign::{Assignment, AssignmentInput, load::Measurements, target_of},
    types::state::{Group, TargetInputs},
};

/// The target that the assignor with this name computes, and what it leaves undone.
pub fn compute_target(name: &str, input: &AssignmentInput) -> (Assignment, TargetInputs) {
    let target = target_of(name, &Group::default(), input.clone(), &Measurements::default());
    let members = target.assignment.into_iter();
    (members.map(|(id, own)| (id, own.iter().cloned().collect())).collect(), target.inputs)
}

pub fn run_assignor(name: &str, input: &AssignmentInput) -> Assignment {
    compute_target(name, input).0
}
