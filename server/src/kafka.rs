//! The options of the Kafka gateway.

mod accounts;
mod clients;

use clients::ClientOptions;

use crate::{
    config::{self, Peers, resolve},
    security::Security,
};
use anyhow::{Context, Result, anyhow, bail};
use baton_kafka::{
    Gateway, GatewayConfig,
    groups::{GroupService, NodeGroups, UpstreamGroups},
    upstream::{NodeAddress, SLOTS, UpstreamConfig},
};
use baton_node::Node;
use baton_security::{ClientTls, ClientTlsFiles, Credentials, Expiration, read_text};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
};

#[derive(clap::Args, Clone, Debug)]
#[group(skip)]
pub struct Options {
    /// Listen address for Kafka clients; without --kafka-domain, the next 100 ports are for the brokers
    #[arg(long, value_name = "HOST:PORT", value_parser = config::address)]
    pub kafka: Option<String>,
    /// Kafka addresses of all nodes, as advertised to clients when each broker has its own port;
    /// the same on every node
    #[arg(long, value_name = "ID=HOST:PORT,...", value_parser = config::peers)]
    pub kafka_advertise: Option<Peers>,
    /// Bootstrap brokers of the upstream Kafka cluster, which stores the topics
    #[arg(
        long,
        value_name = "HOST:PORT,...",
        value_delimiter = ',',
        value_parser = config::address
    )]
    pub upstream: Vec<String>,
    /// Let the upstream keep coordinating Kafka clients' groups
    #[arg(long)]
    pub upstream_groups: bool,
    #[command(flatten)]
    pub clients: ClientOptions,
    #[command(flatten)]
    pub upstream_security: UpstreamSecurity,
}

#[derive(clap::Args, Clone, Debug)]
#[group(skip)]
pub struct UpstreamSecurity {
    /// Baton's SASL account on the upstream: a file with the line MECHANISM:name:password
    #[arg(long, value_name = "FILE")]
    pub upstream_user: Option<PathBuf>,
    /// Use TLS for all connections to the upstream; implied by --upstream-ca, --upstream-cert and
    /// --upstream-key
    #[arg(long)]
    pub upstream_tls: bool,
    /// CA certificate (PEM) to verify the upstream with [default: the system's CAs]
    #[arg(long, value_name = "FILE")]
    pub upstream_ca: Option<PathBuf>,
    /// Client certificate for the upstream (PEM), if it requires one
    #[arg(long, value_name = "FILE")]
    pub upstream_cert: Option<PathBuf>,
    /// Private key of the client certificate (PEM)
    #[arg(long, value_name = "FILE")]
    pub upstream_key: Option<PathBuf>,
}

impl Options {
    /// Whether Baton coordinates groups whose offsets are at the upstream.
    pub fn coordinates_groups(&self) -> bool {
        !self.upstream.is_empty() && !self.upstream_groups
    }
}

impl UpstreamSecurity {
    /// The same options for another process.
    pub fn arguments(&self) -> Vec<String> {
        let files = [
            ("--upstream-user", &self.upstream_user),
            ("--upstream-ca", &self.upstream_ca),
            ("--upstream-cert", &self.upstream_cert),
            ("--upstream-key", &self.upstream_key),
        ];
        let files = files.into_iter().filter_map(|(option, file)| Some((option, file.as_ref()?)));
        files
            .flat_map(|(option, file)| [option.into(), file.display().to_string()])
            .chain(self.upstream_tls.then(|| "--upstream-tls".into()))
            .collect()
    }

    fn config(&self, bootstrap: Vec<String>) -> Result<UpstreamConfig> {
        let identity = match (&self.upstream_cert, &self.upstream_key) {
            (Some(certificate), Some(key)) => Some((certificate.clone(), key.clone())),
            (None, None) => None,
            _ => bail!("--upstream-cert and --upstream-key must be set together"),
        };
        let has_tls = self.upstream_tls || self.upstream_ca.is_some() || identity.is_some();
        let files = ClientTlsFiles { ca: self.upstream_ca.clone(), identity };
        Ok(UpstreamConfig {
            resolver: crate::resolver::shared(),
            bootstrap,
            tls: has_tls.then(|| ClientTls::open(files).map(Arc::new)).transpose()?,
            credentials: self.upstream_user.as_deref().map(credentials).transpose()?,
            addresses: Arc::default(),
        })
    }
}

/// The configuration of the gateway. `None` without `--upstream`.
pub fn gateway_config(
    options: &Options,
    node: u64,
    security: &Security,
) -> Result<Option<GatewayConfig>> {
    let has_upstream = !options.upstream.is_empty();
    let listen = match &options.kafka {
        Some(_) if !has_upstream => {
            bail!("--kafka needs --upstream, the Kafka cluster that stores the topics")
        }
        None if has_upstream => {
            bail!("--upstream needs --kafka, the listen address for Kafka clients")
        }
        None if options.upstream_groups => {
            bail!("--upstream-groups needs --upstream, the Kafka cluster that has the groups")
        }
        None => return Ok(None),
        Some(listen) => listen,
    };
    let nodes = match &options.kafka_advertise {
        // The brokers have names instead of ports.
        None if !options.clients.kafka_domain.is_empty() => BTreeMap::new(),
        None => addresses_with_ports(node, &BTreeMap::from([(node, listen.clone())]))?,
        Some(nodes) => addresses_with_ports(node, nodes)?,
    };
    let listen = resolve("kafka", listen)?[0];
    if listen.port() > u16::MAX - SLOTS && !nodes.is_empty() {
        bail!("--kafka {listen}: the {SLOTS} ports after it must also be valid");
    }
    let upstream = options.upstream_security.config(options.upstream.clone())?;
    Ok(Some(GatewayConfig {
        connections_max: baton_kafka::CONNECTIONS_MAX,
        budget: Default::default(),
        admission: Default::default(),
        node,
        listen,
        nodes,
        entry: options.clients.entry(security, upstream.credentials.is_some())?,
        upstream,
        brokers_file: None,
        tls: options.clients.tls(security)?,
        authenticator: security.authenticator.clone(),
    }))
}

/// The addresses of all nodes that clients use.
fn addresses_with_ports(node: u64, nodes: &Peers) -> Result<BTreeMap<u64, NodeAddress>> {
    if !nodes.contains_key(&node) {
        bail!("--kafka-advertise does not contain node {node}");
    }
    let nodes = nodes.iter().map(|(id, a)| Ok((*id, node_address(a)?)));
    let nodes = nodes.collect::<Result<BTreeMap<_, _>>>()?;
    if nodes[&node].host == "0.0.0.0" || nodes[&node].host == "[::]" {
        bail!("clients cannot connect to {}; set --kafka-advertise", nodes[&node].host);
    }
    Ok(nodes)
}

/// Reads changed files again. Returns those whose change is refused.
pub fn reload(gateway: &GatewayConfig) -> Vec<PathBuf> {
    let clients = gateway.tls.iter().flat_map(|tls| tls.reload());
    let upstream = gateway.upstream.tls.iter().flat_map(|tls| tls.reload());
    let accounts = gateway.entry.accounts.iter().flat_map(|accounts| accounts.reload());
    clients.chain(upstream).chain(accounts).collect()
}

/// The passwords that look like a mistake.
pub fn doubts(options: &Options) -> Vec<String> {
    let own = options.upstream_security.upstream_user.iter().filter_map(|file| {
        Some(format!("--upstream-user {}: {}", file.display(), credentials(file).ok()?.doubt()?))
    });
    let files = options.clients.kafka_accounts.iter();
    let clients = files.filter_map(|file| accounts::ClientAccounts::open(file, false).ok());
    own.chain(clients.flat_map(|accounts| accounts.doubts())).collect()
}

/// When the certificates for Kafka clients and for the upstream end.
pub fn expirations(gateway: &GatewayConfig) -> Vec<Expiration> {
    let clients = gateway.tls.iter().flat_map(|tls| tls.expirations());
    clients.chain(gateway.upstream.tls.iter().filter_map(|tls| tls.expiration())).collect()
}

fn node_address(text: &str) -> Result<NodeAddress> {
    let (host, port) = text.rsplit_once(':').context("the address has no port")?;
    let host = host.trim_start_matches('[').trim_end_matches(']');
    Ok(NodeAddress { host: host.into(), port: port.parse()? })
}

/// Reads the account of Baton from a file.
fn credentials(file: &Path) -> Result<Credentials> {
    let name = file.display();
    let text = read_text(file).with_context(|| format!("cannot read --upstream-user {name}"))?;
    text.parse().map_err(|e| anyhow!("--upstream-user {name}: {e}"))
}

/// Runs the gateway until the process ends.
pub fn start(config: GatewayConfig, coordinates_groups: bool, node: Node) {
    tokio::spawn(async move {
        let groups: Arc<dyn GroupService> = match coordinates_groups {
            true => {
                let cluster_id = node.cluster_id().await;
                let upstream = config.upstream.clone();
                let groups = Arc::new(NodeGroups::new(node.clone(), cluster_id, upstream));
                groups.serve_other_nodes();
                groups
            }
            false => Arc::new(UpstreamGroups),
        };
        let gateway = Gateway::new(config, groups);
        if coordinates_groups {
            node.follow_lag(baton_kafka::upstream::UpstreamOffsets::new(gateway.clone()));
        }
        baton_kafka::upstream::watch(gateway, node).await;
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(clap::Parser)]
    struct Command {
        #[command(flatten)]
        options: Options,
    }

    fn config(argv: &[&str]) -> Result<Option<GatewayConfig>> {
        let argv = ["baton"].iter().chain(argv);
        let security = Security { tls: None, files: None, authenticator: None };
        gateway_config(&Command::try_parse_from(argv)?.options, 1, &security)
    }

    #[test]
    fn the_options_describe_the_gateway() {
        assert!(config(&[]).expect("valid").is_none());
        let c = config(&["--upstream", "a:1,b:2", "--kafka", "127.0.0.1:9092"])
            .expect("valid")
            .expect("with a gateway");
        assert_eq!(c.upstream.bootstrap, ["a:1", "b:2"]);
        assert_eq!(c.nodes[&1], NodeAddress { host: "127.0.0.1".into(), port: 9092 });
        assert!(c.has_ports());
    }

    #[test]
    fn errors_name_the_wrong_option() {
        let gateway = ["--upstream", "a:1", "--kafka", "127.0.0.1:9092"];
        for (argv, word) in [
            (&["--kafka", "127.0.0.1:9092"][..], "--upstream"),
            (&["--upstream-groups"], "--upstream,"),
            (&["--upstream", "a:1"], "--kafka"),
            (&["--upstream", "a", "--kafka", "127.0.0.1:9092"], "--upstream"),
            (&["--upstream", "a:1", "--kafka", "0.0.0.0:9092"], "--kafka-advertise"),
            (&["--upstream", "a:1", "--kafka", "127.0.0.1:65500"], "ports"),
            (&[&gateway[..], &["--upstream-cert", "x"]].concat(), "--upstream-key"),
            (&[&gateway[..], &["--upstream-ca", "/missing/ca"]].concat(), "/missing/ca"),
            (&[&gateway[..], &["--kafka-domain", "a.test:9092"]].concat(), "needs TLS"),
            (&[&gateway[..], &["--kafka-cert", "x"]].concat(), "--kafka-key"),
            (&[&gateway[..], &["--kafka-ca", "x"]].concat(), "--kafka-cert"),
            (&[&gateway[..], &["--kafka-accounts", "x"]].concat(), "--kafka-ca"),
            (&[&gateway[..], &["--kafka-accounts-only"]].concat(), "--kafka-accounts,"),
        ] {
            let error = config(argv).expect_err("refused").to_string();
            assert!(error.contains(word), "{argv:?}: {error}");
        }
    }
}
