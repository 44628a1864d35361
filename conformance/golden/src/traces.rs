//! Replays recorded conversations with Kafka's group coordinator on Baton: one leading shard with a
//! log that commits immediately, under simulated time.
//!
//! After each step the responses (of this request and of waiting ones), the timers that changed
//! something, and the state of the group must equal Kafka's. A trace ends at its first unexplained
//! difference. The report counts traces: a trace is equal if all its steps are, and explained if
//! rules (`rules`) predicted the result of every step that differs.

mod by_name;
mod classic;
mod consumer;
mod conversion_differences;
mod kafka_bugs;
mod kept_sessions;
mod liveness_bugs;
mod member_symbols;
mod rules;
pub(crate) mod trace;
mod trace_replay;

use crate::{
    first_seen::{self, FIRST_SEEN},
    report::{Comparison, FileReport},
};
use anyhow::{Context, Result};
use std::{
    collections::BTreeSet,
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
};
use trace::Trace;
use trace_replay::TraceReplay;

/// Compares all traces in a folder.
pub fn run(folder: &Path) -> Result<Vec<FileReport>> {
    let mut reports = Vec::new();
    for (file, lines) in crate::json_lines(folder)? {
        let mut report = FileReport::new(format!("traces/{file}"));
        for line in lines {
            let trace: Trace =
                serde_json::from_str(&line).with_context(|| format!("invalid trace in {file}"))?;
            // A panic counts as a difference of this trace and does not end the comparison.
            let replayed = catch_unwind(AssertUnwindSafe(|| replay_trace(&trace, &mut report)));
            if replayed.is_err() {
                report.add(
                    &trace.trace,
                    Comparison::Unexplained("the replay panicked, see the message above".into()),
                );
            }
        }
        reports.push(report);
    }
    Ok(reports)
}

fn replay_trace(trace: &Trace, report: &mut FileReport) {
    // After this step Kafka's result depended on the order of a hash map.
    let until = trace.exact_until.unwrap_or(trace.steps.len());
    let mut used = BTreeSet::new();
    for pass in first_seen::PASSES {
        let mut world = TraceReplay::new(trace, pass);
        for (i, step) in trace.steps.iter().enumerate().take(until) {
            let before = world.group().unwrap_or_default();
            let result = world.step(i, step);
            let after = world.group().unwrap_or_default();
            let has_unseen = first_seen::applies(Some(&after))
                || first_seen::frees_deleted(&before, &after, &world.harness.metadata);
            match result {
                Ok(()) if world.follows_unused_id || world.returns_to_unassigned => break,
                Ok(()) if world.kept_sessions.has_expired => break,
                Ok(()) => {}
                Err(_) if has_unseen => {
                    used.insert(FIRST_SEEN);
                    break;
                }
                Err(why) => {
                    let step = format!("{}#{i} in the pass {pass:?}", trace.trace);
                    return report.add(&step, Comparison::Unexplained(why));
                }
            }
        }
        used.extend(world.rules.used());
    }
    match used.is_empty() {
        true => report.add(&trace.trace, Comparison::Agreed),
        false => report.explain(&used),
    }
}
