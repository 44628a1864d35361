//! How a client has reached this node: through which port or host name, and with which certificate.
//!
//! With TLS one port is enough: the host name that the client asks for selects the broker, and the
//! responses name others of the same domain. Without such a name, the port selects it.

use crate::{
    codec::{
        Message, api,
        messages::{ApiVersionsRequest, MetadataResponseBroker},
    },
    upstream::{NodeAddress, Upstream},
};
use baton_node::{Busy, Slot};
use baton_security::Credentials;
use std::{borrow::Cow, cmp::Reverse, fmt::Debug, sync::Arc};

/// A domain whose names all lead to Baton, whichever node accepts the connection: `b17` is broker 17,
/// `n1` is node 1, and every other name is any node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Domain {
    name: String,
    port: u16,
}

/// What a host name of a domain selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    Any,
    Broker(i32),
    Node(u64),
}

impl Domain {
    /// Clients connect to this port, which can be that of a load balancer.
    pub fn new(name: &str, port: u16) -> Self {
        Self { name: name.trim_end_matches('.').to_lowercase(), port }
    }

    /// The address of a Baton node.
    pub fn node(&self, node: u64) -> NodeAddress {
        NodeAddress { host: format!("n{node}.{}", self.name), port: self.port }
    }

    /// Whether Baton tells clients this host name. The domain may contain other hosts too.
    pub fn has_told(&self, host: &str) -> bool {
        matches!(self.place(host), Some(Place::Broker(_) | Place::Node(_)))
    }

    fn place(&self, host: &str) -> Option<Place> {
        let host = host.trim_end_matches('.').to_lowercase();
        let rest = host.strip_suffix(&self.name)?;
        let Some(label) = rest.strip_suffix('.') else {
            return rest.is_empty().then_some(Place::Any);
        };
        let broker = label.strip_prefix('b').and_then(|id| id.parse().ok()).map(Place::Broker);
        let node = || label.strip_prefix('n').and_then(|id| id.parse().ok()).map(Place::Node);
        Some(broker.or_else(node).unwrap_or(Place::Any))
    }

    /// The brokers of the upstream.
    fn brokers(&self, upstream: &Upstream) -> Vec<MetadataResponseBroker> {
        let rename = |b: &MetadataResponseBroker| MetadataResponseBroker {
            host: format!("b{}.{}", b.node_id, self.name),
            port: self.port.into(),
            ..b.clone()
        };
        upstream.metadata.brokers.iter().map(rename).collect()
    }
}

/// Finds the accounts at the upstream that belong to the certificates of clients.
pub trait Accounts: Debug + Send + Sync {
    /// `None`: the client authenticates itself. The error says why it may not connect.
    fn find(&self, certificate: Option<&[u8]>) -> Result<Option<Credentials>, String>;
    /// Reads changed files again. Returns those whose change is refused.
    fn reload(&self) -> Vec<std::path::PathBuf>;
    /// Resolves, with the reason, when `find` no longer gives the client the account of this user.
    fn revocation<'a>(
        &'a self,
        certificate: Option<&'a [u8]>,
        user: Option<&'a str>,
    ) -> std::pin::Pin<Box<dyn Future<Output = String> + Send + 'a>>;
}

/// What selects brokers and accounts besides ports. By default nothing does.
#[derive(Clone, Debug, Default)]
pub struct EntryConfig {
    /// The first one is for clients that ask for no name.
    pub domains: Vec<Domain>,
    pub accounts: Option<Arc<dyn Accounts>>,
}

/// How one client has reached this node.
#[derive(Clone, Debug, Default)]
pub struct Entry {
    /// The broker of the port or name. `None`: a node of Baton.
    pub broker: Option<i32>,
    /// The node of the name. Another one may have accepted the connection.
    node: Option<u64>,
    /// The domain whose names the client learns. `None`: it learns ports.
    domain: Option<Domain>,
    /// The account that belongs to the certificate of the client.
    pub account: Option<Credentials>,
    /// Its place among the connections of the gateway.
    place: Option<Arc<Slot>>,
}

impl From<Option<i32>> for Entry {
    /// The entry through the port of a broker, or of the node itself.
    fn from(broker: Option<i32>) -> Self {
        Self { broker, ..Default::default() }
    }
}

impl EntryConfig {
    /// The node that a host name selects.
    pub fn node(&self, host: &str) -> Option<u64> {
        match self.place(host)? {
            (_, Place::Node(node)) => Some(node),
            _ => None,
        }
    }

    /// The longest domain that contains the host: one domain may be part of another.
    fn place(&self, host: &str) -> Option<(&Domain, Place)> {
        let places = self.domains.iter().filter_map(|domain| Some((domain, domain.place(host)?)));
        places.min_by_key(|(domain, _)| Reverse(domain.name.len()))
    }

    /// The entry of a client that has asked for this name at the port of the node itself.
    /// `has_ports`: clients that ask for no name of a domain learn ports.
    pub fn by_name(&self, host: Option<&str>, has_ports: bool) -> Entry {
        let found = host.and_then(|host| self.place(host));
        let first = || self.domains.first().filter(|_| !has_ports).map(|d| (d, Place::Any));
        let Some((domain, place)) = found.or_else(first) else { return Entry::default() };
        let mut entry = Entry { domain: Some(domain.clone()), ..Default::default() };
        match place {
            Place::Any => {}
            Place::Broker(id) => entry.broker = Some(id),
            Place::Node(id) => entry.node = Some(id),
        }
        entry
    }
}

impl Entry {
    pub fn at(self, place: Arc<Slot>) -> Self {
        Self { place: Some(place), ..self }
    }

    /// Whether the client learns a port for each broker, rather than a host name.
    pub fn learns_ports(&self) -> bool {
        self.domain.is_none()
    }

    /// Keeps the connection from being closed for another client.
    pub fn busy(&self) -> Option<Busy> {
        self.place.as_ref().map(Slot::busy)
    }

    /// The brokers that the client may learn from a response to a request of this API.
    pub fn brokers<'a>(
        &self,
        key: i16,
        upstream: &'a Upstream,
    ) -> Cow<'a, [MetadataResponseBroker]> {
        match (&self.domain, key) {
            // Tools create replicas on all brokers of DescribeCluster, so it has no nodes.
            (None, api::DESCRIBE_CLUSTER) => upstream.advertised_brokers().into(),
            (Some(domain), api::DESCRIBE_CLUSTER) => domain.brokers(upstream).into(),
            (Some(domain), api::METADATA | api::FIND_COORDINATOR) => {
                let nodes = upstream.nodes().iter();
                let nodes = nodes.map(|(id, address)| self.node_as_broker(upstream, *id, address));
                domain.brokers(upstream).into_iter().chain(nodes).collect()
            }
            // The other responses contain no addresses.
            _ => (&upstream.advertised).into(),
        }
    }

    /// How a node appears in this client's Metadata. `address` is for clients that learn ports.
    pub fn node_as_broker(
        &self,
        upstream: &Upstream,
        node: u64,
        address: &NodeAddress,
    ) -> MetadataResponseBroker {
        let NodeAddress { host, port } =
            self.domain.as_ref().map_or_else(|| address.clone(), |domain| domain.node(node));
        let node_id = upstream.id_of_node(node);
        MetadataResponseBroker { node_id, host, port: port.into(), rack: None }
    }

    /// The id by which the client knows what it has reached. `own` is the node that has accepted the
    /// connection, and `request` an ApiVersions request, which may name the expected id.
    pub fn id(&self, upstream: &Upstream, own: u64, request: &[u8], version: i16) -> i32 {
        if let Some(broker) = self.broker {
            return broker;
        }
        let id = upstream.id_of_node(self.node.unwrap_or(own));
        // Behind a load balancer, all nodes can have the same address.
        let asked = ApiVersionsRequest::decode(request, version).map_or(-1, |r| r.node_id);
        let address = |id: i32| {
            let broker = upstream.advertised.iter().find(|b| b.node_id == id)?;
            Some((&broker.host, broker.port))
        };
        let is_alias = self.domain.is_none() && upstream.is_node(asked);
        if is_alias && address(asked).is_some() && address(asked) == address(id) {
            return asked;
        }
        id
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::messages::MetadataResponse;

    #[test]
    fn a_name_selects_a_broker_or_a_node() {
        let domain = Domain::new("Kafka.Example.com.", 443);
        for (host, place) in [
            ("b17.kafka.example.com", Some(Place::Broker(17))),
            ("B17.KAFKA.example.com.", Some(Place::Broker(17))),
            ("n2.kafka.example.com", Some(Place::Node(2))),
            ("kafka.example.com", Some(Place::Any)),
            ("bootstrap.kafka.example.com", Some(Place::Any)),
            ("my-kafka.example.com", None),
            ("b17.example.com", None),
            ("localhost", None),
        ] {
            assert_eq!(domain.place(host), place, "{host}");
            let is_told = !matches!(place, None | Some(Place::Any));
            assert_eq!(domain.has_told(host), is_told, "{host}");
        }
    }

    fn upstream(nodes: &[(u64, &str)]) -> Upstream {
        let broker = |node_id| MetadataResponseBroker {
            node_id,
            host: "k".into(),
            port: 1,
            rack: Some("r".into()),
        };
        let mut upstream = Upstream::default();
        upstream
            .update(MetadataResponse { brokers: vec![broker(7), broker(8)], ..Default::default() });
        let address = |host: &str| NodeAddress { host: host.into(), port: 9092 };
        upstream.set_live_nodes(nodes.iter().map(|(id, host)| (*id, address(host))).collect());
        upstream
    }

    #[test]
    fn responses_name_the_domain_that_the_client_has_asked_for() {
        let domains = vec![Domain::new("outside.test", 443), Domain::new("inside.test", 9092)];
        let config = EntryConfig { domains, accounts: None };
        let upstream = upstream(&[(1, "a"), (2, "b")]);
        let learned = |host, has_ports, key| {
            let entry = config.by_name(host, has_ports);
            let brokers = entry.brokers(key, &upstream).into_owned();
            let text = brokers.iter().map(|b| format!("{}={}:{}", b.node_id, b.host, b.port));
            text.collect::<Vec<_>>().join(" ")
        };
        assert_eq!(
            learned(Some("x.inside.test"), true, api::METADATA),
            "7=b7.inside.test:9092 8=b8.inside.test:9092 1000001=n1.inside.test:9092 \
             1000002=n2.inside.test:9092"
        );
        let without_nodes = "7=b7.outside.test:443 8=b8.outside.test:443";
        assert_eq!(learned(None, false, api::DESCRIBE_CLUSTER), without_nodes);
        assert!(learned(Some("localhost"), true, api::METADATA).starts_with("7=b:9100 "));
    }

    #[test]
    fn the_longest_domain_wins() {
        let (outer, inner) = (Domain::new("kafka.test", 443), Domain::new("in.kafka.test", 9092));
        let config = EntryConfig { domains: vec![outer, inner.clone()], accounts: None };
        let entry = config.by_name(Some("b7.in.kafka.test"), false);
        assert_eq!((entry.domain, entry.broker), (Some(inner), Some(7)));
        assert_eq!(config.node("n2.in.kafka.test"), Some(2));
    }

    #[test]
    fn nodes_with_one_address_answer_to_the_ids_of_all() {
        let mut request = Vec::new();
        ApiVersionsRequest { node_id: 1_000_002, ..Default::default() }.encode(5, &mut request);
        let id = |nodes| Entry::default().id(&upstream(nodes), 1, &request, 5);
        assert_eq!(id(&[(1, "a"), (2, "b")]), 1_000_001);
        assert_eq!(id(&[(1, "balancer"), (2, "balancer")]), 1_000_002);
    }
}
