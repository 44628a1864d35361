//! `cargo xtask verify`: everything that CI runs, the quick checks first.
//!
//! Compiling takes most of the time, while the tests with clients and those of each crate mostly wait.
//! So these run beside the simulations, as a process of their own whose output is printed at its end.
//! The simulations are compiled into another folder, so no build waits for them.

use crate::{
    arguments::VALUES,
    background::Background,
    bugs,
    cargo::{cargo, cargo_command, simulated, simulated_command},
    dashboard, features, languages, layers, skip, style,
};
use anyhow::Result;
use clap::{Arg, builder::PossibleValue};
use std::{
    env, io,
    process::Command,
    time::{Duration, Instant},
};

/// The programs that the process tests start.
pub const BINARIES: &str = "build -p baton-process-tests --bins -p baton-server";
/// All tests that need the simulator in place of tokio. One command, so that the tests of several
/// packages are compiled at the same time.
const SIMULATED: &str = "test -p baton-raft -p baton-cluster-sim -p baton-core-sim --test simulated \
                         --test cluster --test kafka --test many_runs --test seeds";
const KAFKA_CLIENTS: &str = "run --quiet -p baton-kafka-clients -- clients --client";
/// Everything that the later steps start. One command, so that both cores have work until its end.
const BUILD: &str = "test --workspace --no-run";
const CRATES: &str = "test --workspace --exclude baton-process-tests";
/// Alone and one after the other, because these tests depend on timing.
const PROCESSES: &str = "test -p baton-process-tests -- --nocapture --test-threads=1";

const BESIDE_LOG: &str = "target/verify-beside.log";
/// A test that prints nothing for this long hangs. The slowest ones take two minutes.
const SILENCE_MAX: Duration = Duration::from_secs(600);

#[derive(Default)]
struct Steps(Vec<(u64, &'static str)>);

impl Steps {
    fn run(&mut self, name: &'static str, step: impl FnOnce() -> Result<()>) -> Result<()> {
        println!("\n=== {name}");
        let began = Instant::now();
        step()?;
        self.0.push((began.elapsed().as_secs(), name));
        Ok(())
    }

    fn print(&self) {
        println!("\n=== seconds of each step");
        for (seconds, name) in &self.0 {
            println!("{seconds:>6}  {name}");
        }
    }
}

pub fn command() -> clap::Command {
    let parts = [
        PossibleValue::new("clients").help("Kafka clients, other languages and the dashboard"),
        PossibleValue::new("crates").help("The tests of each crate"),
    ];
    let parts = Arg::new(VALUES).value_name("PART").num_args(0..).value_parser(parts);
    clap::Command::new("verify")
        .about("Run everything that CI runs")
        .arg(parts.help("Run only these tests"))
}

/// Runs all steps, or only the named ones. It ends with a test run, so that the last lines are those
/// of `cargo test`.
pub fn run(args: &[String]) -> Result<()> {
    if args.is_empty() {
        return run_all();
    }
    let mut steps = Steps::default();
    for part in args {
        match part.as_str() {
            "clients" => test_clients(&mut steps)?,
            "crates" => steps.run("tests of each crate", || cargo(CRATES))?,
            _ => unreachable!("clap accepts no part {part}"),
        }
    }
    steps.print();
    Ok(())
}

fn run_all() -> Result<()> {
    let mut steps = Steps::default();
    steps.run("format, structure and features", || {
        cargo("fmt --check")?;
        layers::check()?;
        style::check()?;
        bugs::check()?;
        check_features()
    })?;
    steps.run("files of the dashboard", dashboard::check)?;
    steps.run("clippy", || cargo("clippy --workspace --all-targets --quiet -- -D warnings"))?;
    steps.run("compiling programs and tests", || cargo(BUILD))?;
    let beside = start_beside(&["verify", "clients", "crates"])?;
    let simulated = steps.run("simulations", || simulated(&format!("{SIMULATED} -- --nocapture")));
    steps.run("the rest of the tests beside them", || beside.finish(SILENCE_MAX, io::stdout()))?;
    simulated?;
    steps.print();
    println!("\n=== real processes");
    cargo(PROCESSES)
}

/// Tests with clients in other languages, a browser and a real Kafka.
fn test_clients(steps: &mut Steps) -> Result<()> {
    cargo(BINARIES)?;
    steps.run("Kafka clients", test_kafka_client)?;
    steps.run("dashboard in a browser", dashboard::test_in_browser)?;
    steps.run("worker libraries", languages::test)
}

/// Starts a command of xtask that runs beside the next steps. They give way to it, because its tests
/// depend on timing.
fn start_beside(args: &[&str]) -> Result<Background> {
    let started = Background::start(Command::new(env::current_exe()?).args(args), BESIDE_LOG)?;
    println!("\n=== tests with clients and of each crate begin; {BESIDE_LOG} has their output");
    // Without `renice` everything only takes longer.
    let own = std::process::id().to_string();
    let _ = Command::new("renice").args(["-n", "10", "-p", &own]).output();
    Ok(started)
}

/// What the commands of `verify` and of README compile of other people's code must be the same.
pub fn check_features() -> Result<()> {
    // `--workspace` needs all features, so it comes first.
    let commands = [BUILD, CRATES, BINARIES, PROCESSES, "build", KAFKA_CLIENTS]
        .into_iter()
        .chain(["build -p baton-client --example tenants", languages::RUST_WORKER])
        .chain(["build -p baton-xtask"])
        .map(String::from)
        .chain(bugs::test_commands());
    features::check(commands.map(|c| plan(&c, cargo_command)).collect())?;
    features::check([SIMULATED, bugs::CORE_SIM].map(|c| plan(c, simulated_command)).into())
}

/// The command that only compiles what `command` runs.
fn plan(command: &str, cargo: fn(&str) -> Command) -> Command {
    let command = command.split(" -- ").next().unwrap_or_default().trim_end_matches(" --");
    cargo(&command.replacen("run ", "build ", 1))
}

/// Runs one of the Kafka clients against a real Kafka, and compares the rights of users in a secured
/// one. `cargo xtask clients` runs all clients.
fn test_kafka_client() -> Result<()> {
    for (program, args) in [
        ("java", &["-version"][..]),
        ("mvn", &["--version"]),
        ("python3", &["-c", "import ensurepip, venv"]),
    ] {
        if !Command::new(program).args(args).output().is_ok_and(|out| out.status.success()) {
            let what = if program == "python3" { "python3 with venv" } else { program };
            return skip(&format!("Kafka clients are not tested, they need {what}"));
        }
    }
    cargo(&format!("{KAFKA_CLIENTS} secured"))?;
    cargo(&format!("{KAFKA_CLIENTS} librdkafka"))
}
