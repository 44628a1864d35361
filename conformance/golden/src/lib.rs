//! Comparison with Apache Kafka: recorded inputs of Kafka's own code ("golden" data, JSON Lines)
//! are given to Baton, and the results are compared.
//!
//! `assignors` compares assignments, `traces` compares whole conversations with a group
//! coordinator, and `streams` does both for groups of Kafka Streams applications. All read a
//! directory and return one `FileReport` for each file. A deliberate difference needs a named rule. A
//! rule is a condition on the recorded case, never a list of case ids.

pub mod assignors;
mod first_seen;
pub mod report;
pub mod streams;
pub mod traces;

use anyhow::{Context, Result, bail};
use std::path::{Path, PathBuf};

/// The recorded data in this repository.
pub fn own_data() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("data")
}

/// Compares `assignors/*.jsonl`, `traces/*.jsonl` and `streams/*.jsonl` in `dir`. Fails if all are
/// missing.
pub fn run(dir: &Path) -> Result<Vec<report::FileReport>> {
    let mut reports = assignors::run(&dir.join("assignors"))?;
    reports.extend(traces::run(&dir.join("traces"))?);
    reports.extend(streams::run(&dir.join("streams"))?);
    if reports.is_empty() {
        bail!(
            "nothing to compare: {} contains no assignors/*.jsonl, traces/*.jsonl or \
             streams/*.jsonl",
            dir.display()
        );
    }
    Ok(reports)
}

/// The name and the non-empty lines of each `*.jsonl` file in a folder, or nothing if the folder
/// does not exist.
pub fn json_lines(folder: &Path) -> Result<Vec<(String, Vec<String>)>> {
    if !folder.is_dir() {
        return Ok(Vec::new());
    }
    let mut paths: Vec<PathBuf> =
        std::fs::read_dir(folder)?.map(|e| e.map(|e| e.path())).collect::<std::io::Result<_>>()?;
    paths.retain(|p| p.extension().is_some_and(|e| e == "jsonl"));
    paths.sort();
    paths
        .iter()
        .map(|p| {
            let text = std::fs::read_to_string(p)
                .with_context(|| format!("cannot read {}", p.display()))?;
            let name = p.file_name().map(|n| n.to_string_lossy().into_owned()).unwrap_or_default();
            Ok((name, text.lines().filter(|l| !l.trim().is_empty()).map(str::to_owned).collect()))
        })
        .collect()
}
