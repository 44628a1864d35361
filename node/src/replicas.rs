//! Which shards this node hosts. Only the members of a shard have its log and state.
//!
//! Every node reports the shards that it hosts with its status. So a node knows the leader and the
//! members of all others, and learns that a shard has moved away. Then it removes the data
//! (`safety.md` 33).

use crate::{
    forward::{self, PeerRequest, PeerResponse},
    inner::{Inner, META, PeerStatus},
    placement::Nodes,
    state_machine::{ShardStateMachine, SharedShard, lock},
};
use baton_coordinator::types::{
    encoding::{FeatureLevel, since_v0_2},
    ids::Term,
};
use baton_raft::NodeId;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

const REMOVAL_INTERVAL: Duration = Duration::from_millis(500);
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(1);

/// A shard as one of its nodes sees it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ShardReport {
    pub term: Term,
    pub leader: Option<NodeId>,
    /// A quorum of the voters answers the leader.
    pub quorum: bool,
    pub applied: u64,
    pub last_log: u64,
    /// While they change, the next ones.
    pub voters: Nodes,
    /// The voters, and the nodes that catch up to become voters.
    pub members: Nodes,
    /// No change of the members is in progress.
    pub settled: bool,
    /// The voters that answer the leader and have nearly all its entries. None if the leader does not
    /// say, because it runs an earlier version.
    #[serde(default, with = "since_v0_2", skip_serializing_if = "Option::is_none")]
    pub ready: Option<Nodes>,
}

impl Inner {
    /// Whether only the members of a shard have its data. Before that, all nodes are members.
    pub fn data_is_on_members(&self) -> bool {
        self.meta.image().feature_level >= FeatureLevel::DATA_ON_MEMBERS
    }

    /// Whether this node has the present data of Raft group `no`.
    pub fn hosts(&self, no: u16) -> bool {
        no == META || !self.data_is_on_members() || {
            let moved_in = self.shards[usize::from(no - 1)].moved_in.load(Ordering::Acquire);
            let term = self.raft.get().and_then(|raft| raft.term_as_voter(no));
            term.is_some_and(|term| term > moved_in)
        }
    }

    /// What this node, or else another one, reports of Raft group `no`.
    pub fn report(&self, no: u16) -> ShardReport {
        if self.hosts(no) { self.own_report(no) } else { self.peer_report(no).unwrap_or_default() }
    }

    fn own_report(&self, no: u16) -> ShardReport {
        let Some(group) = self.group(no) else { return ShardReport::default() };
        let status = group.status();
        ShardReport {
            term: status.term,
            leader: status.leader,
            quorum: self.quorum_answers(no),
            applied: status.last_applied,
            last_log: status.last_log,
            voters: group.voters(),
            members: group.members().into_keys().collect(),
            settled: group.settled_voters().is_some(),
            ready: group.ready_voters(),
        }
    }

    /// The report of the leader with the newest term, or of another node that hosts the shard.
    pub fn peer_report(&self, no: u16) -> Option<ShardReport> {
        let (now, peers) = (self.now(), lock(&self.peers));
        let reports = peers.iter().filter(|(_, peer)| peer.is_alive(now));
        let reports = reports.filter_map(|(node, peer)| {
            let report = peer.status.hosted_shards.get(&no)?;
            let leads = peer.answers && report.quorum && report.leader == Some(*node);
            Some((leads, report.term, report))
        });
        reports.max_by_key(|(leads, term, _)| (*leads, *term)).map(|(.., report)| report.clone())
    }

    /// How many more nodes can fail while every shard keeps a quorum. None: some shard has none.
    pub fn spare_nodes(&self) -> Option<u64> {
        let answers = |node: &NodeId| *node == self.config.node || self.answers(*node);
        let spare = |no| {
            let report = self.report(no);
            let is_ready = |node: &&NodeId| {
                let ready = report.ready.as_ref();
                ready.map_or_else(|| answers(node), |r| r.contains(node)) && self.can_store(**node)
            };
            let ready = report.voters.iter().filter(is_ready).count();
            report.quorum.then_some(ready.saturating_sub(report.voters.len() / 2 + 1) as u64)
        };
        (META..=self.config.shards).map(spare).min()?
    }

    /// A node that is stalled, or whose disk is full, takes no entries although it answers.
    fn can_store(&self, node: NodeId) -> bool {
        if node == self.config.node {
            return !self.is_disk_full() && !self.is_stalled();
        }
        lock(&self.peers).get(&node).is_none_or(|p| p.status.details.can_store())
    }

    /// What this node reports to its peers, by Raft group.
    pub fn hosted_shards(&self) -> BTreeMap<u16, ShardReport> {
        let hosted = (1..=self.config.shards).filter(|no| self.hosts(*no));
        hosted.map(|no| (no, self.own_report(no))).collect()
    }

    /// The shards (from 0) that a peer hosts.
    pub fn reported_shards(&self, node: NodeId) -> BTreeSet<u16> {
        let (now, peers) = (self.now(), lock(&self.peers));
        let peer = peers.get(&node).filter(|peer| peer.is_alive(now));
        peer.map_or_else(BTreeSet::new, |p| {
            p.status.hosted_shards.keys().map(|no| no - 1).collect()
        })
    }

    /// Notes which shards have moved to or away from this node, from the report of their leaders.
    pub fn follow_moves(&self, from: NodeId, peer: &PeerStatus) {
        for (no, report) in &peer.status.hosted_shards {
            if let Some(shard) = self.shards.get(usize::from(*no).wrapping_sub(1))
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
        self.group(shard.checked_add(1)?)?.term_without(node).await
    }
}

/// Removes the data of shards that have moved away, until the node stops.
pub async fn remove_moved(inner: Arc<Inner>) {
    loop {
        tokio::time::sleep(REMOVAL_INTERVAL).await;
        if !inner.data_is_on_members() {
            continue;
        }
        for shared in &inner.shards {
            if let Err(e) = remove_if_moved(&inner, shared).await {
                return inner.fail(format!(
                    "the data of shard {} cannot be removed from this node: {e}. Check the disk, \
                     then restart the node",
                    shared.id
                ));
            }
        }
    }
}

async fn remove_if_moved(
    inner: &Arc<Inner>,
    shared: &Arc<SharedShard>,
) -> Result<(), baton_raft::RaftStartError> {
    let no = shared.id + 1;
    if inner.hosts(no) || inner.group(no).is_none_or(|group| !group.has_data()) {
        return Ok(());
    }
    let (Some(report), Some(raft)) = (inner.peer_report(no), inner.raft.get()) else {
        return Ok(());
    };
    let Some(leader) = report.leader else { return Ok(()) };
    if !report.settled || report.members.contains(&inner.config.node) {
        return Ok(());
    }
    let (asker, shard) = (inner.clone(), shared.id);
    let has_left = async move {
        let request = PeerRequest::HasLeft { shard };
        match forward::call(&asker, leader, &request, CONFIRMATION_TIMEOUT).await {
            Ok(PeerResponse::HasLeft(term)) => term,
            _ => None,
        }
    };
    let emptied = shared.clone();
    let start_empty = move || {
        emptied.clear();
        Box::new(ShardStateMachine::new(emptied)) as _
    };
    if raft.remove_data(no, has_left, start_empty).await? {
        inner.start_driver(shared);
        tracing::info!(shard, members = ?report.members,
            "shard has moved, removing its local data");
    }
    Ok(())
}
