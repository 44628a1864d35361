//! Which shards this node hosts. Only the members of a shard have its log and state.
//!
//! Every node reports the shards that it hosts with its status. So a node knows the leader and the
//! members of all others, and learns that a shard has moved away.

use crate::{
    locks::lock,
    messages::status::ShardReport,
    raft_group::{META, RaftGroup},
    replica::checksums::Standing,
    state::inner::{Inner, Node, PeerStatus},
    voters::Nodes,
};
use baton_coordinator::types::ids::{GroupId, Millis, Term};
use baton_raft::NodeId;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::Ordering,
    time::Duration,
};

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

    fn own_report(&self, raft_group: RaftGroup) -> ShardReport {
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
        let (now, peers) = (self.now(), lock(&self.peers));
        let reports = peers.iter().filter(|(_, peer)| peer.is_alive(now));
        let reports = reports.filter_map(|(node, peer)| {
            let report = peer.status.hosted_shards.get(&group)?;
            let leads = peer.answers && report.quorum && report.leader == Some(*node);
            Some((leads, report.term, report))
        });
        reports.max_by_key(|(leads, term, _)| (*leads, *term)).map(|(.., report)| report.clone())
    }

    /// How many more nodes can fail while every shard keeps a quorum. None: some shard has none.
    pub fn spare_nodes(&self) -> Option<u64> {
        let spare = |group| {
            let report = self.report(group);
            let ready = self.working_voters(group, &report).len();
            report.quorum.then_some(ready.saturating_sub(report.voters.len() / 2 + 1) as u64)
        };
        self.raft_groups().map(spare).min()?
    }

    /// The voters with which a Raft group could go on.
    pub fn working_voters(&self, group: RaftGroup, report: &ShardReport) -> Nodes {
        let answers = |node: &NodeId| *node == self.config.node || self.answers(*node);
        let is_working = |node: &NodeId| {
            report.ready.as_ref().map_or_else(|| answers(node), |ready| ready.contains(node))
                && self.can_store(*node)
                && self.standing(*node, group) == Standing::Sound
        };
        report.voters.iter().copied().filter(is_working).collect()
    }

    /// A node that is stalled, or whose disk is full, takes no entries although it answers.
    pub fn can_store(&self, node: NodeId) -> bool {
        if node == self.config.node {
            return !self.is_disk_full() && !self.is_stalled();
        }
        lock(&self.peers).get(&node).is_none_or(|p| p.status.details.can_store())
    }

    /// What this node reports to its peers, by Raft group.
    pub fn hosted_shards(&self) -> BTreeMap<RaftGroup, ShardReport> {
        let hosted = self.shard_groups().filter(|group| self.hosts(*group));
        hosted.map(|group| (group, self.own_report(group))).collect()
    }

    /// The shards (from 0) that a peer hosts.
    pub fn reported_shards(&self, node: NodeId) -> BTreeSet<u16> {
        let (now, peers) = (self.now(), lock(&self.peers));
        let peer = peers.get(&node).filter(|peer| peer.is_alive(now));
        peer.map_or_else(BTreeSet::new, |p| {
            p.status.hosted_shards.keys().map(|group| group.shard()).collect()
        })
    }

    /// Notes which shards have moved to or away from this node, from the report of their leaders.
    pub fn follow_moves(&self, from: NodeId, peer: &PeerStatus) {
        for (group, report) in &peer.status.hosted_shards {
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

    /// Whether a peer has answered the last status. Sooner than `is_alive`, but not reliable.
    pub fn answers(&self, peer: NodeId) -> bool {
        let now = self.now();
        lock(&self.peers).get(&peer).is_some_and(|p| p.answers && p.is_alive(now))
    }

    pub fn is_alive(&self, node: NodeId) -> bool {
        let now = self.now();
        node == self.config.node || lock(&self.peers).get(&node).is_some_and(|p| p.is_alive(now))
    }

    /// Whether a node is alive and accepts leaderships.
    pub fn is_available(&self, node: NodeId) -> bool {
        if node == self.config.node {
            return !self.draining.load(Ordering::Acquire) && !self.is_stalled();
        }
        let now = self.now();
        lock(&self.peers).get(&node).is_some_and(|p| p.is_alive(now) && !p.status.draining)
    }

    /// Whether other nodes must not transfer leaderships to this one.
    pub fn refuses_leaderships(&self) -> bool {
        self.draining.load(Ordering::Acquire) || self.gives_way() || self.is_stalled()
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
