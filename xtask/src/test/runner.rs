//! Runs each Rust test in its own process, with a deadline. cargo-nextest does this too, but
//! README's test command must need no other tool.

use crate::{
    cargo::built,
    cpu,
    job::{BUILD_LIMIT, Job},
    report::Report,
};
use anyhow::{Result, ensure};
use baton_testkit::PATIENCE;
use serde_json::Value;
use std::{
    env,
    path::{Path, PathBuf},
    process::Command,
    sync::{
        atomic::{AtomicUsize, Ordering::Relaxed},
        mpsc::{self, RecvTimeoutError},
    },
    thread,
    time::{Duration, Instant},
};

/// Slower tests are printed with their time.
const SLOW: Duration = Duration::from_secs(10);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(15);

#[derive(Clone)]
pub struct Test {
    /// The package's directory, the target and the function: `raft/simulated lease_never_overlaps`.
    pub label: String,
    /// Environment variables. Those that the user has set take precedence.
    pub variables: Vec<(&'static str, &'static str)>,
    limit: Duration,
    name: String,
    program: PathBuf,
    directory: PathBuf,
}

/// Compiles what a `cargo test` command selects, and lists the tests that are not ignored.
/// `BATON_TEST_SECONDS` overrides their time limit.
pub fn compile(mut cargo: Command, limit: Duration) -> Result<Vec<Test>> {
    let chosen = env::var("BATON_TEST_SECONDS").ok().and_then(|text| text.parse().ok());
    let limit = chosen.map_or(limit, Duration::from_secs);
    cargo.args(["--no-run", "--message-format=json-render-diagnostics"]);
    let messages = Job::start_with_progress(&mut cargo)?.finish(BUILD_LIMIT);
    // The compiler's errors are on stderr, and the captured messages would bury them.
    let first_line = |e: anyhow::Error| e.to_string().lines().take(1).collect::<String>();
    let messages = messages.map_err(first_line).map_err(anyhow::Error::msg)?;
    let (root, mut tests) = (env::current_dir()?, Vec::new());
    let messages = messages.lines().flat_map(serde_json::from_str::<Value>);
    for artifact in messages.filter(|message| message["profile"]["test"] == true) {
        let path = |value: &Value| PathBuf::from(value.as_str().unwrap_or_default());
        let program = path(&artifact["executable"]);
        let directory = path(&artifact["manifest_path"]).with_file_name("");
        let target = directory.strip_prefix(&root)?.join(path(&artifact["target"]["name"]));
        let ignored = list(&program, &["--ignored"])?;
        for name in list(&program, &[])?.into_iter().filter(|name| !ignored.contains(name)) {
            let label = format!("{} {name}", target.display());
            let (program, directory) = (program.clone(), directory.clone());
            tests.push(Test { label, variables: Vec::new(), limit, name, program, directory });
        }
    }
    ensure!(!tests.is_empty(), "cargo built no test");
    tests.sort_by(|a, b| a.label.cmp(&b.label));
    Ok(tests)
}

fn list(program: &Path, options: &[&str]) -> Result<Vec<String>> {
    let listed = Job::start(Command::new(program).arg("--list").args(options))?.finish(PATIENCE)?;
    Ok(listed.lines().filter_map(|line| line.strip_suffix(": test")).map(String::from).collect())
}

/// Runs the tests in order, `jobs` at a time. A failed test is recorded, and never retried.
pub fn run(report: &Report, tests: &[Test], jobs: usize) {
    let (next, done) = (AtomicUsize::new(0), AtomicUsize::new(0));
    // Nothing is sent. The channel closes when the last job has ended.
    let (running, ended) = mpsc::channel::<()>();
    thread::scope(|scope| {
        let mut threads = Vec::new();
        for _ in 0..jobs {
            let (running, next, done) = (running.clone(), &next, &done);
            let run_tests = move || {
                while let Some(test) = tests.get(next.fetch_add(1, Relaxed)) {
                    report.test(&test.label, test.run());
                    done.fetch_add(1, Relaxed);
                }
                drop(running);
            };
            threads.push(scope.spawn(|| cpu::measure(run_tests)));
        }
        drop(running);
        while ended.recv_timeout(PROGRESS_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            report.progress(&format!("{} of {} tests done", done.load(Relaxed), tests.len()));
        }
        threads.into_iter().for_each(cpu::join);
    });
}

impl Test {
    fn run(&self) -> Result<String> {
        let mut command = Command::new(&self.program);
        command.args(["--exact", &self.name, "--nocapture"]).current_dir(&self.directory);
        command.env("CARGO_MANIFEST_DIR", &self.directory).env("BATON", built("baton"));
        command
            .envs(self.variables.iter().copied().filter(|(name, _)| env::var_os(name).is_none()));
        let began = Instant::now();
        let (output, cpu_time) = cpu::measure(|| Job::start(&mut command)?.finish(self.limit));
        let output = output?;
        ensure!(output.contains("ok. 1 passed"), "the test did not run to its end\n{output}");
        if began.elapsed() > SLOW {
            let wall_time = began.elapsed().as_secs();
            println!("ok {wall_time:>4} s, CPU {:>3} s  {}", cpu_time.as_secs(), self.label);
        }
        Ok(output)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_that_hangs_or_does_not_run_is_named_and_the_next_one_runs() {
        while env::var_os("HANG").is_some() {
            thread::park();
        }
        let test = |label: &str, name: &str| Test {
            label: label.into(),
            variables: vec![("HANG", "1")],
            limit: if label == "endless" { Duration::from_millis(200) } else { PATIENCE },
            name: name.into(),
            program: env::current_exe().unwrap(),
            directory: ".".into(),
        };
        let tests = [
            test("endless", thread::current().name().unwrap()),
            test("missing", "no_such_test"),
            test("good", "job::tests::a_failure_has_the_output"),
        ];
        let report = Report::new();
        run(&report, &tests, 1);
        let summary = report.summary();
        for part in ["FAILED: endless: ", "timed out", "FAILED: missing: ", "1 passed, 2 failed"] {
            assert!(summary.contains(part), "{summary}");
        }
    }
}
