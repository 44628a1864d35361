//! Adds nodes to the cluster, replaces and removes them.
//!
//! The voters of the meta group are the nodes of the cluster. Each shard has three of them as
//! voters, and no other members, except a node that catches up to become a voter.
//!
//! The shards follow by themselves once the meta group has its new voters (`replicas.rs`). Before
//! that, the same request continues a change that was interrupted.
//!
//! A change is refused if it would leave no quorum of working nodes, or discard a replica that a
//! shard needs (`safety.md` 40).
//!
//! A new node receives a vote only after it has registered its data directory and has caught up, so
//! a node id whose directory was lost never votes again (`safety.md` 22).

use crate::{
    cluster::{
        pings::{PROBE_TIMEOUT, probed_view},
        replicas::{CHANGE_TIMEOUT, catch_up, in_time},
    },
    errors::MetaRequestError,
    messages::peer::{NodeChange, NodeChangeStatus, PeerRequest, PeerResponse},
    raft_group::META,
    requests::{
        forward::{self, PeerCallError},
        routing::require_connected_client,
    },
    state::inner::Inner,
};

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

    /// One step of a change. The error says why the change is refused.
    pub async fn change_nodes(&self, change: &NodeChange) -> Result<NodeChangeStatus, String> {
        let meta = self.group(META).ok_or("this node is starting")?;
        let pending = |detail: String| Ok(NodeChangeStatus { done: false, detail });
        let Some(voters) = meta.settled_voters().filter(|_| meta.status().is_leader) else {
            // An error means that this node does not lead, or that the change is still running.
            let _ = in_time(meta.finish_voter_change()).await;
            return pending("the leader of the meta group or its voters are changing".into());
        };
        if let Some((node, _)) = change.add.as_ref().filter(|(n, _)| change.remove == Some(*n)) {
            return Err(format!("node {node} cannot replace itself: use a new node id"));
        }
        let mut wanted = voters.clone();
        wanted.extend(change.add.iter().map(|(node, _)| *node));
        wanted.retain(|node| change.remove != Some(*node));
        if wanted != voters {
            let view = probed_view(self, &voters, self.own_status(), PROBE_TIMEOUT).await;
            view.check_change(change, &voters, &wanted)?;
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
        let view = self.view();
        if let Some(node) = change.remove.filter(|node| voters.contains(node))
            && view.needs_drain(node)
        {
            // If only the new node can take over, it needs its vote first.
            let has_successor = view.working().intersection(&voters).any(|other| *other != node);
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
        Ok(self.view().progress(change, &wanted))
    }
}
