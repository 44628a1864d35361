//! Carries out the placement: the leader of each shard gives it the voters that the policy names.

use crate::{
    cluster::leaders::reclaim_from_removed_nodes, raft_group::META, state::inner::Inner,
    voters::Nodes,
};
use baton_raft::{GroupHandle, NodeId};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// Interval between two checks of the voters of the led shards.
const PLACE_INTERVAL: Duration = Duration::from_millis(500);
/// Time for a new node to catch up, before the request reports how far it is.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
pub const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// Replicates a group to a node without a vote. Returns whether the node has caught up.
pub async fn catch_up(group: &GroupHandle, node: NodeId, address: &str) -> Result<bool, String> {
    match tokio::time::timeout(CATCH_UP_TIMEOUT, group.add_learner(node, address.into())).await {
        Ok(result) => result.map(|()| true),
        // Replication continues.
        Err(_) => Ok(false),
    }
}

/// Gives every shard that this node leads the members and voters that it should have, until the node
/// stops.
pub async fn place_shards(inner: Arc<Inner>) {
    if !inner.config.place_shards {
        return;
    }
    loop {
        baton_raft::tick::sleep(PLACE_INTERVAL).await;
        let Some(meta) = inner.group(META).filter(|_| inner.has_served_level()) else { continue };
        let mut nodes = meta.members();
        let Some(cluster) = meta.settled_voters() else { continue };
        nodes.retain(|node, _| cluster.contains(node));
        let view = inner.view();
        for (group, voters) in view.placement(&cluster) {
            let Some(shard) = inner.group(group).filter(|g| g.status().is_leader) else { continue };
            if !voters.contains(&view.this) {
                shard.prefer_successors(view.successors_after_move(group, &voters));
            }
            // Replication continues, and another attempt would only append to the log.
            let stuck = view.own().hosting().and_then(|hosting| hosting.stuck_targets.get(&group));
            let learners = &view.groups[&group].members - &view.groups[&group].voters;
            if stuck.is_some_and(|stuck| !(stuck & &learners).is_disjoint(&voters)) {
                continue;
            }
            let mut nodes = nodes.clone();
            nodes.retain(|node, _| voters.contains(node));
            if let Err(reason) = change_members(&shard, voters, &nodes).await {
                tracing::debug!(shard = group.shard(), %reason, "voters not changed yet, retrying");
            }
        }
        if inner.leads(META) && inner.quorum_answers(META) {
            reclaim_from_removed_nodes(&inner, &cluster).await;
        }
    }
}

/// Makes `nodes` the members of a shard, and `wanted` its voters.
async fn change_members(
    shard: &GroupHandle,
    wanted: Nodes,
    nodes: &BTreeMap<NodeId, String>,
) -> Result<(), String> {
    let (members, voters) = (shard.members(), shard.voters());
    for (node, address) in nodes {
        let gets_vote = wanted.contains(node) && !voters.contains(node);
        if !gets_vote && members.contains_key(node) {
            continue;
        }
        let has_caught_up = catch_up(shard, *node, address).await?;
        if gets_vote && !has_caught_up {
            return Err(format!("node {node} has not caught up"));
        }
    }
    let change = async {
        // This also completes a change that another leader has begun.
        if shard.settled_voters().as_ref() != Some(&wanted) {
            tracing::info!(
                shard = shard.number() - 1,
                from = ?voters,
                to = ?wanted,
                "moving votes"
            );
            shard.move_votes(wanted).await?;
        }
        let gone: Nodes = shard.members().into_keys().filter(|n| !nodes.contains_key(n)).collect();
        if gone.is_empty() { Ok(()) } else { shard.remove_learners(gone).await }
    };
    in_time(change).await
}

/// Waits for a change of the voters. If it takes too long, a later call completes it.
pub async fn in_time(change: impl Future<Output = Result<(), String>>) -> Result<(), String> {
    let changed = tokio::time::timeout(CHANGE_TIMEOUT, change).await;
    changed.map_err(|_| "the change is not committed yet")?
}
