//! The status of this node and of the cluster.

use crate::{
    health::upgrade,
    locks::lock,
    messages::status::{
        ClusterNode, ClusterProblem, ClusterStatus, NodeDetails, NodeProfile, NodeStatus, Phase,
        ShardSize, ShardStatus, Usage,
    },
    raft_group::{META, RaftGroup},
    state::inner::{ALIVE_MS, Inner, PeerStatus, TroubledGroups},
    view::View,
};
use baton_coordinator::types::ids::Millis;
use baton_raft::NodeId;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::Ordering::{self, Relaxed},
};

/// Maximum number of silent groups in a status, and of stalled groups.
const REPORTED_GROUPS_MAX: usize = 1_000;
/// How long the statuses repeat the same silent and stalled groups.
const REPORTED_GROUPS_MS: Millis = 1_000;
/// A peer counts as responsive for this long after its last reply.
const ANSWERS_MS: Millis = 1_000;

impl Inner {
    pub fn phase(&self) -> Phase {
        match self.raft.get() {
            Some(raft) if raft.is_initialized(META.0) => Phase::Member,
            _ if self.formed.load(Ordering::Acquire) => Phase::Forming,
            _ => Phase::Asking,
        }
    }

    /// The status that this node sends to its peers.
    pub fn own_status(&self) -> NodeStatus {
        let mut status = self.brief_status();
        if status.details.stall.is_none() {
            let mut groups = lock(&self.troubled_groups);
            if self.now() >= groups.valid_until {
                *groups = self.find_troubled_groups();
            }
            status.details.silent_groups = groups.silent.clone();
            status.details.stalled_groups = groups.stalled.clone();
        }
        status
    }

    /// The status without what needs the lock of a shard.
    pub fn brief_status(&self) -> NodeStatus {
        NodeStatus {
            http: self.config.http_advertise.clone(),
            phase: self.phase(),
            draining: self.refuses_leaderships(),
            shards: self.config.shards,
            peers: self.voters(),
            newest_level: upgrade::newest_level(),
            hosted_shards: self.hosted_shards(),
            details: NodeDetails {
                peer_address: self.config.peers.get(&self.config.node).cloned().unwrap_or_default(),
                disk_full: self.is_disk_full(),
                silent_groups: BTreeMap::new(),
                stalled_groups: BTreeMap::new(),
                newest_level_since_ms: upgrade::newest_level_since_ms(self),
                version: Some(upgrade::version()),
                problems: lock(&self.problems).clone(),
                stall: self.stall(),
                wall_us: Some(self.config.clock.own().wall_us),
                free_bytes: Some(self.budget.own_free()),
                profile: self.profile_of(self.config.node),
                checksums: self.checksum_reports(),
                vitals: self.own_vitals().map(Box::new),
                hosting: Some(Box::new(self.own_hosting())),
                moved_nodes: self.unstored_addresses(META),
            },
        }
    }

    /// The addresses in use that differ from those that a Raft group has stored.
    pub fn unstored_addresses(&self, raft_group: RaftGroup) -> BTreeMap<NodeId, String> {
        let (Some(group), Some(raft)) = (self.group(raft_group), self.raft.get()) else {
            return BTreeMap::new();
        };
        let members = group.members();
        let mut moved = raft.addresses_in_use();
        moved.retain(|node, address| members.get(node).is_some_and(|stored| stored != address));
        moved
    }

    /// The voters of the meta group, or the configured nodes while the cluster forms.
    fn voters(&self) -> Vec<NodeId> {
        match self.group(META).map(|g| g.status().voters) {
            Some(voters) if !voters.is_empty() => voters,
            _ => self.config.peers.keys().copied().collect(),
        }
    }

    pub fn receive_status(&self, from: NodeId, status: NodeStatus) {
        // The status may have come over a connection that the peer has opened. That does not show
        // that this node can reach it.
        let silence = self.raft.get().and_then(|raft| raft.time_since_answer(from));
        let silence = silence.map(|time| time.as_millis() as Millis);
        let at = silence.map_or(0, |ms| self.now().saturating_sub(ms).max(1));
        let answers = silence.is_some_and(|ms| ms <= ANSWERS_MS);
        let worked_before = lock(&self.peers).get(&from).map_or(0, |peer| peer.worked_at);
        let worked_at = if status.details.can_store() { at } else { worked_before };
        let received = self.now();
        let peer = PeerStatus { status, at, worked_at, received, answers, is_unreachable: false };
        self.follow_moves(from, &peer);
        self.compare_checksums(from, &peer.status.details.checksums);
        lock(&self.peers).insert(from, peer);
        self.follow_peer_budgets();
        if !self.config.clock.peers.are_compared(self.now()) {
            self.status_wanted.notify_one();
        }
    }

    /// A peer has not answered the status of this node.
    pub fn note_silence(&self, peer: NodeId) {
        if let Some(p) = lock(&self.peers).get_mut(&peer) {
            p.answers = false;
        }
    }

    /// Scans all members of the shards that this node leads.
    fn find_troubled_groups(&self) -> TroubledGroups {
        let now = self.config.clock.now();
        let silent = self.shards.iter().flat_map(|s| s.shard().silent_groups(None, now));
        let stalled = self.shards.iter().flat_map(|s| s.shard().stalled_groups(None, now));
        let stalled = stalled.filter(|(_, stalls)| stalls.problem.is_some());
        TroubledGroups {
            silent: silent.take(REPORTED_GROUPS_MAX).collect(),
            stalled: stalled.take(REPORTED_GROUPS_MAX).collect(),
            valid_until: self.now() + REPORTED_GROUPS_MS,
        }
    }

    pub fn cluster(&self) -> ClusterStatus {
        let image = self.meta.image();
        let peers = lock(&self.peers).clone();
        let (this, view) = (self.config.node, self.leadership_view());
        let (mut members, voters) = (self.nodes(), self.voters());
        let known = members.keys().chain(image.directories.keys());
        let next_node = known.max().map_or(1, |id| id + 1);
        if self.was_removed() {
            members.remove(&this);
        }
        let hostings = self.hostings();
        let sizes = self.shard_sizes(&hostings);
        let nodes = members.iter().map(|(id, address)| ClusterNode {
            id: *id,
            http: self.http(*id),
            peer: address.clone(),
            zone: hostings.get(id).and_then(|hosting| hosting.zone.clone()),
            state_budget: hostings.get(id).map(|hosting| hosting.state_budget),
            voter: voters.contains(id),
            alive: self.is_alive(*id),
            draining: if *id == this {
                self.draining.load(Ordering::Acquire)
            } else {
                // A stalled or full node refuses leaderships too, but is not draining.
                peers.get(id).is_some_and(|p| p.status.draining && p.status.details.can_store())
            },
            version: if *id == this {
                Some(upgrade::version())
            } else {
                peers.get(id).and_then(|p| p.status.details.version.clone())
            },
            stall: if *id == this {
                self.stall()
            } else {
                let alive = peers.get(id).filter(|p| p.is_alive(self.now()));
                alive.and_then(|p| p.status.details.stall.clone())
            },
            sickness: view.sickness(*id),
            lacks_upstream: view.lacks_upstream(*id),
            divergence: self.describe_divergence(*id),
            clock_offset_ms: self.clock_offset_ms(*id),
            profile: self.profile_of(*id),
        });
        ClusterStatus {
            cluster_id: image.cluster_id,
            name: self.cluster_name(),
            node: this,
            next_node,
            waiting_nodes: self.waiting_nodes(&peers),
            meta_revision: image.revision,
            new_node_options: self.config.new_node_options.clone(),
            feature_level: image.feature_level,
            next_feature_level: upgrade::next_level(self),
            spare_nodes: self.spare_nodes(),
            zone_tolerance: self.zone_tolerance(&hostings),
            state_budget: self.budget_usage(),
            nodes: nodes.collect(),
            meta: ShardStatus { stopped: self.meta.stopped(), ..self.raft_status(META) },
            shards: (0..self.config.shards).map(|shard| self.shard_status(shard, &sizes)).collect(),
            problems: self.known_problems(&peers, &view),
        }
    }

    fn shard_status(&self, shard: u16, sizes: &BTreeMap<RaftGroup, ShardSize>) -> ShardStatus {
        let shared = &self.shards[usize::from(shard)];
        let raft = self.raft_status(RaftGroup::of(shard));
        ShardStatus {
            shard,
            // The lock of a stalled shard may never become free.
            serving: raft.quorum && !self.is_stalled() && shared.shard().leading_term().is_some(),
            stopped: shared.stopped(),
            state_bytes: sizes.get(&RaftGroup::of(shard)).map(|size| size.state_bytes),
            // Raft reports an entry somewhat later than the shard.
            applied: raft.applied.max(shared.applied()),
            ..raft
        }
    }

    fn budget_usage(&self) -> Usage {
        let budget = self.budget.get();
        Usage { used_bytes: budget.limit - budget.free, total_bytes: budget.limit }
    }

    /// The running nodes that have registered their directories, but have not been added yet.
    fn waiting_nodes(&self, peers: &BTreeMap<NodeId, PeerStatus>) -> BTreeMap<NodeId, String> {
        let (now, members) = (self.now(), self.nodes());
        let waiting = peers.iter().filter(|(id, p)| {
            p.status.phase == Phase::Forming
                && now < p.received + ALIVE_MS
                && !members.contains_key(id)
        });
        waiting.map(|(id, p)| (*id, p.status.details.peer_address.clone())).collect()
    }

    /// The problems that this node and the live peers have reported, each of them once. A node that
    /// is cut off from the upstream is reported as sick instead, because its problems blame Kafka.
    fn known_problems(
        &self,
        peers: &BTreeMap<NodeId, PeerStatus>,
        view: &View,
    ) -> Vec<ClusterProblem> {
        let now = self.now();
        let peers = peers.iter().filter(|(_, p)| p.is_alive(now));
        let theirs = peers.map(|(id, p)| (*id, p.status.details.problems.clone()));
        let reports = theirs.chain([(self.config.node, lock(&self.problems).clone())]);
        let trusted = reports.filter(|(id, _)| !view.lacks_upstream(*id));
        let all: BTreeSet<_> = trusted.flat_map(|(_, problems)| problems).collect();
        all.into_iter().collect()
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
            serving: false,
            stopped: None,
        }
    }

    /// Takes over what the live peers have last reported.
    pub fn follow_peer_budgets(&self) {
        let now = self.now();
        let least = {
            let peers = lock(&self.peers);
            let alive = peers.values().filter(|peer| peer.is_alive(now));
            alive.filter_map(|peer| peer.status.details.free_bytes).min()
        };
        let shortfall = least.map_or(0, |free| self.budget.own_free().saturating_sub(free));
        self.budget.peer_shortfall.store(shortfall, Relaxed);
    }

    /// The last profile that a node has reported, even if it is dead now.
    pub fn profile_of(&self, node: NodeId) -> NodeProfile {
        if node == self.config.node {
            return lock(&self.profile).clone();
        }
        lock(&self.peers).get(&node).map(|p| p.status.details.profile.clone()).unwrap_or_default()
    }

    /// The name in the settings of the first node that has one. So all nodes show the same name, even
    /// if their settings differ.
    pub fn cluster_name(&self) -> Option<String> {
        self.nodes().into_keys().find_map(|node| self.profile_of(node).cluster_name)
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;
    use crate::config::NodeConfig;

    #[test]
    fn statuses_share_one_search_for_troubled_groups_and_are_fresh_otherwise() {
        let inner = Inner::new(NodeConfig { node: 1, ..NodeConfig::default() });
        let stalled = BTreeMap::from([("g".into(), Default::default())]);
        *lock(&inner.troubled_groups) =
            TroubledGroups { stalled, valid_until: Millis::MAX, ..TroubledGroups::default() };
        inner.draining.store(true, Ordering::Release);
        let status = inner.own_status();
        assert!(status.draining && status.details.stalled_groups.len() == 1);

        let before = inner.now();
        lock(&inner.troubled_groups).valid_until = before;
        assert!(inner.own_status().details.stalled_groups.is_empty());
        assert!(lock(&inner.troubled_groups).valid_until >= before + REPORTED_GROUPS_MS);
    }
}
