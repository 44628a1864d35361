//! `cargo xtask test`: the test tiers. A test's tier follows from what it needs.
//!
//! Each tier compiles everything before it starts a test that depends on real time.

pub mod clients;
mod runner;
pub mod services;
mod tools;

use crate::{
    arguments::{VALUES, values},
    cargo::{cargo_command, simulated_command},
    job::{self, BUILD_LIMIT, Job},
    report::Report,
};
use anyhow::{Context, Result, ensure};
use clap::{Arg, ArgMatches, Command};
use runner::Test;
use std::{thread, time::Duration};

/// The four simulations. The core simulation needs no simulator, but this build is optimized.
pub const SIMULATED: &str =
    "test -p baton-raft -p baton-cluster-sim -p baton-core-sim --test simulated --test seeds";
/// The packages whose tests use no socket and no real time.
pub const DETERMINISTIC: &str = "test --tests -p baton-coordinator -p baton-storage \
                                 -p baton-checkers -p baton-golden -p baton-scenarios";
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
/// Simulations that only `verify` runs.
const LONG_SIMULATIONS: [&str; 2] = ["cluster::node_commands", "cluster::clock_drift"];
/// Simulations that `verify` runs again with more seeds.
const MORE_SEEDS: [(&str, &[(&str, &str)]); 2] = [
    ("cluster::runs_break_no_invariant", &[("BATON_SEEDS", "200")]),
    ("seeds runs_break_no_invariant", &[("BATON_FIRST", "400"), ("BATON_SEEDS", "1600")]),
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
        ])
}

pub fn run(matches: &ArgMatches) -> Result<()> {
    Report::collect(|report| match matches.subcommand() {
        None => _ = run_default(report),
        Some(("system", arguments)) => run_system_alone(report, &values(arguments)),
        Some(("simulations", arguments)) => {
            let Some(tests) = compile_simulations(report) else { return };
            run_step(report, "simulations", &matching(tests, &values(arguments)));
        }
        Some(("clients", arguments)) => clients::run(report, &values(arguments), false),
        Some((name, _)) => unreachable!("clap accepts no tier {name}"),
    })
}

/// README's test command. Returns all tests of the simulations, which `verify` continues with.
pub fn run_default(report: &Report) -> Vec<Test> {
    let (mut simulations, mut failover) = (Vec::new(), None);
    // Neither build keeps two cores busy all the time.
    thread::scope(|scope| {
        scope.spawn(|| {
            let Some(all) = compile_simulations(report) else { return };
            let short = all.iter().filter(|test| !matches(test, &LONG_SIMULATIONS));
            run_step(report, "simulations", &Vec::from_iter(short.cloned()));
            simulations = all;
        });
        failover = report.step("compile the server and the workers", || {
            build(SERVER)?;
            compile(FAILOVER)
        });
        if let Some(all) = report.step("compile deterministic tests", || compile(DETERMINISTIC)) {
            run_step(report, "deterministic tests", &all);
        }
    });
    if let Some(failover) = failover {
        run_step(report, "a real three-node cluster loses its leader", &failover);
    }
    simulations
}

/// The simulations that would make README's test command too slow.
pub fn run_long_simulations(report: &Report, simulations: Vec<Test>) {
    let find = |(text, variables)| {
        let found = simulations.iter().find(|test| matches(test, &[text]));
        let mut test = report.check(text, found.context("the test was not compiled"))?.clone();
        test.variables = variables;
        Some(test)
    };
    let wanted = MORE_SEEDS.into_iter().chain(LONG_SIMULATIONS.map(|text| (text, &[][..])));
    run_step(report, "longer simulations", &Vec::from_iter(wanted.filter_map(find)));
}

/// Compiles the tests that README's command leaves out, and its real cluster.
pub fn compile_system(report: &Report) -> Option<Vec<Test>> {
    report.step("compile system tests", || {
        let mut tests = compile(WORKSPACE)?;
        let is_deterministic = |test: &Test| DETERMINISTIC.split(' ').any(|p| p == test.package);
        tests.retain(|test| !is_deterministic(test) && !matches(test, &["core-sim/seeds "]));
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

/// Runs tests that mostly wait. Those with whole clusters of processes have their own two slots.
pub fn run_system(report: &Report, tests: Vec<Test>) {
    report.step(&format!("system tests ({})", tests.len()), || {
        ensure!(!tests.is_empty(), "no test matches");
        let (alone, tests): (Vec<_>, Vec<_>) =
            tests.into_iter().partition(|test| matches(test, &ALONE));
        runner::run(report, &alone, 1);
        let (processes, others): (Vec<_>, Vec<_>) =
            tests.into_iter().partition(|test| matches(test, &["chaos-tests/processes/"]));
        thread::scope(|scope| {
            scope.spawn(|| runner::run(report, &processes, 2));
            runner::run(report, &others, 3);
        });
        Ok(())
    });
}

pub fn run_system_alone(report: &Report, filters: &[String]) {
    let Some(tests) = compile_system(report) else { return };
    let tests = matching(tests, filters);
    if tests.iter().any(|test| matches(test, &["typescript"])) {
        report.step("build the Node.js library", clients::build_typescript);
    }
    if filters.is_empty() {
        run_doctests(report);
    }
    run_system(report, tests);
}

/// Runs tests that keep a core busy.
fn run_step(report: &Report, name: &str, tests: &[Test]) {
    report.step(&format!("{name} ({})", tests.len()), || {
        ensure!(!tests.is_empty(), "no test matches");
        runner::run(report, tests, thread::available_parallelism().map_or(1, usize::from));
        Ok(())
    });
}

fn compile_simulations(report: &Report) -> Option<Vec<Test>> {
    let command = simulated_command(SIMULATED);
    report.step("compile simulations", || runner::compile(command, BATCH_LIMIT))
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
