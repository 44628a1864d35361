//! The peers that run but fail the handshake with this node, so that readiness can say so.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::ids::NodeId;

/// A node retries many times a second, unless the peer has left the cluster.
const EXPIRES_AFTER: Duration = Duration::from_secs(10);

/// Why the last connection to each peer was refused, by either side. Clones share the reasons.
#[derive(Clone, Debug, Default)]
pub struct Refusals(Arc<Mutex<BTreeMap<NodeId, (String, Instant)>>>);

impl Refusals {
    /// Notes the outcome of an attempt to connect. `None`: it was not refused.
    pub(crate) fn note(&self, peer: NodeId, reason: Option<String>) {
        match reason {
            Some(reason) => self.lock().insert(peer, (reason, Instant::now())),
            None => self.lock().remove(&peer),
        };
    }

    /// The refusals and what to do about them. `None` if there is none.
    pub fn describe(&self) -> Option<String> {
        let all = self.lock();
        let recent = all.iter().filter(|(_, (_, at))| at.elapsed() < EXPIRES_AFTER);
        let reasons: Vec<String> = recent.map(|(n, (why, _))| format!("node {n}: {why}")).collect();
        (!reasons.is_empty()).then(|| {
            format!(
                "connections to other nodes are refused ({}): check that all nodes share a secret \
                 in --secret-file and accept each other's certificates, that no address leads to \
                 another node or cluster, and that --data is this node's directory",
                reasons.join("; ")
            )
        })
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, (String, Instant)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether the handshake or TLS has refused a connection, and not the network.
pub(crate) fn is_refusal(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::InvalidData)
        && error.raw_os_error().is_none()
}
