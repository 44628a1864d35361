//! Three Baton nodes in front of a large Kafka cluster.
//!
//! The upstream is simulated. It answers only what Baton asks to follow brokers and topics.

use crate::cluster::{ask, cpu_ms, rss_kib};
use anyhow::{Context, Result, bail};
use baton_kafka::{
    codec::{
        Message, RequestHeader, api, encode,
        messages::{
            ApiVersionsRequest, ApiVersionsResponse, ApiVersionsResponseApiVersion as ApiVersion,
            MetadataRequest, MetadataResponse, MetadataResponseBroker, MetadataResponsePartition,
            MetadataResponseTopic,
        },
        write_response_header,
    },
    frames::{FRAME_MAX, FrameReader, with_length},
};
use baton_process_tests::{Host, ProcessCluster};
use baton_testkit::{reserve_ports, try_eventually};
use std::{
    net::{SocketAddr, TcpStream},
    sync::Arc,
    thread::{self, JoinHandle, sleep},
    time::{Duration, Instant},
};
use tokio::{io::AsyncWriteExt, net::TcpListener, runtime::Runtime};

/// Brokers of the simulated upstream.
const BROKERS: i32 = 200;
const PARTITIONS: i32 = 3;
const METADATA_VERSION: i16 = 12;
const TIMEOUT: Duration = Duration::from_secs(900);
const IDLE: Duration = Duration::from_secs(60);

fn name(topic: i32) -> String {
    format!("topic-{topic:05}")
}

/// The answer with all topics.
fn metadata(topics: i32, port: u16) -> MetadataResponse {
    let broker = |n: i32| MetadataResponseBroker {
        node_id: n,
        host: format!("127.0.1.{n}"),
        port: i32::from(port),
        rack: None,
    };
    let partition = |topic: i32, partition_index: i32| {
        let replicas = (0..3).map(|n| (topic + partition_index + n) % BROKERS + 1);
        let replica_nodes: Vec<i32> = replicas.collect();
        MetadataResponsePartition {
            partition_index,
            leader_id: replica_nodes[0],
            isr_nodes: replica_nodes.clone(),
            replica_nodes,
            ..Default::default()
        }
    };
    let topic = |n: i32| MetadataResponseTopic {
        name: Some(name(n)),
        topic_id: n as u128 + 1,
        partitions: (0..PARTITIONS).map(|p| partition(n, p)).collect(),
        ..Default::default()
    };
    MetadataResponse {
        brokers: (1..=BROKERS).map(broker).collect(),
        cluster_id: Some("simulated".into()),
        controller_id: 1,
        topics: (0..topics).map(topic).collect(),
        ..Default::default()
    }
}

fn api_versions() -> ApiVersionsResponse {
    let version = |api_key| {
        let max_version = match api_key {
            api::METADATA => METADATA_VERSION,
            api::API_VERSIONS => 3,
            _ => 7,
        };
        ApiVersion { api_key, min_version: 0, max_version }
    };
    let api_keys = (api::PRODUCE..=api::OFFSET_DELETE).map(version).collect();
    ApiVersionsResponse { api_keys, ..Default::default() }
}

/// Answers the requests of a connection. Closes it at a request that Baton does not need here.
async fn serve(stream: tokio::net::TcpStream, metadata: Arc<Vec<u8>>) -> Result<()> {
    let (reader, mut writer) = stream.into_split();
    let mut reader = FrameReader::new(reader);
    loop {
        let frame = reader.frame(FRAME_MAX).await?;
        let key = i16::from_be_bytes([frame[0], frame[1]]);
        let (first_flexible, body) = match key {
            api::API_VERSIONS => (ApiVersionsRequest::FIRST_FLEXIBLE, None),
            api::METADATA => (MetadataRequest::FIRST_FLEXIBLE, Some(&metadata)),
            _ => bail!("API {key} is not simulated"),
        };
        let (header, _) = RequestHeader::read(&frame, first_flexible)?;
        let RequestHeader { version, correlation_id, .. } = header;
        let response = with_length(|out| {
            write_response_header(key, version, first_flexible, correlation_id, out);
            match body {
                Some(metadata) => out.extend_from_slice(metadata),
                None => api_versions().encode(version, out),
            }
        });
        writer.write_all(&response).await?;
    }
}

/// Each simulated broker has `port` on its own loopback address.
fn simulate(runtime: &Runtime, topics: i32, port: u16) -> Result<()> {
    let metadata = Arc::new(encode(&metadata(topics, port), METADATA_VERSION));
    println!("The answer with all topics has {} KB.", metadata.len() / 1_000);
    for broker in 1..=BROKERS {
        let address = format!("127.0.1.{broker}:{port}");
        let listener = runtime.block_on(TcpListener::bind(address))?;
        let metadata = metadata.clone();
        runtime.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream, metadata.clone()));
            }
        });
    }
    Ok(())
}

/// Waits for the listener of a node and for that of a broker. Returns the time since `began`.
fn watch_listener(address: String, slot: i32, began: Instant) -> JoinHandle<Result<Duration>> {
    thread::spawn(move || {
        let node: SocketAddr = address.parse()?;
        let broker = SocketAddr::new(node.ip(), node.port() + 1 + slot as u16);
        while TcpStream::connect(node).is_err() || TcpStream::connect(broker).is_err() {
            if began.elapsed() > TIMEOUT {
                bail!("{node} is not open after {TIMEOUT:?}");
            }
            sleep(Duration::from_millis(20));
        }
        Ok(began.elapsed())
    })
}

/// Three nodes in front of the upstream. Each has its own address, and so a port for every broker.
fn hosts(upstream: &str) -> (Vec<Host>, Vec<String>) {
    let port = reserve_ports(Host::KAFKA_PORTS).start;
    let (mut hosts, old) = Host::with_kafka(port, upstream);
    let new: Vec<String> = (2..5).map(|n| format!("127.0.0.{n}:{port}")).collect();
    for (_, value) in hosts.iter_mut().flat_map(|host| &mut host.env) {
        for (old, new) in old.iter().zip(&new) {
            *value = value.replace(old, new);
        }
    }
    (hosts, new)
}

#[derive(clap::Args)]
pub struct Options {
    /// Number of topics
    #[arg(default_value_t = 50_000)]
    topics: i32,
}

pub fn run(Options { topics }: Options) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let port = reserve_ports(1).start;
    simulate(&runtime, topics, port)?;
    // Broker 100 has the slot 0, so broker 200 has the slot 100.
    let (upstream, slot) = (format!("127.0.1.1:{port}"), BROKERS - 100);
    let (hosts, addresses) = hosts(&upstream);
    let began = Instant::now();
    let listeners: Vec<_> =
        addresses.iter().map(|a| watch_listener(a.clone(), slot, began)).collect();
    let (session, here) = (Duration::from_secs(15), "127.0.0.1");
    let baton = ProcessCluster::start_on("bench-topics", 1, session, hosts, here);
    let mut open = Duration::ZERO;
    for listener in listeners {
        open = open.max(listener.join().ok().context("a thread has panicked")??);
    }
    let last = format!("/v1/topics/{}", name(topics - 1));
    for address in &baton.http {
        try_eventually("the topics are known", TIMEOUT, || ask(address, "GET", &last, ""))?;
    }
    let known = began.elapsed();
    let cpu = || (1..=3).map(|n| cpu_ms(baton.pid(n))).fold(0.0, f64::max) / 1e3;
    let start_cpu = cpu();
    sleep(IDLE);
    let idle = (cpu() - start_cpu) / IDLE.as_secs_f64() * 100.0;
    let memory = (1..=3).map(|n| rss_kib(baton.pid(n))).max().unwrap_or(0) / 1_024;
    println!("| {topics} topics | |\n|---|---|");
    println!("| all listeners are open after | {:.1} s |", open.as_secs_f64());
    println!("| groups can use all topics after | {:.1} s |", known.as_secs_f64());
    println!("| CPU time of a node until then, at most | {start_cpu:.1} s |");
    println!("| CPU time of a node afterwards, at most | {idle:.1} % of a core |");
    println!("| memory of a node, at most | {memory} MiB |");
    baton.delete_files();
    Ok(())
}
