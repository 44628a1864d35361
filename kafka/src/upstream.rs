//! The existing Kafka cluster behind the gateway.

pub mod account;
mod addresses;
mod brokers;
mod client;
mod connections;
mod follow;
mod missing_topics;
mod offsets;
mod pace;
mod reach;
mod stored;
mod topics;
pub mod warnings;
mod watch;

pub use addresses::first_success;
pub use brokers::{NodeAddress, SLOTS};
pub use client::{Client, ForClient, UpstreamConfig, decode_response};
pub use connections::{Connections, RequestFailure};
pub use offsets::UpstreamOffsets;
pub use watch::{Watcher, watch};

use crate::codec::messages::{ApiVersionsResponse, MetadataResponse, MetadataResponseBroker};
use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// What this node knows about the upstream.
#[derive(Clone, Debug, Default)]
pub struct Upstream {
    /// The last answer with all topics. Its brokers have their real addresses.
    pub metadata: MetadataResponse,
    /// The brokers at the addresses that clients may learn, and the nodes of Baton.
    pub advertised: Vec<MetadataResponseBroker>,
    /// The live nodes of Baton.
    nodes: BTreeMap<u64, NodeAddress>,
    /// The nodes that the brokers are spread over, alive or not. If it is empty, the live nodes.
    members: Vec<u64>,
    /// When each node last stopped being live, and its address at that time.
    losses: BTreeMap<u64, (Instant, NodeAddress)>,
    /// The ports for brokers that every node has, beyond the first [`SLOTS`].
    more_slots: u16,
    /// The supported versions of each broker that this node has asked.
    versions: BTreeMap<i32, ApiVersionsResponse>,
    /// Those that all of them support.
    common_versions: ApiVersionsResponse,
    pub access: Access,
}

/// How the upstream has answered Baton's own requests lately.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Access {
    /// No broker answers.
    #[default]
    Away,
    /// Brokers close new connections, for example because of a limit.
    Closed,
    /// Brokers refuse the account of Baton. Those of clients may be valid.
    Refused,
    Granted,
}

impl Access {
    /// What users have to know.
    fn problem(self) -> &'static str {
        match self {
            Self::Refused => {
                "the upstream rejects Baton's account, so groups cannot commit: check \
                 --upstream-user, then restart the node"
            }
            _ => "the upstream Kafka cluster is unreachable, retrying",
        }
    }
}

/// The real address of a broker.
fn broker_address(broker: &MetadataResponseBroker) -> String {
    format!("{}:{}", broker.host, broker.port)
}

impl Upstream {
    /// The real address of a broker.
    pub fn address(&self, broker: i32) -> Option<String> {
        let broker = self.metadata.brokers.iter().find(|b| b.node_id == broker)?;
        Some(broker_address(broker))
    }

    /// The real addresses of all brokers.
    pub fn addresses(&self) -> Vec<String> {
        self.metadata.brokers.iter().map(broker_address).collect()
    }

    /// Whether clients can reach a broker.
    pub fn is_reachable(&self) -> bool {
        self.access >= Access::Refused
    }

    /// The id by which clients know a node of Baton.
    pub fn id_of_node(&self, node: u64) -> i32 {
        brokers::broker_id_of_node(brokers::first_node_id(&self.metadata.brokers), node)
    }

    /// Whether clients know a node of Baton by this id.
    pub fn is_node(&self, id: i32) -> bool {
        id > brokers::first_node_id(&self.metadata.brokers)
    }

    /// The brokers of the upstream at the addresses that clients may learn.
    pub fn advertised_brokers(&self) -> Vec<MetadataResponseBroker> {
        self.advertised.iter().filter(|b| !self.is_node(b.node_id)).cloned().collect()
    }

    /// The versions that a broker supports. For `None`, and for a broker that has not been asked
    /// yet: those that all known brokers support.
    pub fn versions(&self, broker: Option<i32>) -> &ApiVersionsResponse {
        broker.and_then(|b| self.versions.get(&b)).unwrap_or(&self.common_versions)
    }

    fn set_versions(&mut self, broker: i32, versions: ApiVersionsResponse) {
        self.versions.insert(broker, versions);
        self.find_common_versions();
    }

    /// Not for each request: with 200 brokers it takes a millisecond.
    fn find_common_versions(&mut self) {
        let mut all = self.versions.values();
        // Metadata omits fenced brokers, so none may be left. The last versions then stay, because
        // a client asks only once per connection.
        let Some(mut common) = all.next().cloned() else { return };
        for other in all {
            common.api_keys.retain_mut(|key| {
                let Some(k) = other.api_keys.iter().find(|k| k.api_key == key.api_key) else {
                    return false;
                };
                key.min_version = key.min_version.max(k.min_version);
                key.max_version = key.max_version.min(k.max_version);
                key.min_version <= key.max_version
            });
        }
        self.common_versions = common;
    }

    /// The broker whose clients connect to this slot.
    pub fn broker_at(&self, slot: u16) -> Option<i32> {
        self.slots().into_iter().find(|(_, s)| *s == slot).map(|(id, _)| id)
    }

    /// The slot of each broker that clients can reach.
    fn slots(&self) -> BTreeMap<i32, u16> {
        brokers::slots(self.metadata.brokers.iter().map(|b| b.node_id), SLOTS + self.more_slots)
    }

    /// Replaces the brokers and topics by those of a new answer.
    pub fn update(&mut self, metadata: MetadataResponse) {
        let exists = |id: &i32| metadata.brokers.iter().any(|b| b.node_id == *id);
        self.versions.retain(|id, _| *id == -1 || exists(id));
        // -1 is a configured address, whose broker is not known.
        if self.versions.len() > 1 {
            self.versions.remove(&-1);
        }
        self.find_common_versions();
        self.metadata = metadata;
        self.advertise();
    }

    fn advertise(&mut self) {
        let room = SLOTS + self.more_slots;
        self.advertised =
            brokers::advertised(&self.metadata.brokers, &self.nodes, &self.members, room);
    }

    /// Sets the nodes of Baton that the configuration names, alive or not, and the first port of
    /// this node.
    fn set_configured_nodes(&mut self, nodes: &BTreeMap<u64, NodeAddress>, port: u16) {
        self.more_slots = brokers::room(nodes).min(u16::MAX - port).saturating_sub(SLOTS);
        self.advertise();
    }
    pub fn nodes(&self) -> &BTreeMap<u64, NodeAddress> {
        &self.nodes
    }
    fn set_members(&mut self, members: Vec<u64>) {
        self.members = members;
        self.advertise();
    }
    /// Replaces the live nodes of Baton.
    pub fn set_live_nodes(&mut self, nodes: BTreeMap<u64, NodeAddress>) {
        for (node, address) in self.nodes.iter().filter(|(node, _)| !nodes.contains_key(node)) {
            self.losses.insert(*node, (Instant::now(), address.clone()));
        }
        self.nodes = nodes;
        self.advertise();
    }
    /// The nodes that were lost or drained within this time, including those that have returned.
    pub fn nodes_lost_within(&self, time: Duration) -> impl Iterator<Item = (u64, &NodeAddress)> {
        let recent = self.losses.iter().filter(move |(_, (at, _))| at.elapsed() < time);
        recent.map(|(node, (_, address))| (*node, address))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::messages::ApiVersionsResponseApiVersion as ApiVersion;

    #[test]
    fn the_common_versions_follow_the_brokers() {
        let mut upstream = Upstream::default();
        for (broker, max_version) in [(1, 9), (2, 7)] {
            let api_keys = vec![ApiVersion { api_key: 0, min_version: 0, max_version }];
            upstream.set_versions(broker, ApiVersionsResponse { api_keys, ..Default::default() });
        }
        let newest = |u: &Upstream, broker| u.versions(broker).api_keys[0].max_version;
        assert_eq!([None, Some(1), Some(3)].map(|broker| newest(&upstream, broker)), [7, 9, 7]);
        let brokers = vec![MetadataResponseBroker { node_id: 1, ..Default::default() }];
        upstream.update(MetadataResponse { brokers, ..Default::default() });
        assert_eq!(newest(&upstream, None), 9, "the older broker is gone");
        upstream.update(MetadataResponse::default());
        assert_eq!(newest(&upstream, None), 9, "all brokers are fenced");
    }
}
