//! The steps by which [`place`](super::place) improves a placement.

use super::{Health, Hosts, Placement, Shards};
use crate::{raft_group::RaftGroup, voters::VOTERS};
use baton_raft::NodeId;
use std::collections::BTreeMap;

#[derive(Clone)]
pub struct Plan<'a> {
    /// Where the shards are now.
    shards: &'a Shards,
    hosts: &'a Hosts,
    voters: Placement,
    loads: BTreeMap<NodeId, Load>,
}

/// What a node has in the plan.
#[derive(Clone, Copy, Default)]
struct Load {
    replicas: usize,
    state_bytes: u64,
    /// For the replicas that it has not begun to receive.
    new_disk_bytes: u64,
}

impl<'a> Plan<'a> {
    /// The present placement, without the nodes that have left the cluster.
    pub fn new(shards: &'a Shards, hosts: &'a Hosts) -> Plan<'a> {
        let voters = shards.keys().map(|group| (*group, Default::default())).collect();
        let loads = hosts.keys().map(|node| (*node, Load::default())).collect();
        let mut plan = Plan { shards, hosts, voters, loads };
        for (group, shard) in shards {
            for node in shard.voters.iter().filter(|node| hosts.contains_key(node)) {
                plan.add(*group, *node);
            }
        }
        plan
    }

    pub fn into_placement(self) -> Placement {
        self.voters
    }

    /// Gives a shard its number of voters, and replaces a lost one if another node is free.
    pub fn restore_redundancy(&mut self, group: RaftGroup) {
        let wanted = self.hosts.len().min(VOTERS);
        while self.voters[&group].len() > wanted
            && let Some(node) = self.worst_voter(group)
        {
            self.remove(group, node);
        }
        while self.voters[&group].len() < wanted
            && let Some(node) = self.best_target(group, None)
        {
            self.add(group, node);
        }
        let is_lost = |node: &&NodeId| self.hosts[node].health == Health::Lost;
        let lost: Vec<NodeId> = self.voters[&group].iter().filter(is_lost).copied().collect();
        // A shard without a quorum cannot move. A plan for it would misstate the loads.
        if let [from] = lost[..]
            && let Some(to) =
                self.best_target(group, Some(from)).filter(|to| self.can_take(group, *to))
        {
            self.shift(group, from, to);
        }
    }

    /// Moves a shard's replicas to zones that have fewer of them.
    pub fn spread(&mut self, group: RaftGroup) {
        while self.is_movable(group)
            && let Some(from) = self.worst_voter(group)
            && let Some(to) = self.best_target(group, Some(from))
            && self.can_take(group, to)
            && self.is_within_reach(group, to)
            && self.neighbors(group, to, Some(from)) < self.neighbors(group, from, None)
        {
            self.shift(group, from, to);
        }
    }

    /// Brings one node back within its budget. Moves that do not achieve that would be in vain.
    pub fn make_room(&mut self) -> bool {
        for node in self.hosts.keys().filter(|node| self.excess(**node, 0) > 0) {
            let mut trial = self.clone();
            while trial.shed(*node) {
                if trial.excess(*node, 0) == 0 {
                    *self = trial;
                    return true;
                }
            }
        }
        false
    }

    /// Moves the smallest replica that makes enough room on `from`, or else its largest.
    fn shed(&mut self, from: NodeId) -> bool {
        let excess = self.excess(from, 0);
        let moves = self.shards_on(from).filter_map(|group| {
            let to =
                self.best_target(group, Some(from)).filter(|to| self.may_move(group, from, *to))?;
            let bytes = self.shards[&group].size.state_bytes;
            Some((bytes < excess, bytes.abs_diff(excess), group, to))
        });
        let Some((.., group, to)) = moves.min() else { return false };
        self.shift(group, from, to);
        true
    }

    /// Moves one replica to a node that has at least two fewer.
    pub fn even_out(&mut self) -> bool {
        let mut order: Vec<NodeId> = self.hosts.keys().copied().collect();
        order.sort_by_key(|node| self.count(*node));
        let pairs = order.iter().rev().flat_map(|from| order.iter().map(move |to| (*from, *to)));
        let mut uneven = pairs.filter(|(from, to)| self.count(*from) >= self.count(*to) + 2);
        let found = uneven.find_map(|(from, to)| {
            let is_steady = self.hosts[&to].health == Health::Steady;
            let is_allowed = |group: &RaftGroup| {
                (is_steady || self.votes_now(*group, to)) && self.may_move(*group, from, to)
            };
            let copies =
                |group: &RaftGroup| (self.votes_now(*group, from), !self.votes_now(*group, to));
            Some((self.shards_on(from).filter(is_allowed).min_by_key(copies)?, from, to))
        });
        found.map(|(group, from, to)| self.shift(group, from, to)).is_some()
    }

    /// Leaves one replica where it is now, if later steps have made its move pointless.
    pub fn undo_needless_move(&mut self) -> bool {
        let found = self.shards.iter().find_map(|(group, shard)| {
            let planned = &self.voters[group];
            let left = shard.voters.difference(planned).filter(|n| self.hosts.contains_key(n));
            let mut pairs =
                left.flat_map(|old| planned.difference(&shard.voters).map(move |new| (*new, *old)));
            let is_needless = |(new, old): &(NodeId, NodeId)| {
                self.count(*old) < self.count(*new) && self.may_move(*group, *new, *old)
            };
            Some((*group, pairs.find(is_needless)?))
        });
        found.map(|(group, (new, old))| self.shift(group, new, old)).is_some()
    }

    /// The voter that a shard can best do without.
    fn worst_voter(&self, group: RaftGroup) -> Option<NodeId> {
        self.voters[&group].iter().copied().max_by_key(|node| {
            let is_failing = self.hosts[node].health <= Health::Failing;
            let is_over_budget = self.excess(*node, 0) > 0;
            (is_failing, self.neighbors(group, *node, None), is_over_budget, self.count(*node))
        })
    }

    /// The best node for another replica of a shard, in the order of the goals.
    fn best_target(&self, group: RaftGroup, leaving: Option<NodeId>) -> Option<NodeId> {
        let free = self.hosts.keys().copied().filter(|node| !self.voters[&group].contains(node));
        free.min_by_key(|node| {
            (
                !self.can_take(group, *node),
                self.hosts[node].health == Health::Lost,
                !self.is_within_reach(group, *node),
                self.neighbors(group, *node, leaving),
                self.excess(*node, self.shards[&group].size.state_bytes),
                self.hosts[node].health != Health::Steady,
                self.count(*node),
            )
        })
    }

    /// Whether a replica fits on `to`, and moving it there costs neither redundancy nor spread.
    fn may_move(&self, group: RaftGroup, from: NodeId, to: NodeId) -> bool {
        !self.voters[&group].contains(&to)
            && self.can_take(group, to)
            && self.is_within_reach(group, to)
            && self.excess(to, self.shards[&group].size.state_bytes) == 0
            && self.neighbors(group, to, Some(from)) <= self.neighbors(group, from, None)
            && self.is_movable(group)
    }

    /// A shard with a failing voter moves only for redundancy. A node that has just restarted does
    /// not know that voter's zone, and must arrive at the same placement as the others.
    fn is_movable(&self, group: RaftGroup) -> bool {
        self.voters[&group].iter().all(|node| self.hosts[node].health > Health::Failing)
    }

    /// Whether a node works, and has the disk space for a replica.
    fn can_take(&self, group: RaftGroup, node: NodeId) -> bool {
        let (host, bytes) = (&self.hosts[&node], self.new_disk_bytes(group, node));
        let has_space = self.loads[&node].new_disk_bytes + bytes < host.disk_bytes;
        host.health > Health::Failing && (has_space || self.shards[&group].members.contains(&node))
    }

    /// Whether a shard's copy to a node is not stuck, and every voter hears from that node. Otherwise
    /// two leaders would take turns in adding and replacing it.
    fn is_within_reach(&self, group: RaftGroup, node: NodeId) -> bool {
        !self.shards[&group].stuck_targets.contains(&node)
            && self.voters[&group]
                .iter()
                .all(|voter| !self.hosts[voter].silent_peers.contains(&node))
    }

    /// The number of a shard's other voters in the zone of `node`, not counting `leaving`.
    fn neighbors(&self, group: RaftGroup, node: NodeId, leaving: Option<NodeId>) -> usize {
        let Some(zone) = &self.hosts[&node].zone else { return 0 };
        let others = self.voters[&group].iter().filter(|n| **n != node && Some(**n) != leaving);
        others.filter(|other| self.hosts[other].zone.as_ref() == Some(zone)).count()
    }

    /// By how much a node would exceed its state budget with `more` bytes.
    fn excess(&self, node: NodeId, more: u64) -> u64 {
        (self.loads[&node].state_bytes + more).saturating_sub(self.hosts[&node].budget_bytes)
    }

    fn count(&self, node: NodeId) -> usize {
        self.loads[&node].replicas
    }

    fn shards_on(&self, node: NodeId) -> impl Iterator<Item = RaftGroup> {
        self.voters
            .iter()
            .filter(move |(_, voters)| voters.contains(&node))
            .map(|(group, _)| *group)
    }

    fn votes_now(&self, group: RaftGroup, node: NodeId) -> bool {
        self.shards[&group].voters.contains(&node)
    }

    fn new_disk_bytes(&self, group: RaftGroup, node: NodeId) -> u64 {
        let shard = &self.shards[&group];
        if shard.members.contains(&node) { 0 } else { shard.size.disk_bytes }
    }

    fn shift(&mut self, group: RaftGroup, from: NodeId, to: NodeId) {
        self.remove(group, from);
        self.add(group, to);
    }

    fn add(&mut self, group: RaftGroup, node: NodeId) {
        let disk_bytes = self.new_disk_bytes(group, node);
        self.voters.entry(group).or_default().insert(node);
        let load = self.loads.entry(node).or_default();
        load.replicas += 1;
        load.state_bytes += self.shards[&group].size.state_bytes;
        load.new_disk_bytes += disk_bytes;
    }

    fn remove(&mut self, group: RaftGroup, node: NodeId) {
        let disk_bytes = self.new_disk_bytes(group, node);
        self.voters.entry(group).or_default().remove(&node);
        let load = self.loads.entry(node).or_default();
        load.replicas -= 1;
        load.state_bytes -= self.shards[&group].size.state_bytes;
        load.new_disk_bytes -= disk_bytes;
    }
}
