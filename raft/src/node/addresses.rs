//! The addresses of the nodes, and the number of this process among those that have used the data
//! directory (`safety.md` 34).

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use baton_storage::wal::{GroupLog, WalRecord};
use tokio::sync::oneshot;

use super::{RaftNode, Shared, lock};
use crate::ids::{GroupNo, NodeId};
use crate::log_writer::{WriteCallback, stopped};

/// The metadata value of group 0 with the number of starts. It does not belong to the group, so its
/// number is far from those of `log_store`.
const SLOT_STARTS: u8 = 64;

/// The number of starts in a stored log. None: they are not counted yet.
fn counted_starts(logs: &BTreeMap<GroupNo, GroupLog>) -> Option<u64> {
    let body = logs.get(&0)?.meta.get(&SLOT_STARTS)?;
    body.first_chunk().map(|bytes| u64::from_be_bytes(*bytes))
}

impl Shared {
    /// The known nodes, except those that have left the meta group. None once this node stops.
    pub(super) fn current_peers(&self) -> Option<Vec<NodeId>> {
        let members = lock(&self.groups).get(&0).map(|meta| meta.members()).unwrap_or_default();
        let mut peers = self.peers.known();
        peers.retain(|node| members.is_empty() || members.contains_key(node));
        (!self.closing.load(Ordering::SeqCst)).then_some(peers)
    }
}

impl RaftNode {
    /// Counts this start, if the data directory counts them. The number is on disk before any peer
    /// learns it, so this waits for as long as the disk takes.
    pub(super) async fn count_start(&self) -> io::Result<()> {
        let Some(before) = counted_starts(&lock(&self.shared.logs)) else { return Ok(()) };
        self.store_start(before + 1).await
    }

    /// Counts the starts of this data directory from now on.
    pub async fn begin_to_count_starts(&self) -> io::Result<()> {
        if self.shared.peers.addresses().start() > 0 {
            return Ok(());
        }
        self.store_start(1).await?;
        // The next connections announce the number.
        self.shared.peers.close();
        Ok(())
    }

    async fn store_start(&self, start: u64) -> io::Result<()> {
        let (tx, rx) = oneshot::channel();
        let body = start.to_be_bytes().to_vec();
        let records = vec![WalRecord::Meta { group: 0, slot: SLOT_STARTS, body }];
        self.shared.writer.submit(0, records, WriteCallback::Reply(tx))?;
        rx.await.map_err(|_| stopped())??;
        self.shared.peers.addresses().set_start(start);
        Ok(())
    }

    /// Notes the address that the cluster has stored for a node.
    pub fn set_address(&self, node: NodeId, address: &str) {
        self.shared.peers.addresses().store(node, address);
    }

    /// Notes the address at which another node has reached a node.
    pub fn report_address(&self, node: NodeId, address: &str) {
        self.shared.peers.addresses().report(node, address);
    }

    /// The addresses at which the nodes answer now, this node included.
    pub fn addresses_in_use(&self) -> BTreeMap<NodeId, String> {
        self.shared.peers.addresses().in_use(self.shared.config.node)
    }

    /// Time since another node has last answered this one.
    pub fn time_since_answer(&self, node: NodeId) -> Option<Duration> {
        self.shared.peers.addresses().time_since_answer(node)
    }
}
