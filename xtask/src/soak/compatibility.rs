//! `cargo xtask soak compatibility`: the tests of each release since 0.9.0, with today's libraries
//! and server.

use super::runbook::python;
use crate::{
    cargo::{built, cargo, target_dir},
    test::{
        clients::{build_typescript, install_python_packages},
        services::Service,
    },
};
use anyhow::Result;
use std::process::Command;

pub fn run() -> Result<()> {
    cargo("build -p baton-server -p baton-kafka-clients")?;
    install_python_packages(false)?;
    build_typescript()?;
    let services = [Service::postgres()?, Service::kafka()?];
    python(
        Command::new(target_dir().join("python/bin/python"))
            .arg("clients/scenarios/compatibility.py")
            .env("BATON", built("baton"))
            .envs(services.iter().map(|service| service.variable.clone())),
    )
}
