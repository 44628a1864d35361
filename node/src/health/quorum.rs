//! Follows whether a quorum answers for each Raft group, and whether this node has caught up.
//!
//! Metrics and the status of the cluster depend on the quorum: a leader that has lost its followers,
//! and a follower that has lost its leader, keep their roles in Raft, but nothing can be decided.

use crate::{
    locks::lock,
    messages::peer::PeerRequest,
    policy::readiness::START_MS,
    raft_group::{META, RaftGroup},
    state::{
        inner::Inner,
        outages::{Outage, SHORTEST_MS},
    },
};
use baton_coordinator::types::ids::{GroupId, Millis};
use baton_raft::{GroupStatus, NodeId};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

const CHECK_INTERVAL: Duration = baton_raft::tick::TICK;
/// Checks between two reports of the same state of the disks. A group may have started meanwhile.
const CHECKS_PER_REPORT: u64 = 10;

/// The replicas that serve a read without asking a leader.
#[derive(Clone, Debug)]
pub enum Replicas {
    Metadata,
    AllShards,
    ShardOf(GroupId),
}

impl Inner {
    /// Whether any of these replicas is cut off from its quorum, and so may have missed changes.
    pub fn lacks_quorum(&self, replicas: &Replicas) -> bool {
        match replicas {
            Replicas::Metadata => !self.has_quorum(META),
            Replicas::AllShards => {
                self.shard_groups().any(|raft_group| !self.has_quorum(raft_group))
            }
            Replicas::ShardOf(group) => !self.has_quorum(self.raft_group_of(group)),
        }
    }

    /// Whether the node can serve requests. The error states why not.
    pub fn ready(&self) -> Result<(), String> {
        self.note_caught_up();
        self.view().readiness()
    }

    /// Notes the shards of which this node has had everything that their leader had.
    fn note_caught_up(&self) {
        for raft_group in self.shard_groups() {
            if let Some(group) = self.group(raft_group)
                && group.caught_up_for().is_none()
                && self.is_level_with_peers(raft_group, &group.status())
            {
                group.note_caught_up();
            }
        }
    }

    fn is_level_with_peers(&self, group: RaftGroup, status: &GroupStatus) -> bool {
        let applied_by = |node: NodeId| {
            let (peer, _) = self.peers.last_status(node)?;
            Some(peer.hosted_shards.get(&group).map_or(0, |report| report.applied))
        };
        let needed = match self.leader(group).filter(|_| self.quorum_answers(group)) {
            // A node can be elected before it has applied its log.
            Some(leader) if leader == self.config.node => {
                Some(status.voters.iter().copied().filter_map(applied_by).max().unwrap_or(0))
            }
            leader => leader.and_then(applied_by),
        };
        needed.is_some_and(|index| status.last_applied >= index)
    }

    /// Why requests fail, if the meta group or a shard has no quorum.
    fn missing_quorum(&self) -> Option<String> {
        let has_all = self.raft_groups().all(|group| self.has_quorum(group));
        if has_all { None } else { self.view().missing_quorum() }
    }

    /// Notes for each Raft group whether a quorum answers now.
    pub fn note_outages(&self) {
        let now = self.config.clock.now().wall_us / 1_000;
        let states: Vec<(RaftGroup, bool)> =
            self.raft_groups().map(|group| (group, self.has_quorum(group))).collect();
        let mut outages = lock(&self.outages);
        for (group, has_quorum) in states {
            outages.note(group, has_quorum, now.saturating_sub(self.quorum_timeout_ms()), now);
        }
    }

    /// The outages of a Raft group, oldest first.
    pub fn outages(&self, group: RaftGroup) -> Vec<Outage> {
        let now = self.config.clock.now().wall_us / 1_000;
        let outages = lock(&self.outages);
        let long = |o: &&Outage| o.until_ms.unwrap_or(now).saturating_sub(o.from_ms) >= SHORTEST_MS;
        outages.0.get(&group).into_iter().flatten().filter(long).copied().collect()
    }
}

/// A time without a quorum for some group.
struct Loss {
    since: Millis,
    reported: bool,
}

/// Waits until this node has the metadata that the leader of the meta group has.
async fn catch_up_with_metadata(inner: Arc<Inner>) {
    loop {
        if let Ok(revision) = inner.call_meta_leader(PeerRequest::MetaRevision).await
            && inner.metadata_at(revision).await.is_ok()
            && let Some(group) = inner.group(META)
        {
            return group.note_caught_up();
        }
        baton_raft::tick::sleep(CHECK_INTERVAL).await;
    }
}

/// Tells the Raft groups which disks are full, and the other nodes that the disk of this one is.
#[derive(Default)]
struct DiskReports {
    peers: BTreeMap<NodeId, bool>,
    own: bool,
    checks: u64,
}

impl DiskReports {
    fn update(&mut self, inner: &Inner) {
        let own = inner.is_disk_full();
        if own != std::mem::replace(&mut self.own, own) {
            inner.status_wanted.notify_one();
        }
        let answering = inner.other_nodes().filter(|node| inner.answers(*node));
        let disk = |node| (node, inner.peer(node).status.details.disk_full);
        let peers: BTreeMap<NodeId, bool> = answering.map(disk).collect();
        self.checks += 1;
        if peers == self.peers && !self.checks.is_multiple_of(CHECKS_PER_REPORT) {
            return;
        }
        for group in inner.raft_groups().filter_map(|raft_group| inner.group(raft_group)) {
            group.report_peer_disks(peers.clone());
        }
        self.peers = peers;
    }
}

/// Runs the periodic chores until the node stops. It reports full disks to Raft, expires served
/// routes, notes what this node has caught up with, and logs when a quorum is lost or restored.
pub async fn run_housekeeping(inner: Arc<Inner>) {
    inner.spawn(catch_up_with_metadata(inner.clone()));
    let mut disks = DiskReports::default();
    let start = inner.now();
    let mut loss = Some(Loss { since: start, reported: false });
    // Before the first elections, a missing quorum is not logged.
    let mut report_from = start + START_MS;
    loop {
        baton_raft::tick::sleep(CHECK_INTERVAL).await;
        let now = inner.now();
        disks.update(&inner);
        inner.note_outages();
        inner.served_routes.expire(inner.now());
        inner.note_caught_up();
        match (inner.missing_quorum(), &mut loss) {
            (None, _) => {
                if let Some(Loss { since, reported: true }) = loss.take() {
                    let ms = now.saturating_sub(since);
                    tracing::info!(ms, "quorum restored for every shard");
                }
                report_from = now;
            }
            (Some(_), None) => {
                let since = now.saturating_sub(inner.quorum_timeout_ms());
                loss = Some(Loss { since, reported: false });
            }
            // The groups lose their quorum within a heartbeat interval, so this is not the first
            // check that notices it.
            (Some(reason), Some(loss)) if !loss.reported && now >= report_from => {
                loss.reported = true;
                tracing::warn!(%reason, "quorum lost: requests fail until it is back");
            }
            _ => {}
        }
    }
}
