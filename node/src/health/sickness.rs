//! Which nodes are slow or unsteady, judged by what all live nodes have measured.
//!
//! A node cannot judge itself: it forgets its crashes, and it cannot tell its own slow network from
//! that of its peers. So a link counts as bad if either of its ends says so.

use crate::{
    locks::lock, messages::status::Vitals, placement::Nodes, raft_group::META, state::inner::Inner,
};
use baton_coordinator::types::ids::Millis;
use baton_raft::{Condition, NodeId};
use std::collections::BTreeMap;

/// The vitals of the live nodes. Versions before 0.7 report none.
pub struct ClusterVitals(BTreeMap<NodeId, Vitals>);

impl Inner {
    pub fn own_vitals(&self) -> Option<Vitals> {
        let raft = self.raft.get()?;
        Some(Vitals {
            disk: raft.disk_condition(),
            links: raft.link_conditions(),
            has_meta_leader: self.quorum_answers(META),
        })
    }

    pub fn cluster_vitals(&self) -> ClusterVitals {
        let own = self.own_vitals().map(|vitals| (self.config.node, vitals));
        let (now, peers) = (self.now(), lock(&self.peers));
        let alive = peers.iter().filter(|(_, peer)| peer.is_alive(now));
        let reported =
            alive.filter_map(|(node, peer)| Some((*node, peer.status.details.vitals.clone()?)));
        ClusterVitals(reported.chain(own).collect())
    }
}

impl ClusterVitals {
    /// What the two ends of a link report of it.
    fn link(&self, a: NodeId, b: NodeId) -> impl Iterator<Item = &Condition> {
        [(a, b), (b, a)].into_iter().filter_map(|(from, to)| self.0.get(&from)?.links.get(&to))
    }

    /// Whether a node could keep a leader lease: its good links reach a quorum of the voters.
    pub fn reaches_quorum(&self, node: NodeId, voters: &Nodes) -> bool {
        let is_reached = |voter: &&NodeId| !self.link(node, **voter).any(|link| link.is_poor);
        2 * voters.iter().filter(is_reached).count() > voters.len()
    }

    /// Broken links alone do not count. They either cause an election, or have just been repaired.
    pub fn is_too_slow_to_lead(&self, node: NodeId, voters: &Nodes) -> bool {
        let mut links = voters.iter().flat_map(|voter| self.link(node, *voter));
        !self.reaches_quorum(node, voters) && links.any(|link| link.slow_ms.is_some())
    }

    /// Whether the disks of these nodes, and the links between them, have been steady for `ms`.
    pub fn are_steady(&self, nodes: &Nodes, ms: Millis) -> bool {
        nodes.iter().filter_map(|node| self.0.get(node)).all(|vitals| {
            let links = nodes.iter().filter_map(|node| vitals.links.get(node));
            vitals.has_meta_leader && links.chain([&vitals.disk]).all(|part| part.steady_ms >= ms)
        })
    }

    /// False if the node does not say.
    pub fn has_meta_leader(&self, node: NodeId) -> bool {
        self.0.get(&node).is_some_and(|vitals| vitals.has_meta_leader)
    }

    /// In what way a node is sick, and what to check.
    pub fn describe_sickness(&self, node: NodeId) -> Option<String> {
        if let Some(ms) = self.0.get(&node).and_then(|vitals| vitals.disk.slow_ms) {
            return Some(format!("its disk takes {ms} ms to sync. Check the disk or its volume"));
        }
        let slow = self.blamed_links(node, |link| link.slow_ms.is_some());
        let links = slow.iter().flat_map(|peer| self.link(node, *peer));
        if let Some(ms) = links.filter_map(|link| link.slow_ms).max() {
            let peers = name_nodes(&slow);
            return Some(format!(
                "its round trips to {peers} take {ms} ms. Check its network and CPU"
            ));
        }
        let flapping = self.blamed_links(node, |link| link.is_flapping);
        (!flapping.is_empty()).then(|| {
            format!(
                "it keeps losing contact with {}. Check it for restarts, pauses and packet loss",
                name_nodes(&flapping)
            )
        })
    }

    /// The peers to which a node has a bad link, except those that have more bad links themselves.
    fn blamed_links(&self, node: NodeId, is_bad: fn(&Condition) -> bool) -> Nodes {
        let known: Nodes =
            self.0.values().flat_map(|vitals| vitals.links.keys()).copied().collect();
        let bad_links = |node: NodeId| -> Nodes {
            let peers = known.iter().chain(self.0.keys()).copied();
            peers.filter(|peer| self.link(node, *peer).any(is_bad)).collect()
        };
        let own = bad_links(node);
        own.iter().copied().filter(|peer| bad_links(*peer).len() <= own.len()).collect()
    }
}

/// For example `node 1 and node 2`.
fn name_nodes(nodes: &Nodes) -> String {
    nodes.iter().map(|node| format!("node {node}")).collect::<Vec<_>>().join(" and ")
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: Condition =
        Condition { is_poor: false, slow_ms: None, is_flapping: false, steady_ms: 30_000 };
    const SLOW: Condition = Condition { is_poor: true, slow_ms: Some(300), steady_ms: 0, ..GOOD };
    const FLAPPING: Condition = Condition { is_flapping: true, steady_ms: 29_999, ..GOOD };

    /// Three nodes. In each pair, the first node reports the `bad` condition of the second.
    fn cluster(bad: Condition, pairs: &[(NodeId, NodeId)]) -> ClusterVitals {
        let vitals = |node| {
            let link = |peer| (peer, if pairs.contains(&(node, peer)) { bad } else { GOOD });
            let links = (1..=3).filter(|peer| *peer != node).map(link).collect();
            (node, Vitals { disk: GOOD, links, has_meta_leader: true })
        };
        ClusterVitals((1..=3).map(vitals).collect())
    }

    fn sick(vitals: &ClusterVitals) -> Vec<NodeId> {
        (1..=3).filter(|node| vitals.describe_sickness(*node).is_some()).collect()
    }

    fn fit_to_lead(vitals: &ClusterVitals) -> Vec<NodeId> {
        (1..=3).filter(|node| vitals.reaches_quorum(*node, &Nodes::from([1, 2, 3]))).collect()
    }

    #[test]
    fn a_slow_node_is_blamed_whichever_end_notices() {
        for pairs in [[(1, 3), (2, 3)], [(3, 1), (3, 2)], [(3, 1), (2, 3)]] {
            let vitals = cluster(SLOW, &pairs);
            assert_eq!((sick(&vitals), fit_to_lead(&vitals)), (vec![3], vec![1, 2]));
            assert!(vitals.describe_sickness(3).unwrap().contains("node 1 and node 2 take 300 ms"));
        }
    }

    #[test]
    fn one_slow_link_names_both_ends_and_deposes_nobody() {
        let vitals = cluster(SLOW, &[(1, 3)]);
        assert_eq!((sick(&vitals), fit_to_lead(&vitals)), (vec![1, 3], vec![1, 2, 3]));
    }

    #[test]
    fn nobody_is_a_better_leader_if_all_links_are_slow() {
        assert!(fit_to_lead(&cluster(SLOW, &[(1, 2), (2, 3), (3, 1)])).is_empty());
    }

    #[test]
    fn a_node_that_has_just_returned_keeps_its_leaderships() {
        let gives_way =
            |bad| cluster(bad, &[(1, 3), (2, 3)]).is_too_slow_to_lead(3, &Nodes::from([1, 2, 3]));
        assert!(gives_way(SLOW));
        assert!(!gives_way(Condition { slow_ms: None, ..SLOW }));
    }

    #[test]
    fn a_crash_loop_is_named_even_while_the_node_is_down() {
        let mut vitals = cluster(FLAPPING, &[(1, 3), (2, 3)]);
        assert_eq!(sick(&vitals), [3]);
        assert!(!vitals.are_steady(&Nodes::from([1, 2, 3]), 30_000));
        assert!(vitals.are_steady(&Nodes::from([1, 2]), 30_000));
        vitals.0.remove(&3);
        assert_eq!(sick(&vitals), [3]);
    }

    #[test]
    fn a_slow_disk_is_named_and_stops_the_balancer() {
        let mut vitals = cluster(GOOD, &[]);
        assert!(sick(&vitals).is_empty());
        vitals.0.get_mut(&2).unwrap().disk = SLOW;
        assert_eq!(sick(&vitals), [2]);
        assert!(!vitals.are_steady(&Nodes::from([1, 2, 3]), 30_000));
    }
}
