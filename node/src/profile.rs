//! What a node tells operators about itself: the cluster's name in its settings, and its resources.

use crate::{inner::Inner, node::Node, state_machine::lock};
use baton_raft::NodeId;
use serde::{Deserialize, Serialize};

/// Each field is None until the node has reported it. Versions before 0.3 report nothing.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeProfile {
    pub cluster_name: Option<String>,
    /// Time since the process started.
    pub uptime_ms: Option<u64>,
    /// The file system of the data directory.
    pub disk: Option<Usage>,
    /// The resident memory of the process, and how much it may use.
    pub memory: Option<Usage>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Usage {
    pub used_bytes: u64,
    pub total_bytes: u64,
}

impl Node {
    /// Replaces the profile of this node. All nodes show it with the cluster.
    pub fn set_profile(&self, profile: NodeProfile) {
        *lock(&self.0.profile) = profile;
    }
}

impl Inner {
    /// The last profile that a node has reported, even if it is dead now.
    pub fn profile_of(&self, node: NodeId) -> NodeProfile {
        if node == self.config.node {
            return lock(&self.profile).clone();
        }
        lock(&self.peers).get(&node).map(|p| p.status.details.profile.clone()).unwrap_or_default()
    }

    /// The name in the settings of the first node that has one. So all nodes show the same name, even
    /// if their settings differ.
    pub fn cluster_name(&self) -> Option<String> {
        self.nodes().into_keys().find_map(|node| self.profile_of(node).cluster_name)
    }
}
