//! Compares groups of Kafka Streams applications (KIP-1071) with Kafka's coordinator: single
//! assignments, and conversations with one group as in `traces`.

mod assignor;
mod format;
mod replay;
mod rules;

use crate::{
    first_seen::{self, FIRST_SEEN},
    report::{Comparison, FileReport},
    traces::trace::Trace,
};
use anyhow::{Context, Result};
use replay::StreamsReplay;
use rules::Explained;
use std::path::Path;

/// Compares all cases and traces in a folder.
pub fn run(folder: &Path) -> Result<Vec<FileReport>> {
    let mut reports = Vec::new();
    for (file, lines) in crate::json_lines(folder)? {
        let mut report = FileReport::new(format!("streams/{file}"));
        for line in lines {
            if file.starts_with("assignor") {
                assignor::compare(&line, &mut report).with_context(|| format!("case in {file}"))?;
                continue;
            }
            let trace: Trace =
                serde_json::from_str(&line).with_context(|| format!("invalid trace in {file}"))?;
            match rules::is_applicable(&trace) {
                true => replay_trace(&trace, &mut report),
                false => report.add(&trace.trace, Comparison::Skipped),
            }
        }
        reports.push(report);
    }
    Ok(reports)
}

fn replay_trace(trace: &Trace, report: &mut FileReport) {
    let until = trace.exact_until.unwrap_or(trace.steps.len());
    let mut used = std::collections::BTreeSet::new();
    for pass in first_seen::PASSES {
        let mut replay = StreamsReplay::new(trace, pass);
        for (i, step) in trace.steps.iter().enumerate().take(until) {
            match replay.step(step) {
                Ok(None) => {}
                Ok(Some(Explained::Step(rule))) => {
                    used.insert(rule);
                }
                // The groups are different from here on.
                Ok(Some(Explained::Rest(rule))) => {
                    used.insert(rule);
                    break;
                }
                Err(_) if first_seen::applies(replay.group()) => {
                    used.insert(FIRST_SEEN);
                    break;
                }
                Err(why) => {
                    let step = format!("{}#{i} in the pass {pass:?}", trace.trace);
                    return report.add(&step, Comparison::Unexplained(why));
                }
            }
        }
    }
    match used.is_empty() {
        true => report.add(&trace.trace, Comparison::Agreed),
        false => report.explain(&used),
    }
}
