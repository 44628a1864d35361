//! Scenario files: readable examples of group behavior with their expected output.
//!
//! `parse` reads a file, `scenario_run` runs simulated members (`members`) against the shipped core
//! under simulated time, and `print` formats the result. It must equal the `expect` block of the
//! file. Nothing in that block is computed here: owners, epochs and errors are decisions of the
//! core.

pub mod compare;
pub mod members;
pub mod parse;
pub mod print;
pub mod scenario_run;
pub mod watch;

use anyhow::{Context, Result, bail};
use std::path::{Path, PathBuf};

/// Simulated milliseconds since the start of the scenario.
pub type Ms = u64;

/// The folder of the built-in scenario files.
pub fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("files")
}

/// All built-in scenario files, sorted by name.
pub fn all() -> Result<Vec<PathBuf>> {
    let folder = folder();
    let mut files = Vec::new();
    for f in std::fs::read_dir(&folder)
        .with_context(|| format!("cannot read folder {}", folder.display()))?
    {
        let path = f?.path();
        if path.extension().is_some_and(|e| e == "scenario") {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

/// Finds a built-in scenario by name, or any scenario file by path.
pub fn find(what: &str) -> Result<PathBuf> {
    let named = folder().join(format!("{what}.scenario"));
    if named.exists() {
        return Ok(named);
    }
    let path = PathBuf::from(what);
    if path.exists() {
        return Ok(path);
    }
    let names: Vec<String> = all()?.iter().map(|p| name(p)).collect();
    bail!("no scenario {what:?}: expected a file or one of {}", names.join(", "))
}

/// The file name without folder and extension.
pub fn name(path: &Path) -> String {
    path.file_stem().map(|s| s.to_string_lossy().into_owned()).unwrap_or_default()
}

/// The result of running one scenario.
pub struct ScenarioResult {
    pub scenario: parse::Scenario,
    pub log: scenario_run::RunLog,
    /// The output of this run, to be compared with the `expect` block.
    pub produced: String,
    text: String,
}

/// Reads and runs a scenario file.
pub fn run_file(path: &Path) -> Result<ScenarioResult> {
    let text =
        std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
    let file = path.file_name().map(|n| n.to_string_lossy().into_owned()).unwrap_or_default();
    run_text(&file, text)
}

/// Runs `text`. Error messages refer to it as `file`.
pub fn run_text(file: &str, text: String) -> Result<ScenarioResult> {
    let scenario = parse::parse(file, &text)?;
    let log = scenario_run::run_scenario(&scenario).with_context(|| format!("running {file}"))?;
    let produced = print::block(&log);
    Ok(ScenarioResult { scenario, log, produced, text })
}

impl ScenarioResult {
    /// The difference between expected and produced output, if there is one.
    pub fn difference(&self) -> Option<String> {
        diff_lines(&self.scenario.expect, &self.produced)
    }
    /// The text of the file with the produced output as its `expect` block.
    pub fn blessed(&self) -> String {
        let before: Vec<&str> =
            self.text.lines().take_while(|l| l.trim_end() != parse::EXPECT).collect();
        format!("{}\n\n{}\n{}", before.join("\n").trim_end(), parse::EXPECT, self.produced)
    }
}

/// A unified diff from the expected to the produced text. `None` if their lines are equal.
pub fn diff_lines(expected: &str, produced: &str) -> Option<String> {
    let diff = || similar::TextDiff::from_lines(expected, produced).unified_diff().to_string();
    expected.lines().ne(produced.lines()).then(diff)
}
