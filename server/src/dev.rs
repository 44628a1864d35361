//! `baton dev`: a cluster of real node processes on loopback.
//!
//! This process restarts nodes that end, so that a user can kill one and watch the failover. Nodes
//! never outlive it: it stops them when it receives a signal, and the kernel kills them if it dies.

mod kafka;
mod ports;
mod secure;

use crate::{
    config, data_dir, demo, kafka::UpstreamSecurity, print_line, serve, settings, signals,
};
use anyhow::{Context, Result, bail};
use ports::Ports;
use secure::SecureFiles;
use serde::{Deserialize, Serialize};
use std::{
    fs::{self, OpenOptions},
    os::unix::process::{CommandExt, ExitStatusExt},
    path::{Path, PathBuf},
    process::{Child, Command, ExitCode, ExitStatus, Stdio},
    sync::mpsc::{Receiver, RecvTimeoutError, channel},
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
    #[arg(long, value_name = "NAME", value_parser = crate::profile::cluster_name)]
    cluster_name: Option<String>,
    /// Also run some workers and show their partitions
    #[arg(long)]
    demo: bool,
}

/// A node that ends sooner than this after its start counts as a failed start.
const STARTED_AFTER: Duration = Duration::from_secs(5);
/// Number of failed starts in a row after which `dev` gives up.
const FAILED_STARTS_MAX: u32 = 3;
const RESTART_DELAY: Duration = Duration::from_secs(1);
const READY_TIMEOUT: Duration = Duration::from_secs(60);
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The content of `dev.json`: settings that stay the same between two starts.
#[derive(Serialize, Deserialize)]
struct DevFile {
    format: u32,
    nodes: u64,
    peer_ports: Vec<u16>,
}

/// A node and its process.
struct Node {
    id: u64,
    command: Vec<String>,
    log: PathBuf,
    child: Option<Child>,
    started: Instant,
    restart_at: Option<Instant>,
    failed_starts: u32,
}

pub fn run(options: Options) -> Result<ExitCode> {
    let stop = signals::stop_signals()?;
    let (data, warning) =
        settings::data_directory(&options.data, "dev.json").map_err(anyhow::Error::msg)?;
    warning.iter().for_each(|text| print_line(text));
    let _lock = data_dir::lock(&data, "`baton dev`")?;
    let ports = choose_ports(&options, &data)?;
    let mut nodes = nodes(&data, &ports.http, &ports.peers, &secret_file(&data)?)?;
    if let Some(upstream) = &options.upstream {
        kafka::serve_clients(&mut nodes, &ports.kafka, upstream, &options.upstream_security);
    }
    let secure = options.secure.then(|| SecureFiles::open(&data)).transpose()?;
    for node in &mut nodes {
        node.command.extend(secure.iter().flat_map(SecureFiles::node_options));
        node.command.extend(options.cluster_name.iter().map(|n| format!("--cluster-name={n}")));
        node.start()?;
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

/// Restarts nodes until a stop signal arrives. Fails if a node does not start or the cluster does
/// not become ready.
fn supervise(
    nodes: &mut [Node],
    ports: &Ports,
    secure: Option<&SecureFiles>,
    stop: &Receiver<&'static str>,
    with_demo: bool,
) -> Result<()> {
    let (tx, ready) = channel();
    let security = secure.map(SecureFiles::client).unwrap_or_default();
    let (addresses, client) = (ports.http.clone(), security.clone());
    std::thread::spawn(move || {
        let _ = tx.send(wait_ready(&addresses, client));
    });
    let mut is_ready = false;
    loop {
        match stop.recv_timeout(Duration::from_millis(100)) {
            Ok(signal) => {
                print_line(&format!("{signal}: stopping the nodes"));
                return Ok(());
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => bail!("the signal thread has exited"),
        }
        if !is_ready && let Ok(result) = ready.try_recv() {
            result?;
            is_ready = true;
            print_welcome(ports, secure);
            if with_demo {
                let (servers, security) = (ports.http.clone(), security.clone());
                std::thread::spawn(move || {
                    if let Err(e) = demo::run(servers, security) {
                        print_line(&format!("the demo has failed: {e:#}"));
                    }
                });
            }
        }
        for node in &mut *nodes {
            node.watch()?;
        }
    }
}

fn print_welcome(ports: &Ports, secure: Option<&SecureFiles>) {
    let a = &ports.http[0];
    let commands = secure.map_or_else(|| unprotected_commands(ports), |s| s.commands(a));
    let scheme = if secure.is_some() { "https" } else { "http" };
    print_line(&format!(
        "\nDashboard: {scheme}://{a}/\n\nTry this in another terminal:\n{commands}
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

/// Returns the path of the cluster secret, and creates the secret at the first start.
fn secret_file(data: &Path) -> Result<PathBuf> {
    let path = data.join("secret");
    if !path.exists() {
        let secret: String =
            data_dir::random_bytes::<32>()?.iter().map(|b| format!("{b:02x}")).collect();
        data_dir::write_new(&path, secret.as_bytes(), 0o600)?;
    }
    Ok(path)
}

/// The nodes with their command lines, not started yet.
fn nodes(data: &Path, http: &[String], peer_ports: &[u16], secret: &Path) -> Result<Vec<Node>> {
    let program = std::env::current_exe().context("cannot find the path of this program")?;
    let peers: Vec<String> =
        peer_ports.iter().zip(1..).map(|(port, id)| format!("{id}=127.0.0.1:{port}")).collect();
    let node = |id: u64, address: &String, peer_port: &u16| {
        let options = [
            ("--node-id", id.to_string()),
            ("--data", data.join(format!("node-{id}")).display().to_string()),
            ("--http", address.clone()),
            ("--peer", format!("127.0.0.1:{peer_port}")),
            ("--peers", peers.join(",")),
            ("--secret-file", secret.display().to_string()),
            ("--wal-segment-mib", "16".into()),
            ("--group-initial-rebalance-delay-ms", "0".into()),
        ];
        let mut command = vec![program.display().to_string(), "serve".into()];
        command.extend(options.into_iter().flat_map(|(name, value)| [name.into(), value]));
        Node {
            id,
            command,
            log: data.join(format!("node-{id}.log")),
            child: None,
            started: Instant::now(),
            restart_at: None,
            failed_starts: 0,
        }
    };
    Ok(http.iter().zip(peer_ports).zip(1..).map(|((a, p), id)| node(id, a, p)).collect())
}

/// Waits until every node reports that it is ready.
fn wait_ready(http: &[String], security: baton_cli::Security) -> Result<()> {
    let api = demo::api(http, security)?;
    let end = Instant::now() + READY_TIMEOUT;
    for address in http {
        while let Err(e) = api.readiness(address, Duration::from_secs(2)) {
            if Instant::now() > end {
                bail!("{address} is not ready after {} s: {e}", READY_TIMEOUT.as_secs());
            }
        }
    }
    Ok(())
}

impl Node {
    /// The process id; 0 if no process runs.
    fn pid(&self) -> u32 {
        self.child.as_ref().map_or(0, Child::id)
    }

    /// Starts the process. Call it on the main thread only, because `end_with_parent` binds the
    /// process to the thread that starts it.
    fn start(&mut self) -> Result<()> {
        let log = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&self.log)
            .with_context(|| format!("cannot write {}", self.log.display()))?;
        let mut command = Command::new(&self.command[0]);
        // With its own process group a node does not receive Ctrl-C; `dev` stops it.
        command
            .args(&self.command[1..])
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .process_group(0);
        // Several nodes share this machine. With one worker thread each, an idle cluster uses a
        // third less processor time.
        if std::env::var_os("TOKIO_WORKER_THREADS").is_none() {
            command.env("TOKIO_WORKER_THREADS", "1");
        }
        // Environment variables of `baton serve` are for a single node, not for all of these.
        for name in config::variables::<serve::Options>() {
            command.env_remove(name);
        }
        end_with_parent(&mut command);
        self.child =
            Some(command.spawn().with_context(|| format!("cannot start node {}", self.id))?);
        (self.started, self.restart_at) = (Instant::now(), None);
        Ok(())
    }

    /// Restarts the process if it has ended. Fails after `FAILED_STARTS_MAX` failed starts in a
    /// row.
    fn watch(&mut self) -> Result<()> {
        if let Some(child) = &mut self.child
            && let Some(status) = child.try_wait()?
        {
            let pid = child.id();
            self.child = None;
            // A node that the user kills did not fail, even right after its start.
            let failed = status.signal().is_none() && self.started.elapsed() < STARTED_AFTER;
            self.failed_starts = if failed { self.failed_starts + 1 } else { 0 };
            if self.failed_starts >= FAILED_STARTS_MAX {
                bail!(
                    "node {} failed to start ({}); last lines of {}:\n{}",
                    self.id,
                    describe_exit(status),
                    self.log.display(),
                    tail(&self.log)
                );
            }
            print_line(&format!(
                "node {} (pid {pid}) {}; restarting in {} s",
                self.id,
                describe_exit(status),
                RESTART_DELAY.as_secs()
            ));
            self.restart_at = Some(Instant::now() + RESTART_DELAY);
        }
        if self.restart_at.is_some_and(|at| Instant::now() >= at) {
            self.start()?;
            print_line(&format!("node {} restarted with pid {}", self.id, self.pid()));
        }
        Ok(())
    }
}

/// Makes the kernel kill the child when the thread that starts it ends. Only Linux does this;
/// elsewhere a child survives if this process is killed.
pub fn end_with_parent(command: &mut Command) {
    let parent = std::process::id();
    // SAFETY: between fork and exec the closure makes async-signal-safe calls only.
    unsafe {
        command.pre_exec(move || {
            #[cfg(target_os = "linux")]
            if libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL) != 0 {
                return Err(std::io::Error::last_os_error());
            }
            // The parent may have ended before `prctl` took effect.
            if libc::getppid() as u32 != parent {
                return Err(std::io::Error::from_raw_os_error(libc::ESRCH));
            }
            Ok(())
        });
    }
}

/// Sends `signal` to a child that has not been waited for.
pub fn send_signal(child: &Child, signal: i32) {
    // SAFETY: the call accesses no memory. The kernel does not reuse the process id before the
    // child has been waited for.
    unsafe { libc::kill(child.id() as i32, signal) };
}

/// Sends SIGTERM to all nodes, and SIGKILL to those that still run after `STOP_TIMEOUT`. Returns
/// true if no node was killed.
fn stop_all(nodes: &mut [Node]) -> bool {
    for child in nodes.iter().filter_map(|n| n.child.as_ref()) {
        send_signal(child, libc::SIGTERM);
    }
    let end = Instant::now() + STOP_TIMEOUT;
    let mut clean = true;
    for node in nodes {
        let Some(child) = &mut node.child else { continue };
        loop {
            match child.try_wait() {
                Ok(Some(_)) | Err(_) => break,
                Ok(None) if Instant::now() < end => std::thread::sleep(Duration::from_millis(20)),
                Ok(None) => {
                    print_line(&format!("node {} did not stop in time and was killed", node.id));
                    clean = false;
                    send_signal(child, libc::SIGKILL);
                    let _ = child.wait();
                    break;
                }
            }
        }
    }
    clean
}

/// For example `exited with code 1`.
pub fn describe_exit(status: ExitStatus) -> String {
    match (status.signal(), status.code()) {
        (Some(s), _) => format!("was killed by signal {s}"),
        (None, Some(c)) => format!("exited with code {c}"),
        _ => "ended".into(),
    }
}

/// The last lines of a log file, indented.
fn tail(path: &Path) -> String {
    let text = fs::read(path).map(|b| String::from_utf8_lossy(&b).into_owned()).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(8)..]
        .iter()
        .map(|l| format!("  {l}"))
        .collect::<Vec<_>>()
        .join("\n")
}
