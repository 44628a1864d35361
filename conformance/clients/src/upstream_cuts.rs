//! Each node in turn loses its link to Kafka, and then Kafka itself is away. Needs root and `ip`.

use crate::{
    admin::Admin,
    baton::Baton,
    kafka::{self, DEFAULT_VERSION, Kafka},
    languages::{BOTH, CLIENTS},
    member::{Member, TIMEOUT, read_all_records, wait_for_partitions},
    scenarios::{Case, PARTITIONS, Target},
};
use anyhow::{Context, Result, ensure};
use baton_process_tests::{
    Host,
    namespaces::{Network, address},
};
use baton_testkit::try_eventually;
use serde_json::Value;
use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};

/// The broker has an address of its own, so that the clients still reach a node without it.
const BROKER: usize = 253;
const PORT: u16 = 9092;
const KAFKA_PAUSE: Duration = Duration::from_secs(25);

type Group<'a> = (Case<'a>, Vec<Member>);

pub fn run() -> Result<()> {
    let client = &CLIENTS[0];
    // The namespaces reach no other network.
    client.install()?;
    kafka::jars(DEFAULT_VERSION)?;
    let network = Network::create(&format!("bk{}", std::process::id()))?;
    network.add_hub_address(BROKER)?;
    network.enter_hub()?;
    let upstream = format!("{}:{PORT}", address(BROKER));
    let settings = format!(
        "listeners=PLAINTEXT://0.0.0.0:{PORT},CONTROLLER://127.0.0.1:{}\n\
         advertised.listeners=PLAINTEXT://{upstream}",
        PORT + 1
    );
    let mut kafka = Kafka::start(DEFAULT_VERSION, PORT, &[settings])?;
    let baton = start_nodes(&network, &upstream);
    let admin = Admin::start(&upstream)?;
    let target =
        |addresses: &str| Target { addresses: addresses.into(), protocols: BOTH, upstream: None };
    let targets = [target(&baton.addresses), target(&upstream)];
    let mut groups = Vec::new();
    for (target, protocol) in targets.iter().flat_map(|t| BOTH.iter().map(move |p| (t, p))) {
        let case = Case::new(client, protocol, target, &admin)?;
        let mut members = vec![case.join_with("")?];
        wait_for_partitions(&mut members, PARTITIONS)?;
        groups.push((case, members));
    }
    process_records(&mut groups)?;
    for node in 1..=3 {
        let began = Instant::now();
        network.disconnect(node, BROKER)?;
        wait_until_named(&baton, &[node])?;
        let named = began.elapsed();
        process_records(&mut groups).with_context(|| format!("node {node} is cut off"))?;
        println!(
            "node {node}: named after {named:.0?}, clients work after {:.0?}",
            began.elapsed()
        );
        let cluster = baton.cluster();
        ensure!(cluster["problems"] == Value::Array(Vec::new()), "Kafka is blamed: {cluster}");
        ensure!(!baton.logs().contains("sent no heartbeat"), "a session has expired");
        network.reconnect(node, BROKER)?;
        wait_until_named(&baton, &[])?;
    }
    check_outage(&mut kafka, &baton)?;
    process_records(&mut groups)?;
    drop(groups);
    baton.delete_files();
    Ok(())
}

fn start_nodes(network: &Network, upstream: &str) -> Baton {
    let addresses = [1, 2, 3].map(|n| format!("{}:{PORT}", address(n)));
    let advertise: Vec<String> = (1..).zip(&addresses).map(|(n, a)| format!("{n}={a}")).collect();
    let host = |(n, own): (usize, &String)| Host {
        ip: address(n),
        prefix: network.exec(n),
        env: vec![("BATON_KAFKA".into(), own.clone())],
        ..Host::loopback()
    };
    let env = [("BATON_UPSTREAM", upstream), ("BATON_KAFKA_ADVERTISE", &advertise.join(","))];
    Baton::start_on((1..).zip(&addresses).map(host).collect(), PORT, addresses.join(","), &env)
}

/// Every group reads new records, and commits them.
fn process_records(groups: &mut [Group<'_>]) -> Result<()> {
    for (case, members) in groups {
        let records = case.produce(PARTITIONS)?;
        read_all_records(members, records)?;
        try_eventually("the member commits", TIMEOUT, || members[0].execute("commit"))?;
    }
    Ok(())
}

/// The nodes that are reported to lack Kafka.
fn named(cluster: &Value) -> Vec<usize> {
    let nodes = (1..).zip(cluster["nodes"].as_array().into_iter().flatten());
    nodes.filter(|(_, node)| node["sickness_code"] == "no_upstream").map(|(n, _)| n).collect()
}

/// Waits until exactly these nodes are named, and lead nothing.
fn wait_until_named(baton: &Baton, nodes: &[usize]) -> Result<()> {
    Ok(try_eventually(&format!("nodes {nodes:?} are named"), TIMEOUT, || {
        let cluster = baton.cluster();
        let mut shards = cluster["shards"].as_array().into_iter().flatten();
        let leads = shards.any(|shard| nodes.iter().any(|node| shard["leader"] == *node));
        if named(&cluster) == nodes && !leads { Ok(()) } else { Err(cluster) }
    })?)
}

/// An outage of Kafka is no node's fault, neither when it begins nor when it ends.
fn check_outage(kafka: &mut Kafka, baton: &Baton) -> Result<()> {
    let handovers = || baton.logs().matches("NoUpstream").count();
    let before = handovers();
    ensure!(before > 0, "the cuts have logged no handover");
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let watcher = scope.spawn(|| {
            while !is_over.load(Relaxed) {
                let cluster = baton.cluster();
                ensure!(named(&cluster).is_empty(), "a node is blamed for the outage: {cluster}");
                thread::sleep(Duration::from_millis(200));
            }
            Ok(())
        });
        // On this thread, because a process exits with the thread that started it.
        let restarted = kafka.interrupt(KAFKA_PAUSE);
        thread::sleep(KAFKA_PAUSE);
        is_over.store(true, Relaxed);
        restarted.and(watcher.join().expect("no panic"))
    })?;
    ensure!(handovers() == before, "Kafka's outage has moved leaderships");
    println!("Kafka was away for {KAFKA_PAUSE:?}: no node was named, and nothing moved");
    Ok(())
}
