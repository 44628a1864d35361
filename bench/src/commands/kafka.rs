//! The same clients with Apache Kafka alone and with Baton in front of it.
//!
//! Three brokers and three nodes run with their default settings. The load generator shares the
//! machine with them, so the measurements alternate between both.

use crate::{
    cluster::cpu_ms,
    kafka_members::{KafkaMembers, Pace, Recovery, Settled},
    kafka_servers::{Servers, TOPIC, create_topic, output, tool},
    warm_up::WarmUp,
};
use anyhow::{Context, Result};
use baton_kafka_clients::kafka::Kafka;
use std::time::Duration;
use tokio::runtime::Runtime;

/// Clients see node 1 of Baton as broker 1,000,001.
const FIRST_NODE_ID: i32 = 1_000_000;
const NODES: u16 = 3;
const PARTITIONS: usize = 1_000;
const FAILOVER_MEMBERS: usize = 300;
const ROUNDS: usize = 3;
const ROUND: Duration = Duration::from_secs(3);
const WARM_UP_ROUND: Duration = Duration::from_secs(6);
const RECORDS: usize = 1_000_000;
const RECORD_SIZE: usize = 1_000;

type Measure = fn(&Runtime, &mut Servers) -> Result<()>;
/// `heartbeats` comes first, because it warms up Kafka.
const ALL: [(&str, Measure); 4] =
    [("heartbeats", heartbeats), ("crowd", crowd), ("reading", reading), ("failover", failover)];

#[derive(clap::Args)]
pub struct Options {
    /// What to measure; everything by default
    #[arg(value_name = "MEASUREMENT", value_parser = ALL.map(|(name, _)| name))]
    wanted: Vec<String>,
}

pub fn run(Options { wanted }: Options) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let mut servers = Servers::start(NODES, PARTITIONS)?;
    println!("| | Kafka | Baton | ratio |\n|---|---|---|---|");
    for (name, measure) in ALL {
        if wanted.is_empty() || wanted.iter().any(|w| w == name) {
            measure(&runtime, &mut servers)?;
        }
    }
    servers.baton.delete_files();
    Ok(())
}

/// Prints a line of the table. The ratio says how many times better Baton is.
fn print_row(what: &str, unit: &str, digits: usize, kafka: f64, baton: f64) {
    let ratio = if unit == "s" { kafka / baton } else { baton / kafka };
    println!("| {what} | {kafka:.digits$} {unit} | {baton:.digits$} {unit} | {ratio:.2} |");
}

fn percentile(mut all: Vec<f64>, percent: usize) -> f64 {
    all.sort_by(f64::total_cmp);
    all[(all.len() * percent / 100).min(all.len() - 1)]
}

/// What clients and measurements need to know of a cluster.
struct Side {
    name: &'static str,
    bootstrap: Vec<String>,
    pids: Vec<u32>,
}

impl Side {
    /// CPU time of all servers so far.
    fn cpu_ms(&self) -> f64 {
        self.pids.iter().map(|pid| cpu_ms(*pid)).sum()
    }

    /// The members of a new group. Its name is not used on the other side, because the upstream
    /// coordinates groups that have members there.
    fn group(&self, name: &str) -> KafkaMembers {
        self.group_with(name, Pace::Held)
    }

    fn group_with(&self, name: &str, pace: Pace) -> KafkaMembers {
        KafkaMembers::new(&self.bootstrap, &format!("{name}-{}", self.name), TOPIC, pace)
    }
}

/// Kafka and Baton.
fn sides(servers: &Servers) -> [Side; 2] {
    let kafka = Side {
        name: "kafka",
        bootstrap: servers.kafka.iter().map(|k| k.address.to_string()).collect(),
        pids: servers.kafka.iter().map(Kafka::pid).collect(),
    };
    let baton = Side {
        name: "baton",
        bootstrap: servers.addresses.clone(),
        pids: (1..=usize::from(NODES)).map(|n| servers.baton.pid(n)).collect(),
    };
    [kafka, baton]
}

/// Many members join an empty group at once.
fn crowd(rt: &Runtime, servers: &mut Servers) -> Result<()> {
    let [kafka, baton] = sides(servers).map(|side| {
        let mut members = side.group("crowd");
        rt.block_on(members.join(PARTITIONS, PARTITIONS))
    });
    let (kafka, baton) = (kafka?, baton?);
    let print = |what: &str, time: fn(&Settled) -> Duration| {
        let what = format!("{PARTITIONS} members join at once: {what}");
        print_row(&what, "s", 2, time(&kafka).as_secs_f64(), time(&baton).as_secs_f64());
    };
    print("until all have their partitions", |s| s.since_start);
    print("the same, after the last was accepted", |s| s.since_last_join);
    Ok(())
}

/// Heartbeats that change nothing, for each second of CPU time of all servers. They are
/// not held, so that they come as fast as they can.
fn heartbeats(rt: &Runtime, servers: &mut Servers) -> Result<()> {
    let sides = sides(servers);
    let mut groups = Vec::new();
    for side in &sides {
        let mut members = side.group_with("heartbeats", Pace::NotHeld);
        rt.block_on(members.join(100, PARTITIONS))?;
        groups.push(members);
    }
    let measure = |n: usize, time| {
        let before = sides[n].cpu_ms();
        rt.block_on(groups[n].saturate(time)) as f64 * 1_000.0 / (sides[n].cpu_ms() - before)
    };
    let mut warm_up = WarmUp::default();
    while !warm_up.is_done() {
        warm_up.note_rate(measure(0, WARM_UP_ROUND));
    }
    let mut rates = [Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        rates.iter_mut().enumerate().for_each(|(n, rates)| rates.push(measure(n, ROUND)));
    }
    let [kafka, baton] = rates.map(|r| percentile(r, 50));
    print_row("heartbeats for each CPU second", "", 0, kafka, baton);
    Ok(())
}

/// Kafka's own consumer reads records.
fn reading(_: &Runtime, servers: &mut Servers) -> Result<()> {
    let sides = sides(servers);
    let kafka = sides[0].bootstrap.join(",");
    create_topic(&kafka, "records", 6)?;
    output(tool("ProducerPerformance", &kafka)?.args([
        "--topic",
        "records",
        "--throughput=-1",
        &format!("--num-records={RECORDS}"),
        &format!("--record-size={RECORD_SIZE}"),
    ]))?;
    let (mut rates, mut costs) = ([Vec::new(), Vec::new()], [Vec::new(), Vec::new()]);
    for round in 0..ROUNDS {
        for ((side, rates), costs) in sides.iter().zip(&mut rates).zip(&mut costs) {
            let before = side.cpu_ms();
            let text = output(tool("ConsumerPerformance", &side.bootstrap.join(","))?.args([
                "--topic=records",
                &format!("--group=reading-{round}-{}", side.name),
                &format!("--num-records={RECORDS}"),
            ]))?;
            // The last line has the results. The second to last column is MB/s without the time of
            // the rebalance.
            let last = text.lines().last().unwrap_or_default();
            let rate = last.split(',').rev().nth(1).and_then(|r| r.trim().parse::<f64>().ok());
            rates.push(rate.with_context(|| format!("unexpected output: {text}"))?);
            // Seconds for each GB are the same as ms for each MB.
            costs.push((side.cpu_ms() - before) * 1e6 / (RECORDS * RECORD_SIZE) as f64);
        }
    }
    let [kafka, baton] = rates.map(|r| percentile(r, 50));
    print_row("a consumer reads records of 1 KB", "MB/s", 0, kafka, baton);
    let [kafka, baton] = costs.map(|c| percentile(c, 50));
    print_row("CPU time of these servers for each GB", "s", 2, kafka, baton);
    Ok(())
}

/// The coordinator of a group is killed. Each member continues with its next heartbeat.
fn failover(rt: &Runtime, servers: &mut Servers) -> Result<()> {
    let sides = sides(servers);
    // Baton comes first, because its upstream must be complete.
    let baton = rt.block_on(async {
        let mut members = sides[1].group("failover");
        members.join(FAILOVER_MEMBERS, PARTITIONS).await?;
        let node = members.coordinator().await? % FIRST_NODE_ID;
        let kill = || {
            servers.baton.kill_node(node as usize);
        };
        members.recover(kill).await
    })?;
    let kafka = rt.block_on(async {
        // The controller is in the process of the first broker, which must survive.
        let (mut n, mut members, mut broker) = (0, None, 1);
        while broker == 1 {
            let group = sides[0].group(&format!("failover-{n}"));
            broker = group.coordinator().await?;
            (n, members) = (n + 1, Some(group));
        }
        let mut members = members.context("a group was chosen")?;
        members.join(FAILOVER_MEMBERS, PARTITIONS).await?;
        members.recover(|| drop(servers.kafka.remove(broker as usize - 1))).await
    })?;
    let print = |what: &str, time: fn(&Recovery) -> Duration| {
        let [kafka, baton] = [&kafka, &baton]
            .map(|all| percentile(all.iter().map(|r| time(r).as_secs_f64()).collect(), 100));
        let what = format!("coordinator of {FAILOVER_MEMBERS} members killed: {what}");
        print_row(&what, "s", 2, kafka, baton);
    };
    print("until all are served again", |r| r.since_kill);
    print("longest time between two heartbeats", |r| r.pause);
    Ok(())
}
