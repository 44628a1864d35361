//! What a node keeps on disk about refused data directories and outvoted replicas (`safety.md` 22,
//! 26).

use std::collections::BTreeMap;
use std::fmt;
use std::io;

use serde::{Deserialize, Serialize};

use crate::checkpoint::Ident;
use crate::ids::{GroupNo, NodeId};
use crate::log_slots::DurablePosition;

/// A peer whose data directory was refused as an old copy.
///
/// The original directory has the same id, so the positions identify the copy: it is behind them,
/// and the original is not.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RefusedPeer {
    pub(crate) node: NodeId,
    pub(crate) directory: Ident,
    pub(crate) positions: BTreeMap<GroupNo, DurablePosition>,
}

/// Keeps refusals across restarts. Writes are durable when they return. They happen once for each
/// refusal or verdict.
pub trait RefusalStore: fmt::Debug + Send + Sync {
    /// The peers that were stored before this process started.
    fn refused_peers(&self) -> Vec<RefusedPeer>;
    /// Replaces the stored peers.
    fn store_refused_peers(&self, peers: &[RefusedPeer]) -> io::Result<()>;
    /// Marks the data directory of this node, so that no process starts on it again.
    fn mark_refused(&self, reason: &str) -> io::Result<()>;
    /// Whether this node's replica of the group was outvoted before this process started.
    fn was_outvoted(&self, _group: GroupNo) -> bool {
        false
    }
    /// Marks this node's replica of the group, so that no later process uses it.
    fn mark_outvoted(&self, _group: GroupNo) -> io::Result<()> {
        Ok(())
    }
}

/// Stores nothing. For tests without a data directory.
#[derive(Debug)]
pub struct ForgetRefusals;

impl RefusalStore for ForgetRefusals {
    fn refused_peers(&self) -> Vec<RefusedPeer> {
        Vec::new()
    }
    fn store_refused_peers(&self, _: &[RefusedPeer]) -> io::Result<()> {
        Ok(())
    }
    fn mark_refused(&self, _: &str) -> io::Result<()> {
        Ok(())
    }
}
