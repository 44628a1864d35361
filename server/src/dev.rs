//! `baton dev`: a cluster of real node processes on loopback.
//!
//! This process restarts nodes that end, so that a user can kill one and watch the failover. Nodes
//! never outlive it: it stops them when it receives a signal, and the kernel kills them if it dies.

mod kafka;
pub mod node;
pub mod ports;
mod secure;

use crate::{data_dir, demo, kafka::UpstreamSecurity, print_line, settings, signals};
use anyhow::{Context, Result, bail};
use node::{Node, RESTART_DELAY, nodes, stop_all};
use ports::Ports;
use secure::SecureFiles;
use serde::{Deserialize, Serialize};
use std::{
    fs,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::mpsc::{Receiver, RecvTimeoutError},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

#[derive(clap::Args, Debug)]
pub struct Options {
    /// Data directory; reused on the next start
    #[arg(long, value_name = "DIR", default_value = "./baton-data")]
    data: PathBuf,
    /// HTTP port of node 1; node 2 uses the next port, and so on; 0 picks all ports
    #[arg(
        long,
        value_name = "PORT",
        default_value = "7600",
        value_parser = clap::value_parser!(u16).range(0..=65_526)
    )]
    http_port: u16,
    /// Accept clients on all network interfaces, for example in a container. Without --secure,
    /// anyone who reaches the ports has full access
    #[arg(long)]
    listen_all: bool,
    /// Number of nodes, 1 to 9; fixed at the first start
    #[arg(
        long,
        value_name = "N",
        default_value = "3",
        value_parser = clap::value_parser!(u64).range(1..=9)
    )]
    nodes: u64,
    /// Also serve Kafka clients, in front of this Kafka cluster
    #[arg(long, value_name = "HOST:PORT,...")]
    upstream: Option<String>,
    #[command(flatten)]
    upstream_security: UpstreamSecurity,
    /// Kafka port of node 1; each node uses 101 ports; 0 picks them [default: 19092, or 0 with
    /// --http-port 0]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(0..=64_626))]
    kafka_port: Option<u16>,
    /// Use TLS and API tokens; creates a test CA, certificates and principals
    #[arg(long)]
    secure: bool,
    /// Name shown in the dashboard and by `baton status`
    #[arg(long, value_name = "NAME", value_parser = crate::profile::short_name)]
    cluster_name: Option<String>,
    /// Also run some workers and show their partitions
    #[arg(long)]
    demo: bool,
}

const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// The content of `dev.json`: settings that stay the same between two starts.
#[derive(Serialize, Deserialize)]
struct DevFile {
    format: u32,
    nodes: u64,
    peer_ports: Vec<u16>,
}

pub fn run(options: Options) -> Result<ExitCode> {
    let stop = signals::stop_signals()?;
    let (data, warning) =
        settings::data_directory(&options.data, "dev.json").map_err(anyhow::Error::msg)?;
    warning.iter().for_each(|text| print_line(text));
    let _lock = data_dir::lock(&data, "`baton dev`")?;
    let ports = choose_ports(&options, &data)?;
    let mut nodes = nodes(&data, &ports)?;
    if let Some(upstream) = &options.upstream {
        kafka::serve_clients(&mut nodes, &ports, upstream, &options.upstream_security);
    }
    let secure = options.secure.then(|| SecureFiles::open(&data)).transpose()?;
    for node in &mut nodes {
        node.command.extend(secure.iter().flat_map(SecureFiles::node_options));
        node.command.extend(options.cluster_name.iter().map(|n| format!("--cluster-name={n}")));
        node.command.extend(options.listen_all.then(|| "--insecure".into()));
        node.start()?;
    }
    if options.listen_all && !options.secure {
        baton_cli::print_error(
            "warning: with --listen-all, anyone who reaches this machine has full access to the \
             cluster; add --secure to require TLS and API tokens",
        );
    }
    let scheme = if options.secure { "https" } else { "http" };
    print_line(&format!("starting {} nodes; data and logs are in {}", nodes.len(), data.display()));
    for (node, address) in nodes.iter().zip(&ports.http) {
        print_line(&format!(
            "  node {}  {scheme}://{address}  pid {}  log {}",
            node.id,
            node.pid(),
            node.log.display()
        ));
    }
    if let Some(upstream) = options.upstream {
        kafka::announce(ports.kafka.clone(), upstream, nodes[0].log.clone());
    }
    let result = supervise(&mut nodes, &ports, secure.as_ref(), &stop, options.demo);
    let clean = stop_all(&mut nodes);
    result?;
    Ok(if clean { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Restarts nodes until a stop signal arrives. Fails if most nodes do not start or the cluster does
/// not become ready.
fn supervise(
    nodes: &mut [Node],
    ports: &Ports,
    secure: Option<&SecureFiles>,
    stop: &Receiver<&'static str>,
    with_demo: bool,
) -> Result<()> {
    let security = secure.map(SecureFiles::client).unwrap_or_default();
    let waits = ports.http.iter().map(|address| wait_ready(address, &security));
    let mut starting: Vec<_> = waits.enumerate().collect();
    loop {
        match stop.recv_timeout(Duration::from_millis(100)) {
            Ok(signal) => {
                print_line(&format!("{signal}: stopping the nodes"));
                return Ok(());
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => bail!("the signal thread has exited"),
        }
        restart_nodes(nodes)?;
        starting.retain(|(index, _)| !nodes[*index].has_failed());
        if let Some(&(first, _)) = starting.first()
            && starting.iter().all(|(_, wait)| wait.is_finished())
        {
            for (_, wait) in starting.drain(..) {
                wait.join().expect("the thread does not panic")?;
            }
            print_welcome(&ports.http[first], ports, secure);
            if with_demo {
                let (servers, security) = (ports.http.clone(), security.clone());
                thread::spawn(move || {
                    if let Err(e) = demo::run(servers, security) {
                        print_line(&format!("the demo has failed: {e:#}"));
                    }
                });
            }
        }
    }
}

/// Restarts the nodes that have ended. Fails once too few can start to form a quorum.
fn restart_nodes(nodes: &mut [Node]) -> Result<()> {
    for index in 0..nodes.len() {
        let Some(reason) = nodes[index].watch()? else { continue };
        let remaining = nodes.iter().filter(|node| !node.has_failed()).count();
        if remaining <= nodes.len() / 2 {
            bail!(reason);
        }
        print_line(&format!(
            "{reason}\nnode {} stays down; continuing with {remaining} of {} nodes",
            nodes[index].id,
            nodes.len()
        ));
    }
    Ok(())
}

fn print_welcome(address: &str, ports: &Ports, secure: Option<&SecureFiles>) {
    let commands = secure.map_or_else(|| unprotected_commands(ports), |s| s.commands(address));
    let scheme = if secure.is_some() { "https" } else { "http" };
    print_line(&format!(
        "\nDashboard: {scheme}://{address}/\n\nTry this in another terminal:\n{commands}
To test a failover, run `kill -9 PID` with the pid of a node; it restarts after {} s.
Ctrl-C stops the cluster.\n",
        RESTART_DELAY.as_secs()
    ));
    print_line(&ports.ready_line());
}

fn unprotected_commands(ports: &Ports) -> String {
    // After `cargo run`, the binary is not on the PATH.
    let mut program = PathBuf::from(std::env::args_os().next().unwrap_or_else(|| "baton".into()));
    if program.components().count() > 1 {
        program = std::path::absolute(&program).unwrap_or(program);
    }
    let baton = baton_cli::text::shell_word(&program.to_string_lossy());
    let (work, worker) = if cfg!(target_os = "linux") {
        (
            "keys add billing acme bolt cato",
            r#"run --keys billing -- sh -c 'while echo "working on $BATON_KEY"; do sleep 1; done'"#,
        )
    } else {
        ("topic declare orders --partitions 4", "worker")
    };
    format!(
        "  export BATON_SERVERS={}\n  {baton} {work}\n  {baton} {worker}\n\
         Repeat this in a third terminal, and the two workers share the work.",
        ports.http.join(",")
    )
}

/// Chooses the ports, and stores new peer ports in `dev.json`.
fn choose_ports(options: &Options, data: &Path) -> Result<Ports> {
    let path = data.join("dev.json");
    let stored = read_dev_file(data, options.nodes)?.map(|file| file.peer_ports);
    let ports = Ports::choose(options, stored.as_deref(), &path)?;
    if stored.as_ref() != Some(&ports.peers) {
        let file = DevFile { format: 1, nodes: options.nodes, peer_ports: ports.peers.clone() };
        data_dir::write_new(&path, serde_json::to_string_pretty(&file)?.as_bytes(), 0o644)?;
    }
    Ok(ports)
}

/// Returns `None` at the first start.
fn read_dev_file(data: &Path, nodes: u64) -> Result<Option<DevFile>> {
    let path = data.join("dev.json");
    match fs::read(&path) {
        Ok(bytes) => {
            let f: DevFile = serde_json::from_slice(&bytes)
                .with_context(|| format!("{} is damaged", path.display()))?;
            if f.format != 1 || f.peer_ports.len() as u64 != f.nodes {
                bail!("{} was written by another version of baton", path.display());
            }
            if f.nodes != nodes {
                bail!(
                    "{} contains a cluster of {} nodes; start it with --nodes {}, or set another \
                     directory with --data",
                    data.display(),
                    f.nodes,
                    f.nodes
                );
            }
            Ok(Some(f))
        }
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(e) => Err(e).with_context(|| format!("cannot read {}", path.display())),
    }
}

/// Returns a thread that ends when the node reports that it is ready.
fn wait_ready(address: &str, security: &baton_cli::Security) -> JoinHandle<Result<()>> {
    let address = address.to_string();
    let security = security.clone();
    thread::spawn(move || {
        let api = demo::api(std::slice::from_ref(&address), security)?.quiet();
        let end = Instant::now() + READY_TIMEOUT;
        while let Err(e) = api.readiness(&address, Duration::from_secs(2)) {
            if Instant::now() > end {
                bail!("{address} is not ready after {} s: {e}", READY_TIMEOUT.as_secs());
            }
        }
        Ok(())
    })
}
