//! Periodic maintenance of all groups: requests snapshots and purges the log, notes when too many disks
//! are full, and reports groups that have failed.
//!
//! openraft requests snapshots by the number of entries only. Entries differ in size, and an idle
//! group would keep the oldest log segments forever. All entries are in memory too.
//!
//! Replicas have the same data, so their disks fill together. When no quorum has space, no leader
//! could append entries. Then every node keeps its role, and heartbeats and reads continue.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use crate::api::{GroupNo, NodeId, RaftConfig};
use crate::failure::NodeFailure;
use crate::group::GroupHandle;
use crate::log_writer::LogHealth;

const INTERVAL: Duration = Duration::from_millis(500);
/// Interval while a requested snapshot is pending.
const SNAPSHOT_PENDING_INTERVAL: Duration = Duration::from_millis(20);

/// The disks of the voters of a group.
#[derive(Default)]
pub struct VoterDisks {
    own: OnceLock<Arc<LogHealth>>,
    /// The peers that answer, and whether their disk is full. `None` until somebody reports it.
    peers: Mutex<Option<BTreeMap<NodeId, bool>>>,
    no_quorum_has_space: AtomicBool,
}

/// Whether a quorum of the voters answers, but too many of its disks are full. `disks` says for each
/// node that answers whether its disk is full.
fn no_quorum_has_space(voters: &[NodeId], disks: &BTreeMap<NodeId, bool>) -> bool {
    let answering = voters.iter().filter_map(|voter| disks.get(voter));
    let with_space = answering.clone().filter(|is_full| !**is_full);
    let quorum = voters.len() / 2 + 1;
    answering.count() >= quorum && with_space.count() < quorum
}

impl VoterDisks {
    /// Returns whether no quorum has space.
    fn update(&self, node: NodeId, voters: &[NodeId]) -> bool {
        let mut disks = self.peers().clone().unwrap_or_default();
        disks.insert(node, self.own.get().is_some_and(|own| own.has_full_disk()));
        let lacks_space = no_quorum_has_space(voters, &disks);
        self.no_quorum_has_space.store(lacks_space, Ordering::Release);
        lacks_space
    }

    // The map is consistent after every statement, so a panic elsewhere does not corrupt it.
    fn peers(&self) -> MutexGuard<'_, Option<BTreeMap<NodeId, bool>>> {
        self.peers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The disks of the voters, for the node that runs the group.
impl GroupHandle {
    fn node(&self) -> NodeId {
        *self.raft().node_id()
    }

    /// Reports the peers that answer, and whether their disk is full.
    pub fn report_peer_disks(&self, peers: BTreeMap<NodeId, bool>) {
        let contact = self.leader_contact();
        *contact.disks.peers() = Some(peers);
        contact.disks.update(self.node(), &self.status().voters);
        if let Some(own) = contact.disks.own.get().filter(|own| own.has_full_disk()) {
            own.changed.notify_one();
        }
    }

    /// Whether the disk of this node is full.
    pub fn has_full_disk(&self) -> bool {
        self.leader_contact().disks.own.get().is_some_and(|own| own.has_full_disk())
    }

    /// Whether a quorum answers, but too many of its disks are full for new entries.
    pub fn no_quorum_has_space(&self) -> bool {
        self.leader_contact().disks.no_quorum_has_space.load(Ordering::Acquire)
    }

    /// Names the full disks among the voters, and says what to do.
    pub fn describe_full_disks(&self) -> String {
        let (contact, node) = (self.leader_contact(), self.node());
        let peers = contact.disks.peers().clone().unwrap_or_default();
        let mut full: BTreeSet<NodeId> =
            peers.into_iter().filter(|(_, is_full)| *is_full).map(|(node, _)| node).collect();
        let voters = self.voters();
        full.retain(|node| voters.contains(node));
        let own = self.disk_space().filter(|_| self.has_full_disk()).map(|(disk, ..)| disk);
        if own.is_some() {
            full.insert(node);
        }
        describe(&full, own.map(|disk| (node, disk)))
    }

    /// The directory of the log of this node, the free bytes there, and the free bytes below which
    /// the disk may soon be full. `None` while the node starts.
    pub fn disk_space(&self) -> Option<(String, u64, u64)> {
        let contact = self.leader_contact();
        let disk = &contact.disks.own.get()?.disk;
        Some((disk.location(), disk.free_bytes(), disk.wanted_bytes()))
    }
}

/// `own` is the node that says it, with the directory of its log, if its disk is full.
fn describe(full: &BTreeSet<NodeId>, own: Option<(NodeId, String)>) -> String {
    let nodes: Vec<String> = full.iter().map(NodeId::to_string).collect();
    let subject = match &nodes[..] {
        [] => return "a disk was full a moment ago: retry".into(),
        [node] => format!("the disk of node {node} is full"),
        nodes => format!("the disks of nodes {} are full", nodes.join(", ")),
    };
    let place = match own {
        Some((_, disk)) if nodes.len() == 1 => format!(" ({disk})"),
        Some((node, disk)) => format!(" (on node {node}: {disk})"),
        None => String::new(),
    };
    format!("{subject}{place}: free some space there, and changes resume automatically")
}

/// Runs until `groups` returns `None`.
pub async fn run(
    groups: impl Fn() -> Option<Vec<GroupHandle>>,
    health: Arc<LogHealth>,
    config: RaftConfig,
    failure: Arc<NodeFailure>,
) {
    let mut pause = Duration::ZERO;
    loop {
        tokio::select! { biased;
            _ = health.changed.notified() => {}
            _ = crate::tick::sleep(pause) => {}
        }
        let Some(groups) = groups() else { return };
        pause = INTERVAL;
        let cached = groups.iter().map(|group| (group.store().cached(), group.number())).collect();
        let too_large = limit_cache(cached, config.cached_log_bytes, &health);
        let mut nobody_has_space = true;
        for group in groups {
            let status = group.status();
            if let Some(reason) = status.failed {
                failure.report_failure(format!(
                    "group {}: {reason}. Repair the disk, then restart the node",
                    group.number()
                ));
                continue;
            }
            let pinning = health.is_pinning(group.number()) || too_large.contains(&group.number());
            if group.compact_log(pinning, config.snapshot_bytes).await {
                pause = SNAPSHOT_PENDING_INTERVAL;
            }
            group.step_down_if_removed().await;
            let disks = &group.leader_contact().disks;
            disks.own.get_or_init(|| health.clone());
            // Tests run groups without a node that reports the disks.
            let is_reported = disks.peers().is_some();
            nobody_has_space &= disks.update(group.node(), &status.voters) && is_reported;
        }
        health.accept_on_full_disk(nobody_has_space);
    }
}

/// Returns the largest groups, without which the entries in memory fit into `limit`. Delays new
/// entries above twice the limit.
fn limit_cache(mut cached: Vec<(u64, GroupNo)>, limit: u64, health: &LogHealth) -> Vec<GroupNo> {
    cached.sort_unstable();
    let mut total = 0;
    cached.retain(|(bytes, _)| {
        total += bytes;
        total > limit
    });
    health.cache_full.store(total / 2 > limit, Ordering::Release);
    cached.into_iter().map(|(_, group)| group).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn largest_groups_give_up_their_entries_first() {
        let health = LogHealth::default();
        let limit = |bytes| {
            let groups = limit_cache(vec![(30, 1), (60, 2), (10, 3)], bytes, &health);
            (groups, health.cache_full.load(Ordering::Acquire))
        };
        assert_eq!(limit(39), (vec![1, 2], true));
        assert_eq!(limit(99), (vec![2], false));
        assert_eq!(limit(100), (vec![], false));
    }

    #[test]
    fn space_is_lacking_only_if_a_quorum_answers_and_too_many_of_its_disks_are_full() {
        let lacks_space = |voters: &[NodeId], disks: &[(NodeId, bool)]| {
            no_quorum_has_space(voters, &disks.iter().copied().collect())
        };
        let three = [1, 2, 3];
        assert!(!lacks_space(&three, &[(1, false), (2, false), (3, true)]));
        // With a second full disk, or a silent peer, the third node alone could write nothing.
        assert!(lacks_space(&three, &[(1, true), (2, false), (3, true)]));
        assert!(lacks_space(&three, &[(1, true), (2, false)]));
        assert!(lacks_space(&[1], &[(1, true)]));
        // Without a quorum, the disks are not the reason.
        assert!(!lacks_space(&three, &[(1, false)]) && !lacks_space(&three, &[(1, true)]));
        // Node 4 has space, but no vote.
        assert!(lacks_space(&three, &[(1, true), (2, true), (3, false), (4, false)]));
        assert!(!lacks_space(&[], &[(1, true)]));
    }

    #[test]
    fn message_names_the_nodes_and_the_directory() {
        let own = || Some((2, "/data/wal".to_string()));
        assert!(describe(&[2].into(), own()).starts_with("the disk of node 2 is full (/data/wal)"));
        let all = describe(&[1, 2, 3].into(), own());
        assert!(
            all.starts_with("the disks of nodes 1, 2, 3 are full (on node 2: /data/wal): free")
        );
        assert!(describe(&[3].into(), None).starts_with("the disk of node 3 is full: free"));
    }
}
