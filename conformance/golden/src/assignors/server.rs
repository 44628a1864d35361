//! Runs the assignors of the coordinator.

use super::{
    AssignorResult,
    case::{Case, RecordedAssignment},
};
use anyhow::Result;
use baton_coordinator::{
    assign::{ASSIGNOR_NAMES, Assignment, AssignmentInput},
    types::ids::{MemberId, Partition},
};
use baton_shard_harness::run_assignor;
use std::collections::BTreeMap;

/// Runs the assignor that the case names. Topics that do not exist are omitted, as in the
/// coordinator.
pub fn run(case: &Case) -> Result<AssignorResult> {
    if !ASSIGNOR_NAMES.contains(&case.assignor.as_str()) {
        return Ok(AssignorResult::Unknown);
    }
    let input = AssignmentInput {
        subscriptions: case
            .members
            .iter()
            .map(|m| {
                (
                    m.id.as_str().into(),
                    case.subscription(m).iter().map(|t| t.as_str().into()).collect(),
                )
            })
            .collect(),
        topics: case
            .topics
            .iter()
            .filter(|t| t.parts >= 0)
            .map(|t| (t.name.as_str().into(), t.parts))
            .collect(),
        previous: assignment(&case.current()?),
        instances: case
            .members
            .iter()
            .filter_map(|m| Some((m.id.as_str().into(), m.inst.as_deref()?.into())))
            .collect(),
        mixed: !case.homogeneous,
        ..AssignmentInput::default()
    };
    Ok(AssignorResult::Assignment(
        run_assignor(&case.assignor, &input)
            .into_iter()
            .map(|(m, ps)| {
                (
                    m.to_string(),
                    ps.into_iter().map(|p| (p.topic.to_string(), p.partition)).collect(),
                )
            })
            .collect(),
    ))
}

fn assignment(a: &RecordedAssignment) -> Assignment {
    let partitions = |tps: &std::collections::BTreeSet<(String, i32)>| {
        tps.iter().map(|(t, p)| Partition::new(t.as_str(), *p)).collect()
    };
    a.iter()
        .map(|(m, tps)| (MemberId::from(m.as_str()), partitions(tps)))
        .collect::<BTreeMap<_, _>>()
}
