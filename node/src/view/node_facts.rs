//! What one node knows about a node of the cluster, which may be itself.

use crate::{
    messages::status::{Hosting, NodeStatus, Vitals},
    raft_group::{META, RaftGroup},
    replica::checksums::Standing,
};
use baton_coordinator::types::ids::Millis;
use std::sync::Arc;

/// How long a node may fail until others get its votes. A restart takes less.
const LOST_MS: Millis = 10_000;

/// Whether a node is usable, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NodeState {
    /// It has been down, or unable to store, for so long that other nodes take over its replicas.
    Lost,
    Down,
    /// It answers, but it is stalled or its disk is full.
    CannotStore,
    /// It votes, but accepts no leadership.
    Draining,
    Working,
}

/// How a node answers the observer, from worst to best. The two middle grades show a failure sooner
/// than silence does, but one lost message can cause them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Contact {
    /// It has not answered for seconds, so its last status is outdated.
    #[default]
    Silent,
    /// The observer's last status could not be delivered, as when the node's port is closed.
    Unreachable,
    /// It has not answered the observer's last status.
    Late,
    Answering,
}

#[derive(Clone, Debug, Default)]
pub struct NodeFacts {
    /// The node's last status, even if it is silent now. Blank if it has not sent any.
    pub status: Arc<NodeStatus>,
    pub contact: Contact,
    /// The time since it last answered and could store entries, or since the observer started.
    pub worked_ms_ago: Millis,
    /// Only the observer itself stays in its view after a removal.
    pub is_removed: bool,
}

impl NodeFacts {
    /// A node that has sent this status just now.
    pub fn of(status: NodeStatus) -> NodeFacts {
        NodeFacts { status: Arc::new(status), contact: Contact::Answering, ..NodeFacts::default() }
    }

    pub fn state(&self) -> NodeState {
        let failure = match self.current() {
            None => NodeState::Down,
            Some(status) if !status.details.can_store() => NodeState::CannotStore,
            Some(_) if self.is_draining() => return NodeState::Draining,
            Some(_) => return NodeState::Working,
        };
        if self.worked_ms_ago >= LOST_MS { NodeState::Lost } else { failure }
    }

    /// The node's status, unless it is outdated.
    pub fn current(&self) -> Option<&NodeStatus> {
        (self.contact > Contact::Silent).then_some(&self.status)
    }

    /// Whether an operator or a shutdown has drained the node.
    pub fn is_draining(&self) -> bool {
        self.status.draining && !self.status.details.gives_way
    }

    /// None if the node is silent.
    pub fn vitals(&self) -> Option<&Vitals> {
        self.current()?.details.vitals.as_deref()
    }

    /// What the node has last reported, even if it is silent now.
    pub fn hosting(&self) -> Option<&Hosting> {
        self.status.details.hosting.as_deref()
    }

    pub fn zone(&self) -> Option<&str> {
        self.hosting()?.zone.as_deref()
    }

    /// What the node has last concluded about its replica of a Raft group (`safety.md` 26).
    pub fn standing(&self, group: RaftGroup) -> Standing {
        self.status.details.checksums.get(&group).map_or(Standing::Sound, |report| report.standing)
    }

    /// Whether the node must not lead a Raft group. Every shard depends on the metadata.
    pub fn is_outvoted(&self, group: RaftGroup) -> bool {
        [META, group].into_iter().any(|group| self.standing(group) == Standing::Outvoted)
    }

    /// The Raft groups in which the node differs from a peer, and is not backed by a quorum.
    pub fn diverged_groups(&self) -> impl Iterator<Item = RaftGroup> {
        let reports = self.status.details.checksums.iter();
        reports.filter(|(_, report)| report.standing != Standing::Sound).map(|(group, _)| *group)
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;
    use {Contact::*, NodeState::*};

    #[test]
    fn the_worst_fact_decides_the_state() {
        for (contact, is_disk_full, is_drained, worked_ms_ago, state) in [
            (Answering, false, false, 0, Working),
            (Unreachable, false, false, 2_000, Working),
            (Answering, false, true, 0, Draining),
            (Answering, true, true, LOST_MS - 1, CannotStore),
            (Answering, true, false, LOST_MS, Lost),
            (Silent, true, true, LOST_MS - 1, Down),
            (Silent, false, false, LOST_MS, Lost),
        ] {
            let mut status = NodeStatus { draining: is_drained, ..NodeStatus::default() };
            status.details.disk_full = is_disk_full;
            let facts = NodeFacts { contact, worked_ms_ago, ..NodeFacts::of(status) };
            assert_eq!(facts.state(), state, "{facts:?}");
            assert_eq!(facts.is_draining(), is_drained, "{facts:?}");
        }
    }
}
