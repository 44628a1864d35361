//! Nodes that return with another address (`safety.md` 34).
//!
//! Every process announces its address in its connections (`raft/src/peer/addresses.rs`), so its
//! peers find it at once. The leader of each Raft group then stores the address with the members, for
//! nodes that start later and for the status of the cluster.
//!
//! Two nodes that have both moved cannot announce themselves to each other, and one of them may be
//! the leader. So every node also reports the addresses that are not stored yet in its status.

use crate::{
    cluster::replicas::in_time,
    raft_group::{META, RaftGroup},
    state::inner::Inner,
};
use baton_raft::NodeId;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

const INTERVAL: Duration = Duration::from_millis(500);

/// Passes the stored and reported addresses to the connections, and those of moved nodes to the led
/// groups, until the node stops.
pub async fn follow(inner: Arc<Inner>) {
    loop {
        baton_raft::tick::sleep(INTERVAL).await;
        let (Some(meta), Some(raft)) = (inner.group(META), inner.raft.get()) else { continue };
        meta.members().iter().for_each(|(node, address)| raft.set_address(*node, address));
        for (node, address) in reported_moves(&inner) {
            raft.report_address(node, &address);
        }
        if inner.has_served_level()
            && let Err(error) = raft.begin_to_count_starts().await
        {
            tracing::debug!(%error, "this node's start has not been recorded yet");
        }
        for group in inner.raft_groups() {
            store_moved(&inner, group).await;
        }
    }
}

/// The new addresses of other nodes that running peers have reported.
fn reported_moves(inner: &Inner) -> BTreeMap<NodeId, String> {
    let running = inner.peers.current(inner.now()).into_values();
    let moves = running.flat_map(|status| status.details.moved_nodes.clone());
    moves.filter(|(node, _)| *node != inner.config.node).collect()
}

/// Stores the addresses of moved nodes, if this node leads the Raft group.
async fn store_moved(inner: &Inner, raft_group: RaftGroup) {
    let Some(group) = inner.group(raft_group).filter(|group| group.status().is_leader) else {
        return;
    };
    let moved = inner.unstored_addresses(raft_group);
    if moved.is_empty() || group.settled_voters().is_none() {
        return;
    }
    match in_time(group.set_addresses(moved.clone())).await {
        Ok(()) if raft_group == META => tracing::info!(nodes = ?moved, "stored new node addresses"),
        Ok(()) => {}
        Err(reason) => {
            tracing::debug!(group = raft_group.0, %reason, "address not stored yet, retrying")
        }
    }
}
