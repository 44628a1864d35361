//! The status of the cluster, as this node shows it to operators.

use crate::{
    health::upgrade,
    messages::status::{ClusterNode, ClusterProblem, ClusterStatus, ShardStatus, Usage},
    raft_group::{META, RaftGroup},
    state::inner::Inner,
    view::{NodeFacts, View},
};
use baton_raft::NodeId;
use std::collections::BTreeSet;

impl Inner {
    pub fn cluster(&self) -> ClusterStatus {
        let image = self.meta.image();
        let view = self.view();
        let mut members = self.nodes();
        let known = members.keys().chain(image.directories.keys());
        let next_node = known.max().map_or(1, |id| id + 1);
        let mut waiting_nodes = self.peers.forming(self.now());
        waiting_nodes.retain(|node, _| !members.contains_key(node));
        if view.was_removed() {
            members.remove(&view.this);
        }
        let node = |(id, peer)| Some(self.node_status(&view, id, peer, view.nodes.get(&id)?));
        ClusterStatus {
            cluster_id: image.cluster_id,
            name: cluster_name(&view),
            node: view.this,
            next_node,
            waiting_nodes,
            meta_revision: image.revision,
            new_node_options: self.config.new_node_options.clone(),
            feature_level: image.feature_level,
            next_feature_level: upgrade::next_level(self),
            spare_nodes: view.spare_nodes(),
            zone_tolerance: view.zone_tolerance(),
            state_budget: self.budget_usage(),
            nodes: members.into_iter().filter_map(node).collect(),
            meta: ShardStatus { stopped: self.meta.stopped(), ..self.raft_status(META) },
            shards: (0..self.config.shards).map(|shard| self.shard_status(&view, shard)).collect(),
            problems: known_problems(&view),
        }
    }

    fn node_status(&self, view: &View, id: NodeId, peer: String, facts: &NodeFacts) -> ClusterNode {
        let details = &facts.status.details;
        let diverged: Vec<String> =
            facts.diverged_groups().map(|group| group.to_string()).collect();
        ClusterNode {
            id,
            http: self.http(id),
            peer,
            zone: facts.zone().map(String::from),
            state_budget: facts.hosting().map(|hosting| hosting.state_budget),
            voter: view.own().status.peers.contains(&id),
            alive: facts.current().is_some(),
            draining: facts.is_draining(),
            version: details.version.clone(),
            stall: facts.current().and_then(|status| status.details.stall.clone()),
            sickness: view.sickness(id),
            is_shedding: view.vitals(id).is_some_and(|vitals| vitals.is_shedding),
            lacks_upstream: view.lacks_upstream(id),
            divergence: (!diverged.is_empty()).then(|| diverged.join(", ")),
            clock_offset_ms: self.clock_offset_ms(id),
            profile: details.profile.clone(),
        }
    }

    fn shard_status(&self, view: &View, shard: u16) -> ShardStatus {
        let shared = &self.shards[usize::from(shard)];
        let raft = self.raft_status(RaftGroup::of(shard));
        ShardStatus {
            shard,
            // The lock of a stalled shard may never become free.
            serving: raft.quorum && !self.is_stalled() && shared.shard().leading_term().is_some(),
            stopped: shared.stopped(),
            state_bytes: view.size(RaftGroup::of(shard)).map(|size| size.state_bytes),
            stuck_targets: view.stuck_targets(RaftGroup::of(shard)).into_iter().collect(),
            // Raft reports an entry somewhat later than the shard.
            applied: raft.applied.max(shared.applied()),
            ..raft
        }
    }

    fn budget_usage(&self) -> Usage {
        let budget = self.budget.get();
        Usage { used_bytes: budget.limit - budget.free, total_bytes: budget.limit }
    }

    /// The part of the status that a node with the data of a Raft group knows.
    fn raft_status(&self, group: RaftGroup) -> ShardStatus {
        let s = self.report(group);
        ShardStatus {
            shard: 0,
            quorum: s.quorum,
            leader: s.leader.filter(|_| s.quorum),
            term: s.term,
            applied: s.applied,
            last_log: s.last_log,
            voters: s.voters.into_iter().collect(),
            state_bytes: None,
            stuck_targets: Vec::new(),
            serving: false,
            stopped: None,
        }
    }
}

/// The problems that the running nodes have reported, each of them once. A node that is cut off from
/// the upstream is reported as sick instead, because its problems blame Kafka.
fn known_problems(view: &View) -> Vec<ClusterProblem> {
    let trusted = view.nodes.iter().filter(|(node, _)| !view.lacks_upstream(**node));
    let statuses = trusted.filter_map(|(_, facts)| facts.current());
    let all: BTreeSet<_> = statuses.flat_map(|status| &status.details.problems).collect();
    all.into_iter().cloned().collect()
}

/// The name in the settings of the first node that has one. So all nodes show the same name, even if
/// their settings differ.
fn cluster_name(view: &View) -> Option<String> {
    view.nodes.values().find_map(|facts| facts.status.details.profile.cluster_name.clone())
}
