//! The options of `baton serve`.

use crate::{
    config::{self, Peers},
    kafka, profile, security,
    settings::{self, Unit},
};
use baton_coordinator::types::config::{GroupConfig, MigrationPolicy};
use std::path::PathBuf;

#[derive(clap::Args, Clone, Debug)]
pub struct Options {
    /// TOML file with these options
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// This node's id, starting at 1; never reuse an id with an empty directory
    #[arg(long, value_name = "N", value_parser = settings::number(Unit::None, 1..=u64::MAX))]
    pub node_id: u64,
    /// Data directory, on a local disk
    #[arg(long, value_name = "DIR")]
    pub data: PathBuf,
    /// Listen address for workers and operators
    #[arg(
        long,
        value_name = "HOST:PORT",
        default_value = "127.0.0.1:7600",
        value_parser = config::address
    )]
    pub http: String,
    /// Maximum number of HTTP connections; a worker needs one or two [default: 20000]
    #[arg(long, value_name = "N", value_parser = settings::number(Unit::None, 10..=1_000_000))]
    pub http_max_connections: Option<u64>,
    /// Listen address for /healthz and /readyz only, without TLS; it never waits behind clients
    #[arg(long, value_name = "HOST:PORT", value_parser = config::address)]
    pub probes: Option<String>,
    /// HTTP address that clients use, if it differs from --http
    #[arg(long, value_name = "HOST:PORT", value_parser = config::address)]
    pub advertise: Option<String>,
    /// Listen address for other nodes [default: own entry in --peers]
    #[arg(long, value_name = "HOST:PORT", value_parser = config::address)]
    pub peer: Option<String>,
    /// Join an existing cluster; `baton node add` and `replace` print the whole command
    #[arg(long)]
    pub join: bool,
    /// All initial nodes including this one; the same on every node
    #[arg(long, value_name = "ID=HOST:PORT,...", value_parser = config::peers)]
    pub peers: Peers,
    /// Cluster secret, the same on every node; reloaded when it changes; optional on loopback
    #[arg(long, value_name = "FILE")]
    pub secret_file: Option<PathBuf>,
    /// Name shown in the dashboard and by `baton status`; the same on every node
    #[arg(long, value_name = "NAME", value_parser = profile::short_name)]
    pub cluster_name: Option<String>,
    /// This node's availability zone or rack; a shard's replicas go to different zones
    #[arg(long, value_name = "NAME", value_parser = profile::short_name)]
    pub zone: Option<String>,
    /// Number of shards of a new cluster; cannot be changed later
    #[arg(
        long,
        value_name = "N",
        default_value = "8",
        value_parser = settings::number(Unit::None, 1..=256)
    )]
    pub shards: u64,
    /// How long a new cluster waits for the leases of a cluster that it may replace; the same on
    /// every node
    #[arg(
        long,
        value_name = "MS",
        default_value_t = GroupConfig::default().session_timeout_ms,
        value_parser = settings::number(Unit::Milliseconds, 0..=1_800_000)
    )]
    pub new_cluster_wait_ms: u64,
    /// Size of a write-ahead log segment in MiB, for a new data directory
    #[arg(
        long,
        value_name = "N",
        default_value = "64",
        value_parser = settings::number(Unit::Mebibytes, 1..=1_024)
    )]
    pub wal_segment_mib: u64,
    /// Memory available to this node in MiB; state may use one eighth [default: the container's or
    /// machine's memory]
    #[arg(long, value_name = "N", value_parser = settings::number(Unit::Mebibytes, 256..=1 << 30))]
    pub memory_mib: Option<u64>,
    /// Maximum number of members per group
    #[arg(
        long,
        value_name = "N",
        default_value = "100000",
        value_parser = settings::number(Unit::None, 1..=100_000)
    )]
    pub group_max_size: u64,
    /// How long an empty classic group waits for more members
    #[arg(
        long,
        value_name = "MS",
        default_value = "3000",
        value_parser = settings::number(Unit::Milliseconds, 0..=300_000)
    )]
    pub group_initial_rebalance_delay_ms: u64,
    /// Protocol conversion: bidirectional, upgrade, downgrade or disabled
    #[arg(long, value_name = "POLICY", default_value = "bidirectional", value_parser = policy)]
    pub group_migration_policy: MigrationPolicy,
    /// How long a stopping node answers "not ready" at /readyz before it closes its port
    #[arg(
        long,
        value_name = "MS",
        default_value = "0",
        value_parser = settings::number(Unit::Milliseconds, 0..=600_000)
    )]
    pub stop_delay_ms: u64,
    #[command(flatten)]
    pub kafka: kafka::Options,
    #[command(flatten)]
    pub security: security::Options,
    /// Allow other machines to connect without TLS and authentication
    #[arg(long)]
    pub insecure: bool,
    /// Log format on standard error; json writes one object per line
    #[arg(long, value_enum, ignore_case = true, default_value = "text")]
    pub log_format: LogFormat,
    /// See [`config::new_node_options`].
    #[arg(skip)]
    pub new_node_options: Vec<String>,
}

#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq)]
pub enum LogFormat {
    Text,
    Json,
}

/// The text below the options.
pub fn help() -> String {
    format!(
        "Without --tls-cert and --principals, a node accepts HTTP connections only from this \
         machine.\nWithout --tls-ca, the same applies to connections from other nodes.\n\n{}",
        config::ENVIRONMENT_HELP
    )
}

fn policy(text: &str) -> Result<MigrationPolicy, String> {
    settings::unquoted(text).to_lowercase().parse()
}
