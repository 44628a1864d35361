//! Whether a quorum of a group's voters has disk space.
//!
//! Replicas have the same data, so their disks fill together. When no quorum has space, no leader
//! could append entries. Then every node keeps its role, and heartbeats and reads continue.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use crate::ids::NodeId;
use crate::log_writer::LogHealth;

/// The disks of the voters of a group.
#[derive(Default)]
pub struct VoterDisks {
    pub own: OnceLock<Arc<LogHealth>>,
    /// The peers that answer, and whether their disk is full. `None` until somebody reports it.
    peers: Mutex<Option<BTreeMap<NodeId, bool>>>,
    pub no_quorum_has_space: AtomicBool,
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
    pub fn update(&self, node: NodeId, voters: &[NodeId]) -> bool {
        let mut disks = self.peers().clone().unwrap_or_default();
        disks.insert(node, self.own.get().is_some_and(|own| own.has_full_disk()));
        let lacks_space = no_quorum_has_space(voters, &disks);
        self.no_quorum_has_space.store(lacks_space, Ordering::Release);
        lacks_space
    }

    // The map is consistent after every statement, so a panic elsewhere does not corrupt it.
    pub fn peers(&self) -> MutexGuard<'_, Option<BTreeMap<NodeId, bool>>> {
        self.peers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
}
