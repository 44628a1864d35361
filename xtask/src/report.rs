//! Collects the results of a run, so that one failure does not hide the others.

use anyhow::{Result, ensure};
use baton_testkit::{REAL_FAULTS, SIMULATED_FAULTS, SKIPPED, WAIVED_OVERLAPS};
use std::{
    collections::BTreeSet,
    fmt,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Instant,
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
    /// The seconds and the name of each step.
    steps: Vec<(u64, String)>,
    passed: usize,
    failed: Vec<String>,
    skipped: BTreeSet<String>,
    simulated_faults: u64,
    real_faults: u64,
    waived_overlaps: u64,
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
        println!("=== [{}] {name}", minutes(self.began.elapsed().as_secs()));
        let (began, result) = (Instant::now(), step());
        self.results().steps.push((began.elapsed().as_secs(), name.into()));
        self.check(name, result)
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

    /// Records a test, with the skips and faults that its output reports.
    pub fn test(&self, name: &str, output: Result<String>) {
        let Some(output) = self.check(name, output) else { return };
        let after = |label| output.lines().filter_map(move |l| Some(l.split_once(label)?.1));
        let mut results = self.results();
        let sum = |label| after(label).flat_map(str::parse::<u64>).sum::<u64>();
        results.simulated_faults += sum(SIMULATED_FAULTS);
        results.real_faults += sum(REAL_FAULTS);
        results.waived_overlaps += sum(WAIVED_OVERLAPS);
        results.skipped.extend(after(SKIPPED).map(|reason| format!("{name}: {reason}")));
        results.passed += usize::from(after(SKIPPED).next().is_none());
    }

    /// Records that something is not tested. It is a failure where nothing may be skipped, as in CI.
    pub fn skip(&self, name: &str, reason: &str) {
        self.test(name, crate::skip(reason).map(|()| format!("{SKIPPED}{reason}")));
    }

    pub fn summary(&self) -> String {
        let Results {
            steps,
            passed,
            failed,
            skipped,
            simulated_faults,
            real_faults,
            waived_overlaps,
        } = &*self.results();
        let mut lines = vec!["\n=== summary (some steps overlap)".to_owned()];
        let total = (self.began.elapsed().as_secs(), "total".into());
        let steps = steps.iter().chain([&total]);
        lines.extend(steps.map(|(seconds, name)| format!("{:>6}  {name}", minutes(*seconds))));
        lines.push(String::new());
        lines.extend(skipped.iter().map(|what| format!("{SKIPPED}{what}")));
        lines.extend(failed.iter().map(|what| format!("FAILED: {what}")));
        if simulated_faults + real_faults > 0 && failed.is_empty() {
            lines.push(format!(
                "Faults injected: {simulated_faults} simulated, {real_faults} in real processes.\n\
                 Overlapping owners: 0 unexpected, {waived_overlaps} waived as documented limits \
                 (docs/concepts/guarantees.md)."
            ));
        }
        lines.push(format!("{passed} passed, {} failed, {} skipped", failed.len(), skipped.len()));
        lines.join("\n") + "\n"
    }
}

fn minutes(seconds: u64) -> String {
    format!("{}:{:02}", seconds / 60, seconds % 60)
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::anyhow;

    #[test]
    fn the_summary_lists_every_failure_and_then_claims_nothing_about_owners() {
        let report = Report::new();
        let others = format!("{REAL_FAULTS}1\n{WAIVED_OVERLAPS}2");
        report.test(
            "a",
            Ok(format!("test a ... {SIMULATED_FAULTS}3\n{SIMULATED_FAULTS}4\n{others}")),
        );
        report.test("b", Ok(format!("{SKIPPED}it needs Go\n")));
        let skipped = "SKIPPED: b: it needs Go\n";
        let end = "Faults injected: 7 simulated, 1 in real processes.\nOverlapping owners: \
                   0 unexpected, 2 waived as documented limits (docs/concepts/guarantees.md).\n\
                   1 passed, 0 failed, 1 skipped";
        assert!(report.summary().ends_with(&format!("{skipped}{end}\n")), "{}", report.summary());

        report.test("c", Err(anyhow!("timed out\nlong output\nx FAILED")));
        assert_eq!(report.step("d", || Err::<(), _>(anyhow!("no compiler"))), None);
        let end = "FAILED: c: timed out\n  x FAILED\nFAILED: d: no compiler\n1 passed, 2 failed, 1 skipped";
        assert!(report.summary().ends_with(&format!("{skipped}{end}\n")), "{}", report.summary());
    }

    #[test]
    fn a_failure_fails_the_run() {
        assert!(
            Report::collect(|report| report.test("a", Err(anyhow!("broken"))))
                .is_err_and(|e| e.is::<Failed>())
        );
    }
}
