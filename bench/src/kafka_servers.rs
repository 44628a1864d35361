//! Apache Kafka with one topic, and three nodes of Baton in front of it.

use crate::cluster::ask;
use anyhow::{Context, Result, bail, ensure};
use baton_kafka_clients::kafka::{self, DEFAULT_VERSION, Kafka};
use baton_process_tests::{Host, ProcessCluster, launcher::try_output};
use baton_testkit::{PATIENCE, reserve_ports, try_eventually};
use std::{process::Command, time::Duration};

/// The topic of all groups.
pub const TOPIC: &str = "orders";
/// Without those of Kafka's start script that only concern logs and the size of the heap.
const JVM: &[&str] = &["-Xmx512m", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20"];

pub struct Servers {
    pub kafka: Vec<Kafka>,
    pub baton: ProcessCluster,
    /// Where Baton serves Kafka clients.
    pub addresses: Vec<String>,
}

impl Servers {
    /// Returns when every node knows the topic, and leaders have stopped moving.
    pub fn start(brokers: u16, partitions: usize) -> Result<Self> {
        let port = reserve_ports(brokers).start;
        let kafka = Kafka::start_cluster(DEFAULT_VERSION, port, brokers, JVM, &[])?;
        let upstream: Vec<String> = kafka.iter().map(|k| k.address.to_string()).collect();
        create_topic(&upstream[0], TOPIC, partitions)?;

        let (hosts, addresses) =
            Host::with_kafka(reserve_ports(Host::KAFKA_PORTS).start, &upstream.join(","));
        let (session, here) = (Duration::from_secs(15), "127.0.0.1");
        let baton = ProcessCluster::start_on("bench-kafka", 1, session, hosts, here);
        let path = format!("/v1/topics/{TOPIC}");
        for address in &baton.http {
            try_eventually("Baton knows the topic", PATIENCE, || ask(address, "GET", &path, ""))?;
            try_eventually("the leaders are balanced", PATIENCE, || check_leaders(address))?;
        }
        Ok(Self { kafka, baton, addresses })
    }
}

fn check_leaders(address: &str) -> Result<()> {
    let cluster = ask(address, "GET", "/v1/cluster", "")?;
    let shards = cluster["shards"].as_array().context("the cluster lists no shards")?;
    let mut led = [1, 2, 3].map(|node| shards.iter().filter(|s| s["leader"] == node).count());
    led.sort();
    let is_even = led.iter().sum::<usize>() == shards.len() && led[2] <= led[0] + 1;
    ensure!(is_even, "the nodes lead {led:?} shards");
    Ok(())
}

pub fn create_topic(bootstrap: &str, topic: &str, partitions: usize) -> Result<()> {
    let mut command = tool("TopicCommand", bootstrap)?;
    command.args(["--create", "--topic", topic, "--partitions", &partitions.to_string()]);
    output(&mut command).map(drop)
}

/// A command-line tool of Kafka.
pub fn tool(class: &str, bootstrap: &str) -> Result<Command> {
    let jars = kafka::jars(DEFAULT_VERSION)?.join("*");
    let class = format!("org.apache.kafka.tools.{class}");
    let mut command = kafka::java_with(JVM, &[&jars], &class);
    command.args(["--bootstrap-server", bootstrap]);
    Ok(command)
}

pub fn output(command: &mut Command) -> Result<String> {
    let output = try_output(command, 15 * PATIENCE)?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    if !output.status.success() {
        bail!("{command:?} has failed: {text}{}", String::from_utf8_lossy(&output.stderr));
    }
    Ok(text)
}
