//! `cargo xtask lint`: the checks of Rust code and documents that run no test.

use crate::{
    bugs,
    cargo::{BINARIES, cargo_command, only_build, simulated_command, unoptimized_command},
    features, job, layers,
    report::Report,
    style, test,
};
use anyhow::Result;

pub fn run() -> Result<()> {
    Report::collect(|report| {
        check_sources(report);
        run_clippy(report);
    })
}

/// The checks that compile nothing.
pub fn check_sources(report: &Report) {
    check(report, "format", || job::run(&mut cargo_command("fmt --all --check")).map(drop));
    check(report, "layers", layers::check);
    check(report, "style", style::check);
    check(report, "patches of seeded bugs", bugs::check);
    check(report, "features", check_features);
}

pub fn run_clippy(report: &Report) {
    let command = "clippy --workspace --all-targets --keep-going --quiet -- -D warnings";
    check(report, "clippy", || job::run(&mut cargo_command(command)).map(drop));
    // The ordinary build omits the simulated cluster, and the other crates' code for it.
    let targets = "-p baton-raft -p baton-cluster-sim --lib --bins --test simulated";
    let command = &format!("clippy {targets} --quiet -- -D warnings");
    check(report, "clippy with the simulator", || {
        job::run(&mut unoptimized_command(command)).map(drop)
    });
}

fn check(report: &Report, name: &str, check: impl FnOnce() -> Result<()>) {
    if report.step(name, check).is_some() {
        report.test(name, Ok(String::new()));
    }
}

/// The commands of `verify` and of README must compile each dependency with the same features.
pub fn check_features() -> Result<()> {
    // `--workspace` needs all features, so it comes first.
    let commands = [test::WORKSPACE, test::FAILOVER, test::SERVER]
        .into_iter()
        .chain(test::DETERMINISTIC)
        .chain([test::clients::PROGRAMS, BINARIES, bugs::CORE_SIM])
        .chain(["build", "test", "build -p baton-xtask"])
        .map(String::from)
        .chain(bugs::test_commands());
    features::check(commands.map(|c| cargo_command(&only_build(&c))).collect())?;
    let unoptimized = [test::WITH_MADSIM, bugs::CLUSTER_SIM];
    features::check(unoptimized.map(|c| unoptimized_command(&only_build(c))).into())?;
    features::check(
        [test::SIMULATED, bugs::CORE_SIM].map(|c| simulated_command(&only_build(c))).into(),
    )
}
