//! Which changes of the nodes are refused (`safety.md` 40), and how far an accepted one is.
//!
//! A last status can be seconds old, so the refusals need a view whose nodes were just probed.

use crate::{
    messages::peer::{NodeChange, NodeChangeStatus},
    policy::placement::{Health, Host, place},
    raft_group::RaftGroup,
    view::{GroupFacts, NodeState, View},
    voters::{Nodes, is_majority, list},
};
use baton_raft::NodeId;
use std::mem;

#[cfg(all(test, not(madsim)))]
mod tests;

impl View {
    /// Refuses a drain after which a Raft group would have no node that may lead it.
    pub fn check_drain(&self, node: NodeId) -> Result<(), String> {
        let others: Nodes = self.nodes.keys().copied().filter(|other| *other != node).collect();
        let successors = &self.working() & &others;
        let mut groups = self.groups.values().map(|facts| &facts.voters);
        match groups.find(|voters| voters.contains(&node) && voters.is_disjoint(&successors)) {
            None => Ok(()),
            Some(voters) if voters.len() == 1 => {
                Err(format!("no other node could take over from node {node}: add a node first"))
            }
            Some(voters) => Err(format!(
                "no other node could take over from node {node}: nodes {} are draining or down. \
                 Start one, or run `baton node drain NODE --cancel`",
                list(&(voters & &others))
            )),
        }
    }

    /// Whether a node must be drained before its removal. A removed node no longer learns the voters
    /// of the meta group, so it must lead no shard.
    pub fn needs_drain(&self, node: NodeId) -> bool {
        self.state(node) == NodeState::Working
            || self.groups.values().any(|facts| facts.leader == Some(node))
    }

    /// Refuses a change from `voters` to `wanted` after which no quorum of the nodes would work. A
    /// new node counts as working: it gets its vote only when it has caught up.
    pub fn check_change(
        &self,
        change: &NodeChange,
        voters: &Nodes,
        wanted: &Nodes,
    ) -> Result<(), String> {
        if wanted.is_empty() {
            return Err("the last node of a cluster cannot be removed".into());
        }
        let is_down = |node: &NodeId| self.state(*node) < NodeState::Draining;
        let down: Nodes = voters.iter().copied().filter(is_down).collect();
        if !is_majority((wanted - &down).len(), wanted.len()) {
            return Err(format!(
                "nodes {} would have no quorum, because these are down or cannot store entries: \
                 {}. Start, replace or remove them first",
                list(wanted),
                list(&(&down & wanted))
            ));
        }
        if wanted.is_subset(voters) && self.working().is_disjoint(wanted) {
            return Err(format!(
                "no other node could take over: nodes {} are draining or down. Run `baton node \
                 drain NODE --cancel` first",
                list(wanted)
            ));
        }
        match change.remove.filter(|node| voters.contains(node)) {
            Some(node) => self.check_replicas(node, &down),
            None => Ok(()),
        }
    }

    /// Refuses to remove a node that a shard without a quorum needs. Such a shard cannot move.
    fn check_replicas(&self, node: NodeId, down: &Nodes) -> Result<(), String> {
        let is_needed = |GroupFacts { voters, members, .. }: &GroupFacts| {
            // Nobody reports a shard whose voters are all down.
            let has_replica =
                if voters.is_empty() { down.contains(&node) } else { members.contains(&node) };
            has_replica && !is_majority((voters - down).len(), voters.len())
        };
        let needed = self.shards().filter(|(_, facts)| is_needed(facts));
        let needed: Vec<RaftGroup> = needed.map(|(group, _)| group).collect();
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
    pub fn progress(&self, change: &NodeChange, cluster: &Nodes) -> NodeChangeStatus {
        let mut shards = self.shard_facts();
        let mut hosts = self.hosts(cluster);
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
            for (group, shard) in &mut shards {
                if shard.stuck_targets.remove(&node) {
                    notes += &format!("; {group} cannot be copied to node {node}");
                }
            }
        }
        let placement = place(&shards, &hosts);
        let is_placed = |group: &RaftGroup| {
            let Some(voters) = placement.get(group) else {
                return !is_undecided;
            };
            let shard = &self.groups[group];
            shard.is_settled && shard.voters == *voters && shard.members == *voters
        };
        let mut moving: Vec<RaftGroup> =
            self.shards().map(|(group, _)| group).filter(|group| !is_placed(group)).collect();
        let done = moving.is_empty() && !(added.is_some() && is_undecided);
        let all = self.shards().count();
        let nodes = list(cluster);
        let detail =
            format!("{} of {all} shards are in place on nodes {nodes}", all - moving.len());
        moving.retain(|group| !self.groups[group].has_quorum);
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
