//! Looks for overlaps, stalls and skipped records in many groups under faults. `churn/main.py` runs
//! the groups, and this module installs the clients and runs the servers.

use crate::{
    baton::Baton,
    kafka::{self, DEFAULT_VERSION, Kafka, target_dir},
    languages::{self, CLIENTS, Client, KAFKA_STREAMS},
    proxy,
};
use anyhow::{Context, Result, bail, ensure};
use baton_process_tests::{
    Host,
    launcher::{Process, find_baton},
};
use baton_testkit::reserve_ports;
use clap::{Parser, builder::PossibleValuesParser};
use serde_json::json;
use std::{
    collections::BTreeMap,
    fs,
    io::{BufRead, BufReader, Write},
    net::SocketAddr,
    num::NonZeroU32,
    process::{self, Command, Stdio},
    time::UNIX_EPOCH,
};

const JVM: &[&str] = &["-Xmx768m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"];
const PROTOCOLS: [&str; 5] = ["consumer", "classic", "cooperative", "mixed", "streams"];

/// Looks for overlaps, stalls and skipped records in Kafka groups. The variable BATON selects
/// another binary.
#[derive(Parser)]
pub struct Options {
    /// Run only these clients
    #[arg(long, value_delimiter = ',')]
    #[arg(value_parser = PossibleValuesParser::new(clients().map(|client| client.name)))]
    client: Vec<String>,
    /// Run only these protocols
    #[arg(long, value_delimiter = ',', value_parser = PROTOCOLS)]
    protocol: Vec<String>,
    /// Run only these faults, which conformance/clients/README.md lists
    #[arg(long, value_delimiter = ',')]
    fault: Vec<String>,
    /// The number of groups through Baton, over all faults [default: 530 in a full run]
    #[arg(long)]
    groups: Option<NonZeroU32>,
    /// The seed of the groups' random choices [default: the current time]
    #[arg(long)]
    seed: Option<u64>,
    /// Leave out the control groups, which Kafka coordinates
    #[arg(long)]
    no_control: bool,
    /// Keep the traces and logs even if the run passes
    #[arg(long)]
    keep: bool,
}

fn clients() -> impl Iterator<Item = &'static Client> {
    CLIENTS.iter().chain([&KAFKA_STREAMS])
}

fn protocols(client: &Client) -> impl Iterator<Item = &'static str> {
    let further: &[&str] = match client.name {
        "librdkafka" | "java" | "franz-go" => &["cooperative", "mixed"],
        "kafka-streams" => &["classic"],
        _ => &[],
    };
    client.protocols.iter().chain(further).copied()
}

pub fn run(options: &Options) -> Result<()> {
    let is_chosen = |names: &[String], name| names.is_empty() || names.iter().any(|n| n == name);
    let (mut commands, mut variants) = (BTreeMap::new(), Vec::new());
    for client in clients().filter(|client| is_chosen(&options.client, client.name)) {
        for protocol in protocols(client).filter(|name| is_chosen(&options.protocol, name)) {
            commands.insert(client.name, client.host_words()?);
            variants.push((client.name, protocol));
        }
    }
    ensure!(!variants.is_empty(), "none of these clients has one of these protocols");
    let seed = options.seed.unwrap_or(UNIX_EPOCH.elapsed()?.as_secs());
    let folder = target_dir().join(format!("kafka/churn-{seed}-{}", process::id()));
    println!("{}, seed {seed}, traces in {}", find_baton()?.display(), folder.display());
    fs::create_dir_all(&folder)?;

    let (kafka_port, port) = (reserve_ports(1).start, reserve_ports(Host::KAFKA_PORTS).start);
    let upstream = SocketAddr::new(proxy::HOST.parse()?, kafka_port);
    let advertised = format!("advertised.listeners=PLAINTEXT://{upstream}");
    let kafka = Kafka::start_cluster(DEFAULT_VERSION, kafka_port, 1, JVM, &[advertised])?;
    let setup = json!({
        "commands": commands,
        "variants": variants,
        "faults": options.fault,
        "groups": options.groups,
        "seed": seed,
        "control": !options.no_control,
        "kafka_port": kafka_port,
        "node_ports": Baton::kafka_ports(port),
        "jar": kafka::jars(DEFAULT_VERSION)?.join(format!("kafka-clients-{DEFAULT_VERSION}.jar")),
        "folder": folder,
    });
    let mut launcher = Launcher { upstream, port, baton: None };
    let result = launcher.serve(languages::churn()?.arg(setup.to_string()));
    fs::write(folder.join("kafka.log"), kafka[0].log()?)?;
    if let Some(baton) = launcher.baton {
        baton.copy_logs(&folder)?;
        baton.delete_files();
    }
    if result.is_ok() && !options.keep {
        fs::remove_dir_all(&folder)?;
    }
    result.with_context(|| format!("seed {seed}: see the traces and logs in {}", folder.display()))
}

/// Starts and kills nodes for the script. They reach Kafka through its relay, so it starts first.
struct Launcher {
    upstream: SocketAddr,
    port: u16,
    baton: Option<Baton>,
}

impl Launcher {
    /// Runs the script, which has its own deadline.
    fn serve(&mut self, script: &mut Command) -> Result<()> {
        let mut script = Process::spawn(script.stdin(Stdio::piped()).stdout(Stdio::piped()))?;
        let mut input = script.child.stdin.take().context("the process has an input")?;
        let output = script.child.stdout.take().context("the process has an output")?;
        for line in BufReader::new(output).lines() {
            let line = line?;
            match line.strip_prefix("launcher: ") {
                Some(request) => writeln!(input, "{}", self.execute(request)?)?,
                None => println!("{line}"),
            }
        }
        ensure!(script.wait().success(), "the churn run has failed");
        Ok(())
    }

    /// Returns a node's HTTP address.
    fn execute(&mut self, request: &str) -> Result<&str> {
        let start = || Baton::start_advertising_proxy(self.upstream, self.port);
        let baton = self.baton.get_or_insert_with(start);
        match request.split_once(' ') {
            Some(("start", "cluster")) => {}
            Some(("start", node)) => baton.start_node(node.parse()?),
            Some(("kill", node)) => baton.kill_node(node.parse()?),
            _ => bail!("unknown request: {request}"),
        }
        Ok(&baton.http()[0])
    }
}
