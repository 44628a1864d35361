//! Which shards this node hosts. Only the members of a shard have its log and state.
//!
//! Every node reports the shards that it hosts with its status. So a node knows the leader and the
//! members of all others, and learns that a shard has moved away.

use crate::{
    locks::lock,
    messages::status::{NodeStatus, ShardReport},
    raft_group::{META, RaftGroup},
    state::inner::{Inner, Node},
    view::Contact,
};
use baton_coordinator::types::ids::{GroupId, Millis, Term};
use baton_raft::NodeId;
use std::{collections::BTreeMap, sync::atomic::Ordering, time::Duration};

impl Inner {
    /// Whether this node has the current data of a Raft group. An outvoted shard counts as
    /// absent, so the node asks its peers instead (`safety.md` 26).
    pub fn hosts(&self, group: RaftGroup) -> bool {
        if group == META {
            return true;
        }
        if self.is_out_of_use(group) {
            return false;
        }
        let moved_in = self.shards[usize::from(group.shard())].moved_in.load(Ordering::Acquire);
        let term = self.raft.get().and_then(|raft| raft.term_as_voter(group.0));
        term.is_some_and(|term| term > moved_in)
    }

    /// What this node, or else another one, reports of a Raft group.
    pub fn report(&self, group: RaftGroup) -> ShardReport {
        if self.hosts(group) {
            self.own_report(group)
        } else {
            self.peer_report(group).unwrap_or_default()
        }
    }

    pub fn own_report(&self, raft_group: RaftGroup) -> ShardReport {
        let Some(group) = self.group(raft_group) else { return ShardReport::default() };
        let status = group.status();
        ShardReport {
            term: status.term,
            leader: status.leader,
            quorum: self.quorum_answers(raft_group),
            applied: status.last_applied,
            last_log: status.last_log,
            voters: group.voters(),
            members: group.members().into_keys().collect(),
            settled: group.settled_voters().is_some(),
            ready: group.ready_voters(),
        }
    }

    /// The report of the leader with the newest term, or of another node that hosts the shard.
    pub fn peer_report(&self, group: RaftGroup) -> Option<ShardReport> {
        self.peers.report(group, self.now())
    }

    /// What this node reports to its peers, by Raft group.
    pub fn hosted_shards(&self) -> BTreeMap<RaftGroup, ShardReport> {
        let hosted = self.shard_groups().filter(|group| self.hosts(*group));
        hosted.map(|group| (group, self.own_report(group))).collect()
    }

    /// Notes which shards have moved to or away from this node, from the report of their leaders.
    pub fn follow_moves(&self, from: NodeId, status: &NodeStatus) {
        for (group, report) in &status.hosted_shards {
            if let Some(shard) = self.shards.get(usize::from(group.shard()))
                && report.quorum
                && report.leader == Some(from)
            {
                let has_vote = report.voters.contains(&self.config.node);
                shard.moved_in.store(if has_vote { 0 } else { report.term }, Ordering::Release);
            }
        }
    }

    /// The term of this leader, if `node` has left a shard and this is committed.
    pub async fn term_without(&self, shard: u16, node: NodeId) -> Option<Term> {
        self.group(RaftGroup::of(shard))?.term_without(node).await
    }

    /// The leader of a Raft group, as far as this node knows.
    pub fn leader(&self, group: RaftGroup) -> Option<NodeId> {
        // With a stalled disk this node cannot store a vote, so it does not learn of new leaders.
        if self.is_stalled()
            && let Some(report) = self.peer_report(group)
        {
            return report.leader;
        }
        if self.hosts(group) { self.raft.get()?.leader(group.0) } else { self.report(group).leader }
    }

    /// The HTTP address of that leader.
    pub fn leader_http(&self, group: RaftGroup) -> Option<String> {
        self.leader(group).and_then(|n| self.http(n))
    }

    /// One election timeout and one lease. A failover takes less, so it does not change the
    /// readiness of the other nodes.
    pub fn quorum_timeout_ms(&self) -> Millis {
        self.config.raft.election_max_ms + self.config.raft.lease_age_ms
    }

    /// Whether a quorum of the voters answers the leader of a Raft group, as far as this node
    /// knows.
    pub fn has_quorum(&self, group: RaftGroup) -> bool {
        if self.hosts(group) { self.quorum_answers(group) } else { self.report(group).quorum }
    }

    /// Whether a quorum of the voters has answered the leader of a Raft group of this node recently.
    pub fn quorum_answers(&self, group: RaftGroup) -> bool {
        let limit = Duration::from_millis(self.quorum_timeout_ms());
        self.group(group).and_then(|g| g.quorum_age()).is_some_and(|age| age <= limit)
    }

    /// Whether a peer has answered the last status.
    pub fn answers(&self, peer: NodeId) -> bool {
        self.peer(peer).contact == Contact::Answering
    }

    /// Whether the disk of this node is full and others, which have space, should lead its groups.
    pub fn gives_way(&self) -> bool {
        lock(&self.work).gives_way_for_space
    }

    /// Whether this node leads a Raft group, or its replica has recently matched the leader's.
    pub fn is_current(&self, group: RaftGroup) -> bool {
        let now = self.now();
        self.group(group).is_some_and(|group| group.status().is_leader)
            || lock(&self.work).is_replica_current(group, now)
    }

    pub fn is_disk_full(&self) -> bool {
        self.group(META).is_some_and(|group| group.has_full_disk())
    }
}

impl Node {
    /// The id of the node that leads the group, as far as this node knows.
    pub fn leader(&self, group: &GroupId) -> Option<u64> {
        self.0.leader(self.0.raft_group_of(group))
    }
}
