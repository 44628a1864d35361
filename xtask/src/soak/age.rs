//! `cargo xtask soak age grown readers overload`: memory, disk and CPU use, with release builds.

use super::runbook::python;
use crate::{
    build_commit,
    cargo::{cargo, target_dir},
    releases,
    test::{
        clients::{SOAK, build_typescript, install_python_packages},
        services::Service,
    },
};
use anyhow::Result;
use std::process::Command;

pub fn run() -> Result<()> {
    let mut script = prepare_script("age")?;
    cargo("build -p baton-kafka-clients")?;
    let kafka = Service::kafka()?;
    python(script.envs([kafka.variable.clone()]))
}

pub fn readers() -> Result<()> {
    let mut script = prepare_script("readers")?;
    // The script starts and stops Kafka itself.
    cargo("build -p baton-kafka-clients")?;
    python(&mut script)
}

pub fn overload() -> Result<()> {
    cargo("build --release -p baton-server")?;
    cargo("build --release -p baton-kafka-clients")?;
    cargo("build --release -p baton-client --example fleet")?;
    install_python_packages(false)?;
    build_typescript()?;
    let mut script = Command::new(target_dir().join("python/bin/python"));
    script.arg(format!("{SOAK}/overload.py")).env("BATON", target_dir().join("release/baton"));
    python(&mut script)
}

pub fn upgrade() -> Result<()> {
    // The last release without a history budget.
    let old = build_commit(releases::commit("0.4.0")?, "release")?.join("release/baton");
    python(prepare_script("grown")?.arg("--old").arg(old))
}

/// Builds the server, and returns the command that runs a script against it.
fn prepare_script(name: &str) -> Result<Command> {
    cargo("build --release -p baton-server")?;
    install_python_packages(false)?;
    let mut script = Command::new(target_dir().join("python/bin/python"));
    script.arg(format!("{SOAK}/{name}.py"));
    script.arg("--baton").arg(target_dir().join("release/baton"));
    Ok(script)
}
