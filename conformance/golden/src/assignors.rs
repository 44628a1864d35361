//! Compares Baton's assignors with recorded results of Kafka's assignors.

pub mod case;
pub mod comparison;
pub mod server;

use crate::report::{Comparison, FileReport};
use anyhow::{Context, Result};
use case::{Case, RecordedAssignment, Side};
use std::path::Path;

/// Compares all cases in a folder.
pub fn run(folder: &Path) -> Result<Vec<FileReport>> {
    let mut reports = Vec::new();
    for (file, lines) in crate::json_lines(folder)? {
        let mut report = FileReport::new(format!("assignors/{file}"));
        for (n, line) in lines.iter().enumerate() {
            let case: Case = serde_json::from_str(line)
                .with_context(|| format!("line {} of {file} is not a case", n + 1))?;
            let result = compare(&case).with_context(|| format!("case {} of {file}", case.id))?;
            report.add(&case.id, result);
        }
        reports.push(report);
    }
    Ok(reports)
}

/// Runs the assignor that the case names and compares the result.
pub fn compare(case: &Case) -> Result<Comparison> {
    if case.side == Side::Client {
        return Ok(Comparison::Skipped);
    }
    match server::run(case)? {
        AssignorResult::Assignment(given) => comparison::compare_assignment(case, &given),
        AssignorResult::Unknown => {
            Ok(Comparison::Unexplained(format!("Baton has no assignor {:?}", case.assignor)))
        }
    }
}

/// The result of Baton's assignor.
pub enum AssignorResult {
    Assignment(RecordedAssignment),
    Unknown,
}
