//! Whether this node is ready, and whether a quorum answers now for each Raft group.
//!
//! Metrics and the status of the cluster depend on the quorum: a leader that has lost its followers,
//! and a follower that has lost its leader, keep their roles in Raft, but nothing can be decided.
//!
//! Readiness is about this node alone, because load balancers ask for it. What all nodes have in
//! common must not remove all of them: a shard without a quorum, or full disks everywhere.

use crate::{
    locks::lock,
    messages::{peer::PeerRequest, status::Phase},
    raft_group::{META, RaftGroup},
    state::{
        inner::{Inner, PeerStatus},
        outages::{Outage, SHORTEST_MS},
    },
};
use baton_coordinator::types::ids::{GroupId, Millis};
use baton_raft::NodeId;
use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

const REMOVED: &str =
    "this node was removed from the cluster: stop its process, and never start it again";
const CHECK_INTERVAL: Duration = baton_raft::tick::TICK;
/// Time for the first elections after a start. Only then a missing quorum is logged.
const START_MS: Millis = 5_000;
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
        if let Some(f) = lock(&self.failure).clone() {
            return Err(f);
        }
        if self.was_removed() {
            return Err(REMOVED.into());
        }
        if let Some(reason) = self.outvoted_data() {
            return Err(reason);
        }
        if let Some(stall) = self.stall()
            && self.other_nodes().any(|node| self.is_available(node))
        {
            return Err(format!("this node is stalled: {stall}"));
        }
        if self.draining.load(Ordering::Acquire) {
            return Err("this node is draining".into());
        }
        if self.gives_way()
            && let Some(group) = self.group(META)
        {
            return Err(group.describe_full_disks());
        }
        if !self.quorum_answers(META)
            && let Some(refusals) = self.config.raft.refusals.describe()
        {
            return Err(refusals);
        }
        if self.meta.image().cluster_id == 0 {
            return Err("the cluster is forming, or this node is replaying its log".into());
        }
        if !self.registered.load(Ordering::Acquire) {
            return Err("the data directory is not registered yet".into());
        }
        if !self.quorum_answers(META)
            && let Some(reason) = self.missing_quorum()
        {
            return Err(reason);
        }
        // A node that is being added may not have started yet.
        let voters = self.group(META).map(|g| g.status().voters).unwrap_or_default();
        let others: Vec<NodeId> = self.other_nodes().filter(|n| voters.contains(n)).collect();
        if !others.is_empty() && !others.iter().any(|node| self.answers(*node)) {
            return Err("no other node is responding: repair the network between them".into());
        }
        self.missing_data().map_or(Ok(()), Err)
    }

    /// Why an outvoted node is not ready. It can forward the requests for a shard, so it stays
    /// ready if no other node is better off.
    fn outvoted_data(&self) -> Option<String> {
        let group = self.raft_groups().find(|group| self.is_out_of_use(*group))?;
        let is_sound = |node| self.raft_groups().all(|group| !self.is_outvoted(node, group));
        let has_substitute = self.other_nodes().any(|n| self.is_available(n) && is_sound(n));
        (group == META || has_substitute).then(|| {
            format!(
                "this node's replica of {group} has diverged: follow BatonReplicaDiverged in the \
                 runbook"
            )
        })
    }

    /// What this node has to catch up with since its start. Until then, a restart of another node
    /// could leave a shard without a quorum.
    fn missing_data(&self) -> Option<String> {
        let Some(since) = self.group(META)?.caught_up_for() else {
            return Some("this node has not received all topics and settings yet".into());
        };
        let starts = since < Duration::from_millis(START_MS);
        if !self.has_served_level() {
            return Some("the cluster has not raised its feature level yet".into());
        }
        self.shard_groups().find_map(|group| {
            let shard = group.shard();
            let has_leader = self.has_quorum(group) || self.peers_know_quorum(group);
            if has_leader && self.hosts(group) && !self.has_caught_up(group) {
                Some(format!("this node has not received all data of shard {shard} yet"))
            } else if !has_leader && starts {
                Some(format!("shard {shard} has no leader yet: wait for its election"))
            } else {
                None
            }
        })
    }

    fn peers_know_quorum(&self, group: RaftGroup) -> bool {
        let (now, peers) = (self.now(), lock(&self.peers));
        let mut reports = peers.values().filter(|peer| peer.is_alive(now));
        reports
            .any(|peer| peer.status.hosted_shards.get(&group).is_some_and(|report| report.quorum))
    }

    /// Whether this node has had everything that the leader of a shard had, at some time since the
    /// start.
    fn has_caught_up(&self, raft_group: RaftGroup) -> bool {
        let Some(group) = self.group(raft_group) else { return false };
        if group.caught_up_for().is_some() {
            return true;
        }
        let status = group.status();
        let is_level_with = |peer: &PeerStatus| {
            status.last_applied
                >= peer.status.hosted_shards.get(&raft_group).map_or(0, |r| r.applied)
        };
        let has_all = self.quorum_answers(raft_group)
            && self.leader(raft_group).is_some_and(|leader| {
                let peers = lock(&self.peers);
                if leader == self.config.node {
                    // A node can be elected before it has applied its log.
                    status.voters.iter().filter_map(|voter| peers.get(voter)).all(is_level_with)
                } else {
                    peers.get(&leader).is_some_and(is_level_with)
                }
            });
        if has_all {
            group.note_caught_up();
        }
        has_all
    }

    /// Whether this node was removed from the cluster. It learns that from the others: it receives
    /// no log entries any more, and still counts itself among the voters.
    pub fn was_removed(&self) -> bool {
        let (this, now) = (self.config.node, self.now());
        // Empty while the node joins.
        let voters = self.group(META).map(|g| g.status().voters).unwrap_or_default();
        if self.quorum_answers(META) || !voters.contains(&this) {
            return false;
        }
        let peers = lock(&self.peers);
        let mut members = peers
            .values()
            .filter(|p| p.is_alive(now) && p.status.phase == Phase::Member)
            .peekable();
        members.peek().is_some() && members.all(|p| !p.status.peers.contains(&this))
    }

    /// Why requests fail, if the meta group or a shard has no quorum.
    pub fn missing_quorum(&self) -> Option<String> {
        if self.was_removed() {
            return Some(REMOVED.into());
        }
        let mut missing = self.raft_groups().filter(|raft_group| !self.has_quorum(*raft_group));
        let first = missing.next()?;
        let more = missing.count();
        let groups = match (first, more) {
            (META, more) if more == usize::from(self.config.shards) => "any shard".into(),
            (META, 0) => "the meta group".into(),
            (META, more) => format!("the meta group and {more} shards"),
            (raft_group, 0) => format!("shard {}", raft_group.shard()),
            (raft_group, more) => format!("shard {} and {more} others", raft_group.shard()),
        };
        let silent: Vec<String> =
            self.other_nodes().filter(|n| !self.answers(*n)).map(|n| n.to_string()).collect();
        let action = if silent.is_empty() {
            "wait for a leader to be elected".into()
        } else {
            format!(
                "start the nodes that do not answer ({}), or repair the network between the nodes",
                silent.join(", ")
            )
        };
        Some(format!("no quorum answers for {groups}: {action}"))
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
        let answering: Vec<NodeId> = inner.other_nodes().filter(|n| inner.answers(*n)).collect();
        let peers: BTreeMap<NodeId, bool> = {
            let known = lock(&inner.peers);
            let disk = |node| Some((node, known.get(&node)?.status.details.disk_full));
            answering.into_iter().filter_map(disk).collect()
        };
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
    let mut report_from = start + START_MS;
    loop {
        baton_raft::tick::sleep(CHECK_INTERVAL).await;
        let now = inner.now();
        disks.update(&inner);
        inner.note_outages();
        inner.served_routes.expire(inner.now());
        inner.shard_groups().for_each(|group| _ = inner.has_caught_up(group));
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
