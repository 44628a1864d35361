//! Nodes that return with another address (`safety.md` 34).
//!
//! Every process announces its address in its connections (`raft/src/peer/addresses.rs`), so its
//! peers find it at once. The leader of each Raft group then stores the address with the members, for
//! nodes that start later and for the status of the cluster.

use crate::{
    cluster::replicas::in_time,
    raft_group::{META, RaftGroup},
    state::inner::Inner,
};
use baton_coordinator::types::encoding::FeatureLevel;
use std::{sync::Arc, time::Duration};

const INTERVAL: Duration = Duration::from_millis(500);

/// Passes the stored addresses to the connections, and those of moved nodes to the led groups, until
/// the node stops.
pub async fn follow(inner: Arc<Inner>) {
    loop {
        baton_raft::tick::sleep(INTERVAL).await;
        let (Some(meta), Some(raft)) = (inner.group(META), inner.raft.get()) else { continue };
        meta.members().iter().for_each(|(node, address)| raft.set_address(*node, address));
        // All nodes may have moved together. Then only the settings know where they are.
        raft.try_configured_addresses(!inner.quorum_answers(META));
        if inner.meta.image().feature_level >= FeatureLevel::V0_2
            && let Err(error) = raft.begin_to_count_starts().await
        {
            tracing::debug!(%error, "this node's start has not been recorded yet");
        }
        for group in inner.raft_groups() {
            store_moved(&inner, group).await;
        }
    }
}

/// Stores the addresses of moved nodes, if this node leads Raft group `no`.
async fn store_moved(inner: &Inner, raft_group: RaftGroup) {
    let Some(raft) = inner.raft.get() else { return };
    let Some(group) = raft.group(raft_group.0).filter(|group| group.status().is_leader) else {
        return;
    };
    let (mut moved, members) = (raft.addresses_in_use(), group.members());
    moved.retain(|node, address| members.get(node).is_some_and(|stored| stored != address));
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
