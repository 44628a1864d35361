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
mod layers;
mod lint;
mod packages;
mod platforms;
#[cfg(test)]
mod reference;
mod release;
mod releases;
mod report;
mod soak;
mod style;
mod test;
mod unit;
mod vectors;
mod verify;

use anyhow::{Context, Result, bail};
use arguments::values;
use cargo::{
    BINARIES, cargo, cargo_command, run, run_package, simulated_command, unoptimized_command,
};
use std::{
    env,
    path::PathBuf,
    process::{Command, ExitCode},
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
        "dashboard" => test_clients(&["dashboard"], false),
        "languages" if arguments.get_flag("long") => soak::members(),
        "languages" => test_clients(&test::clients::LIBRARIES, false),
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

fn test_clients(suites: &[&str], soak: bool) -> Result<()> {
    let suites: Vec<String> = suites.iter().map(|name| name.to_string()).collect();
    report::Report::collect(|report| test::clients::run(report, &suites, soak))
}

fn upgrade_dir() -> Result<PathBuf> {
    Ok(env::current_dir().context("no current folder")?.join("target/upgrade"))
}

/// Builds the server of an earlier commit with a Cargo profile, and returns the target directory.
fn build_commit(commit: &str, profile: &str) -> Result<PathBuf> {
    let root = upgrade_dir()?;
    let (source, target) = (root.join("source"), root.join("build"));
    let git = |args: &[&str]| -> Result<()> {
        let status = Command::new("git").args(args).status().context("git cannot be started")?;
        if status.success() { Ok(()) } else { bail!("git {} failed", args.join(" ")) }
    };
    let path = source.to_string_lossy().into_owned();
    if !source.exists() {
        git(&["clone", "--quiet", "--shared", "--no-checkout", ".", &path])?;
    }
    git(&["-C", &path, "checkout", "--quiet", "--detach", commit])?;
    run(cargo_command(&format!("build -p baton-server --profile {profile}"))
        .current_dir(&source)
        .env("CARGO_TARGET_DIR", &target))?;
    Ok(target)
}

/// Lets this version write its data directories and a backup into `chaos-tests/fixtures/`.
fn fixture() -> Result<()> {
    cargo("build -p baton-server")?;
    let script = format!("{}/fixture.py", test::clients::SOAK);
    run(Command::new("python3").args(["-B", &script, env!("CARGO_PKG_VERSION")]))
}

/// Upgrades a cluster from an earlier commit node by node.
fn upgrade(commit: &str) -> Result<()> {
    let target = build_commit(commit, "dev")?;
    cargo(BINARIES)?;
    run(cargo_command("run --quiet -p baton-process-tests --bin nemesis -- --kills 10 --old")
        .arg(target.join("debug/baton")))
}

fn simulate(args: &[String]) -> Result<()> {
    match args.split_first() {
        Some((kind, rest)) if kind == "cluster" => simulate_cluster(rest),
        Some((kind, _)) if kind == "soak" => simulate_cluster(args),
        _ => simulate_core(args),
    }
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
