//! The last status of each peer, and how the peer answers.
//!
//! Decisions about the cluster read a [`View`](crate::view::View). The lookups here are for the code
//! that builds it, and for requests, which cannot afford one.

use crate::{
    locks::lock,
    messages::status::{NodeStatus, Phase, ShardReport},
    raft_group::RaftGroup,
    view::{Contact, NodeFacts},
};
use baton_coordinator::types::ids::Millis;
use baton_raft::NodeId;
use std::{
    collections::BTreeMap,
    mem,
    sync::{Arc, Mutex},
};

/// A peer is silent once it has not answered this node for this long.
const SILENCE_MS: Millis = 3_000;
/// A peer is late if its last answer is older than this when its status arrives.
const LATE_MS: Millis = 1_000;

pub struct Peers {
    /// This node knows nothing about the time before its start.
    started: Millis,
    known: Mutex<BTreeMap<NodeId, Peer>>,
}

struct Peer {
    status: Arc<NodeStatus>,
    received_at: Millis,
    /// When the peer had last answered this node, at that time.
    answered_at: Option<Millis>,
    /// The same for the last status in which it could store entries.
    worked_at: Option<Millis>,
    /// How the last exchange went.
    exchange: Contact,
}

impl Peer {
    fn contact(&self, now: Millis) -> Contact {
        let is_recent = self.answered_at.is_some_and(|at| now < at + SILENCE_MS);
        if is_recent { self.exchange } else { Contact::Silent }
    }
}

impl Peers {
    pub fn new(started: Millis) -> Peers {
        Peers { started, known: Mutex::default() }
    }

    /// Takes a peer's status. It may have come over a connection that the peer has opened, which
    /// does not show that this node can reach it. So `answered_ms_ago` decides the contact.
    pub fn receive(
        &self,
        from: NodeId,
        status: Arc<NodeStatus>,
        answered_ms_ago: Option<Millis>,
        now: Millis,
    ) {
        let answered_at = answered_ms_ago.map(|ms| now.saturating_sub(ms));
        let is_late = answered_ms_ago.is_none_or(|ms| ms > LATE_MS);
        let exchange = if is_late { Contact::Late } else { Contact::Answering };
        let mut known = lock(&self.known);
        let worked_before = known.get(&from).and_then(|peer| peer.worked_at);
        let worked_at = if status.details.can_store() { answered_at } else { worked_before };
        known.insert(from, Peer { status, received_at: now, answered_at, worked_at, exchange });
    }

    /// A peer has not answered this node's status.
    pub fn note_late(&self, node: NodeId) {
        if let Some(peer) = lock(&self.known).get_mut(&node) {
            peer.exchange = peer.exchange.min(Contact::Late);
        }
    }

    /// This node's status could not be delivered. Returns whether that is news.
    pub fn note_unreachable(&self, node: NodeId) -> bool {
        lock(&self.known).get_mut(&node).is_some_and(|peer| {
            mem::replace(&mut peer.exchange, Contact::Unreachable) != Contact::Unreachable
        })
    }

    pub fn is_unreachable(&self, node: NodeId) -> bool {
        lock(&self.known).get(&node).is_some_and(|peer| peer.exchange == Contact::Unreachable)
    }

    pub fn facts(&self, node: NodeId, now: Millis) -> NodeFacts {
        let known = lock(&self.known);
        let peer = known.get(&node);
        let worked_at = peer.and_then(|peer| peer.worked_at).unwrap_or(0).max(self.started);
        NodeFacts {
            status: peer.map(|peer| peer.status.clone()).unwrap_or_default(),
            contact: peer.map_or(Contact::Silent, |peer| peer.contact(now)),
            worked_ms_ago: now.saturating_sub(worked_at),
            is_removed: false,
        }
    }

    /// A peer's last status and the time of its arrival, even if the peer is silent now.
    pub fn last_status(&self, node: NodeId) -> Option<(Arc<NodeStatus>, Millis)> {
        lock(&self.known).get(&node).map(|peer| (peer.status.clone(), peer.received_at))
    }

    /// The statuses of the peers that are not silent, including those outside the cluster.
    pub fn current(&self, now: Millis) -> BTreeMap<NodeId, Arc<NodeStatus>> {
        let known = lock(&self.known);
        let running = known.iter().filter(|(_, peer)| peer.contact(now) > Contact::Silent);
        running.map(|(node, peer)| (*node, peer.status.clone())).collect()
    }

    /// The addresses of the running peers that have registered their directories, but have no Raft
    /// group yet. This node does not call them, so only their own statuses show that they run.
    pub fn forming(&self, now: Millis) -> BTreeMap<NodeId, String> {
        let known = lock(&self.known);
        let forming = known.iter().filter(|(_, peer)| {
            peer.status.phase == Phase::Forming && now < peer.received_at + SILENCE_MS
        });
        forming.map(|(node, peer)| (*node, peer.status.details.peer_address.clone())).collect()
    }

    /// The report of the leader with the newest term, or of another peer that hosts the shard.
    pub fn report(&self, group: RaftGroup, now: Millis) -> Option<ShardReport> {
        let known = lock(&self.known);
        let running = known.iter().filter(|(_, peer)| peer.contact(now) > Contact::Silent);
        let reports = running.filter_map(|(node, peer)| {
            let report = peer.status.hosted_shards.get(&group)?;
            let answers = peer.exchange == Contact::Answering;
            Some((answers && report.quorum && report.leader == Some(*node), report))
        });
        let best = reports.max_by_key(|(leads, report)| (*leads, report.term));
        best.map(|(_, report)| report.clone())
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;
    use crate::view::NodeState;

    #[test]
    fn a_peer_that_stops_answering_is_late_then_down_then_lost() {
        let peers = Peers::new(1_000);
        let seen_at = |now| {
            let facts = peers.facts(2, now);
            (facts.contact, facts.state())
        };
        assert_eq!(seen_at(10_999), (Contact::Silent, NodeState::Down), "it was never heard");
        peers.receive(2, Arc::default(), Some(0), 20_000);
        assert_eq!(seen_at(20_000), (Contact::Answering, NodeState::Working));
        peers.note_late(2);
        assert_eq!(seen_at(21_000), (Contact::Late, NodeState::Working));
        assert!(peers.note_unreachable(2) && !peers.note_unreachable(2));
        peers.note_late(2);
        assert_eq!(seen_at(22_999), (Contact::Unreachable, NodeState::Working));
        assert_eq!(seen_at(23_000), (Contact::Silent, NodeState::Down));
        // Its own calls still arrive.
        peers.receive(2, Arc::default(), Some(9_000), 29_000);
        assert_eq!(seen_at(30_000), (Contact::Silent, NodeState::Lost));
        assert!(peers.current(30_000).is_empty());
    }
}
