//! Builds this node's view of the cluster.
//!
//! Nothing here takes a shard's lock, because the stall watchdog needs the view too.

use crate::{
    locks::lock,
    raft_group::{META, RaftGroup},
    state::inner::Inner,
    view::{GroupFacts, LocalFacts, NodeFacts, View},
};
use baton_coordinator::types::ids::Millis;
use std::{collections::BTreeMap, sync::atomic::Ordering};

impl Inner {
    pub fn view(&self) -> View {
        let this = self.config.node;
        let mut nodes: BTreeMap<_, _> =
            self.nodes().into_keys().map(|node| (node, self.peer(node))).collect();
        let is_removed = !nodes.contains_key(&this);
        nodes.insert(this, NodeFacts { is_removed, ..NodeFacts::of(self.brief_status()) });
        View {
            this,
            nodes,
            groups: self.raft_groups().map(|group| (group, self.group_facts(group))).collect(),
            steady_ms: self.config.steady_ms,
            local: self.local_facts(),
        }
    }

    fn group_facts(&self, group: RaftGroup) -> GroupFacts {
        let this = self.config.node;
        // An outvoted node does not host the group, but must know what it leads.
        let (leader, report) = if self.leads(group) {
            (Some(this), self.own_report(group))
        } else {
            (self.leader(group).filter(|leader| *leader != this), self.report(group))
        };
        GroupFacts {
            leader,
            has_quorum: report.quorum,
            voters: report.voters,
            members: report.members,
            is_settled: report.settled,
            ready: report.ready,
        }
    }

    fn local_facts(&self) -> LocalFacts {
        let meta = self.group(META);
        let meta = meta.as_ref();
        let caught_up_for = |group| self.group(group)?.caught_up_for();
        let is_catching_up = |group: &_| self.hosts(*group) && caught_up_for(*group).is_none();
        let has_disk_stayed_full = lock(&self.work).has_disk_stayed_full(self.now());
        let failure = lock(&self.failure).clone();
        LocalFacts {
            failure,
            refusals: self.config.raft.refusals.describe(),
            full_disks: meta.filter(|_| self.gives_way()).map(|meta| meta.describe_full_disks()),
            has_disk_just_filled: !has_disk_stayed_full && self.is_disk_full(),
            has_cluster: self.meta.image().cluster_id != 0,
            is_registered: self.registered.load(Ordering::Acquire),
            has_served_level: self.has_served_level(),
            meta_voters: meta.into_iter().flat_map(|meta| meta.status().voters).collect(),
            caught_up_ms: caught_up_for(META).map(|time| time.as_millis() as Millis),
            catching_up: self.shard_groups().filter(is_catching_up).collect(),
            metadata_bytes: self.budget.used_by_metadata(),
        }
    }
}
