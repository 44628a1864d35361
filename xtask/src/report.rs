//! Collects the results of a run, so that one failure does not hide the others.

use crate::cpu;
use anyhow::{Result, ensure};
use baton_testkit::{Counts, SKIPPED};
use std::{
    collections::BTreeSet,
    fmt, process,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

/// The error of a run whose summary has already listed the failures.
#[derive(Debug)]
pub struct Failed;

impl fmt::Display for Failed {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("see the summary above")
    }
}

pub struct Report {
    began: Instant,
    results: Mutex<Results>,
}

#[derive(Default)]
struct Results {
    steps: Vec<Step>,
    passed: usize,
    failed: Vec<String>,
    skipped: BTreeSet<String>,
    counts: Counts,
}

struct Step {
    name: String,
    wall_time: Duration,
    cpu_time: Duration,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        write!(f, "{:>6} {:>6}  {}", minutes(self.wall_time), minutes(self.cpu_time), self.name)
    }
}

impl Report {
    /// Runs `steps`, prints the summary, and fails if any of them has failed.
    pub fn collect(steps: impl FnOnce(&Report)) -> Result<()> {
        let report = Report::new();
        steps(&report);
        print!("{}", report.summary());
        ensure!(report.results().failed.is_empty(), Failed);
        Ok(())
    }

    pub fn new() -> Report {
        Report { began: Instant::now(), results: Mutex::default() }
    }

    fn results(&self) -> MutexGuard<'_, Results> {
        self.results.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs and times a step. Returns None if it fails.
    pub fn step<T>(&self, name: &str, step: impl FnOnce() -> Result<T>) -> Option<T> {
        println!("=== [{}] {name}", minutes(self.began.elapsed()));
        let began = Instant::now();
        let (result, cpu_time) = cpu::measure(step);
        self.results().steps.push(Step { name: name.into(), wall_time: began.elapsed(), cpu_time });
        self.check(name, result)
    }

    /// Shows how far a step has come.
    pub fn progress(&self, text: &str) {
        println!("    [{}] {text}", minutes(self.began.elapsed()));
    }

    /// Records an error as a failure.
    pub fn check<T>(&self, name: &str, result: Result<T>) -> Option<T> {
        let fail = |error: anyhow::Error| {
            println!("FAILED: {name}: {error:#}");
            let text = error.to_string();
            let mut lines = text.lines();
            let reason = lines.next().unwrap_or_default();
            // A suite's output names the case that failed.
            let case = lines.find(|line| line.contains("FAILED"));
            let case = case.map(|line| format!("\n  {line}")).unwrap_or_default();
            self.results().failed.push(format!("{name}: {reason}{case}"));
        };
        result.map_err(fail).ok()
    }

    /// Records a test, with the skips and counts that its output reports.
    pub fn test(&self, name: &str, output: Result<String>) {
        self.add_counts(&output);
        let Some(output) = self.check(name, output) else { return };
        let after = |label| output.lines().filter_map(move |l| Some(l.split_once(label)?.1));
        let mut results = self.results();
        results.skipped.extend(after(SKIPPED).map(|reason| format!("{name}: {reason}")));
        results.passed += usize::from(after(SKIPPED).next().is_none());
    }

    /// A failed test's error contains its output, so a second owner appears in the summary.
    fn add_counts(&self, output: &Result<String>) {
        match output {
            Ok(output) => self.results().counts.read(output),
            Err(error) => self.results().counts.read(&error.to_string()),
        }
    }

    /// Records that something is not tested. It is a failure where nothing may be skipped, as in CI.
    pub fn skip(&self, name: &str, reason: &str) {
        self.test(name, crate::skip(reason).map(|()| format!("{SKIPPED}{reason}")));
    }

    pub fn summary(&self) -> String {
        let Results { steps, passed, failed, skipped, counts } = &*self.results();
        let mut lines = vec!["\n=== summary (some steps overlap)".to_owned()];
        lines.push("  wall    CPU".into());
        let cpu_time = cpu::of_process(process::id());
        let total = Step { name: "total".into(), wall_time: self.began.elapsed(), cpu_time };
        lines.extend(steps.iter().chain([&total]).map(Step::to_string));
        lines.push(String::new());
        lines.extend(counts.to_string().lines().map(String::from));
        lines.extend(skipped.iter().map(|what| format!("{SKIPPED}{what}")));
        lines.extend(failed.iter().map(|what| format!("FAILED: {what}")));
        lines.push(format!("{passed} passed, {} failed, {} skipped", failed.len(), skipped.len()));
        lines.join("\n") + "\n"
    }
}

pub fn minutes(time: Duration) -> String {
    let seconds = time.as_secs();
    format!("{}:{:02}", seconds / 60, seconds % 60)
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::anyhow;

    #[test]
    fn the_summary_lists_every_skip_and_failure() {
        let report = Report::new();
        report.test("a", Ok(String::new()));
        report.test("b", Ok(format!("{SKIPPED}it needs Go\n")));
        report.test("c", Err(anyhow!("timed out\nlong output\nx FAILED")));
        assert_eq!(report.step("d", || Err::<(), _>(anyhow!("no compiler"))), None);
        let end = "total\n\nSKIPPED: b: it needs Go\nFAILED: c: timed out\n  x FAILED\n\
                   FAILED: d: no compiler\n1 passed, 2 failed, 1 skipped\n";
        assert!(report.summary().ends_with(end), "{}", report.summary());
    }

    #[test]
    fn the_summary_adds_up_what_tests_have_counted_even_if_they_fail() {
        let report = Report::new();
        report.test("a", Ok("test a ... counted: StrictGrants 3\ncounted: StrictGrants 4".into()));
        let summary = report.summary();
        assert!(summary.contains(" 7  grants") && summary.contains(" 0  times a"), "{summary}");

        // `test` would print this error, and the run that includes this test would count it.
        report.add_counts(&Err(anyhow!(
            "failed\ncounted: StrictGrants 1\ncounted: StrictOverlaps 2"
        )));
        let summary = report.summary();
        assert!(summary.contains(" 8  grants") && summary.contains(" 2  times a"), "{summary}");
    }

    #[test]
    fn a_failure_fails_the_run() {
        assert!(
            Report::collect(|report| report.test("a", Err(anyhow!("broken"))))
                .is_err_and(|e| e.is::<Failed>())
        );
    }
}
