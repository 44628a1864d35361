//! Developer commands: `cargo xtask COMMAND`. CI runs `cargo xtask verify`.

mod arguments;
mod bugs;
mod cargo;
mod client_packages;
mod commands;
mod components;
mod cpu;
mod dashboard;
mod features;
mod install;
mod job;
mod kubernetes;
mod lanes;
mod layers;
mod lint;
mod packages;
mod platforms;
#[cfg(test)]
mod reference;
mod release;
mod releases;
mod report;
#[cfg(test)]
mod runbook;
mod soak;
mod style;
mod test;
mod unit;
mod vectors;
mod verify;

use anyhow::{Context, Result};
use arguments::values;
use cargo::{
    BINARIES, cargo, cargo_command, run, run_package, simulated_command, unoptimized_command,
};
use std::{
    env,
    process::{Command, ExitCode},
    thread,
    time::UNIX_EPOCH,
};

fn main() -> Result<ExitCode> {
    match run_command() {
        // The summary stays the last thing that the user sees.
        Err(error) if error.is::<report::Failed>() => Ok(ExitCode::FAILURE),
        result => result.map(|()| ExitCode::SUCCESS),
    }
}

fn run_command() -> Result<()> {
    let matches = commands::all().get_matches();
    let (name, arguments) = matches.subcommand().expect("clap requires a command");
    let package = |package: &str| run_package(package, &values(arguments));
    let kafka_clients =
        || run_package("baton-kafka-clients", &[vec![name.into()], values(arguments)].concat());
    // The other commands may have paths as arguments.
    if ["test", "lint", "verify", "soak"].contains(&name) {
        env::set_current_dir(baton_testkit::workspace_root())?;
    }
    match name {
        "test" => test::run(arguments),
        "lint" => lint::run(),
        "verify" => verify::run(&values(arguments)),
        "soak" => soak::run(arguments),
        "release" => release::run(&release::Options::of(arguments)),
        "fix" => {
            cargo("clippy --workspace --all-targets --fix --allow-dirty --allow-staged")?;
            cargo("fmt --all")
        }
        "layers" => layers::check(),
        "features" => lint::check_features(),
        "style" => style::check(),
        "dashboard" => test::clients::run(&["dashboard".into()], test::clients::Scope::All),
        "vectors" => vectors::write(),
        "bugs" => bugs::run(arguments),
        "sim" => simulate(&values(arguments)),
        "chaos" => {
            cargo(BINARIES)?;
            package("baton-process-tests --bin nemesis")
        }
        "upgrade" => upgrade(arguments.get_one::<String>("commit").expect("clap requires it")),
        "fixture" => fixture(),
        "golden" => package("baton-golden"),
        "clients" => {
            cargo("build -p baton-server")?;
            kafka_clients()
        }
        "kafka" => kafka_clients(),
        "scenario" => package("baton-scenarios"),
        _ => unreachable!("clap accepts no command {name}"),
    }
}

/// Lets this version write its data directories and a backup into `chaos-tests/fixtures/`.
fn fixture() -> Result<()> {
    cargo("build -p baton-server")?;
    let script = format!("{}/fixture.py", test::clients::SOAK);
    run(Command::new("python3").args(["-B", &script, env!("CARGO_PKG_VERSION")]))
}

/// Upgrades a cluster from an earlier commit node by node.
fn upgrade(commit: &str) -> Result<()> {
    let old = releases::build_server(commit, "dev")?;
    cargo(BINARIES)?;
    let nemesis = "run --quiet -p baton-process-tests --bin nemesis -- --kills 10 --old";
    run(cargo_command(nemesis).arg(old))
}

fn simulate(args: &[String]) -> Result<()> {
    match args.split_first() {
        Some((kind, rest)) if kind == "cluster" => simulate_cluster(rest),
        Some((kind, _)) if kind == "soak" => simulate_cluster(args),
        Some((kind, rest)) if kind == "fresh" => {
            let minutes = rest.first().and_then(|minutes| minutes.parse().ok());
            simulate_fresh_seeds(minutes.context("`sim fresh` needs a number of minutes")?)
        }
        _ => simulate_core(args),
    }
}

/// The first seed is the time in microseconds. A seed takes far longer than that to run, so every
/// earlier run has stopped below it, in any checkout.
fn simulate_fresh_seeds(minutes: u32) -> Result<()> {
    let first = UNIX_EPOCH.elapsed()?.as_micros();
    let (hours, jobs) = (f64::from(minutes) / 60.0, thread::available_parallelism()?);
    let line = format!("soak --hours {hours:.3} --jobs {jobs} --first {first} --state");
    let state = cargo::target_dir().join(format!("seeds-{first}.json")).display().to_string();
    simulate_cluster(&Vec::from_iter(line.split(' ').map(String::from).chain([state])))
}

/// One run is quick in any build, so a replay uses what README's test command has compiled.
fn is_replay(args: &[String]) -> bool {
    args.first().is_some_and(|command| command == "replay")
}

fn simulate_core(args: &[String]) -> Result<()> {
    let build = if is_replay(args) { cargo_command } else { simulated_command };
    run(build(bugs::CORE_SIM).args(args))
}

fn simulate_cluster(args: &[String]) -> Result<()> {
    let build = if is_replay(args) { unoptimized_command } else { simulated_command };
    run(build(bugs::CLUSTER_SIM).args(args))
}

/// Says that something is not tested. An error where nothing may be skipped, as in CI.
fn skip(what: &str) -> Result<()> {
    baton_testkit::skip(what).map_err(anyhow::Error::msg)
}
