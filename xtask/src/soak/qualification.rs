//! One run of the soak: first all builds, then the checks of each phase.

use super::{
    needs::{self, Need},
    parts::{Check, Phase},
    results::{Outcome, PASSED, Results, Times},
};
use crate::{cpu, job::Job, lanes, report::minutes};
use anyhow::Result;
use baton_testkit::SKIPPED;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    time::{Duration, Instant},
};

/// How many parts wait side by side.
const LANES: usize = 4;
/// Ends a check that hangs.
const CHECK_LIMIT: Duration = Duration::from_secs(3 * 60 * 60);

pub struct Qualification<'a> {
    pub results: &'a Results,
    pub commit: String,
    pub is_short: bool,
    /// The folder for each check's output.
    pub logs: PathBuf,
}

/// The needs that are not met, each with its consequence for a check.
type Unmet = BTreeMap<Need, Outcome>;

impl Qualification<'_> {
    /// Runs the checks of these parts that have not passed yet. Returns each phase's duration.
    pub fn run(&self, parts: &[Vec<&Check>]) -> Vec<(String, Duration)> {
        let is_open = |check: &&Check| self.results.verdict(check.name) != PASSED;
        let open: Vec<&Check> = parts.iter().flatten().copied().filter(is_open).collect();
        let began = Instant::now();
        let unmet = self.build(&open);
        let mut durations = vec![("Build".to_owned(), began.elapsed())];
        for phase in Phase::ALL {
            let began = Instant::now();
            lanes::run(parts, if phase == Phase::Wait { LANES } else { 1 }, |checks| {
                for check in checks.iter().copied().filter(is_open).filter(|c| c.phase == phase) {
                    self.run_and_record(check, &unmet);
                }
            });
            durations.push((format!("{phase:?}"), began.elapsed()));
        }
        durations
    }

    /// Builds what the checks need, except for checks that this machine cannot run.
    fn build(&self, checks: &[&Check]) -> Unmet {
        let all: BTreeSet<Need> =
            checks.iter().flat_map(|check| Need::with_dependencies(check.needs)).collect();
        let mut unmet = Unmet::new();
        for need in &all {
            if let Some(what) = need.missing(self.is_short) {
                unmet.insert(*need, Outcome::NotRun(format!("it needs {what}")));
            }
        }
        for need in all {
            let needs_it = |check: &&Check| Need::with_dependencies(check.needs).contains(&need);
            if !checks.iter().copied().filter(needs_it).any(|c| obstacle(c, &unmet).is_none()) {
                continue;
            }
            println!("=== preparing {need:?}");
            if let Err(error) = need.build(self.is_short) {
                println!("{error:#}");
                unmet.insert(need, Outcome::Failed(format!("the build of {need:?} has failed")));
            }
        }
        unmet
    }

    fn run_and_record(&self, check: &Check, unmet: &Unmet) {
        let began = Instant::now();
        let (outcome, cpu) = cpu::measure(|| match obstacle(check, unmet) {
            Some(outcome) => outcome.clone(),
            None => self.execute(check).unwrap_or_else(|e| Outcome::Failed(format!("{e:#}"))),
        });
        let times = Times { wall: began.elapsed(), cpu };
        if let Err(error) = self.results.record(check.name, &self.commit, &outcome, times) {
            println!("the result cannot be stored: {error:#}");
        }
        println!("=== {}: {}", check.name, self.results.describe(check.name));
    }

    fn execute(&self, check: &Check) -> Result<Outcome> {
        let log = self.logs.join(format!("{}.log", check.name));
        println!("=== {}: {}; see {}", check.name, check.what, log.display());
        let needs = Need::with_dependencies(check.needs);
        let services = needs.into_iter().filter_map(Need::start).collect::<Result<Vec<_>>>()?;
        let mut shell = needs::shell(check.short.filter(|_| self.is_short).unwrap_or(check.full))?;
        shell.envs(services.iter().map(|service| service.variable.clone()));
        let mut job = Job::start_with_log(&mut shell, log.clone())?;
        let problem = match job.wait(CHECK_LIMIT)? {
            Some(status) if status.success() => return Ok(judge_output(&job.output())),
            Some(status) => status.to_string(),
            None => format!("timed out after {}", minutes(CHECK_LIMIT)),
        };
        Ok(Outcome::Failed(format!("{problem}; see {}", log.display())))
    }
}

fn obstacle<'a>(check: &Check, unmet: &'a Unmet) -> Option<&'a Outcome> {
    Need::with_dependencies(check.needs).iter().find_map(|need| unmet.get(need))
}

/// A command that has succeeded has not passed if it has skipped a case.
fn judge_output(output: &str) -> Outcome {
    let reasons = output.lines().filter_map(|line| Some(line.rsplit_once(SKIPPED)?.1));
    let reasons = Vec::from_iter(BTreeSet::from_iter(reasons));
    if reasons.is_empty() { Outcome::Passed } else { Outcome::NotRun(reasons.join("; ")) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::soak::results::{FAILED, NOT_RUN};
    use baton_process_tests::launcher::TempDir;
    use std::{fs, path::Path};

    fn check(name: &'static str, phase: Phase, script: String) -> Check {
        Check { name, what: "", phase, needs: &[], full: script.leak(), short: None }
    }

    fn run(folder: &Path, parts: &[Vec<&Check>]) -> Results {
        let results = Results::open(folder.join("results.json")).unwrap();
        let (commit, logs) = ("c0ffee".into(), folder.into());
        Qualification { results: &results, commit, is_short: false, logs }.run(parts);
        results
    }

    #[test]
    fn a_resumed_run_repeats_every_check_that_has_not_passed() {
        let folder = TempDir::new("soak");
        let trace = folder.join("trace");
        let traced = |name, rest: &str| {
            check(name, Phase::Compute, format!("echo {name} >> {}; {rest}", trace.display()))
        };
        let checks = [
            traced("fails", "false; true"),
            traced("skips", &format!("echo '{SKIPPED}nginx is not installed'")),
            traced("passes", "true"),
        ];
        let parts = [Vec::from_iter(&checks)];
        let results = run(&folder, &parts);
        assert_eq!(checks.each_ref().map(|c| results.verdict(c.name)), [FAILED, NOT_RUN, PASSED]);
        let skipped = results.describe("skips");
        assert!(skipped.starts_with("not run at c0ffee ("), "{skipped}");
        assert!(skipped.ends_with("): nginx is not installed"), "{skipped}");

        run(&folder, &parts);
        assert_eq!(fs::read_to_string(trace).unwrap(), "fails\nskips\npasses\nfails\nskips\n");
    }

    #[test]
    fn parts_wait_side_by_side_and_the_next_phase_starts_after_them() {
        let folder = TempDir::new("soak");
        let here = format!("cd {}", folder.display());
        let meet = |own: &'static str, other: &str| {
            let wait = format!("timeout 60 sh -c 'until [ -e {other} ]; do sleep 0.1; done'");
            check(own, Phase::Wait, format!("{here}; touch {own}; {wait}; touch {own}-ended"))
        };
        let (first, second) = (meet("first", "second"), meet("second", "first"));
        let alone = check("alone", Phase::Alone, format!("{here}; ls first-ended second-ended"));
        let results = run(&folder, &[vec![&alone, &first], vec![&second]]);
        assert_eq!(["first", "second", "alone"].map(|name| results.verdict(name)), [PASSED; 3]);
    }

    #[test]
    fn a_check_has_the_outcome_of_an_unmet_dependency() {
        let lacks_go = Outcome::NotRun("it needs Go".into());
        let unmet = Unmet::from([(Need::KafkaClients, lacks_go.clone())]);
        let with = |needs| Check { needs, ..check("any", Phase::Wait, String::new()) };
        assert_eq!(obstacle(&with(&[Need::Kafka]), &unmet), Some(&lacks_go));
        assert_eq!(obstacle(&with(&[Need::Server]), &unmet), None);
    }
}
