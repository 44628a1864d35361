//! Compares the responses to each version of each request, directly and through Baton.

use crate::{
    baton::Baton,
    kafka::{self, DEFAULT_VERSION, Kafka},
    languages::{run_series, succeed},
};
use anyhow::{Context, Result, ensure};
use std::{net::SocketAddr, path::Path, process::Command, time::Instant};

/// `baton` is the listener of the broker at `kafka`, whose id is 1.
pub(crate) fn compare(version: &str, kafka: SocketAddr, baton: &str) -> Result<()> {
    println!("| {version} | versions of requests ...");
    let began = Instant::now();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("compare_versions.py");
    let jar = kafka::jars(version)?.join(format!("kafka-clients-{version}.jar"));
    let mut command = Command::new("python3");
    succeed(command.arg("-B").arg(script).args([&kafka.to_string(), baton]).arg(jar))
        .context("Baton answers other versions of requests than Kafka")?;
    println!("| {version} | versions of requests: {:.1} s", began.elapsed().as_secs_f32());
    Ok(())
}

/// Compares the answers to the requests that Baton answers itself. Each case has a new group, so
/// neither coordinator has an initial delay.
pub fn compare_groups(port: u16) -> Result<()> {
    let kafka =
        Kafka::start(DEFAULT_VERSION, port, &["group.initial.rebalance.delay.ms=0".into()])?;
    let env = [("BATON_GROUP_INITIAL_REBALANCE_DELAY_MS", "0")];
    let baton = Baton::start_at(kafka.address, port + 8, &env);
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("answers/compare.py");
    let jar = kafka::jars(DEFAULT_VERSION)?.join(format!("kafka-clients-{DEFAULT_VERSION}.jar"));
    let mut command = Command::new("python3");
    command
        .arg("-B")
        .arg(script)
        .args([kafka.address.to_string(), baton.broker_address()])
        .arg(jar);
    ensure!(run_series(&mut command)?.success(), "Baton's answers differ from Kafka's");
    baton.delete_files();
    Ok(())
}
