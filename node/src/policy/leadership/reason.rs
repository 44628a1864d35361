//! How well a node could lead, and why not better.

use crate::{messages::status::Sickness, raft_group::RaftGroup, voters::Nodes};
use baton_coordinator::types::ids::Millis;
use baton_raft::NodeId;

/// From worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fitness {
    /// It cannot serve the group at all.
    Barred,
    /// It can serve, but not for long.
    Leaving,
    /// It fails at a leader's work: keeping a lease, or committing entries.
    Poor,
    /// It serves in part: it does not hear of new topics and settings, or cannot reach Kafka.
    Uninformed,
    /// It serves, but a fit node is the better successor.
    Fair,
    Fit,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Reason {
    Down,
    Stalled,
    Outvoted,
    /// It cannot apply the group's entries (`safety.md` 25, 27).
    Stopped,
    Removed,
    /// Its disk is full, and a quorum of the other voters has space.
    DiskFull,
    Draining,
    /// It leads this group, and an entry has waited too long for a quorum.
    OverdueWrite(RaftGroup),
    /// It has given a leadership away for that reason, and no probe has cleared it yet.
    FailedWrite,
    /// Its good links do not reach a quorum, and some of the others are slow.
    SlowToQuorum,
    /// The same, but the others are broken, or have just been repaired.
    CutFromQuorum,
    /// Its replica of this group stays behind.
    Behind(RaftGroup),
    /// `is_lasting`: for longer than an election takes.
    NoMetaLeader {
        is_lasting: bool,
    },
    SlowDisk {
        sync_ms: Millis,
    },
    HangingDisk,
    SlowLinks {
        links: BadLinks,
        round_trip_ms: Millis,
    },
    FlappingLinks(BadLinks),
    /// It reaches no broker of the upstream, although another node does.
    NoUpstream,
}

/// The bad links for which a node is blamed.
#[derive(Clone, Debug, PartialEq)]
pub struct BadLinks {
    pub peers: Nodes,
    /// It is the only bad link of both its ends, so either may be at fault.
    pub is_shared: bool,
}

impl Reason {
    pub fn fitness(&self) -> Fitness {
        use Reason::*;
        match self {
            Down | Stalled | Outvoted | Stopped => Fitness::Barred,
            Removed | DiskFull | Draining => Fitness::Leaving,
            OverdueWrite(_) | FailedWrite | SlowToQuorum | CutFromQuorum | Behind(_) => {
                Fitness::Poor
            }
            NoMetaLeader { .. } | NoUpstream => Fitness::Uninformed,
            SlowDisk { .. } | HangingDisk | SlowLinks { .. } | FlappingLinks(_) => Fitness::Fair,
        }
    }

    pub fn is_about_writes(&self) -> bool {
        matches!(self, Reason::OverdueWrite(_) | Reason::FailedWrite)
    }

    /// How health reports the reason. None if the status has a field of its own for it, or if a more
    /// specific reason always comes with it.
    pub(super) fn sickness(&self, node: NodeId) -> Option<Sickness> {
        use Reason::*;
        let (code, text) = match self {
            Down | Stalled | Outvoted | Stopped | Removed | DiskFull | Draining => return None,
            SlowToQuorum | CutFromQuorum | NoMetaLeader { is_lasting: false } => return None,
            OverdueWrite(group) => (
                "cannot_commit",
                format!(
                    "a write to {group} is not reaching the other nodes in time. {CHECK_BANDWIDTH}"
                ),
            ),
            FailedWrite => (
                "cannot_commit",
                format!(
                    "it gave up its leaderships because it could not commit a write. \
                     {CHECK_BANDWIDTH}"
                ),
            ),
            Behind(group) => {
                ("behind", format!("its replica of {group} is behind. {CHECK_BANDWIDTH}"))
            }
            NoMetaLeader { is_lasting: true } => (
                "no_meta_leader",
                "it does not hear from the meta group's leader. Check the link between them".into(),
            ),
            SlowDisk { sync_ms } => {
                ("slow_disk", format!("its disk takes {sync_ms} ms to sync. {CHECK_DISK}"))
            }
            HangingDisk => ("hanging_disk", format!("its disk keeps hanging. {CHECK_DISK}")),
            SlowLinks { links, round_trip_ms } => {
                ("slow_link", describe_slow_links(node, links, *round_trip_ms))
            }
            FlappingLinks(links) => ("flapping_link", describe_flapping_links(node, links)),
            NoUpstream => (
                "no_upstream",
                "it cannot reach Kafka, although other nodes can. Check its routes, firewall rules \
                 and upstream settings"
                    .into(),
            ),
        };
        Some(Sickness { code, text })
    }
}

const CHECK_DISK: &str = "Check the disk or its volume";
const CHECK_BANDWIDTH: &str = "Check its bandwidth, and that it can open and accept connections";

fn describe_slow_links(node: NodeId, links: &BadLinks, ms: Millis) -> String {
    let peers = name_nodes(&links.peers);
    if links.is_shared {
        format!("round trips between node {node} and {peers} take {ms} ms. Check both ends")
    } else {
        format!("its round trips to {peers} take {ms} ms. Check its network and CPU")
    }
}

fn describe_flapping_links(node: NodeId, links: &BadLinks) -> String {
    let peers = name_nodes(&links.peers);
    if links.is_shared {
        format!("the link between node {node} and {peers} keeps failing. Check both ends")
    } else {
        format!(
            "it keeps losing contact with {peers}. Check it for restarts, pauses and packet loss"
        )
    }
}

/// For example `node 1 and node 2`.
fn name_nodes(nodes: &Nodes) -> String {
    nodes.iter().map(|node| format!("node {node}")).collect::<Vec<_>>().join(" and ")
}
