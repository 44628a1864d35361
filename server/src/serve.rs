//! `baton serve`: one node.
//!
//! Opens the data directory, binds the ports, starts the node and serves HTTP until SIGTERM or
//! SIGINT. Then it transfers its leaderships and exits.

mod options;

pub use options::{LogFormat, Options, help};

use crate::{
    check,
    config::resolve,
    data_dir::DataDir,
    kafka, log, panics, profile, refusals, resources, restore,
    security::Security,
    settings,
    signals::{self, NodeSignals},
    upgrade,
};
use anyhow::{Context, Error, Result, bail};
use baton_coordinator::types::config::Limits;
use baton_kafka::GatewayConfig;
use baton_node::{Node, NodeConfig, history_budget, read_budget, state_budget};
use baton_raft::RaftConfig;
use baton_security::{ClusterSecret, RequestBudget};
use baton_storage::{RealDisk, SledLocation};
use std::{
    net::TcpListener,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::{Arc, OnceLock, mpsc::Receiver},
    time::{Duration, Instant},
};
use tokio::{sync::oneshot::Sender, task::JoinHandle};

/// Limit for the transfer of leaderships. With the other steps a stop takes less than 10 s.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
const STOP_TIMEOUT: Duration = Duration::from_secs(9);
/// Used without `--secret-file`, which only nodes on loopback may omit.
const LOOPBACK_SECRET: &str = "baton on loopback";

pub fn run(options: Options) -> Result<ExitCode> {
    let signals = signals::node_signals()?;
    log::start(options.log_format)?;

    let (id, http) = (options.node_id, &options.http);
    let (dir, warning) =
        settings::data_directory(&options.data, "node.json").map_err(Error::msg)?;
    let dir = &dir;
    let security = Security::open(&options.security)?;
    let addresses = addresses(&options, &security)?;
    for problem in warning.into_iter().chain(check::findings(&options, &security, &addresses)) {
        tracing::warn!("{problem}");
    }
    let Addresses { peer, advertise, secret, .. } = addresses;
    let gateway =
        kafka::gateway_config(&options.kafka, id, &security)?.map(|g| g.with_data(&options.data));
    let data = DataDir::open(dir, id, options.wal_segment_mib << 20, options.join)?;
    Node::allow_return(upgrade::ROLLBACK_WINDOW);
    let backup = pending_backup(dir, &options)?;
    let wanted = options.http_max_connections.map(|n| n as usize);
    let (connections_max, kafka_max) = resources::connection_limits(wanted, gateway.is_some());
    let gateway = gateway.map(|gateway| GatewayConfig { connections_max: kafka_max, ..gateway });
    let port = HttpPort::bind(&options, connections_max)?;
    // The node binds this port itself after its restart guard. This check reports a used port now.
    drop(TcpListener::bind(&peer).map_err(|e| bind_error("peer", &peer, e))?);

    let profile = profile_sources(&options, &security, dir);
    let raft = RaftConfig {
        node: id,
        listen: peer.clone(),
        secret,
        resolver: crate::resolver::stored_in(dir),
        refusal_store: refusals::open(dir, id)?,
        tls: security.tls.clone().filter(|tls| tls.covers_peers()),
        cached_log_bytes: profile.memory / 16,
        ..RaftConfig::default()
    };
    let config = NodeConfig {
        limits: limits(&options),
        state_budget: state_budget(profile.memory),
        history_budget: history_budget(profile.memory),
        keeps_history_until_ms: data.upgrade.keeps_history_until_ms,
        read_budget: read_budget(profile.memory),
        topics_from_upstream: gateway.is_some(),
        node: id,
        http_advertise: advertise,
        peers: options.peers.clone(),
        zone: options.zone.clone(),
        join: data.node.joined,
        restoring: backup.is_some(),
        new_cluster_wait_ms: options.new_cluster_wait_ms,
        shards: options.shards as u16,
        raft,
        directory: data.node.directory_id()?,
        cluster: data.node.cluster_id()?,
        segment_bytes: data.node.wal_segment_bytes,
        new_node_options: options.new_node_options,
        ..NodeConfig::default()
    };
    let directory = &data.node.directory;
    tracing::info!(node = id, data = %dir.display(), %directory, http, peer, "starting");
    let runtime = crate::resources::runtime()?;
    let process = Process { signals, delay: Duration::from_millis(options.stop_delay_ms), profile };
    let served = serve(config, &data, backup, port, security, gateway, process);
    let result = runtime.block_on(served);
    panics::note_stop();
    runtime.shutdown_timeout(Duration::from_millis(500));
    result
}

/// The backup that `baton restore` has left in the data directory.
fn pending_backup(dir: &Path, options: &Options) -> Result<Option<PathBuf>> {
    let backup = restore::pending(dir);
    if backup.is_some() && (options.join || options.peers.keys().next() != Some(&options.node_id)) {
        bail!(
            "{} contains a backup; start the node with the lowest id on it, without --join",
            dir.display()
        );
    }
    Ok(backup)
}

struct HttpPort {
    listener: TcpListener,
    connections_max: usize,
    probes: Option<TcpListener>,
}

impl HttpPort {
    fn bind(options: &Options, connections_max: usize) -> Result<HttpPort> {
        let bind = |option, at: &str| listen(at).map_err(|e| bind_error(option, at, e));
        let listener = bind("http", &options.http)?;
        let probes = options.probes.as_ref().map(|at| bind("probes", at)).transpose()?;
        Ok(HttpPort { listener, connections_max, probes })
    }
}

/// Serves the probes until the process exits. They report on the node that the result is given.
fn serve_probes(listener: Option<TcpListener>) -> Result<Arc<OnceLock<Node>>> {
    const CONNECTIONS_MAX: usize = 64;
    let node = Arc::<OnceLock<Node>>::default();
    if let Some(listener) = listener {
        let listener = tokio::net::TcpListener::from_std(listener)?;
        let (router, never) = (baton_api::probe_router(node.clone()), std::future::pending());
        tokio::spawn(baton_api::serve_limited(listener, router, never, CONNECTIONS_MAX, None));
    }
    Ok(node)
}

/// Listens with room for as many waiting connections as the system allows. The standard library asks
/// for 128, and a client that finds no room tries again only after a second.
fn listen(address: &str) -> std::io::Result<TcpListener> {
    let listener = TcpListener::bind(address)?;
    socket2::SockRef::from(&listener).listen(i32::MAX)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

fn profile_sources(options: &Options, security: &Security, data: &Path) -> profile::Sources {
    profile::Sources {
        cluster_name: options.cluster_name.clone(),
        started: Instant::now(),
        data: data.into(),
        authenticator: security.authenticator.clone(),
        memory: options.memory_mib.map_or_else(resources::memory, |mib| mib << 20),
    }
}

/// What a node reports about its process, and when and how it stops.
struct Process {
    profile: profile::Sources,
    signals: NodeSignals,
    /// How long the node goes on answering after the signal.
    delay: Duration,
}

/// What follows from several options together.
pub struct Addresses {
    pub peer: String,
    pub advertise: String,
    /// What `--insecure` leaves unprotected.
    pub open_listeners: Vec<String>,
    secret: ClusterSecret,
}

/// Finds the errors of options that fit each by itself, but not together. Returns the warnings.
pub fn check(options: &Options) -> Result<Vec<String>> {
    settings::data_directory(&options.data, "node.json").map_err(Error::msg)?;
    let security = Security::open(&options.security)?;
    kafka::gateway_config(&options.kafka, options.node_id, &security)?;
    let addresses = addresses(options, &security)?;
    let problems = check::problems(options, &security, &addresses);
    if !problems.is_empty() {
        bail!(problems.join("\n"));
    }
    Ok(check::warnings(options, &security, &addresses))
}

fn addresses(options: &Options, security: &Security) -> Result<Addresses> {
    let (id, http) = (options.node_id, &options.http);
    let peer = match (&options.peer, options.peers.get(&id)) {
        (Some(peer), _) => peer.clone(),
        (None, Some(own)) => own.clone(),
        (None, None) => bail!("--peers does not contain node {id}; add it, or set --peer"),
    };
    let open_listeners = open_listeners(options, security, &peer)?;
    if let Some(listener) = open_listeners.first().filter(|_| !options.insecure) {
        bail!("{listener}, use a loopback address, or add --insecure in a trusted network");
    }
    let advertise = match &options.advertise {
        Some(address) => address.clone(),
        None if resolve("http", http)?.iter().any(|a| a.ip().is_unspecified()) => {
            bail!("clients cannot connect to --http {http}; set --advertise to a reachable address")
        }
        None => http.clone(),
    };
    Ok(Addresses { secret: secret(options)?, peer, advertise, open_listeners })
}

/// Describes each unprotected address that other machines can reach, and how to protect it.
fn open_listeners(options: &Options, security: &Security, peer: &str) -> Result<Vec<String>> {
    // If Baton logs in to the upstream, its Kafka clients must log in too.
    let protects_kafka = options.kafka.clients.has_tls(security)
        && options.kafka.upstream_security.upstream_user.is_some();
    let listeners = [
        ("http", Some(&*options.http), security.protects_clients(), "--principals"),
        ("peer", Some(peer), security.protects_peers(), "--tls-ca"),
        ("kafka", options.kafka.kafka.as_deref(), protects_kafka, "--upstream-user"),
    ];
    let mut open = Vec::new();
    for (option, address, is_protected, authentication) in listeners {
        if let Some(address) = address.filter(|_| !is_protected)
            && !resolve(option, address)?.iter().all(|a| a.ip().is_loopback())
        {
            open.push(format!(
                "--{option} {address} accepts connections from other machines without protection: \
                 set --tls-cert, --tls-key and {authentication}"
            ));
        }
    }
    Ok(open)
}

fn secret(options: &Options) -> Result<ClusterSecret> {
    let Some(file) = &options.secret_file else {
        let on_loopback =
            |p| resolve("peers", p).is_ok_and(|a| a.iter().all(|a| a.ip().is_loopback()));
        if !options.peers.values().all(|p| on_loopback(p)) {
            bail!("--secret-file is missing; nodes on several machines need the same secret");
        }
        return Ok(LOOPBACK_SECRET.into());
    };
    ClusterSecret::open(file.clone()).context("--secret-file")
}

/// Limits of all groups. They must be equal on all nodes, because the current leader applies them.
pub fn limits(options: &Options) -> Limits {
    let mut limits = Limits::default();
    let members_max = options.group_max_size as usize;
    (limits.members_max, limits.classic.members_max) = (members_max, members_max);
    limits.classic.initial_rebalance_delay_ms = options.group_initial_rebalance_delay_ms;
    limits.classic.migration = options.group_migration_policy;
    limits.external_offsets = options.kafka.coordinates_groups();
    // The gateway asks the upstream which session timeouts it allows.
    (limits.classic.session_timeout_min_ms, limits.classic.session_timeout_max_ms) = (1, u64::MAX);
    limits
}

async fn serve(
    config: NodeConfig,
    data: &DataDir,
    backup: Option<PathBuf>,
    HttpPort { listener, connections_max, probes }: HttpPort,
    security: Security,
    gateway: Option<GatewayConfig>,
    Process { profile, signals, delay }: Process,
) -> Result<ExitCode> {
    let coordinates_groups = config.limits.external_offsets;
    let mut stopped = exit_on_signal(signals.stop, STOP_TIMEOUT + delay);
    let (wal, snapshots) = (open_disk(&data.wal)?, open_disk(&data.snapshots)?);
    let state = SledLocation(data.state.clone());
    // Health checks are answered during the start too, which can last until all peers answer.
    let probed = serve_probes(probes)?;
    let refusals = config.raft.refusals.clone();
    let (started, starting) = trigger();
    let early_http = tokio::spawn(baton_api::serve_limited(
        tokio::net::TcpListener::from_std(listener.try_clone()?)?,
        baton_api::starting_router(Arc::new(move || refusals.describe())),
        starting,
        connections_max,
        security.tls.clone(),
    ));
    let readings =
        security.watch_files(config.raft.secret.clone(), gateway.clone(), signals.reload);
    let began = Instant::now();
    let node = tokio::select! { biased;
        _ = &mut stopped => return Ok(ExitCode::SUCCESS),
        node = Node::start_with_state(config, wal, snapshots, &state) => {
            node.map_err(|e| anyhow::anyhow!("cannot start the node: {e}"))?
        }
    };
    tracing::info!(ms = began.elapsed().as_millis() as u64, "started");
    update_node_file(node.clone(), data);
    tokio::spawn(data.upgrade.clone().open_rollback_window(node.clone()));
    let budget = RequestBudget::for_memory(profile.memory);
    tokio::spawn(profile::report(node.clone(), profile));
    if let Some(gateway) = gateway {
        let gateway = GatewayConfig {
            budget: budget.clone(),
            admission: node.admission().clone(),
            ..gateway
        };
        kafka::start(gateway, coordinates_groups, node.clone());
    }
    drop(started);
    let _ = early_http.await;
    let ((leave, leaving), (quit, quitting)) = (trigger(), trigger());
    let http = tokio::spawn(baton_api::serve_until(
        tokio::net::TcpListener::from_std(listener)?,
        baton_api::node_router(node.clone(), security.authenticator, readings),
        leaving,
        quitting,
        connections_max,
        baton_api::SharedLimits { budget, admission: node.admission().clone() },
        security.tls,
    ));
    probed.get_or_init(|| node.clone());
    tokio::select! { biased;
        _ = &mut stopped => {}
        error = restore::run_until_failure(&node, backup, began) => return Err(error),
        reason = node.wait_for_failure() => bail!("the node has failed: {reason}"),
    }
    // From now on a response closes its connection, so that clients move to other nodes.
    let _ = leave.send(());
    stop(&node, delay, quit, http).await;
    Ok(ExitCode::SUCCESS)
}

fn open_disk(path: &Path) -> Result<RealDisk> {
    RealDisk::open(path).with_context(|| format!("cannot open {}", path.display()))
}

/// The future resolves when the sender sends or is dropped.
fn trigger() -> (Sender<()>, impl Future<Output = ()>) {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    (sender, async move { _ = receiver.await })
}

/// Hands the leaderships over and stops. A message to `quit` closes the port of the HTTP server.
async fn stop(node: &Node, delay: Duration, quit: Sender<()>, http: JoinHandle<()>) {
    // Clients move to other nodes meanwhile, because a draining node is not ready.
    let not_ready = tokio::time::sleep(delay);
    if tokio::time::timeout(DRAIN_TIMEOUT, node.drain()).await.is_err() {
        tracing::warn!("not all leaderships were transferred in time; followers elect new leaders");
    }
    not_ready.await;
    let _ = quit.send(());
    let _ = tokio::time::timeout(Duration::from_secs(1), http).await;
    // `shutdown` writes a last checkpoint, so that the next start replays little. A timeout loses
    // no data.
    let _ = tokio::time::timeout(Duration::from_secs(2), node.shutdown()).await;
    tracing::info!("stopped");
}

/// Resolves at the first stop signal. Ends the process if it still runs `timeout` later.
fn exit_on_signal(
    stop: Receiver<&'static str>,
    timeout: Duration,
) -> tokio::sync::oneshot::Receiver<()> {
    let (tx, stopped) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || {
        let Ok(signal) = stop.recv() else { return };
        tracing::info!(signal, "stopping");
        panics::note_stop();
        let _ = tx.send(());
        std::thread::sleep(timeout);
        // Every acknowledged change is in the log on disk, so this loses nothing.
        tracing::warn!("shutdown timed out, exiting now");
        log::flush();
        std::process::exit(0);
    });
    stopped
}

/// Writes the id of the cluster to `node.json` as soon as the node knows it, and the feature level
/// whenever the cluster raises it.
fn update_node_file(node: Node, data: &DataDir) {
    let (mut file, dir) = (data.node.clone(), data.dir.clone());
    tokio::spawn(async move {
        let cluster = node.cluster_id().await;
        let mut level = file.format;
        loop {
            if let Err(e) = file.update(&dir, cluster, level) {
                tracing::warn!(error = %e, "cannot update node.json; it is written again at the next start");
            }
            level = node.feature_level_above(level).await;
        }
    });
}

fn bind_error(option: &str, address: &str, e: std::io::Error) -> anyhow::Error {
    match e.kind() {
        std::io::ErrorKind::AddrInUse => anyhow::anyhow!(
            "--{option} {address} is in use; stop the other process or choose another port"
        ),
        _ => anyhow::anyhow!("cannot listen on --{option} {address}: {e}"),
    }
}
