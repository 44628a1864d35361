//! Verification of peers in every handshake: a peer must belong to this cluster and have the data
//! directory that is registered for its node id (`safety.md` 22).

use crate::{locks::lock, raft_group::META, state::inner::Inner, voters::is_majority};
use baton_raft::{IdentityClaim, IdentityVerifier, NodeId};
use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, Weak},
};

pub struct PeerVerifier {
    node: Weak<Inner>,
    /// The peers that refuse this node now, and the cluster of each.
    refusals: Mutex<BTreeMap<NodeId, u128>>,
}

impl fmt::Debug for PeerVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PeerVerifier")
    }
}

impl PeerVerifier {
    pub fn of(inner: &Arc<Inner>) -> Arc<PeerVerifier> {
        Arc::new(PeerVerifier { node: Arc::downgrade(inner), refusals: Mutex::default() })
    }
}

impl IdentityVerifier for PeerVerifier {
    fn claim(&self) -> IdentityClaim {
        let Some(inner) = self.node.upgrade() else {
            return IdentityClaim { cluster: 0, directory: 0 };
        };
        let cluster = inner.meta.image().cluster_id;
        IdentityClaim {
            cluster: if cluster == 0 { inner.config.cluster } else { cluster },
            directory: inner.config.directory,
        }
    }

    fn verify_claim(&self, peer: NodeId, claim: &IdentityClaim) -> Result<(), String> {
        let Some(inner) = self.node.upgrade() else { return Err("this node has stopped".into()) };
        let own = self.claim().cluster;
        if own != 0 && claim.cluster != 0 && own != claim.cluster {
            return Err(format!(
                "node {} belongs to cluster {own:032x}, not to cluster {:032x}",
                inner.config.node, claim.cluster
            ));
        }
        // A node with an empty data directory may connect to ask whether a cluster exists. It takes
        // part in no Raft group.
        match inner.meta.image().directories.get(&peer) {
            Some(d) if claim.cluster != 0 && *d != claim.directory => {
                Err(format!("node id {peer} is registered with another data directory"))
            }
            _ => Ok(()),
        }
    }

    /// A node with another data directory must not take the place of the registered one, not even
    /// one that only asks whether a cluster exists.
    fn verify_reached(&self, peer: NodeId, claim: &IdentityClaim) -> Result<(), String> {
        self.verify_claim(peer, claim)?;
        let registered = self.node.upgrade().and_then(|inner| {
            let directories = &inner.meta.image().directories;
            directories.get(&peer).copied()
        });
        match registered {
            Some(directory) if directory != claim.directory => {
                Err(format!("the node there has a different data directory from node {peer}"))
            }
            _ => Ok(()),
        }
    }

    fn superseded(&self, by: NodeId, reason: &str) {
        let Some(inner) = self.node.upgrade() else { return };
        inner.fail(format!(
            "node {by} refuses this process: {reason}. Only one process may use a data directory or \
             a copy of it: keep the later one, and do not start this one again"
        ));
    }

    /// Stops this node if a majority of its own cluster refuses it. A single peer may be wrong
    /// itself, and so may any number of nodes that are still being added.
    ///
    /// Another cluster may merely run at outdated addresses. If this node has the wrong data directory
    /// instead, it finds no quorum and stays unready. Only a sole voter would serve that directory, so
    /// it stops if its settings list a node of another cluster.
    fn claim_refused(&self, by: NodeId, theirs: &IdentityClaim, reason: &str) {
        let Some(inner) = self.node.upgrade() else { return };
        let mut refusals = lock(&self.refusals);
        if refusals.insert(by, theirs.cluster).is_none() {
            tracing::warn!(by, reason, "a peer refuses this node");
        }
        let this = inner.config.node;
        let mut voters = inner.group(META).map(|group| group.status().voters).unwrap_or_default();
        if voters.is_empty() {
            voters.extend(inner.nodes().keys());
        }
        let cluster = self.claim().cluster;
        let count = voters.iter().filter(|voter| refusals.get(voter) == Some(&cluster)).count();
        let refusal = if is_majority(count, voters.len()) {
            format!("{count} nodes refuse this node")
        } else if voters == [this] && inner.strangers().contains(&by) {
            format!("node {by} at {} refuses this node", inner.config.peers[&by])
        } else {
            return;
        };
        inner.fail(format!(
            "{refusal}: {reason}. The data directory does not belong to node {this} in this \
             cluster: correct --data or --peers, or join under a new node id with an empty data \
             directory"
        ));
    }

    fn claim_accepted(&self, peer: NodeId) {
        lock(&self.refusals).remove(&peer);
    }
}
