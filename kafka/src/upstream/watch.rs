//! Follows the brokers and topics of the upstream.

use super::{
    Access, broker_address, brokers::HIGH_FIRST_NODE_ID, client::Client, follow::follow,
    missing_topics, pace::Pace, reach, stored::StoredBrokers, warnings,
};
use crate::{
    codec::{
        api,
        messages::{
            ApiVersionsRequest, ApiVersionsResponse, MetadataRequest, MetadataResponse,
            MetadataResponseBroker as Broker,
        },
    },
    frames::ConnectionError,
    gateway::Gateway,
    versions::{missing_for_groups, supports},
};
use baton_node::{Node, ProblemSource, QUICK_UPSTREAM_ANSWER};
use futures_util::future::BoxFuture;
use std::{
    collections::{BTreeMap, BTreeSet},
    io::ErrorKind,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{sync::watch, time::timeout};

/// Interval between two checks of the nodes of Baton, and minimum time between two requests.
const INTERVAL: Duration = Duration::from_secs(1);
/// A node that has just started has not heard from its peers yet, so it assumes for this many checks
/// that they are alive. Otherwise its clients would close their connections to them.
const STARTUP_CHECKS: u64 = 3;
/// After this time another broker is asked.
const ASK_SAME_BROKER: Duration = Duration::from_secs(3);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Follows the upstream and opens the listeners, until the process ends.
pub fn watch(gateway: Arc<Gateway>, node: Node) -> BoxFuture<'static, ()> {
    Box::pin(run(gateway, node))
}

async fn run(gateway: Arc<Gateway>, node: Node) {
    let mut watcher = Watcher::new(gateway.clone());
    let (answers, receiver) = watch::channel(None);
    let (quick_answers, durations) = watch::channel(Duration::ZERO);
    tokio::spawn(reach::report(gateway.config.upstream.clone(), node.clone(), durations));
    tokio::spawn(follow(gateway.clone(), node.clone(), receiver));
    tokio::spawn(missing_topics::watch(gateway.clone(), node.clone()));
    tokio::spawn(follow_nodes(gateway.clone(), node.clone()));
    loop {
        if Instant::now() >= watcher.next {
            if let Some((broker, answer)) = watcher.ask().await {
                // A slow answer may only be large, so a probe measures the link instead.
                if watcher.took <= QUICK_UPSTREAM_ANSWER {
                    quick_answers.send_replace(watcher.took);
                }
                watcher.store(&answer);
                answers.send_replace(Some((broker, Arc::new(answer))));
            }
            watcher.open_listeners().await;
        }
        if timeout(INTERVAL, gateway.topics_changed.notified()).await.is_ok() {
            watcher.next = Instant::now();
        }
    }
}

/// Tells clients which nodes of Baton they can use, and the node what keeps groups from working.
/// This has a task of its own, because each broker that hangs keeps the watcher waiting.
async fn follow_nodes(gateway: Arc<Gateway>, node: Node) {
    for check in 0..u64::MAX {
        let cluster = node.cluster();
        gateway.relay.follow(&cluster, gateway.config.listen.port());
        let members = gateway.config.addresses_of(cluster.nodes.iter().map(|n| n.id));
        let members: Vec<u64> = members.into_keys().collect();
        if gateway.upstream().members != members {
            gateway.change_upstream(|upstream| upstream.set_members(members));
        }
        let is_starting = check < STARTUP_CHECKS;
        let serving = cluster.nodes.iter().filter(|n| !n.draining && !n.lacks_upstream);
        let alive = serving.filter(|n| is_starting || n.alive && !node.is_unreachable(n.id));
        gateway.set_live_nodes(&gateway.config.addresses_of(alive.map(|n| n.id)));
        node.set_problems(ProblemSource::Upstream, warnings::shown());
        // A commit that waits for the upstream blocks the heartbeats behind it, and librdkafka's
        // request timeout is longer than its session. Clients may reconnect before the leaderships
        // have moved, so every check closes the connections again.
        if cluster.nodes.iter().any(|n| n.id == cluster.node && n.lacks_upstream) {
            gateway.close_connections.notify_waiters();
        }
        // Clients back off further with every attempt at a lost node.
        let _ = timeout(INTERVAL, node.wait_for_lost_peer()).await;
    }
}

/// Asks the brokers of the upstream in turn.
pub struct Watcher {
    gateway: Arc<Gateway>,
    asked: Option<Asked>,
    turn: usize,
    /// When to ask again.
    pub next: Instant,
    pace: Pace,
    /// How long the last Metadata request took.
    took: Duration,
    /// The id of the upstream, once a broker has answered.
    cluster_id: Option<String>,
    /// No broker has answered the last request.
    has_failed: bool,
    /// What the file contains.
    stored: Option<StoredBrokers>,
    /// `None` is the listener of the node.
    listening: BTreeSet<Option<u16>>,
}

/// The broker that is being asked.
struct Asked {
    /// -1 if it is not known.
    broker: i32,
    address: String,
    client: Client,
    since: Instant,
}

/// Why a broker has not told its Metadata.
struct Failure {
    access: Access,
    reason: String,
}
impl From<ConnectionError> for Failure {
    fn from(e: ConnectionError) -> Self {
        let is_closed =
            matches!(&e, ConnectionError::Closed(e) if e.kind() == ErrorKind::UnexpectedEof);
        Self {
            access: if is_closed { Access::Closed } else { Access::Away },
            reason: e.to_string(),
        }
    }
}

/// Why brokers may close connections. Those that have answered before need no other settings.
fn explain_closed(has_answered: bool) -> &'static str {
    match has_answered {
        true => {
            "a broker is closing connections: it is shutting down or has reached max.connections \
             or max.connections.per.ip"
        }
        false => {
            "a broker is closing connections: if it requires TLS or authentication, set \
             --upstream-tls or --upstream-user"
        }
    }
}

impl Watcher {
    pub fn new(gateway: Arc<Gateway>) -> Self {
        let config = &gateway.config;
        let file = config.brokers_file.as_ref();
        let stored = file.and_then(|f| StoredBrokers::read(f, &config.upstream.bootstrap));
        let port = config.listen.port();
        gateway.change_upstream(|u| u.set_configured_nodes(&config.nodes, port));
        Self {
            gateway,
            asked: None,
            turn: 0,
            next: Instant::now(),
            pace: Pace::default(),
            took: Duration::ZERO,
            cluster_id: None,
            has_failed: false,
            stored,
            listening: BTreeSet::new(),
        }
    }

    /// Asks for all brokers and topics. Returns the id of the broker that answered; -1 if it is not
    /// known.
    pub async fn ask(&mut self) -> Option<(i32, MetadataResponse)> {
        let mut shown = Failure { access: Access::Away, reason: String::new() };
        for _ in 0..self.addresses().len() {
            self.asked.take_if(|asked| asked.since.elapsed() >= ASK_SAME_BROKER);
            let (broker, address) = match &self.asked {
                Some(asked) => (asked.broker, asked.address.clone()),
                None => self.next_address(),
            };
            let failure = match timeout(RESPONSE_TIMEOUT, self.try_ask(broker, &address)).await {
                Ok(Ok(answer)) => {
                    self.gateway.config.upstream.addresses.note(&address, true);
                    warnings::end("upstream");
                    if std::mem::take(&mut self.has_failed) {
                        tracing::info!(address, "the upstream Kafka cluster is reachable again");
                    }
                    return Some((broker, answer));
                }
                Ok(Err(failure)) => failure,
                Err(_) => ConnectionError::from(ErrorKind::TimedOut).into(),
            };
            self.gateway.config.upstream.addresses.note(&address, false);
            self.asked = None;
            if failure.access >= shown.access {
                shown = failure;
            }
        }
        let Failure { access, mut reason } = shown;
        if access == Access::Closed {
            reason = explain_closed(self.cluster_id.is_some()).into();
        }
        self.has_failed = true;
        self.gateway.change_upstream(|u| u.access = access);
        if access == Access::Refused {
            self.use_stored();
        }
        if warnings::is_due(access.problem()) {
            tracing::warn!(reason, "{}", access.problem());
        }
        warnings::show("upstream", None, format!("{} ({reason})", access.problem()));
        None
    }

    /// The ids and addresses of the known brokers. If none of them can be used, the configured
    /// addresses too, and after a restart those that were seen before.
    fn addresses(&self) -> Vec<(i32, String)> {
        let upstream = self.gateway.upstream();
        let known = upstream.metadata.brokers.iter();
        let known = known.map(|b| (b.node_id, broker_address(b)));
        if upstream.access == Access::Granted {
            return known.collect();
        }
        let bootstrap = self.gateway.config.upstream.bootstrap.iter().map(|a| (-1, a.clone()));
        let stored = self.stored.iter().filter(|_| self.cluster_id.is_none());
        let stored = stored.flat_map(|s| &s.brokers).map(|b| (b.node_id, broker_address(b)));
        bootstrap.chain(known).chain(stored).collect()
    }

    /// Another address each time. Those that have failed come last.
    fn next_address(&mut self) -> (i32, String) {
        let mut addresses = self.addresses();
        if self.gateway.upstream().access == Access::Granted {
            self.turn += 1;
            let turn = self.turn % addresses.len();
            addresses.rotate_left(turn);
        }
        self.gateway.config.upstream.addresses.sort(&mut addresses, |(_, address)| address);
        addresses.swap_remove(0)
    }

    async fn try_ask(&mut self, broker: i32, address: &str) -> Result<MetadataResponse, Failure> {
        let asked = match &mut self.asked {
            Some(asked) => asked,
            None => {
                let config = &self.gateway.config.upstream;
                let mut client = Client::open(address, config).await?;
                // Clients with accounts of their own need the versions even if Baton is refused.
                let versions = api_versions(&mut client, 3).await?;
                if self.gateway.coordinates_groups() {
                    warn_of_missing_apis(address, &versions);
                }
                let has_more = supports::<ApiVersionsRequest>(&versions, 4);
                self.gateway.change_upstream(|u| u.set_versions(broker, versions));
                client.log_in(address, config).await.map_err(|e| match e {
                    ConnectionError::Refused(reason) => Failure { access: Access::Refused, reason },
                    e => e.into(),
                })?;
                // Version 3 does not contain features whose lowest version is 0. Before the
                // authentication, Kafka closes the connection at a second request.
                if has_more {
                    let versions = api_versions(&mut client, 4).await?;
                    self.gateway.change_upstream(|u| u.set_versions(broker, versions));
                }
                let (address, since) = (address.into(), Instant::now());
                self.asked.insert(Asked { broker, address, client, since })
            }
        };
        let versions = self.gateway.upstream().versions(Some(broker)).clone();
        let newest = (10..=12).rev().find(|v| supports::<MetadataRequest>(&versions, *v));
        let version = newest.ok_or_else(|| without_topic_ids(&versions))?;
        let all = MetadataRequest { allow_auto_topic_creation: false, ..Default::default() };
        // Without the time to connect and to authenticate, which the size of the cluster does not change.
        let began = Instant::now();
        let answer = asked.client.request(&all, version).await?;
        self.took = began.elapsed();
        let partitions = answer.topics.iter().map(|t| t.partitions.len()).sum();
        self.next = Instant::now() + INTERVAL.max(self.pace.pause(self.took, partitions));
        self.check(address, &answer)?;
        self.cluster_id = answer.cluster_id.clone();
        let brokers = answer.brokers.iter().map(broker_address).collect();
        self.gateway.config.upstream.addresses.follow(brokers);
        self.gateway.change_upstream(|u| {
            u.update(answer.clone());
            u.access = Access::Granted;
        });
        Ok(answer)
    }

    fn check(&self, address: &str, answer: &MetadataResponse) -> Result<(), ConnectionError> {
        let is_own = |b: &Broker| self.gateway.config.is_own(&b.host, b.port);
        if answer.brokers.iter().any(is_own) {
            let reason = "is the address of a Baton node: use the Kafka cluster's address";
            return Err(ConnectionError::Refused(format!("{address} {reason}")));
        }
        if let Some(b) = answer.brokers.iter().find(|b| b.node_id > HIGH_FIRST_NODE_ID) {
            return Err(ConnectionError::Refused(format!(
                "{address} names a broker with the id {}, the largest supported one is \
                 {HIGH_FIRST_NODE_ID}",
                b.node_id
            )));
        }
        let is_configured = self.gateway.config.upstream.bootstrap.iter().any(|a| a == address);
        let stored = self.stored.as_ref().filter(|_| !is_configured);
        let first = self.cluster_id.as_ref().or(stored.and_then(|s| s.cluster_id.as_ref()));
        if first.is_some() && first != answer.cluster_id.as_ref() {
            return Err(ConnectionError::Refused(format!(
                "{address} belongs to another cluster now: {:?} instead of {first:?}",
                answer.cluster_id
            )));
        }
        Ok(())
    }

    /// While Baton's account is refused after a restart, clients with accounts of their own reach
    /// the brokers that were seen before.
    fn use_stored(&self) {
        let Some(stored) = self.stored.as_ref().filter(|_| self.cluster_id.is_none()) else {
            return;
        };
        let (brokers, cluster_id) = (stored.brokers.clone(), stored.cluster_id.clone());
        let answer = MetadataResponse { brokers, cluster_id, ..Default::default() };
        self.gateway.change_upstream(|u| u.update(answer));
    }

    /// Writes the brokers of an answer to the file if they have changed.
    pub fn store(&mut self, answer: &MetadataResponse) {
        let config = &self.gateway.config;
        let Some(file) = &config.brokers_file else { return };
        let new = Some(StoredBrokers::new(&config.upstream.bootstrap, answer));
        if self.stored == new {
            return;
        }
        match new.as_ref().map_or(Ok(()), |new| new.write(file)) {
            Ok(()) => self.stored = new,
            Err(error) if warnings::is_due("brokers file") => {
                let path = file.display();
                tracing::warn!(%path, %error, "cannot store the brokers of the upstream, retrying");
            }
            Err(_) => {}
        }
    }

    /// Opens the listeners of the node and of new brokers.
    async fn open_listeners(&mut self) {
        let upstream = self.gateway.upstream();
        if upstream.metadata.brokers.is_empty() {
            return;
        }
        let has_ports = self.gateway.config.has_ports();
        let slots = if has_ports { upstream.slots() } else { BTreeMap::new() };
        match upstream.metadata.brokers.len() - slots.len() {
            left_out if has_ports && left_out > 0 => warn_of_brokers(left_out, slots.len()),
            _ => warnings::end("slots"),
        }
        for slot in slots.into_values().map(Some).chain([None]) {
            if self.listening.contains(&slot) {
                continue;
            }
            match self.gateway.listen(slot).await {
                Ok(()) => drop(self.listening.insert(slot)),
                Err(error) => {
                    let port = self.gateway.port(slot);
                    tracing::error!(%error, port, "cannot listen for Kafka clients, retrying");
                    let node = self.gateway.config.node;
                    let text =
                        format!("node {node} cannot listen for Kafka clients at port {port}");
                    warnings::show("listeners", None, format!("{text}: {error}"));
                }
            }
        }
    }
}

fn warn_of_missing_apis(address: &str, versions: &ApiVersionsResponse) {
    let missing = missing_for_groups(versions).join(", ");
    if missing.is_empty() {
        return;
    }
    let text = "the upstream lacks APIs that groups need, so members cannot join: upgrade it, or \
                leave the groups to it with --upstream-groups";
    if warnings::is_due("missing APIs") {
        tracing::warn!(address, missing, "{text}");
    }
    warnings::show("missing APIs", None, format!("{text} ({address} lacks {missing})"));
}

fn warn_of_brokers(left_out: usize, reachable: usize) {
    let text = "clients cannot reach all brokers of the upstream: leave more ports between Baton \
                nodes on the same host";
    if warnings::is_due("slots") {
        tracing::warn!(left_out, reachable, "{text}");
    }
    warnings::show("slots", None, format!("{text} ({left_out} brokers have none)"));
}

/// Clusters of other vendors may have all requests that groups need, but not this version.
fn without_topic_ids(versions: &ApiVersionsResponse) -> ConnectionError {
    let newest = versions.api_keys.iter().find(|k| k.api_key == api::METADATA);
    ConnectionError::Refused(format!(
        "its topics have no ids: it supports Metadata requests up to version {}, and Baton needs \
         version 10, which Apache Kafka has since 2.8. Ask other vendors for topic ids (KIP-516)",
        newest.map_or(0, |k| k.max_version)
    ))
}

/// The versions that a broker supports.
async fn api_versions(
    client: &mut Client,
    version: i16,
) -> Result<ApiVersionsResponse, ConnectionError> {
    let request = ApiVersionsRequest {
        client_software_name: "baton".into(),
        client_software_version: env!("CARGO_PKG_VERSION").into(),
        ..Default::default()
    };
    client.request(&request, version).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::messages::ApiVersionsResponseApiVersion;

    #[test]
    fn a_cluster_without_topic_ids_is_told_which_version_it_lacks() {
        let metadata = ApiVersionsResponseApiVersion { api_key: 3, min_version: 0, max_version: 7 };
        let versions = ApiVersionsResponse { api_keys: vec![metadata], ..Default::default() };
        let text = without_topic_ids(&versions).to_string();
        assert!(text.contains("up to version 7") && text.contains("needs version 10"), "{text}");
    }
}
