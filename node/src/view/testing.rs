//! Views and statuses for the tests of the policies.

use super::{Contact, GroupFacts, LocalFacts, NodeFacts, View};
use crate::{
    messages::status::{Hosting, NodeStatus, Phase, Usage, Vitals},
    raft_group::{META, RaftGroup},
    replica::checksums::{ChecksumReport, Standing},
    voters::Nodes,
};
use baton_coordinator::types::ids::Millis;
use baton_raft::{Condition, NodeId};
use std::sync::Arc;

pub const STEADY_MS: Millis = 30_000;

pub const GOOD: Condition =
    Condition { is_poor: false, slow_ms: None, is_flapping: false, steady_ms: STEADY_MS };
pub const SLOW: Condition = Condition { is_poor: true, slow_ms: Some(300), steady_ms: 0, ..GOOD };
pub const BROKEN: Condition = Condition { slow_ms: None, ..SLOW };

impl NodeStatus {
    /// The status of a healthy node of `cluster`.
    pub fn healthy(node: NodeId, cluster: &Nodes) -> NodeStatus {
        let peers = cluster.iter().copied();
        let mut status =
            NodeStatus { phase: Phase::Member, peers: peers.clone().collect(), ..Self::default() };
        let links = peers.filter(|peer| *peer != node).map(|peer| (peer, GOOD)).collect();
        let vitals = Vitals { disk: GOOD, links, has_meta_leader: true, ..Vitals::default() };
        let state_budget = Usage { used_bytes: 0, total_bytes: 1 << 30 };
        status.details.vitals = Some(Box::new(vitals));
        status.details.hosting = Some(Box::new(Hosting { state_budget, ..Hosting::default() }));
        status
    }

    pub fn vitals_mut(&mut self) -> &mut Vitals {
        self.details.vitals.get_or_insert_default()
    }

    pub fn hosting_mut(&mut self) -> &mut Hosting {
        self.details.hosting.get_or_insert_default()
    }

    pub fn set_outvoted(&mut self, group: RaftGroup) {
        let standing = Standing::Outvoted;
        let report = ChecksumReport { checksum: Default::default(), agreeing: [].into(), standing };
        self.details.checksums.insert(group, report);
    }
}

impl GroupFacts {
    pub fn healthy(leader: NodeId, voters: &Nodes) -> GroupFacts {
        GroupFacts {
            leader: Some(leader),
            has_quorum: true,
            voters: voters.clone(),
            members: voters.clone(),
            is_settled: true,
            ready: Some(voters.clone()),
        }
    }
}

impl View {
    /// Node 1's view of the healthy nodes 1 to `size`. `shards` has a word for each shard, with a
    /// digit for each of its voters. The first voter leads.
    pub fn healthy(size: NodeId, shards: &str) -> View {
        let cluster: Nodes = (1..=size).collect();
        let facts = |node: NodeId| (node, NodeFacts::of(NodeStatus::healthy(node, &cluster)));
        let shard = |word: &str| {
            let voters: Vec<NodeId> = word.bytes().map(|digit| (digit - b'0').into()).collect();
            GroupFacts::healthy(voters[0], &voters.into_iter().collect())
        };
        let shards = (0..).map(RaftGroup::of).zip(shards.split_whitespace().map(shard));
        View {
            this: 1,
            nodes: (1..=size).map(facts).collect(),
            groups: shards.chain([(META, GroupFacts::healthy(1, &cluster))]).collect(),
            steady_ms: STEADY_MS,
            local: LocalFacts {
                has_cluster: true,
                is_registered: true,
                has_served_level: true,
                meta_voters: cluster,
                caught_up_ms: Some(STEADY_MS),
                ..LocalFacts::default()
            },
        }
    }

    pub fn facts_mut(&mut self, node: NodeId) -> &mut NodeFacts {
        self.nodes.get_mut(&node).unwrap()
    }

    pub fn status_mut(&mut self, node: NodeId) -> &mut NodeStatus {
        Arc::make_mut(&mut self.facts_mut(node).status)
    }

    pub fn group_mut(&mut self, group: RaftGroup) -> &mut GroupFacts {
        self.groups.get_mut(&group).unwrap()
    }

    /// These nodes stop, and their Raft groups notice it.
    pub fn without(mut self, stopped: &[NodeId]) -> View {
        for node in stopped {
            self.facts_mut(*node).contact = Contact::Silent;
        }
        for group in Vec::from_iter(self.groups.keys().copied()) {
            let ready: Nodes = self.voters(group).filter(|node| !stopped.contains(node)).collect();
            self.group_mut(group).has_quorum = self.is_quorum(group, ready.len());
            self.group_mut(group).ready = Some(ready);
        }
        self
    }
}
