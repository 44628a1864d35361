//! Adds nodes to the cluster, replaces and removes them.
//!
//! The voters of the meta group are the nodes of the cluster. Each shard has three of them as
//! voters, and no other members, except a node that catches up to become a voter.
//!
//! The leader of each shard gives it the voters that `placement.rs` names. A change that was
//! interrupted therefore continues by itself once the meta group has its new voters, and before that
//! the same request continues it.
//!
//! A change is refused if it would leave no quorum of working nodes (`safety.md` 40).
//!
//! A new node receives a vote only after it has registered its data directory and has caught up, so
//! a node id whose directory was lost never votes again (`safety.md` 22).

use crate::{
    cluster::{
        drain::{State, list},
        leaders::reclaim_from_removed_nodes,
    },
    errors::MetaRequestError,
    locks::lock,
    messages::peer::{NodeChange, NodeChangeStatus, PeerRequest, PeerResponse},
    placement::{self, Nodes, VOTERS},
    raft_group::{META, RaftGroup},
    requests::{
        forward::{self, PeerCallError},
        routing::require_connected_client,
    },
    state::inner::Inner,
};
use baton_coordinator::types::ids::Millis;
use baton_raft::{GroupHandle, NodeId};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// Interval between two checks of the voters of the led shards.
const PLACE_INTERVAL: Duration = Duration::from_millis(500);
/// Time for a new node to catch up, before the request reports how far it is.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time without an answer of a node until others get its votes. A restart takes less.
const LOST_MS: Millis = 10_000;

impl Inner {
    /// Continues a change of the nodes, on the leader of the meta group. The caller repeats the
    /// request until the change is done.
    pub async fn request_node_change(
        &self,
        change: NodeChange,
    ) -> Result<Result<NodeChangeStatus, String>, MetaRequestError> {
        require_connected_client()?;
        let unavailable = |reason: String| MetaRequestError::Unavailable {
            reason,
            leader_http: self.leader_http(META),
            retry_after_ms: 500,
        };
        let leader = self
            .leader(META)
            .ok_or_else(|| unavailable("the meta group has no known leader".into()))?;
        if leader == self.config.node {
            return Ok(self.change_nodes(&change).await);
        }
        let request = PeerRequest::ChangeNodes(change);
        match forward::call(self, leader, &request, 2 * CHANGE_TIMEOUT).await {
            Ok(PeerResponse::NodesChanged(result)) => Ok(result),
            Ok(_) => Err(unavailable(forward::unexpected_response(leader))),
            Err(PeerCallError::NotExecuted(r) | PeerCallError::OutcomeUnknown(r)) => {
                Err(unavailable(r))
            }
        }
    }

    /// The number of Raft groups that a node leads, as far as this node knows.
    fn led_by(&self, node: NodeId) -> usize {
        self.raft_groups().filter(|no| self.leader(*no) == Some(node)).count()
    }

    /// One step of a change. The error says why the change is refused.
    pub async fn change_nodes(&self, change: &NodeChange) -> Result<NodeChangeStatus, String> {
        let meta = self.group(META).ok_or("this node is starting")?;
        let pending = |detail: String| Ok(NodeChangeStatus { done: false, detail });
        let Some(voters) = meta.settled_voters().filter(|_| meta.status().is_leader) else {
            // An error means that this node does not lead, or that the change is still running.
            let _ = in_time(meta.finish_voter_change()).await;
            return pending("the leader of the meta group or its voters are changing".into());
        };
        let mut wanted = voters.clone();
        wanted.extend(change.add.iter().map(|(node, _)| *node));
        wanted.retain(|node| change.remove != Some(*node));
        if wanted != voters || change.add.is_some() {
            self.check_change(change, &voters, &wanted).await?;
        }
        if let Some((node, address)) = &change.add {
            match meta.members().get(node) {
                Some(known) if known != address => {
                    return Err(format!("node {node} has the address {known}, not {address}"));
                }
                _ => {}
            }
            // An error means that the leader or the voters are changing.
            if !voters.contains(node) && catch_up(&meta, *node, address).await != Ok(true) {
                return pending(format!("node {node} at {address} has not caught up yet"));
            }
        }
        // Cancels the addition of a node that has no vote yet.
        if let Some(node) = change.remove.filter(|node| !voters.contains(node))
            && meta.members().contains_key(&node)
            && let Err(reason) = in_time(meta.remove_learners([node].into())).await
        {
            return pending(reason);
        }
        // A removed node no longer learns the voters of the meta group, so it must lead no shard.
        if let Some(node) = change.remove.filter(|node| voters.contains(node))
            && (self.is_available(node) || self.led_by(node) > 0)
        {
            // If only the new node can take over, it needs its vote first.
            let has_successor = voters.iter().any(|v| *v != node && self.is_available(*v));
            if !has_successor && !wanted.is_subset(&voters) {
                let added = in_time(meta.set_voters(&voters | &wanted)).await;
                return pending(added.err().unwrap_or("the new node has its vote".into()));
            }
            // A node that does not answer loses its leaderships anyway.
            let _ = self.send_drain(node, true).await;
            return pending(format!("node {node} is transferring its leaderships"));
        }
        if wanted != voters {
            tracing::info!(from = ?voters, to = ?wanted, "changing cluster membership");
            if let Err(reason) = in_time(meta.set_voters(wanted.clone())).await {
                return pending(reason);
            }
        }
        let (shards, placement) = (self.config.shards, self.wanted_voters(&wanted));
        let is_placed = |(no, voters): &(&RaftGroup, &Nodes)| {
            let shard = self.report(**no);
            let members = if self.data_is_on_members() { *voters } else { &wanted };
            shard.settled && shard.voters == **voters && shard.members == *members
        };
        let placed = placement.iter().filter(is_placed).count();
        Ok(NodeChangeStatus {
            done: placed == usize::from(shards),
            detail: format!("{placed} of {shards} shards are in place on nodes {}", list(&wanted)),
        })
    }

    /// Refuses a change after which no quorum of the nodes would work. A new node counts as working:
    /// it gets its vote only when it has caught up.
    async fn check_change(
        &self,
        change: &NodeChange,
        voters: &Nodes,
        wanted: &Nodes,
    ) -> Result<(), String> {
        if let Some((node, _)) = change.add.as_ref().filter(|(n, _)| change.remove == Some(*n)) {
            return Err(format!("node {node} cannot replace itself: use a new node id"));
        }
        if wanted.is_empty() {
            return Err("the last node of a cluster cannot be removed".into());
        }
        if wanted == voters {
            return Ok(());
        }
        let states = self.node_states(&(voters & wanted)).await;
        let down: Nodes =
            states.iter().filter(|(_, s)| **s == State::Down).map(|(n, _)| *n).collect();
        if wanted.len() - down.len() <= wanted.len() / 2 {
            let (wanted, down) = (list(wanted), list(&down));
            return Err(format!(
                "nodes {wanted} would have no quorum, because these are down or cannot store \
                 entries: {down}. Start, replace or remove them first"
            ));
        }
        if wanted.is_subset(voters) && states.values().all(|s| *s != State::Available) {
            return Err(format!(
                "no other node could take over: nodes {} are draining or down. Run `baton node \
                 drain NODE --cancel` first",
                list(wanted)
            ));
        }
        Ok(())
    }

    /// The voters that each shard should have if the cluster has these nodes. Empty while this node
    /// does not know the voters of all shards.
    fn wanted_voters(&self, cluster: &Nodes) -> BTreeMap<RaftGroup, Nodes> {
        let voters = self.shard_voters();
        if voters.values().any(Nodes::is_empty) {
            return BTreeMap::new();
        }
        let now = self.now();
        let is_reachable = |node: &NodeId| {
            let answered = lock(&self.peers).get(node).map_or(0, |p| p.at).max(self.started);
            *node == self.config.node || now < answered + LOST_MS
        };
        let reachable: Nodes = cluster.iter().copied().filter(is_reachable).collect();
        placement::place(&voters, if reachable.len() < VOTERS { cluster } else { &reachable })
    }
}

/// Replicates a group to a node without a vote. Returns whether the node has caught up.
async fn catch_up(group: &GroupHandle, node: NodeId, address: &str) -> Result<bool, String> {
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
        let Some(meta) = inner.group(META) else { continue };
        let mut nodes = meta.members();
        let Some(cluster) = meta.settled_voters() else { continue };
        nodes.retain(|node, _| cluster.contains(node));
        let only_voters = inner.data_is_on_members();
        for (no, voters) in inner.wanted_voters(&cluster) {
            let Some(shard) = inner.group(no).filter(|g| g.status().is_leader) else { continue };
            let mut nodes = nodes.clone();
            nodes.retain(|node, _| !only_voters || voters.contains(node));
            if let Err(reason) = change_members(&shard, voters, &nodes).await {
                tracing::debug!(shard = no.shard(), %reason, "voters not changed yet, retrying");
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
            tracing::info!(shard = shard.number() - 1, from = ?voters, to = ?wanted, "moving votes");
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
