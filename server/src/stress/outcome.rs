//! Judges a finished run, and presents the result as text, JSON and a timeline.

use super::groups::Offsets;
use baton_client::clock::MS;
use baton_verdict::{
    InvariantViolation,
    belief::{self, Belief, BeliefEnd},
    process_run::{check_run, check_unfinished_run},
    summary::{Summary, Verdict},
    timeline::{About, Span, Timeline},
    worker_log::{WorkerLog, WorkerRecord},
};
use serde::Serialize;
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

#[derive(Clone, Copy, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum EventKind {
    Fault,
    /// A node of the user's cluster is not ready, for whatever reason.
    Outage,
    Recovery,
}

#[derive(Serialize)]
pub struct Event {
    pub at_ms: u64,
    pub kind: EventKind,
    pub text: String,
}

/// What became known while the workers ran.
#[derive(Default)]
pub struct Findings {
    pub events: Vec<Event>,
    pub violations: Vec<InvariantViolation>,
    pub doubts: Vec<String>,
}

pub struct Outcome {
    summary: Summary,
    figures: Figures,
    events: Vec<Event>,
    timeline: Timeline,
    leftover_groups: Vec<String>,
}

impl Outcome {
    pub fn judge(
        findings: Findings,
        mut logs: Vec<WorkerLog>,
        offsets: Option<&Offsets>,
        leftover_groups: Vec<String>,
    ) -> Outcome {
        let Findings { events, violations, mut doubts } = findings;
        logs.iter_mut().for_each(remove_late_grants);
        let report = match offsets {
            Some(offsets) => check_run(&logs, offsets),
            None => check_unfinished_run(&logs),
        };
        for key in &report.linearizability.undecided {
            doubts.push(format!("too many commits to check their order: {key}"));
        }
        let summary = Summary {
            unit: "key",
            faults: events.iter().filter(|event| event.kind == EventKind::Fault).count() as u64,
            grants: report.beliefs.len() as u64,
            commits: report.acks.len() as u64,
            violations: [report.violations, violations].concat(),
            doubts,
        };

        let end = logs.iter().filter_map(|log| log.killed_at).max().unwrap_or(0);
        let mut timeline = Timeline::default();
        timeline.spans = report.beliefs.iter().map(span).collect();
        for Event { at_ms, kind, text } in &events {
            let prefix = if *kind == EventKind::Recovery { "" } else { "fault: " };
            timeline.record_event(*at_ms, format!("{prefix}{text}"));
        }
        let at_end = summary.violations.first().map(|violation| (end, violation.clone()));
        let first = report.first_violation.or(at_end);
        timeline.broken = first.map(|(at, violation)| (at / MS, violation.to_string()));
        timeline.doubts.clone_from(&summary.doubts);
        Outcome {
            summary,
            figures: Figures::measure(&logs, end),
            events,
            timeline,
            leftover_groups,
        }
    }

    pub fn verdict(&self) -> Verdict {
        self.summary.verdict()
    }

    pub fn text(&self, logs: Option<&Path>) -> String {
        let Figures { lost_leases, commit_median_ms, commit_p99_ms, longest_stall_ms } =
            self.figures;
        let logs = logs.map(|dir| format!("the logs are in {}\n", dir.display()));
        format!(
            "{}\ncommits took {commit_median_ms:.1} ms (median) and {commit_p99_ms:.0} ms (p99); \
             longest stall {:.1} s; lost leases {lost_leases}\n{}",
            logs.unwrap_or_default(),
            longest_stall_ms as f64 / 1e3,
            self.summary
        )
    }

    pub fn json(&self, seed: u64, logs: Option<&Path>) -> Value {
        let Summary { faults, grants, commits, violations, doubts, .. } = &self.summary;
        let violations: Vec<Value> = violations
            .iter()
            .map(|found| json!({"invariant": found.invariant, "details": found.details}))
            .collect();
        json!({
            "verdict": self.verdict().name(),
            "seed": seed,
            "violations": violations,
            "incomplete": doubts,
            "faults": faults,
            "grants": grants,
            "commits": commits,
            "figures": self.figures,
            "events": self.events,
            "leftover_groups": self.leftover_groups,
            "logs": logs.map(Path::to_string_lossy),
        })
    }

    pub fn html(&self, seed: u64, replay: String) -> String {
        let title = format!("Baton stress test, seed {seed}");
        self.timeline.html(&About { title, replay, ..About::default() })
    }
}

/// A freeze can delay a grant's record until its lease has expired. Unless the worker then used the
/// key, it never owned it.
fn remove_late_grants(log: &mut WorkerLog) {
    let (beliefs, _) = belief::beliefs(std::slice::from_ref(log));
    let late: BTreeSet<(&String, u64)> = beliefs
        .iter()
        .filter(|belief| belief.end == BeliefEnd::Lapsed && belief.to == belief.from)
        .map(|belief| (&belief.partition, belief.token))
        .collect();
    log.records.retain(|record| match record {
        WorkerRecord::Grant { partition, token, .. }
        | WorkerRecord::Stop { partition, token, .. } => !late.contains(&(partition, *token)),
        _ => true,
    });
}

fn span(belief: &Belief) -> Span {
    let end = match belief.end {
        BeliefEnd::Stopped => "the worker released it",
        BeliefEnd::Lapsed => "the lease expired",
        BeliefEnd::Killed => "the worker was killed",
        BeliefEnd::UsedAfter => "the worker used it for the last time",
        BeliefEnd::Open => "the run ended",
    };
    Span {
        row: belief.partition.clone(),
        who: belief.member.rsplit('/').next().unwrap_or_default().into(),
        token: belief.token,
        from: belief.from / MS,
        to: belief.to / MS,
        end: end.into(),
    }
}

/// Measurements that do not affect the verdict.
#[derive(Serialize)]
struct Figures {
    /// A worker has one lease in each group.
    lost_leases: usize,
    commit_median_ms: f64,
    commit_p99_ms: f64,
    /// The longest time in which one key had no acknowledged commit.
    longest_stall_ms: u64,
}

impl Figures {
    fn measure(logs: &[WorkerLog], end: u64) -> Figures {
        let mut lost_leases = BTreeSet::new();
        let mut sent = BTreeMap::new();
        let mut latencies = Vec::new();
        let mut acks: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
        for record in logs.iter().flat_map(|log| &log.records) {
            match record {
                WorkerRecord::Fenced { at, member, .. } => drop(lost_leases.insert((member, at))),
                WorkerRecord::CommitSent { at, partition, offset, .. } => {
                    sent.insert((partition, offset), at);
                }
                WorkerRecord::Acked { at, partition, offset, .. } => {
                    latencies.extend(sent.remove(&(partition, offset)).map(|sent| at - sent));
                    acks.entry(partition).or_insert_with(|| vec![end]).push(*at);
                }
                _ => {}
            }
        }
        latencies.sort_unstable();
        let percentile = |percent: usize| {
            let nanos = latencies.get(latencies.len() * percent / 100);
            nanos.map_or(0.0, |nanos| (nanos / 1_000) as f64 / 1e3)
        };
        let stalls = acks.into_values().filter_map(|mut times| {
            times.sort_unstable();
            times.windows(2).map(|pair| pair[1] - pair[0]).max()
        });
        Figures {
            lost_leases: lost_leases.len(),
            commit_median_ms: percentile(50),
            commit_p99_ms: percentile(99),
            longest_stall_ms: stalls.max().unwrap_or(0) / MS,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judge(workers: &[&str], offsets: Option<&Offsets>) -> Outcome {
        let log = |lines: &&str| WorkerLog {
            records: lines.split(", ").map(|line| line.parse().unwrap()).collect(),
            killed_at: Some(20 * MS),
        };
        Outcome::judge(Findings::default(), workers.iter().map(log).collect(), offsets, Vec::new())
    }

    #[test]
    fn a_frozen_worker_is_a_second_owner_only_if_it_uses_the_key() {
        let successor = "lease 110 b 900, grant 120 b k 2";
        for frozen in ["lease 0 a 100, grant 5 a k 1", "lease 0 a 100, grant 300 a k 1"] {
            assert_eq!(judge(&[frozen, successor], None).verdict(), Verdict::Passed);
            let outcome = judge(&[&format!("{frozen}, use 301 a k 1"), successor], None);
            assert!(outcome.text(None).contains(" 1  times a key had two owners"));
            assert!(outcome.html(1, String::new()).contains("Violated"));
        }
    }

    #[test]
    fn a_commit_is_lost_only_if_a_read_misses_it() {
        let commit =
            "commit 1000000 a 1 k 5 1 7, response 3000000 a 1 k accepted, acked 3000000 a k 5 7";
        let json = judge(&[commit], None).json(1, None);
        assert_eq!(json["verdict"], "passed");
        assert_eq!(json["figures"]["commit_median_ms"], 2.0);
        assert_eq!(json["figures"]["longest_stall_ms"], 17);
        assert_eq!(judge(&[commit], Some(&Offsets::new())).verdict(), Verdict::Violated);
        let fetch = "fetch 4000000 b 1 k, response 5000000 b 1 k none";
        assert_eq!(judge(&[commit, fetch], None).timeline.broken.unwrap().0, 5);
    }
}
