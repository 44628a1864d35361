//! The last result of each check, kept in a file so that a run can resume.

use crate::report::minutes;
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::{
    fs,
    path::PathBuf,
    process::Command,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

pub const PASSED: &str = "passed";
pub const FAILED: &str = "FAILED";
pub const NOT_RUN: &str = "not run";

#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    Passed,
    Failed(String),
    /// This machine lacks something for the check, or for some of its cases.
    NotRun(String),
}

#[derive(Clone, Copy, Default)]
pub struct Times {
    pub wall: Duration,
    pub cpu: Duration,
}

pub struct Results {
    file: PathBuf,
    /// An object with an entry for each check that has a result.
    checks: Mutex<Value>,
}

impl Results {
    pub fn open(file: PathBuf) -> Result<Results> {
        let text = if file.exists() { fs::read_to_string(&file)? } else { "{}".into() };
        let checks = serde_json::from_str(&text)
            .with_context(|| format!("{} is damaged: delete it", file.display()))?;
        Ok(Results { file, checks: Mutex::new(checks) })
    }

    fn checks(&self) -> MutexGuard<'_, Value> {
        self.checks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// [`PASSED`], [`FAILED`] or [`NOT_RUN`].
    pub fn verdict(&self, check: &str) -> String {
        self.checks()[check]["verdict"].as_str().unwrap_or(NOT_RUN).into()
    }

    pub fn forget(&self, check: &str) -> Result<()> {
        self.store(check, Value::Null)
    }

    pub fn record(&self, check: &str, commit: &str, outcome: &Outcome, times: Times) -> Result<()> {
        let (verdict, reason) = match outcome {
            Outcome::Passed => (PASSED, None),
            Outcome::Failed(reason) => (FAILED, Some(reason)),
            Outcome::NotRun(reason) => (NOT_RUN, Some(reason)),
        };
        let result = json!({
            "verdict": verdict,
            "reason": reason,
            "commit": commit,
            "wall_s": times.wall.as_secs(),
            "cpu_s": times.cpu.as_secs(),
        });
        self.store(check, result)
    }

    fn store(&self, check: &str, result: Value) -> Result<()> {
        let mut checks = self.checks();
        checks[check] = result;
        // An interrupted run must leave a whole file.
        let draft = self.file.with_extension("draft");
        fs::write(&draft, format!("{checks:#}\n"))?;
        Ok(fs::rename(draft, &self.file)?)
    }

    pub fn describe(&self, check: &str) -> String {
        let verdict = self.verdict(check);
        let result = &self.checks()[check];
        let Some(commit) = result["commit"].as_str() else { return verdict };
        let time = |field: &str| minutes(Duration::from_secs(result[field].as_u64().unwrap_or(0)));
        let reason = result["reason"].as_str().map(|text| format!(": {text}")).unwrap_or_default();
        format!("{verdict} at {commit} ({}, CPU {}){reason}", time("wall_s"), time("cpu_s"))
    }
}

/// The commit of the checkout, with `-dirty` if files differ from it.
pub fn current_commit() -> Result<String> {
    let describe = ["describe", "--always", "--dirty", "--exclude=*"];
    let out = Command::new("git").args(describe).output().context("git cannot be started")?;
    ensure!(out.status.success(), "git: {}", String::from_utf8_lossy(&out.stderr));
    Ok(String::from_utf8(out.stdout)?.trim().into())
}
