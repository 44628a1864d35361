//! The last result of each soak part, kept in a file so that a run can resume.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::{fs, path::PathBuf, process::Command, time::Duration};

pub struct Results {
    file: PathBuf,
    /// An object with an entry for each part that has a result.
    parts: Value,
}

impl Results {
    pub fn open(file: PathBuf) -> Result<Results> {
        let text = if file.exists() { fs::read_to_string(&file)? } else { "{}".into() };
        let parts = serde_json::from_str(&text)
            .with_context(|| format!("{} is damaged: delete it", file.display()))?;
        Ok(Results { file, parts })
    }

    pub fn has_passed(&self, part: &str) -> bool {
        self.parts[part]["passed"] == true
    }

    pub fn forget(&mut self, part: &str) -> Result<()> {
        self.store(part, Value::Null)
    }

    pub fn record(&mut self, part: &str, commit: &str, passed: bool, took: Duration) -> Result<()> {
        let minutes = took.as_secs().div_ceil(60);
        self.store(part, json!({ "commit": commit, "passed": passed, "minutes": minutes }))
    }

    fn store(&mut self, part: &str, result: Value) -> Result<()> {
        self.parts[part] = result;
        Ok(fs::write(&self.file, self.parts.to_string())?)
    }

    pub fn describe(&self, part: &str) -> String {
        let result = &self.parts[part];
        let Some(commit) = result["commit"].as_str() else { return "not run".into() };
        let outcome = if self.has_passed(part) { "passed" } else { "FAILED" };
        format!("{outcome} at {commit} in {} min", result["minutes"])
    }
}

/// The commit of the checkout, with `-dirty` if files differ from it.
pub fn current_commit() -> Result<String> {
    let describe = ["describe", "--always", "--dirty", "--exclude=*"];
    let out = Command::new("git").args(describe).output().context("git cannot be started")?;
    ensure!(out.status.success(), "git: {}", String::from_utf8_lossy(&out.stderr));
    Ok(String::from_utf8(out.stdout)?.trim().into())
}
