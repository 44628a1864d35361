//! `cargo xtask soak age readers overload`: memory, disk and CPU use, with release builds.

use super::runbook::python;
use crate::{
    cargo::{cargo, target_dir},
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

/// Builds the server, and returns the command that runs a script against it.
fn prepare_script(name: &str) -> Result<Command> {
    cargo("build --release -p baton-server")?;
    install_python_packages(false)?;
    let mut script = Command::new(target_dir().join("python/bin/python"));
    script.arg(format!("{SOAK}/{name}.py"));
    script.arg("--baton").arg(target_dir().join("release/baton"));
    Ok(script)
}
