//! `cargo xtask kafka` and `cargo xtask clients`.

use anyhow::{Context, Result, bail};
use baton_kafka_clients::{
    churn, clients, comparisons, disconnects, held,
    kafka::{self, Kafka},
    lag, languages, locks, lost_node, procedures, rebalances, streams, suites, timing,
    upstream_cuts, versions,
};
use baton_testkit::reserve_ports;
use clap::Parser;
use std::{env, time::Duration};

/// A run uses 8 ports for Kafka, and the rest for Baton.
const PORTS: u16 = 320;

const USAGE: &str = "\
usage: cargo xtask kafka [VERSION] [--port PORT] [SETTING=VALUE …]

Starts Apache Kafka VERSION (default 4.4.0) on 127.0.0.1:PORT (default 9092) until Ctrl-C, and
prints where its command-line tools are.

       cargo xtask clients [VERSION …] [--client NAME] [--step NAME] [--port PORT] [--direct]

Runs Kafka clients against Baton in front of each VERSION of Kafka (default 4.4.0), and writes
docs/kafka/clients.md. --client together runs the groups with several clients, --client secured
compares the rights of users, --client one-port uses TLS and one port, --step NAME runs only the
scenario with this step. With --direct, the clients connect to Kafka itself. Build Baton first.

       cargo run -p baton-kafka-clients -- streams [SECONDS]

Runs a word count with Kafka Streams while instances, nodes of Baton and Kafka are killed, for this
time (default 600). `cargo xtask soak streams` builds Baton before.

       cargo run -p baton-kafka-clients -- rebalances [--client NAME] [--protocol NAME]
           [--system NAME] [--rounds N] [--port PORT] [--other FOLDER] [--commit-ms MS]
           [--pause-s SECONDS]

Measures how long a steady group takes after a member joins or leaves, at Kafka and at Baton in
front of it. --other adds the build of `baton` in another folder. With --commit-ms the members
commit at this interval (librdkafka and Java). --pause-s is the time before each change (3).

       cargo run -p baton-kafka-clients -- churn [--help]

Looks for overlaps, stalls and skipped records while members join and leave under faults.

       cargo run -p baton-kafka-clients -- disconnects [VERSION]

Runs all clients behind a proxy that fails, and kills each node of Baton. No member may lose
partitions.

       cargo run -p baton-kafka-clients -- timing [VERSION …] [--client NAME] [--step NAME]
           [--port PORT]

Runs each scenario directly at Kafka and through Baton, and fails if a call is slower through Baton.

       cargo run -p baton-kafka-clients -- answers [--port PORT]

Compares Baton's answers to group requests with Kafka's, for every version, flag and edge value.

       cargo run -p baton-kafka-clients -- lag [VERSION] [--port PORT]

Compares the lag of groups with kafka-consumer-groups, and counts the requests for 1,000 groups.

       cargo run -p baton-kafka-clients -- locks [VERSION …] [--port PORT]

Checks that Baton's locks let no offset expire, and cause no stack trace in the broker's log.

       cargo run -p baton-kafka-clients -- suites [--client NAME] [--port PORT]

Runs the integration tests of franz-go and kafka-go, directly and through Baton.

       cargo run -p baton-kafka-clients -- lost-node [--client NAME] [--step SETUP] [--port PORT]

Measures how long each client cannot commit when a node is killed and stays away.

       cargo run -p baton-kafka-clients -- procedures

Follows docs/kafka/migrate.md, and runs kafka-consumer-groups beside HTTP workers.

       cargo run -p baton-kafka-clients -- held

Runs clients that have to log in again, or give up, while their heartbeats are held.

       cargo run -p baton-kafka-clients -- shutdowns [--client NAME] [--port PORT]

Stops consumers together, and compares how many last commits are lost with Kafka and with Baton.

       cargo run -p baton-kafka-clients -- many-groups [--port PORT]

Sends 1,000 groups in every request that takes a list of groups.

       cargo run -p baton-kafka-clients -- upstream-cuts

Cuts each node in turn off from Kafka, in network namespaces.

       cargo run -p baton-kafka-clients -- install [VERSION …]

Downloads and compiles all clients and each VERSION of Kafka, which otherwise happens on first use.

       cargo run -p baton-kafka-clients -- vet

Runs `go vet` on the Go host.";

fn main() -> Result<()> {
    let args: Vec<String> = env::args().skip(1).collect();
    match args.split_first() {
        Some((command, rest)) if command == "kafka" => run_kafka(rest),
        Some((command, rest)) if command == "clients" => clients::run(&client_options(rest)?),
        Some((command, _)) if command == "churn" => churn::run(&churn::Options::parse_from(&args)),
        Some((command, rest)) if command == "streams" => {
            let seconds = rest.first().map_or(Ok(600), |s| s.parse()).context(USAGE)?;
            streams::run(Duration::from_secs(seconds))
        }
        Some((command, rest)) if command == "rebalances" => {
            rebalances::run(&rebalance_options(rest)?)
        }
        Some((command, rest)) if command == "disconnects" => disconnects::run(
            rest.first().map_or(kafka::DEFAULT_VERSION, String::as_str),
            reserve_ports(1).start,
        ),
        Some((command, rest)) if command == "timing" => {
            let clients::Options { versions, client, step, port, .. } = client_options(rest)?;
            versions.iter().try_for_each(|version| timing::run(version, &client, &step, port))
        }
        Some((command, rest)) if command == "answers" => {
            versions::compare_groups(client_options(rest)?.port)
        }
        Some((command, rest)) if command == "lag" => {
            let options = client_options(rest)?;
            lag::run(&options.versions[0], options.port)
        }
        Some((command, rest)) if command == "locks" => {
            let options = client_options(rest)?;
            options.versions.iter().try_for_each(|version| locks::run(version, options.port))
        }
        Some((command, rest)) if command == "suites" => {
            let options = client_options(rest)?;
            suites::run(&options.client, options.port)
        }
        Some((command, rest)) if command == "lost-node" => lost_node::run(&client_options(rest)?),
        Some((command, rest)) if command == "shutdowns" => {
            let options = client_options(rest)?;
            comparisons::shutdowns(&options.client, options.port)
        }
        Some((command, rest)) if command == "many-groups" => {
            comparisons::many_groups(client_options(rest)?.port)
        }
        Some((command, [])) if command == "upstream-cuts" => upstream_cuts::run(),
        Some((command, [])) if command == "procedures" => procedures::run(),
        Some((command, [])) if command == "held" => held::run(reserve_ports(3).start),
        Some((command, rest)) if command == "install" => {
            languages::install_all(&client_options(rest)?.versions)
        }
        Some((command, [])) if command == "vet" => languages::vet_go(),
        _ => bail!("{USAGE}"),
    }
}

fn run_kafka(args: &[String]) -> Result<()> {
    let (mut version, mut port, mut settings) = (kafka::DEFAULT_VERSION, 9092, Vec::new());
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        if arg == "--port" {
            port = args.next().and_then(|p| p.parse().ok()).context(USAGE)?;
        } else if arg.contains('=') {
            settings.push(arg.clone());
        } else if arg.starts_with(|c: char| c.is_ascii_digit()) {
            version = arg;
        } else {
            bail!("{USAGE}");
        }
    }
    let mut kafka = Kafka::start(version, port, &settings)?;
    println!("Kafka {version} listens on {}", kafka.address);
    println!("Its tools: export PATH=\"$PATH:{}\"", kafka::tools()?.display());
    kafka.wait()
}

fn client_options(args: &[String]) -> Result<clients::Options> {
    let mut options = clients::Options { port: reserve_ports(PORTS).start, ..Default::default() };
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        match arg.as_str() {
            "--direct" => options.direct = true,
            "--client" => options.client = args.next().context(USAGE)?.clone(),
            "--port" => options.port = args.next().context(USAGE)?.parse()?,
            "--step" => options.step = args.next().context(USAGE)?.clone(),
            version if !version.starts_with('-') => options.versions.push(version.into()),
            _ => bail!("{USAGE}"),
        }
    }
    if options.versions.is_empty() {
        options.versions.push(kafka::DEFAULT_VERSION.into());
    }
    Ok(options)
}

fn rebalance_options(args: &[String]) -> Result<rebalances::Options> {
    let mut options = rebalances::Options {
        kafka: kafka::DEFAULT_VERSION.into(),
        client: String::new(),
        protocol: String::new(),
        system: String::new(),
        rounds: 5,
        port: reserve_ports(PORTS).start,
        other: None,
        commit_ms: None,
        pause: Duration::from_secs(3),
    };
    for option in args.chunks(2) {
        let [name, value] = option else { bail!("{USAGE}") };
        match name.as_str() {
            "--client" => options.client = value.clone(),
            "--protocol" => options.protocol = value.clone(),
            "--system" => options.system = value.clone(),
            "--rounds" => options.rounds = value.parse()?,
            "--port" => options.port = value.parse()?,
            "--other" => options.other = Some(value.into()),
            "--pause-s" => options.pause = Duration::from_secs(value.parse()?),
            "--commit-ms" => options.commit_ms = Some(value.parse()?),
            _ => bail!("{USAGE}"),
        }
    }
    Ok(options)
}
