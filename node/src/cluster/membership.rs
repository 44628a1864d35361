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
        drain::State,
        replicas::{CHANGE_TIMEOUT, catch_up, in_time},
    },
    errors::MetaRequestError,
    messages::{
        peer::{NodeChange, NodeChangeStatus, PeerRequest, PeerResponse},
        status::ShardReport,
    },
    policy::placement::{Health, Host, place},
    raft_group::{META, RaftGroup},
    requests::{
        forward::{self, PeerCallError},
        routing::require_connected_client,
    },
    state::inner::Inner,
    voters::{Nodes, list},
};
use baton_raft::NodeId;
use std::mem;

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
        self.raft_groups().filter(|group| self.leader(*group) == Some(node)).count()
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
        Ok(self.progress(change, &wanted))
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
        let states = self.node_states(voters).await;
        let nodes_in = |state| -> Nodes {
            states.iter().filter(|(_, s)| **s == state).map(|(node, _)| *node).collect()
        };
        let down = &nodes_in(State::Down) & wanted;
        if wanted.len() - down.len() <= wanted.len() / 2 {
            let (wanted, down) = (list(wanted), list(&down));
            return Err(format!(
                "nodes {wanted} would have no quorum, because these are down or cannot store \
                 entries: {down}. Start, replace or remove them first"
            ));
        }
        if wanted.is_subset(voters) && nodes_in(State::Available).is_disjoint(wanted) {
            return Err(format!(
                "no other node could take over: nodes {} are draining or down. Run `baton node \
                 drain NODE --cancel` first",
                list(wanted)
            ));
        }
        match change.remove.filter(|node| voters.contains(node)) {
            Some(node) => self.check_replicas(node, &nodes_in(State::Down)),
            None => Ok(()),
        }
    }

    /// Refuses to remove a node that a shard without a quorum needs. Such a shard cannot move.
    fn check_replicas(&self, node: NodeId, down: &Nodes) -> Result<(), String> {
        let is_needed = |group: &RaftGroup| {
            let ShardReport { voters, members, .. } = self.report(*group);
            // Nobody reports a shard whose voters are all down.
            let has_replica =
                if voters.is_empty() { down.contains(&node) } else { members.contains(&node) };
            has_replica && 2 * (&voters - down).len() <= voters.len()
        };
        let needed: Vec<RaftGroup> = self.shard_groups().filter(is_needed).collect();
        if needed.is_empty() {
            return Ok(());
        }
        Err(format!(
            "node {node} is needed to restore the quorum of {}, because these nodes are down or \
             cannot store entries: {}. Start or repair one of them, and run this command again. If \
             their disks are lost, follow \"A shard has lost its quorum\" in the runbook",
            name_shards(&needed),
            list(down)
        ))
    }

    /// How far the shards are in moving to `cluster`.
    fn progress(&self, change: &NodeChange, cluster: &Nodes) -> NodeChangeStatus {
        let (shards, mut hosts) = self.placement_facts(cluster);
        let added = change.add.as_ref().map(|(node, _)| *node);
        // The shards of a failing node wait, but may still be due to move to the new one.
        let is_undecided = hosts.values().any(|host| host.health == Health::Failing);
        let mut notes = String::new();
        if let Some(node) = added {
            // The new node's shards count although they do not move yet.
            let host =
                hosts.entry(node).or_insert(Host { health: Health::Lost, ..Host::default() });
            if mem::replace(&mut host.health, Health::Steady) != Health::Steady {
                notes += &format!("; waiting for node {node} to be steady");
            }
            for (other, host) in &mut hosts {
                if host.silent_peers.remove(&node) {
                    notes += &format!("; node {other} does not hear from node {node}");
                }
            }
        }
        let placement = place(&shards, &hosts);
        let is_placed = |group: &RaftGroup| {
            let Some(voters) = placement.get(group) else {
                return !is_undecided;
            };
            let shard = self.report(*group);
            shard.settled && shard.voters == *voters && shard.members == *voters
        };
        let mut moving: Vec<RaftGroup> =
            self.shard_groups().filter(|group| !is_placed(group)).collect();
        let done = moving.is_empty() && !(added.is_some() && is_undecided);
        let (all, nodes) = (usize::from(self.config.shards), list(cluster));
        let detail =
            format!("{} of {all} shards are in place on nodes {nodes}", all - moving.len());
        moving.retain(|group| !self.has_quorum(*group));
        if !moving.is_empty() {
            notes += &format!("; waiting for a quorum in {}", name_shards(&moving));
        }
        if added.is_some() && is_undecided {
            notes += "; waiting for a node that does not answer or cannot store";
        }
        NodeChangeStatus { done, detail: if done { detail } else { detail + &notes } }
    }
}

/// For example `shards 0, 3`.
fn name_shards(shards: &[RaftGroup]) -> String {
    let numbers: Vec<String> = shards.iter().map(|group| group.shard().to_string()).collect();
    format!("shard{} {}", if shards.len() == 1 { "" } else { "s" }, numbers.join(", "))
}
