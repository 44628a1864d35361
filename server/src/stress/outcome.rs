//! Judges a finished run, and presents the result as text, JSON and a timeline.

use super::{
    Options,
    availability::{Availability, Freeze, worker_of},
    figures::Figures,
    groups::Offsets,
};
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
use std::{collections::BTreeSet, path::Path, time::Duration};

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
pub struct Observations {
    pub events: Vec<Event>,
    pub violations: Vec<InvariantViolation>,
    pub incomplete: Vec<String>,
    pub freezes: Vec<Freeze>,
    pub longest_node_outage: Duration,
    pub lease: Duration,
}

pub struct Outcome {
    summary: Summary,
    availability: Availability,
    figures: Figures,
    events: Vec<Event>,
    timeline: Timeline,
    leftover_groups: Vec<String>,
}

impl Outcome {
    pub fn judge(
        options: &Options,
        observations: Observations,
        mut logs: Vec<WorkerLog>,
        offsets: Option<&Offsets>,
        leftover_groups: Vec<String>,
    ) -> Outcome {
        let Observations {
            events,
            violations,
            mut incomplete,
            freezes,
            longest_node_outage,
            lease,
        } = observations;
        let availability = Availability::measure(&logs, &freezes, longest_node_outage, lease);
        if options.require_availability && availability.lost_leases > 0 {
            incomplete.push("a healthy worker lost a lease".into());
        }
        logs.iter_mut().for_each(remove_late_grants);
        let report = match offsets {
            Some(offsets) => check_run(&logs, offsets),
            None => check_unfinished_run(&logs),
        };
        for key in &report.linearizability.undecided {
            incomplete.push(format!("too many commits to check their order: {key}"));
        }
        let findings = availability.findings();
        let summary = Summary {
            unit: "key",
            faults: events.iter().filter(|event| event.kind == EventKind::Fault).count() as u64,
            grants: report.beliefs.len() as u64,
            commits: report.acks.len() as u64,
            violations: [report.violations, violations].concat(),
            incomplete,
            headlines: findings
                .iter()
                .map(|finding| format!("{}: {}", finding.title.to_lowercase(), finding.text))
                .collect(),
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
        timeline.last_fault = timeline.broken.as_ref().and_then(|(broken_at, _)| {
            let mut faults = events.iter().filter(|event| event.kind == EventKind::Fault);
            faults.rfind(|fault| fault.at_ms <= *broken_at).map(|fault| fault.at_ms)
        });
        timeline.incomplete.clone_from(&summary.incomplete);
        timeline.findings = findings;
        timeline.is_for_operators = true;
        Outcome {
            summary,
            availability,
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
        let Figures { commit_median_ms, commit_p99_ms, fenced_commits, .. } = self.figures;
        let logs = logs.map(|dir| format!("the logs are in {}\n", dir.display()));
        format!(
            "{}\ncommits took {commit_median_ms:.1} ms (median) and {commit_p99_ms:.0} ms (p99)\n\
             {fenced_commits:>8}  commits refused for an old fencing token\n{}",
            logs.unwrap_or_default(),
            self.summary
        )
    }

    pub fn json(&self, seed: u64, logs: Option<&Path>) -> Value {
        let Summary { faults, grants, commits, violations, incomplete, .. } = &self.summary;
        let violations: Vec<Value> = violations
            .iter()
            .map(|found| json!({"invariant": found.invariant, "details": found.details}))
            .collect();
        json!({
            "verdict": self.verdict().name(),
            "availability": self.availability,
            "seed": seed,
            "violations": violations,
            "incomplete": incomplete,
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
        who: worker_of(&belief.member).into(),
        token: belief.token,
        from: belief.from / MS,
        to: belief.to / MS,
        end: end.into(),
    }
}

#[cfg(test)]
pub mod tests;
