//! Sends this node's durable positions to its peers every second, so that they can detect an old
//! copy of its data directory. The replies measure the links, because they wait for no disk.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use tokio::time::Instant;

use super::{RaftNode, Shared, lock};
use crate::ids::NodeId;
use crate::message_kinds::POSITIONS;
use crate::network::send_probe;
use crate::peer::Delivery;
use crate::runtime::BoxFuture;
use crate::timings::{Condition, Timings};

const INTERVAL: Duration = Duration::from_secs(1);
/// Long enough to tell a very slow link from a broken one.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Runs until the node stops.
pub(super) async fn run(node: Weak<Shared>) -> Option<()> {
    let restore_guard = node.upgrade()?.restore_guard.clone();
    loop {
        crate::tick::sleep(INTERVAL).await;
        let receivers = node.upgrade()?.current_peers()?;
        lock(&node.upgrade()?.links).retain(|peer, _| receivers.contains(peer));
        // An error means that the log has failed, which is reported elsewhere.
        let statement = restore_guard.make_statement().await.ok()?;
        for to in receivers {
            tokio::spawn(probe(node.clone(), to, statement.clone()));
        }
    }
}

/// A lost statement is not repeated: the next one contains all of it.
async fn probe(node: Weak<Shared>, to: NodeId, statement: Vec<u8>) -> Option<()> {
    let (peers, sent) = (node.upgrade()?.peers.clone(), Instant::now());
    let reply = peers.call(to, 0, POSITIONS, statement, Delivery::Normal, TIMEOUT).await;
    let round_trip = reply.ok().map(|_| sent.elapsed());
    let node = node.upgrade()?;
    lock(&node.links).entry(to).or_insert_with(Timings::of_link).record(round_trip, Instant::now());
    Some(())
}

impl RaftNode {
    /// The condition of the link to each peer.
    pub fn link_conditions(&self) -> BTreeMap<NodeId, Condition> {
        let links = lock(&self.shared.links);
        links.iter().map(|(peer, timings)| (*peer, timings.condition(Instant::now()))).collect()
    }

    /// Sends `length` bytes to a peer in the way that a large entry travels. Returns whether all have
    /// arrived.
    pub fn probe_bandwidth(&self, to: NodeId, length: usize) -> BoxFuture<'static, bool> {
        Box::pin(send_probe(self.shared.peers.clone(), to, length))
    }

    /// The condition of the log's disk.
    pub fn disk_condition(&self) -> Condition {
        lock(&self.shared.writer.health().recent_syncs).condition(Instant::now())
    }
}
