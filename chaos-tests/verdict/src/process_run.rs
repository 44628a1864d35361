//! Checks a run with real processes, from the logs of the workers and the final state of the
//! cluster.

mod anomalies;

use crate::{
    InvariantViolation,
    belief::{self, Belief, BeliefViolation},
    linear::{
        Report, STEPS,
        history::{CallHistory, CallId},
        offsets::{OffsetOp, Offsets, Value},
    },
    takeovers::{self, Takeover},
    worker_log::{OffsetResult, WorkerLog, WorkerRecord},
};
use anomalies::RUN_END;
use std::collections::{BTreeMap, BTreeSet};

/// The result of a run.
#[derive(Clone, Debug, Default)]
pub struct RunReport {
    pub beliefs: Vec<Belief>,
    pub violations: Vec<InvariantViolation>,
    /// The earliest of the violations whose time is known, with that time in ns.
    pub first_violation: Option<(u64, InvariantViolation)>,
    /// The times of acknowledged commits in ns, sorted.
    pub acks: Vec<u64>,
    /// The number of partitions with an acknowledged commit.
    pub committed: usize,
    /// The number of successful heartbeats.
    pub answers: u64,
    /// Members that lost partitions without a request to give them up, with the reason.
    pub fenced: Vec<String>,
    /// The number of beliefs that lasted beyond a takeover while another member had the partition.
    pub excused: usize,
    /// The extent of the linearizability check of commits and fetches.
    pub linearizability: Report,
}

impl RunReport {
    fn add_violation(&mut self, at: u64, violation: InvariantViolation) {
        if at < self.first_violation.as_ref().map_or(u64::MAX, |(first, _)| *first) {
            self.first_violation = Some((at, violation.clone()));
        }
        self.violations.push(violation);
    }
}

/// Runs all checks. `final_offsets` are the committed offsets at the end of the run, by partition.
pub fn check_run(processes: &[WorkerLog], final_offsets: &BTreeMap<String, i64>) -> RunReport {
    check_run_with_takeovers(processes, final_offsets, &[])
}

/// As [`check_run`], for a group with quick takeover.
pub fn check_run_with_takeovers(
    processes: &[WorkerLog],
    final_offsets: &BTreeMap<String, i64>,
    takeovers: &[Takeover],
) -> RunReport {
    check(processes, Some(final_offsets), takeovers)
}

/// As [`check_run`], for a run whose final offsets could not be read.
pub fn check_unfinished_run(processes: &[WorkerLog]) -> RunReport {
    check(processes, None, &[])
}

fn check(
    processes: &[WorkerLog],
    final_offsets: Option<&BTreeMap<String, i64>>,
    takeovers: &[Takeover],
) -> RunReport {
    let (beliefs, mut violations) = belief::beliefs(processes);
    let (unexcused, excused) = takeovers::excuse(&beliefs, takeovers, processes);
    violations.extend(belief::check_beliefs(&unexcused));
    let mut report = RunReport { beliefs, excused, ..RunReport::default() };
    for violation in violations {
        let at = match &violation {
            BeliefViolation::TwoOwners { second, .. }
            | BeliefViolation::TokenNotGreater { second, .. } => second.from,
            BeliefViolation::WithoutGrant { at, .. } => *at,
        };
        let details = violation.to_string();
        report.add_violation(at, InvariantViolation { invariant: violation.invariant(), details });
    }
    // Each partition's greatest acknowledged offset, and the time of the acknowledgement.
    let mut newest: BTreeMap<&str, (i64, u64)> = BTreeMap::new();
    for r in processes.iter().flat_map(|p| &p.records) {
        match r {
            WorkerRecord::Acked { at, partition, offset, .. } => {
                report.acks.push(*at);
                let commit = newest.entry(partition).or_insert((*offset, *at));
                *commit = (*offset, *at).max(*commit);
            }
            WorkerRecord::Fenced { member, why, .. } => {
                report.fenced.push(format!("{member} {why}"))
            }
            WorkerRecord::Lease { .. } => report.answers += 1,
            WorkerRecord::Grant { .. }
            | WorkerRecord::Stop { .. }
            | WorkerRecord::Use { .. }
            | WorkerRecord::CommitSent { .. }
            | WorkerRecord::FetchSent { .. }
            | WorkerRecord::CallAnswered { .. } => {}
        }
    }
    let mut lost = BTreeSet::new();
    for (&partition, &(offset, at)) in &newest {
        let Some(stored) = final_offsets.map(|all| all.get(partition).copied()) else { break };
        if stored < Some(offset) {
            report.violations.push(anomalies::explain_loss(partition, stored, offset, at));
            lost.insert(partition);
        }
    }
    for (partition, history) in histories(processes, final_offsets) {
        let (extent, result) = history.check_and_explain(STEPS, |_, calls, index, _| {
            anomalies::explain(partition, calls, &calls[index])
        });
        let at = extent.broke.unwrap_or(u64::MAX);
        let is_reported = at >= RUN_END && lost.contains(partition);
        if let Err(violation) = result
            && !is_reported
        {
            report.add_violation(at, violation);
        }
        report.linearizability += extent;
    }
    report.committed = newest.len();
    report.acks.sort_unstable();
    report
}

/// Each partition's commits and fetches, with a fetch of its final offset at the end.
fn histories<'a>(
    processes: &'a [WorkerLog],
    final_offsets: Option<&BTreeMap<String, i64>>,
) -> BTreeMap<&'a str, CallHistory<&'a str, Offsets>> {
    let mut histories: BTreeMap<&str, CallHistory<&str, Offsets>> = BTreeMap::new();
    let mut open: BTreeMap<(&str, u64, &str), CallId> = BTreeMap::new();
    let mut partitions: BTreeSet<&str> = BTreeSet::new();
    for r in processes.iter().flat_map(|p| &p.records) {
        match r {
            WorkerRecord::CommitSent { at, member, call, partition, token, seq, offset } => {
                partitions.insert(partition);
                let op = OffsetOp::Commit { token: *token, seq: *seq, value: Value::of(*offset) };
                let history = histories.entry(partition).or_default();
                open.insert((member, *call, partition), history.begin_call(*at, partition, op));
            }
            WorkerRecord::FetchSent { at, member, call, partition } => {
                let op = OffsetOp::Fetch { found: None };
                let history = histories.entry(partition).or_default();
                open.insert((member, *call, partition), history.begin_call(*at, partition, op));
            }
            WorkerRecord::CallAnswered { at, member, call, partition, result } => {
                let Some(call) = open.remove(&(member.as_str(), *call, partition.as_str())) else {
                    continue;
                };
                let history = histories.entry(partition).or_default();
                match result {
                    OffsetResult::Accepted => history.complete_call(call, *at),
                    OffsetResult::Refused => history.discard_call(call),
                    OffsetResult::Found(offset) => history.complete_call_with(
                        call,
                        *at,
                        OffsetOp::Fetch { found: Some(Value::of(*offset)) },
                    ),
                    OffsetResult::None => {
                        history.complete_call_with(call, *at, OffsetOp::Fetch { found: None })
                    }
                }
            }
            WorkerRecord::Grant { .. }
            | WorkerRecord::Stop { .. }
            | WorkerRecord::Lease { .. }
            | WorkerRecord::Use { .. }
            | WorkerRecord::Fenced { .. }
            | WorkerRecord::Acked { .. } => {}
        }
    }
    let Some(final_offsets) = final_offsets else { return histories };
    for partition in partitions {
        let found = final_offsets.get(partition).map(|offset| Value::of(*offset));
        let history = histories.entry(partition).or_default();
        let call = history.begin_call(RUN_END, partition, OffsetOp::Fetch { found });
        history.complete_call(call, u64::MAX);
    }
    histories
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commits_and_fetches_of_several_processes_have_one_order() {
        let process = |lines: &[&str]| WorkerLog {
            records: lines.iter().map(|l| l.parse().unwrap()).collect(),
            killed_at: None,
        };
        let a = process(&[
            "commit 10 a 1 t:0 5 1 7",
            "response 12 a 1 t:0 accepted",
            "commit 20 a 2 t:0 5 2 8",
        ]);
        let run_with = |found: &str| {
            check_run(
                &[
                    a.clone(),
                    process(&["fetch 14 b 1 t:0", &format!("response 16 b 1 t:0 {found}")]),
                ],
                &BTreeMap::from([("t:0".into(), 8)]),
            )
        };
        // The second commit has no response but took effect.
        assert_eq!(
            (run_with("found 7").violations, run_with("found 7").linearizability.calls),
            (Vec::new(), 4)
        );
        for stale in ["none", "found 6", "found 8"] {
            assert!(
                run_with(stale).violations.iter().any(|b| b.invariant == "linearizable"),
                "{stale}"
            );
        }
        let refused = process(&["commit 10 a 1 t:0 5 1 7", "response 12 a 1 t:0 refused"]);
        assert!(
            check_run(&[refused], &BTreeMap::from([("t:0".into(), 7)]))
                .violations
                .iter()
                .any(|b| b.invariant == "linearizable")
        );
    }

    #[test]
    fn run_reports_lost_commits_and_fenced_members() {
        let lines = [
            "lease 1 a 100",
            "grant 2 a t:0 5",
            "acked 4 a t:0 5 7",
            "acked 3 a t:1 5 9",
            "fenced 6 a Removed",
        ];
        let p = WorkerLog {
            records: lines.iter().map(|l| l.parse().unwrap()).collect(),
            killed_at: None,
        };
        let report = check_run(&[p], &BTreeMap::from([("t:0".into(), 6), ("t:1".into(), 9)]));
        assert_eq!(
            (report.beliefs.len(), report.committed, report.answers, report.acks, report.fenced),
            (1, 2, 1, vec![3, 4], vec!["a Removed".to_string()])
        );
        assert_eq!(
            report.violations,
            [InvariantViolation {
                invariant: "durable",
                details: "t:0: the commit of offset 7 was acknowledged at 0.000 s but lost, and \
                          the run ended with offset 6"
                    .into()
            }]
        );
    }
}
