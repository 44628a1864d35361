//! The node processes of a cluster on this machine.

use super::ports::Ports;
use crate::{
    child::{describe_exit, end_with_parent, send_signal, tail},
    config, data_dir, print_line, serve,
};
use anyhow::{Context, Result};
use std::{
    fs::OpenOptions,
    os::unix::process::{CommandExt, ExitStatusExt},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

/// A node that ends sooner than this after its start counts as a failed start.
const STARTED_AFTER: Duration = Duration::from_secs(5);
/// Number of failed starts in a row after which `dev` gives a node up.
const FAILED_STARTS_MAX: u32 = 3;
pub const RESTART_DELAY: Duration = Duration::from_secs(1);
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// A node and its process.
pub struct Node {
    pub id: u64,
    pub command: Vec<String>,
    pub log: PathBuf,
    pub child: Option<Child>,
    started: Instant,
    restart_at: Option<Instant>,
    failed_starts: u32,
}

/// Returns the path of the cluster secret, and creates the secret at the first start.
fn secret_file(data: &Path) -> Result<PathBuf> {
    let path = data.join("secret");
    if !path.exists() {
        let secret = hex::encode(data_dir::random_bytes::<32>()?);
        data_dir::write_new(&path, secret.as_bytes(), 0o600)?;
    }
    Ok(path)
}

/// The nodes with their command lines, not started yet.
pub fn nodes(data: &Path, ports: &Ports) -> Result<Vec<Node>> {
    let secret = secret_file(data)?;
    let program = std::env::current_exe().context("cannot find the path of this program")?;
    let peers: Vec<String> =
        ports.peers.iter().zip(1..).map(|(port, id)| format!("{id}=127.0.0.1:{port}")).collect();
    let node = |id: u64, address: &String, peer_port: &u16| {
        let options = [
            ("--node-id", id.to_string()),
            ("--data", data.join(format!("node-{id}")).display().to_string()),
            ("--http", ports.listen_address(address)),
            ("--advertise", address.clone()),
            ("--peer", format!("127.0.0.1:{peer_port}")),
            ("--peers", peers.join(",")),
            ("--secret-file", secret.display().to_string()),
            ("--wal-segment-mib", "16".into()),
            ("--new-cluster-wait-ms", "0".into()),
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
    Ok(ports.http.iter().zip(&ports.peers).zip(1..).map(|((a, p), id)| node(id, a, p)).collect())
}

impl Node {
    /// The process id; 0 if no process runs.
    pub fn pid(&self) -> u32 {
        self.child.as_ref().map_or(0, Child::id)
    }

    /// Starts the process. Call it on the main thread only, because `end_with_parent` binds the
    /// process to the thread that starts it.
    pub fn start(&mut self) -> Result<()> {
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
        // third less CPU time.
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

    /// Whether the node has failed to start so often that it is no longer restarted.
    pub fn has_failed(&self) -> bool {
        self.failed_starts >= FAILED_STARTS_MAX
    }

    /// Restarts the process if it has ended. Returns the reason when it gives the node up.
    pub fn watch(&mut self) -> Result<Option<String>> {
        if let Some(child) = &mut self.child
            && let Some(status) = child.try_wait()?
        {
            let pid = child.id();
            self.child = None;
            // A node that the user kills did not fail, even right after its start.
            let failed = status.signal().is_none() && self.started.elapsed() < STARTED_AFTER;
            self.failed_starts = if failed { self.failed_starts + 1 } else { 0 };
            if self.has_failed() {
                return Ok(Some(format!(
                    "node {} failed to start ({}); last lines of {}:\n{}",
                    self.id,
                    describe_exit(status),
                    self.log.display(),
                    tail(&self.log)
                )));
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
        Ok(None)
    }
}

/// Sends SIGTERM to all nodes, and SIGKILL to those that still run after `STOP_TIMEOUT`. Returns
/// true if no node was killed.
pub fn stop_all(nodes: &mut [Node]) -> bool {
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
