//! The addresses that clients learn.
//!
//! Every Baton node listens for every broker of the upstream. The port of a broker follows from its
//! id, so all nodes agree without communication. All nodes also name the same node as the home of a
//! broker: a client drops its connections when an address changes.

use crate::codec::messages::MetadataResponseBroker;
use std::collections::{BTreeMap, BTreeSet};

/// The Baton node `n` appears in Metadata as the broker with this number plus `n`...
const FIRST_NODE_ID: i32 = 1_000_000;
/// ... or with this one, if a broker of the upstream has a larger id than the other.
pub const HIGH_FIRST_NODE_ID: i32 = 2_000_000_000;
/// The ports after that of the node itself, one for each broker. A cluster with more brokers uses
/// the ports after these too, as far as [`room`] allows.
pub const SLOTS: u16 = 100;

/// The address at which clients reach a Baton node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeAddress {
    pub host: String,
    /// The listener for groups. The next [`SLOTS`] ports belong to the brokers.
    pub port: u16,
}

/// The number before the ids of the nodes. It follows from the brokers, so that all nodes agree.
pub fn first_node_id(brokers: &[MetadataResponseBroker]) -> i32 {
    match brokers.iter().any(|b| b.node_id > FIRST_NODE_ID) {
        true => HIGH_FIRST_NODE_ID,
        false => FIRST_NODE_ID,
    }
}

/// The id in Metadata of a Baton node.
pub fn broker_id_of_node(first: i32, node: u64) -> i32 {
    i32::try_from(node).map_or(i32::MAX, |n| first.saturating_add(n))
}

/// The number of ports for brokers that every node has: up to the end of all ports, or to the port
/// of another node on the same host. At least [`SLOTS`].
pub fn room(nodes: &BTreeMap<u64, NodeAddress>) -> u16 {
    let next_port = |node: &NodeAddress| {
        let on_host = nodes.values().filter(|n| n.host == node.host && n.port > node.port);
        on_host.map(|n| n.port - 1).min().unwrap_or(u16::MAX) - node.port
    };
    nodes.values().map(next_port).min().unwrap_or(SLOTS).max(SLOTS)
}

/// The slot of each broker, from 0: its id modulo [`SLOTS`], or the next free one. If the first
/// [`SLOTS`] are in use, the same rule applies to the next ones, up to `room`. Brokers without a slot
/// are absent.
pub fn slots(brokers: impl IntoIterator<Item = i32>, room: u16) -> BTreeMap<i32, u16> {
    let (mut slots, mut used) = (BTreeMap::new(), BTreeSet::new());
    for id in brokers.into_iter().collect::<BTreeSet<_>>() {
        let first = id.rem_euclid(i32::from(SLOTS)) as u16;
        let hundreds = (0..room).step_by(usize::from(SLOTS));
        let free = hundreds
            .flat_map(|hundred| (0..SLOTS).map(move |n| (first + n) % SLOTS + hundred))
            .find(|slot| *slot < room && !used.contains(slot));
        if let Some(slot) = free {
            used.insert(slot);
            slots.insert(id, slot);
        }
    }
    slots
}

/// The brokers as clients see them: those of the upstream at addresses of Baton, then the nodes of
/// Baton, which have no partitions. `nodes` are those that are alive.
///
/// A broker's home is one of `members`, and it moves only while that node is away. kafkajs can lose
/// its assignment if an address changes while it rejoins.
pub fn advertised(
    upstream: &[MetadataResponseBroker],
    nodes: &BTreeMap<u64, NodeAddress>,
    members: &[u64],
    room: u16,
) -> Vec<MetadataResponseBroker> {
    let slots = slots(upstream.iter().map(|b| b.node_id), room);
    let live: Vec<u64> = nodes.keys().copied().collect();
    let mut brokers = Vec::new();
    for broker in upstream {
        let Some(slot) = slots.get(&broker.node_id) else { continue };
        let choose = |ids: &[u64]| nodes.get(ids.get(usize::from(*slot) % ids.len().max(1))?);
        let Some(home) = choose(members).or_else(|| choose(&live)) else { continue };
        brokers.push(MetadataResponseBroker {
            host: home.host.clone(),
            port: i32::from(home.port) + 1 + i32::from(*slot),
            ..broker.clone()
        });
    }
    let first = first_node_id(upstream);
    brokers.extend(nodes.iter().map(|(node, address)| MetadataResponseBroker {
        node_id: broker_id_of_node(first, *node),
        host: address.host.clone(),
        port: i32::from(address.port),
        rack: None,
    }));
    brokers
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broker(node_id: i32) -> MetadataResponseBroker {
        MetadataResponseBroker { node_id, host: "k".into(), port: 9092, rack: Some("r".into()) }
    }

    #[test]
    fn each_broker_has_its_own_port_on_every_node() {
        let expected = BTreeMap::from([(1, 1), (2, 2), (100, 0), (101, 3)]);
        assert_eq!(slots([1, 101, 2, 100], SLOTS), expected);
        assert_eq!(slots(0..200, SLOTS).len(), 100);
    }

    #[test]
    fn more_brokers_use_the_ports_after_the_first_hundred() {
        let node = |id, host: &str, port| (id, NodeAddress { host: host.into(), port });
        let apart = BTreeMap::from([node(1, "a", 9_092), node(2, "b", 9_092)]);
        assert_eq!(room(&apart), u16::MAX - 9_092);
        let together = BTreeMap::from([node(1, "a", 9_092), node(2, "a", 9_193)]);
        assert_eq!(room(&together), SLOTS);
        let few: BTreeMap<i32, u16> = slots(0..100, SLOTS);
        let all = slots(0..250, room(&apart));
        assert!(few.iter().all(|(id, slot)| all[id] == *slot), "brokers keep their ports");
        assert_eq!((all.len(), all[&100], all[&249]), (250, 100, 249));
        assert_eq!(slots(0..250, 220).len(), 220);
    }

    #[test]
    fn only_the_brokers_of_a_lost_node_move() {
        let upstream = Vec::from_iter((0..6).map(broker));
        let homes = |live: &[u64]| {
            let node = |n: &u64| (*n, NodeAddress { host: n.to_string(), port: 9092 });
            let brokers =
                advertised(&upstream, &live.iter().map(node).collect(), &[1, 2, 3], SLOTS);
            brokers[..6].iter().map(|b| b.host.as_str()).collect::<String>()
        };
        assert_eq!(homes(&[1, 2, 3]), "123123");
        assert_eq!(homes(&[2, 3]), "223323");
        assert_eq!(homes(&[1, 3]), "133113");
        assert_eq!(homes(&[1, 2]), "121122");
    }

    #[test]
    fn brokers_are_spread_over_the_live_nodes() {
        let node = |n: u64| (n, NodeAddress { host: format!("n{n}"), port: 9092 });
        let addresses = |second, nodes: &[u64]| {
            let nodes = nodes.iter().copied().map(node).collect();
            let brokers = advertised(&[broker(1), broker(second)], &nodes, &[], SLOTS);
            brokers
                .iter()
                .map(|b| format!("{}={}:{}", b.node_id, b.host, b.port))
                .collect::<Vec<_>>()
        };
        assert_eq!(
            addresses(2, &[1, 2]),
            ["1=n2:9094", "2=n1:9095", "1000001=n1:9092", "1000002=n2:9092"]
        );
        assert_eq!(addresses(2, &[2]), ["1=n2:9094", "2=n2:9095", "1000002=n2:9092"]);
        let with_high_id = ["1=n1:9094", "1000001=n1:9094", "2000000001=n1:9092"];
        assert_eq!(addresses(1_000_001, &[1])[2], with_high_id[2]);
    }
}
