//! The listeners and the state that they share.

use crate::{
    connection,
    coordinator_resets::CoordinatorResets,
    entry::{Entry, EntryConfig},
    frames::ConnectionError,
    groups::GroupService,
    relay::Relay,
    upstream::{NodeAddress, Upstream, UpstreamConfig},
};
use baton_node::{Admission, Pool, Slot};
use baton_security::{Authenticator, BudgetError, NodeTls, RequestBudget, is_refused_certificate};
use std::{
    collections::BTreeMap,
    net::SocketAddr,
    ops::RangeInclusive,
    path::{Path, PathBuf},
    pin::pin,
    sync::{
        Arc, PoisonError, RwLock,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Notify,
};

/// Maximum number of connections of Kafka clients to one node.
pub const CONNECTIONS_MAX: usize = 20_000;
/// A connection that was used more recently is not closed for another client. Members send heartbeats
/// more often.
const EVICT_AFTER: Duration = Duration::from_secs(30);

/// The options of the gateway.
#[derive(Clone, Debug)]
pub struct GatewayConfig {
    /// The id of this node.
    pub node: u64,
    /// The listener for groups. The next [`SLOTS`](crate::upstream::SLOTS) ports are for the brokers of the upstream.
    pub listen: SocketAddr,
    /// The addresses that clients use, of all nodes. Equal on all nodes. Empty: the brokers have no
    /// ports, only names.
    pub nodes: BTreeMap<u64, NodeAddress>,
    /// Equal on all nodes.
    pub entry: EntryConfig,
    pub upstream: UpstreamConfig,
    /// Where the brokers of the upstream are stored for the next start. `None`: nowhere.
    pub brokers_file: Option<PathBuf>,
    /// Clients must use TLS if it is set.
    pub tls: Option<Arc<NodeTls>>,
    /// The roles of clients. `None`: only the upstream restricts them.
    pub authenticator: Option<Arc<Authenticator>>,
    /// At most [`CONNECTIONS_MAX`], and fewer if the process may not open enough files.
    pub connections_max: usize,
    /// Shared with the HTTP port.
    pub budget: RequestBudget,
    /// The node's admission, for new connections.
    pub admission: Admission,
}

impl GatewayConfig {
    /// Stores the brokers of the upstream in a data directory.
    pub fn with_data(self, directory: &Path) -> Self {
        Self { brokers_file: Some(directory.join("upstream-brokers.json")), ..self }
    }

    /// Whether each broker has a port of its own.
    pub fn has_ports(&self) -> bool {
        !self.nodes.is_empty()
    }

    /// The addresses at which clients reach these nodes.
    pub fn addresses_of(&self, nodes: impl Iterator<Item = u64>) -> BTreeMap<u64, NodeAddress> {
        let address = |id| match self.entry.domains.first() {
            Some(domain) if !self.has_ports() => Some(domain.node(id)),
            _ => self.nodes.get(&id).cloned(),
        };
        nodes.filter_map(|id| Some((id, address(id)?))).collect()
    }

    /// Whether an address leads to Baton.
    pub fn is_own(&self, host: &str, port: i32) -> bool {
        self.nodes.values().any(|n| n.host == host && i32::from(n.port) == port)
            || self.entry.domains.iter().any(|domain| domain.has_told(host))
    }
}

/// The Kafka gateway of one node.
pub struct Gateway {
    pub config: GatewayConfig,
    pub groups: Arc<dyn GroupService>,
    /// The APIs that `groups` answers, with their versions.
    answered: BTreeMap<i16, RangeInclusive<i16>>,
    upstream: RwLock<Arc<Upstream>>,
    /// Notified when a client has created or deleted topics.
    pub topics_changed: Notify,
    /// Closes the connections that this node serves itself, but not those that it relays.
    pub(crate) close_connections: Notify,
    connections: Arc<Pool>,
    pub relay: Relay,
    pub(crate) coordinator_resets: CoordinatorResets,
    /// Distributes the clients of the node itself over the brokers.
    turn: AtomicUsize,
}

impl Gateway {
    pub fn new(config: GatewayConfig, groups: Arc<dyn GroupService>) -> Arc<Self> {
        Arc::new(Self {
            connections: Pool::new(config.connections_max, EVICT_AFTER),
            config,
            answered: groups.versions().into_iter().collect(),
            groups,
            upstream: RwLock::default(),
            topics_changed: Notify::new(),
            close_connections: Notify::new(),
            relay: Relay::default(),
            coordinator_resets: CoordinatorResets::default(),
            turn: AtomicUsize::new(0),
        })
    }

    /// The versions of an API that Baton answers. `None`: the request is passed to the upstream.
    pub fn answered(&self, key: i16) -> Option<&RangeInclusive<i16>> {
        self.answered.get(&key)
    }
    /// Whether Baton coordinates groups of Kafka clients.
    pub fn coordinates_groups(&self) -> bool {
        !self.answered.is_empty()
    }

    /// What is known about the upstream now.
    pub fn upstream(&self) -> Arc<Upstream> {
        self.upstream.read().unwrap_or_else(PoisonError::into_inner).clone()
    }
    pub fn change_upstream(&self, change: impl FnOnce(&mut Upstream)) {
        let mut upstream = self.upstream.write().unwrap_or_else(PoisonError::into_inner);
        change(Arc::make_mut(&mut upstream));
    }
    pub fn set_live_nodes(&self, nodes: &BTreeMap<u64, NodeAddress>) {
        if self.upstream().nodes() != nodes {
            self.change_upstream(|u| u.set_live_nodes(nodes.clone()));
            self.coordinator_resets.clear();
        }
    }

    /// The addresses of all brokers, beginning with another one at each call. Those that do not
    /// answer come last.
    pub fn next_brokers(&self) -> Vec<String> {
        let mut addresses = self.upstream().addresses();
        let first = self.turn.fetch_add(1, Ordering::Relaxed) % addresses.len().max(1);
        addresses.rotate_left(first);
        self.config.upstream.addresses.sort(&mut addresses, |address| address);
        addresses
    }

    /// The port for the clients of the node itself (`None`) or of the broker in a slot.
    pub fn port(&self, slot: Option<u16>) -> u16 {
        self.config.listen.port() + slot.map_or(0, |slot| slot + 1)
    }

    /// Listens for the clients of the node itself (`None`) or of the broker in a slot, until the
    /// process ends.
    pub async fn listen(self: &Arc<Self>, slot: Option<u16>) -> std::io::Result<()> {
        let address = SocketAddr::new(self.config.listen.ip(), self.port(slot));
        let listener = bind(address).await?;
        tracing::info!(%address, broker = slot.and_then(|s| self.upstream().broker_at(s)), "Kafka listener");
        tokio::spawn(self.clone().accept(listener, slot));
        Ok(())
    }

    pub async fn accept(self: Arc<Self>, listener: TcpListener, slot: Option<u16>) {
        loop {
            let (stream, peer) = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a Kafka connection, retrying");
                    tokio::time::sleep(Duration::from_millis(20)).await;
                    continue;
                }
            };
            let Some(place) = self.connections.take(Some(peer.ip()), 0).await else {
                let max = self.connections.max;
                tracing::warn!(%peer, max, "too many Kafka connections, closed");
                crate::upstream::warnings::show(
                    "connections",
                    None,
                    format!("a node has {max} Kafka connections and refuses more: add nodes"),
                );
                continue;
            };
            let gateway = self.clone();
            tokio::spawn(async move {
                let socket = baton_node::ClientSocket::of(&stream);
                let served = pin!(gateway.serve(stream, peer, slot, place.clone()));
                tokio::select! { biased;
                    // A panic closes only this connection.
                    _ = socket.scope(baton_node::catch_panic(served)) => {}
                    () = place.evicted() => {}
                }
            });
        }
    }

    async fn serve(
        &self,
        mut stream: TcpStream,
        peer: SocketAddr,
        slot: Option<u16>,
        place: Arc<Slot>,
    ) {
        let broker = slot.map(|slot| self.upstream().broker_at(slot));
        // The broker of this port no longer exists.
        if broker == Some(None) || stream.set_nodelay(true).is_err() {
            return;
        }
        let broker = broker.flatten();
        if self.config.tls.is_none()
            && !self.config.admission.admit_connection(&mut stream, false).await
        {
            return;
        }
        let served = match &self.config.tls {
            None => connection::serve(self, stream, peer.ip(), Entry::from(broker).at(place)).await,
            Some(tls) => self.serve_tls(tls, stream, peer, broker, place).await,
        };
        match served {
            Ok(()) => {}
            Err(ConnectionError::Closed(error)) => {
                tracing::debug!(%peer, %error, "Kafka connection closed")
            }
            // The budget logs its refusals itself, at a limited rate.
            Err(ConnectionError::OverBudget(BudgetError::Slow)) => {}
            Err(ConnectionError::OverBudget(BudgetError::Full)) => {
                self.config.admission.refuse_for_memory();
            }
            Err(ConnectionError::Refused(reason)) => {
                tracing::warn!(%peer, reason, "Kafka connection refused")
            }
        }
    }

    async fn serve_tls(
        &self,
        tls: &NodeTls,
        mut stream: TcpStream,
        peer: SocketAddr,
        broker: Option<i32>,
        place: Arc<Slot>,
    ) -> Result<(), ConnectionError> {
        // Only the node at the end of a relayed connection can tell whether it is idle.
        let relaying = place.busy();
        if broker.is_none() && self.relay(&mut stream).await {
            return Ok(());
        }
        drop(relaying);
        // A silent client takes no turn.
        #[cfg(not(madsim))]
        tokio::time::timeout(connection::LOGIN_TIMEOUT, stream.readable())
            .await
            .map_err(std::io::Error::other)??;
        if !self.config.admission.admit_connection(&mut stream, true).await {
            return Ok(());
        }
        let (stream, _) =
            tls.accept(stream).await.map_err(|e| match is_refused_certificate(&e) {
                true => {
                    ConnectionError::Refused(format!("the client's certificate is refused: {e}"))
                }
                false => e.into(),
            })?;
        let (_, session) = stream.get_ref();
        let mut entry = match broker {
            Some(_) => Entry::from(broker),
            None => self.config.entry.by_name(session.server_name(), self.config.has_ports()),
        };
        if entry.broker.is_some_and(|id| self.upstream().address(id).is_none()) {
            return Ok(()); // The broker of this name no longer exists.
        }
        let certificate = session.peer_certificates().and_then(|c| Some(c.first()?.to_vec()));
        let (accounts, certificate) = (&self.config.entry.accounts, certificate.as_deref());
        if let Some(accounts) = accounts {
            entry.account = accounts.find(certificate).map_err(ConnectionError::Refused)?;
        }
        let user = entry.account.as_ref().map(|account| account.user.clone());
        let revoked = async {
            match accounts {
                Some(accounts) => accounts.revocation(certificate, user.as_deref()).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! { biased;
            reason = revoked => Err(ConnectionError::Refused(reason)),
            served = connection::serve(self, stream, peer.ip(), entry.at(place)) => served,
        }
    }
}

/// Listens with room for many waiting connections. All members of a shard connect at once when its
/// leader changes, and a client that finds no room tries again only after a second.
#[cfg(not(madsim))]
async fn bind(address: SocketAddr) -> std::io::Result<TcpListener> {
    use tokio::net::TcpSocket;
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(CONNECTIONS_MAX as u32)
}

#[cfg(madsim)]
async fn bind(address: SocketAddr) -> std::io::Result<TcpListener> {
    TcpListener::bind(address).await
}
