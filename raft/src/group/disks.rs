//! The disks of the voters, for the node that runs the group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use super::GroupHandle;
use crate::ids::NodeId;

impl GroupHandle {
    pub(crate) fn node(&self) -> NodeId {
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

#[cfg(test)]
mod tests {
    use super::*;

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
