//! Periodic maintenance of all groups: requests snapshots and purges the log, decides who leads when
//! disks are full, and reports groups that have failed.
//!
//! openraft requests snapshots by the number of entries only. Entries differ in size, and an idle
//! group would keep the oldest log segments forever. All entries are in memory too.
//!
//! A node with a full disk should not lead, because a leader appends entries. But replicas have the
//! same data, so their disks fill together. When no quorum has space, another leader could not
//! append entries either. Then every node keeps its role, and heartbeats and reads continue.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::api::{GroupNo, GroupStatus, NodeId, RaftConfig};
use crate::failure::NodeFailure;
use crate::group::GroupHandle;
use crate::log_writer::LogHealth;

const INTERVAL: Duration = Duration::from_millis(500);
/// Interval while a requested snapshot is pending.
const SNAPSHOT_PENDING_INTERVAL: Duration = Duration::from_millis(20);
/// How long a node with a full disk waits for the news that those of its peers are full too.
const NEWS_TIME: Duration = Duration::from_millis(1_000);

/// The disks of the voters of a group, as far as they decide who leads it.
#[derive(Default)]
pub struct VoterDisks {
    own: OnceLock<Arc<LogHealth>>,
    /// The peers that answer, and whether their disk is full. `None` until somebody reports it: then
    /// every peer counts as one with space.
    peers: Mutex<Option<BTreeMap<NodeId, bool>>>,
    another_should_lead: AtomicBool,
    no_quorum_has_space: AtomicBool,
}

/// Who has space for the entries of a group.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Space {
    /// This node can lead.
    Enough,
    /// This node has none, but a quorum of the others has.
    OnOthers,
    /// A quorum answers, but too many of its disks are full.
    NoQuorum,
}

impl Space {
    /// `peers` as in [`VoterDisks`].
    fn of(
        node: NodeId,
        is_full: bool,
        voters: &[NodeId],
        peers: Option<&BTreeMap<NodeId, bool>>,
    ) -> Space {
        let (mut answering, mut with_space) = (0, 0);
        for voter in voters {
            let disk = match peers {
                _ if *voter == node => Some(is_full),
                None => Some(false),
                Some(peers) => peers.get(voter).copied(),
            };
            answering += usize::from(disk.is_some());
            with_space += usize::from(disk == Some(false));
        }
        let quorum = voters.len() / 2 + 1;
        match (with_space >= quorum, is_full) {
            (true, true) => Space::OnOthers,
            (false, _) if answering >= quorum => Space::NoQuorum,
            _ => Space::Enough,
        }
    }
}

impl VoterDisks {
    fn update(&self, node: NodeId, voters: &[NodeId]) -> Space {
        let is_full = self.own.get().is_some_and(|own| own.has_full_disk());
        let space = Space::of(node, is_full, voters, self.peers().as_ref());
        self.no_quorum_has_space.store(space == Space::NoQuorum, Ordering::Release);
        space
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

    /// Whether this node gives its leadership away because its disk is full, and starts no election.
    pub fn another_should_lead(&self) -> bool {
        self.leader_contact().disks.another_should_lead.load(Ordering::Acquire)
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
    let (mut full_since, mut pause) = (None, Duration::ZERO);
    loop {
        tokio::select! { biased;
            _ = health.changed.notified() => {}
            _ = crate::tick::sleep(pause) => {}
        }
        let Some(groups) = groups() else { return };
        full_since = full_since.filter(|_| health.has_full_disk());
        if health.has_full_disk() {
            full_since.get_or_insert_with(Instant::now);
        }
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
            if status.is_leader && group.is_outvoted() {
                group.transfer_leadership().await;
            }
            let space = decide_leader(&group, &status, &health, full_since).await;
            // Tests run groups without a node that reports the disks.
            let is_reported = group.leader_contact().disks.peers().is_some();
            nobody_has_space &= space == Space::NoQuorum && is_reported;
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

/// Gives the leadership away if a quorum of the others has space and this node has not.
async fn decide_leader(
    group: &GroupHandle,
    status: &GroupStatus,
    health: &Arc<LogHealth>,
    full_since: Option<Instant>,
) -> Space {
    let contact = group.leader_contact();
    let disks = &contact.disks;
    disks.own.get_or_init(|| health.clone());
    let space = disks.update(group.node(), &status.voters);
    // Until the news arrives, the peers seem to have space although their disks are full too.
    let has_news =
        disks.peers().is_none() || full_since.is_some_and(|since| since.elapsed() >= NEWS_TIME);
    let another = space == Space::OnOthers && has_news;
    if another != disks.another_should_lead.swap(another, Ordering::AcqRel) {
        group.allow_elections(!another);
    }
    if another && status.is_leader {
        give_leadership_away(group).await;
    }
    space
}

/// Transfers the leadership to a voter with space.
async fn give_leadership_away(group: &GroupHandle) {
    let peers = group.leader_contact().disks.peers().clone();
    let Some(peers) = peers else { return group.transfer_leadership().await };
    let voters = group.voters();
    for (to, _) in peers.into_iter().filter(|(node, is_full)| !is_full && voters.contains(node)) {
        match group.transfer_leadership_to(to).await {
            Ok(()) => return,
            Err(e) => {
                tracing::debug!(group = group.number(), to, error = e, "leadership not transferred")
            }
        }
    }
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
    fn full_disk_matters_only_while_a_quorum_of_others_has_space() {
        let space = |is_full, voters: &[NodeId], peers: &[(NodeId, bool)]| {
            Space::of(1, is_full, voters, Some(&peers.iter().copied().collect()))
        };
        let three = [1, 2, 3];
        assert_eq!(space(false, &three, &[(2, false), (3, true)]), Space::Enough);
        assert_eq!(space(true, &three, &[(2, false), (3, false)]), Space::OnOthers);
        // With a second full disk, or a silent peer, the third node alone could write nothing.
        assert_eq!(space(true, &three, &[(2, false), (3, true)]), Space::NoQuorum);
        assert_eq!(space(true, &three, &[(2, false)]), Space::NoQuorum);
        assert_eq!(space(false, &three, &[(2, true), (3, true)]), Space::NoQuorum);
        assert_eq!(space(true, &[1], &[]), Space::NoQuorum);
        // Without a quorum, the disks are not the reason.
        assert_eq!(space(false, &three, &[]), Space::Enough);
        assert_eq!(space(true, &three, &[]), Space::Enough);
        // Node 4 has space, but no vote.
        assert_eq!(space(true, &three, &[(2, true), (3, false), (4, false)]), Space::NoQuorum);
        assert_eq!(Space::of(1, true, &three, None), Space::OnOthers);
        assert_eq!(Space::of(1, true, &[], None), Space::Enough);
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
