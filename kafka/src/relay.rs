//! Passes connections on to the node that the client has asked for.
//!
//! Only the node that leads a group serves it. Behind a load balancer another node may accept the
//! connection. The first message of TLS says whom the client means, so this node copies the bytes to
//! that one. TLS ends there, with the certificate of the client. The simulation has no TLS.

use crate::gateway::Gateway;
use baton_node::ClusterStatus;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::net::TcpStream;

/// The addresses at which the nodes reach the Kafka listeners of each other.
#[derive(Debug, Default)]
pub struct Relay {
    nodes: Mutex<BTreeMap<u64, String>>,
    /// The source and destination of each open connection to one of them.
    outgoing: Mutex<BTreeSet<(SocketAddr, SocketAddr)>>,
}

impl Relay {
    fn nodes(&self) -> MutexGuard<'_, BTreeMap<u64, String>> {
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner)
    }
    fn outgoing(&self) -> MutexGuard<'_, BTreeSet<(SocketAddr, SocketAddr)>> {
        self.outgoing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Replaces the addresses by those of the live nodes, which all use the same port.
    pub fn follow(&self, cluster: &ClusterStatus, port: u16) {
        let alive = cluster.nodes.iter().filter(|n| n.alive && !n.draining);
        let address = |peer: &str| Some(format!("{}:{port}", peer.rsplit_once(':')?.0));
        *self.nodes() = alive.filter_map(|n| Some((n.id, address(&n.peer)?))).collect();
    }

    #[cfg(test)]
    pub fn connections(&self) -> usize {
        self.outgoing().len()
    }
    #[cfg(test)]
    pub fn set(&self, node: u64, address: String) {
        self.nodes().insert(node, address);
    }
}

/// Time limit for the first message of a client, and for a connection to another node.
const HELLO_TIMEOUT: Duration = Duration::from_secs(10);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// A message that has not arrived as a whole is looked at again after this time.
const INTERVAL: Duration = Duration::from_millis(5);

#[cfg(not(madsim))]
impl Gateway {
    /// Copies everything to another node and back if the client has asked for it. Returns whether it
    /// has. If that node does not answer, this one serves the client, who then finds the new leader.
    pub async fn relay(&self, client: &mut TcpStream) -> bool {
        use tokio::time::timeout;

        if self.config.entry.domains.is_empty() {
            return false;
        }
        let Ok(Some(hello)) = timeout(HELLO_TIMEOUT, first_record(client)).await else {
            return false;
        };
        let host = baton_security::requested_host(&hello);
        let node = host.and_then(|host| self.config.entry.node(&host));
        let other = node.filter(|node| *node != self.config.node);
        let address = other.and_then(|node| self.relay.nodes().get(&node).cloned());
        let Some(address) = address else { return false };
        let incoming = ends(client.peer_addr(), client.local_addr());
        if incoming.is_some_and(|ends| self.relay.outgoing().contains(&ends)) {
            if crate::upstream::warnings::is_due("relay") {
                tracing::warn!(
                    node = other,
                    address,
                    "another node's Kafka address resolves to this node: with --kafka-domain, each \
                     node needs a host of its own in --peers, and --kafka the same port on all"
                );
            }
            return false;
        }
        let step = CONNECT_TIMEOUT / 4;
        let patience = baton_security::Patience { lookup: step, address: step };
        let connect = self.config.upstream.resolver.connect(&address, patience);
        let Ok(Ok(mut other)) = timeout(CONNECT_TIMEOUT, connect).await else {
            return false;
        };
        let _ = other.set_nodelay(true);
        let Some(ends) = ends(other.local_addr(), other.peer_addr()) else { return false };
        self.relay.outgoing().insert(ends);
        let _ = tokio::io::copy_bidirectional(client, &mut other).await;
        self.relay.outgoing().remove(&ends);
        true
    }
}

/// The addresses of a connection, in the form that both of its sockets report.
#[cfg(not(madsim))]
fn ends(
    source: std::io::Result<SocketAddr>,
    destination: std::io::Result<SocketAddr>,
) -> Option<(SocketAddr, SocketAddr)> {
    let canonical = |a: SocketAddr| SocketAddr::new(a.ip().to_canonical(), a.port());
    Some((canonical(source.ok()?), canonical(destination.ok()?)))
}

#[cfg(madsim)]
impl Gateway {
    pub async fn relay(&self, _: &mut TcpStream) -> bool {
        false
    }
}

/// The first record of a TLS connection, which stays unread. `None`: it is something else.
#[cfg(not(madsim))]
async fn first_record(client: &TcpStream) -> Option<Vec<u8>> {
    const HANDSHAKE: u8 = 22;
    const HEADER: usize = 5;
    let mut bytes = vec![0; HEADER + (16 << 10)];
    loop {
        let known = client.peek(&mut bytes).await.ok().filter(|n| *n > 0)?;
        let length = HEADER + usize::from(u16::from_be_bytes([bytes[3], bytes[4]]));
        if bytes[0] != HANDSHAKE || (known >= HEADER && length > bytes.len()) {
            return None;
        }
        if known >= HEADER && known >= length {
            bytes.truncate(length);
            return Some(bytes);
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
