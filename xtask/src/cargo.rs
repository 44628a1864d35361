//! Runs cargo, and prints each command with its time.

use anyhow::{Context, Result, bail};
use std::{env, path::PathBuf, process::Command, time::Instant};

/// The programs that the process tests start.
pub const BINARIES: &str = "build -p baton-process-tests --bins -p baton-server";

/// Runs cargo with the arguments in `args`, separated by spaces.
pub fn cargo(args: &str) -> Result<()> {
    run(&mut cargo_command(args))
}

pub fn cargo_command(args: &str) -> Command {
    let mut command = Command::new(env::var("CARGO").unwrap_or_else(|_| "cargo".into()));
    baton_testkit::without_package(&mut command).args(args.split_whitespace());
    command
}

/// The arguments that only compile what `args` would run.
pub fn only_build(args: &str) -> String {
    let args = args.split(" -- ").next().unwrap_or_default().trim_end_matches(" --");
    args.replacen("run ", "build ", 1)
}

/// The optimized build with the simulator. It has its own directory, so that other builds can run
/// beside it.
pub fn simulated_command(args: &str) -> Command {
    let (subcommand, rest) = args.split_once(' ').unwrap_or((args, ""));
    let mut command = cargo_command(subcommand);
    command.args(["--profile", "sim", "--target-dir"]).arg(target_dir().join("sim"));
    command.args(rest.split(' ')).env("RUSTFLAGS", "--cfg madsim");
    command
}

/// The build with the simulator for README's test command. It compiles in less than half the time,
/// and gives a seed the same run.
pub fn unoptimized_command(args: &str) -> Command {
    let (subcommand, rest) = args.split_once(' ').unwrap_or((args, ""));
    let mut command = cargo_command(subcommand);
    // With an explicit target, the flag does not apply to macros and build scripts, so cargo reuses
    // those of the default build.
    command.args(["--target", "host-tuple"]).env("RUSTFLAGS", "--cfg madsim");
    // The default profile optimizes these for the sake of idle nodes.
    for package in ["baton-raft", "openraft", "tokio"] {
        command.arg("--config").arg(format!("profile.dev.package.{package}.opt-level=0"));
    }
    command.args(rest.split(' '));
    command
}

/// Cargo's target directory, which contains this program.
pub fn target_dir() -> PathBuf {
    let program = env::current_exe().expect("Linux knows the path of a program");
    program.ancestors().nth(2).expect("the program is in the directory of a profile").into()
}

/// The path of a program that the default profile has built.
pub fn built(program: &str) -> PathBuf {
    target_dir().join("debug").join(program)
}

/// Runs the command of a package with the arguments of the user.
pub fn run_package(package: &str, args: &[String]) -> Result<()> {
    let package = if package.contains("-p ") { package.into() } else { format!("-p {package}") };
    run(cargo_command(&format!("run --quiet {package} --")).args(args))
}

pub fn run(command: &mut Command) -> Result<()> {
    let words = command.get_args().map(|a| a.to_string_lossy()).collect::<Vec<_>>().join(" ");
    println!("> cargo {words}");
    let began = Instant::now();
    let status = command.status().with_context(|| format!("{command:?} cannot be started"))?;
    if !status.success() {
        bail!("cargo {words} failed");
    }
    println!("({} s)", began.elapsed().as_secs());
    Ok(())
}
