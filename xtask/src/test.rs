//! `cargo xtask test`: the test tiers. A test's tier follows from what it needs.
//!
//! Each tier compiles everything before it starts a test that depends on real time.

pub mod clients;
mod runner;
pub mod services;
mod stress;
pub mod tools;

use crate::{
    arguments::{VALUES, values},
    cargo::{cargo_command, simulated_command, unoptimized_command},
    cpu, install,
    job::{self, BUILD_LIMIT, Job},
    kubernetes, platforms,
    report::Report,
};
use anyhow::{Context, Result, ensure};
use clap::{Arg, ArgMatches, Command};
use runner::Test;
use std::{thread, time::Duration};

/// The four simulations, for the optimized build.
pub const SIMULATED: &str =
    "test -p baton-raft -p baton-cluster-sim -p baton-core-sim --test simulated --test seeds";
/// The three simulations that need madsim.
pub const WITH_MADSIM: &str = "test -p baton-raft -p baton-cluster-sim --test simulated";
/// The tests that use no socket and no real time, including the core simulation. Unit tests would
/// compile each library again, so they are left to the system tier, except those of the checkers.
pub const DETERMINISTIC: [&str; 2] = [
    "test -p baton-coordinator -p baton-storage -p baton-core-sim -p baton-golden \
     -p baton-scenarios --test suite --test storage --test seeds --test golden --test files",
    "test -p baton-checkers -p baton-verdict --lib",
];
/// The labels of those tests, and of the real cluster.
const README_TARGETS: [&str; 8] = [
    "coordinator/suite ",
    "storage/storage ",
    "core-sim/seeds ",
    "golden/golden ",
    "scenarios/files ",
    "checkers/baton_checkers ",
    "verdict/baton_verdict ",
    "processes/failover ",
];
pub const SERVER: &str = "build -p baton-server";
/// With the server's package, so that the workers reuse the libraries of its build.
pub const FAILOVER: &str = "test -p baton-server -p baton-process-tests --test failover";
pub const WORKSPACE: &str = "test --workspace";

const TEST_LIMIT: Duration = Duration::from_secs(240);
/// A simulation test is a batch of runs, and may share the cores with compilers.
const BATCH_LIMIT: Duration = Duration::from_secs(25 * 60);

/// Tests that run alone. The log stays within its bound only if snapshots get CPU time, and
/// openraft's suites have timeouts of their own.
const ALONE: [&str; 2] = ["node/node bound::", "openraft_suite"];
/// Deterministic tests that are too slow for README's test command. The system tier runs them.
const LONG_TESTS: [&str; 5] = [
    "leadership::tests::every_state",
    "conversion::random_walks::mixed_groups_keep",
    "outages::the_group_is_balanced_after_an_outage",
    "crash::acknowledged_records_survive",
    "stores::idle_pages",
];
/// Simulations that README's test command leaves to `test simulations`.
const LONG_SIMULATIONS: [&str; 9] = [
    "balance::",
    "copies::",
    "cluster::removal_finishes",
    "cluster::runs_of_one_seed",
    "cluster::node_commands",
    "cluster::clock_drift",
    "cluster::every_fault",
    "plans::every_two_faults",
    "without_the_restart_guard",
];
/// The number of seeds in README's test command, where it differs from the test's default.
const FEWER_SEEDS: [(&str, &str); 4] = [
    ("cluster::runs_break_no_invariant", "2"),
    ("cluster::rewound_disks", "3"),
    ("simulated kafka::", "1"),
    ("raft/simulated", "1"),
];

pub fn command() -> Command {
    let list = |name: &'static str| Arg::new(VALUES).value_name(name).num_args(0..);
    let filters = list("TEXT").help("Run only the tests whose directory or name contains TEXT");
    Command::new("test")
        .about("Run the deterministic tests, the simulations and a real cluster; needs only Rust")
        .subcommands([
            Command::new("system")
                .about("Run the other Rust tests, which may use real sockets and processes")
                .arg(filters.clone()),
            Command::new("simulations").about("Run the tests of the four simulations").arg(filters),
            Command::new("clients")
                .about("Test the worker libraries, Kafka clients and the dashboard")
                .arg(list("NAME").value_parser(clients::names()).help("Run only these suites")),
            Command::new("stress").about("Check that `baton stress` raises no false alarm"),
            Command::new("packages").about("Start each package of the last release in a new root"),
            Command::new("platforms").about("Compile for macOS and Windows"),
            Command::new("kubernetes")
                .about("Follow the manual on the cluster in BATON_KUBECONFIG"),
        ])
}

pub fn run(matches: &ArgMatches) -> Result<()> {
    match matches.subcommand() {
        None => Report::collect(run_default),
        Some(("system", arguments)) => {
            Report::collect(|report| run_system_alone(report, &values(arguments)))
        }
        Some(("simulations", arguments)) => {
            Report::collect(|report| run_simulations(report, &values(arguments)))
        }
        Some(("clients", arguments)) => clients::run(&values(arguments), clients::Scope::All),
        Some(("stress", _)) => stress::run(),
        Some(("packages", _)) => install::check(),
        Some(("platforms", _)) => platforms::check(),
        Some(("kubernetes", _)) => kubernetes::check(),
        Some((name, _)) => unreachable!("clap accepts no tier {name}"),
    }
}

/// README's test command. It optimizes nothing that README's first command has not built.
pub fn run_default(report: &Report) {
    // The builds wait for each other. Tests use the CPU time that the compilers leave.
    let failover = thread::scope(|scope| {
        if let Some(all) = report.step("compile deterministic tests", compile_deterministic) {
            scope.spawn(move || run_step(report, "deterministic tests", &all, cores().div_ceil(2)));
        }
        let command = unoptimized_command(WITH_MADSIM);
        if let Some(mut all) =
            report.step("compile simulations", || runner::compile(command, BATCH_LIMIT))
        {
            all.retain(|test| !matches(test, &LONG_SIMULATIONS));
            set_variable(report, &mut all, "BATON_SEEDS", &FEWER_SEEDS);
            scope.spawn(move || run_step(report, "simulations", &all, cores()));
        }
        report.step("compile the server and the workers", || {
            build(SERVER)?;
            compile(FAILOVER)
        })
    });
    if let Some(failover) = failover {
        run_step(report, "a real three-node cluster loses its leader", &failover, 1);
    }
}

/// The simulations in the optimized build. The longest starts first.
fn run_simulations(report: &Report, filters: &[String]) {
    let command = simulated_command(SIMULATED);
    let compile = || runner::compile(command, BATCH_LIMIT);
    let Some(mut all) = report.step("compile optimized simulations", compile) else { return };
    all.sort_by_key(|test| !matches(test, &["cluster::every_fault"]));
    run_step(report, "optimized simulations", &matching(all, filters), cores());
}

/// Sets an environment variable for the tests that match each text.
fn set_variable(
    report: &Report,
    tests: &mut [Test],
    name: &'static str,
    values: &[(&str, &'static str)],
) {
    for (text, value) in values {
        let mut matching = tests.iter_mut().filter(|test| matches(test, &[text])).peekable();
        report.check(text, matching.peek().map(drop).context("the test was not compiled"));
        matching.for_each(|test| test.variables.push((name, value)));
    }
}

/// Compiles the tests that README's command leaves out.
pub fn compile_system(report: &Report) -> Option<Vec<Test>> {
    report.step("compile system tests", || {
        let mut tests = compile(WORKSPACE)?;
        tests.retain(|test| !matches(test, &README_TARGETS) || matches(test, &LONG_TESTS));
        build(SERVER)?;
        Ok(tests)
    })
}

/// Running a documentation test includes compiling it.
pub fn run_doctests(report: &Report) {
    let command = &mut cargo_command("test --workspace --doc --no-fail-fast");
    let name = "documentation tests";
    if let Some(output) = report.step(name, || job::run(command)) {
        report.test(name, Ok(output));
    }
}

/// Runs the system tests that need the machine for themselves. Returns the others.
pub fn run_exclusive(report: &Report, tests: Vec<Test>) -> Vec<Test> {
    let (alone, tests): (Vec<_>, Vec<_>) = tests.into_iter().partition(|t| matches(t, &ALONE));
    let (long, tests): (Vec<_>, Vec<_>) = tests.into_iter().partition(|t| matches(t, &LONG_TESTS));
    if !alone.is_empty() {
        run_step(report, "system tests that run alone", &alone, 1);
    }
    if !long.is_empty() {
        run_step(report, "long deterministic tests", &long, cores());
    }
    tests
}

/// Runs tests that mostly wait. Those with whole clusters of processes have their own two slots.
pub fn run_system(report: &Report, tests: &[Test]) {
    report.step(&format!("system tests ({})", tests.len()), || {
        let (processes, others): (Vec<_>, Vec<_>) =
            tests.iter().cloned().partition(|test| matches(test, &["chaos-tests/processes/"]));
        thread::scope(|scope| {
            let processes = scope.spawn(|| cpu::measure(|| runner::run(report, &processes, 2)));
            runner::run(report, &others, 3);
            cpu::join(processes);
        });
        Ok(())
    });
}

pub fn run_system_alone(report: &Report, filters: &[String]) {
    let Some(tests) = compile_system(report) else { return };
    let tests = matching(tests, filters);
    report.check("system tests", tests.first().context("no test matches"));
    if tests.iter().any(|test| matches(test, &["typescript"])) {
        report.step("build the Node.js library", clients::build_typescript);
    }
    if filters.is_empty() {
        run_doctests(report);
    }
    run_system(report, &run_exclusive(report, tests));
}

/// Runs tests that keep a core busy.
fn run_step(report: &Report, name: &str, tests: &[Test], jobs: usize) {
    report.step(&format!("{name} ({})", tests.len()), || {
        ensure!(!tests.is_empty(), "no test matches");
        runner::run(report, tests, jobs);
        Ok(())
    });
}

fn cores() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

fn compile_deterministic() -> Result<Vec<Test>> {
    let mut tests = Vec::new();
    for command in DETERMINISTIC {
        tests.extend(compile(command)?);
    }
    tests.retain(|test| !matches(test, &LONG_TESTS));
    Ok(tests)
}

fn compile(command: &str) -> Result<Vec<Test>> {
    runner::compile(cargo_command(command), TEST_LIMIT)
}

fn build(command: &str) -> Result<()> {
    Job::start_with_progress(&mut cargo_command(command))?.finish(BUILD_LIMIT).map(drop)
}

fn matches(test: &Test, texts: &[impl AsRef<str>]) -> bool {
    texts.iter().any(|text| test.label.contains(text.as_ref()))
}

fn matching(mut tests: Vec<Test>, filters: &[String]) -> Vec<Test> {
    tests.retain(|test| filters.is_empty() || matches(test, filters));
    tests
}
