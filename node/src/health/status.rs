//! The status that this node sends to its peers, and what it does with theirs.

use crate::{
    health::upgrade,
    locks::lock,
    messages::status::{NodeDetails, NodeStatus, Phase},
    raft_group::{META, RaftGroup},
    state::inner::{Inner, TroubledGroups},
};
use baton_coordinator::types::ids::Millis;
use baton_raft::NodeId;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::Ordering::{self, Relaxed},
    },
};

/// Maximum number of silent groups in a status, and of stalled groups.
const REPORTED_GROUPS_MAX: usize = 1_000;
/// How long the statuses repeat the same silent and stalled groups.
const REPORTED_GROUPS_MS: Millis = 1_000;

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
        let is_drained = self.draining.load(Ordering::Acquire);
        let stall = self.stall();
        let gives_way = !is_drained && (self.gives_way() || stall.is_some());
        let problems = lock(&self.problems).values().flatten().cloned().collect();
        let profile = lock(&self.profile).clone();
        NodeStatus {
            http: self.config.http_advertise.clone(),
            phase: self.phase(),
            draining: is_drained || gives_way,
            shards: self.config.shards,
            peers: self.voters(),
            newest_level: upgrade::newest_level(),
            hosted_shards: self.hosted_shards(),
            details: NodeDetails {
                peer_address: self.config.peers.get(&self.config.node).cloned().unwrap_or_default(),
                disk_full: self.is_disk_full(),
                gives_way,
                silent_groups: BTreeMap::new(),
                stalled_groups: BTreeMap::new(),
                newest_level_since_ms: upgrade::newest_level_since_ms(self),
                version: Some(upgrade::version()),
                problems,
                stall,
                wall_us: Some(self.config.clock.own().wall_us),
                free_bytes: Some(self.budget.own_free()),
                profile,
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
        let silence = self.raft.get().and_then(|raft| raft.time_since_answer(from));
        let answered_ms_ago = silence.map(|time| time.as_millis() as Millis);
        self.follow_moves(from, &status);
        self.compare_checksums(from, &status.details.checksums);
        self.peers.receive(from, Arc::new(status), answered_ms_ago, self.now());
        self.follow_peer_budgets();
        if !self.config.clock.peers.are_compared(self.now()) {
            self.status_wanted.notify_one();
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

    /// Takes over what the live peers have last reported.
    pub fn follow_peer_budgets(&self) {
        let peers = self.peers.current(self.now());
        let least = peers.values().filter_map(|status| status.details.free_bytes).min();
        let shortfall = least.map_or(0, |free| self.budget.own_free().saturating_sub(free));
        self.budget.peer_shortfall.store(shortfall, Relaxed);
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
