//! Decides who should lead each Raft group. These functions are pure, and read only a [`View`].
//!
//! Every node gets a [`Fitness`] for each group, with a [`Reason`]. A leadership moves in two cases:
//!
//! 1. Its leader has a reason to give way, and another voter is strictly fitter. A fault that all
//!    nodes share therefore moves nothing.
//! 2. The leaderships are uneven, the voters are steady, and the successor is no less fit.
//!
//! Safety does not depend on this module. Raft executes every transfer, and has its own vetoes.
//! `cluster/leaders.rs` carries the decisions out.

mod rating;
mod reason;
pub(super) mod shares;
#[cfg(all(test, not(madsim)))]
mod tests;

pub use reason::{Fitness, Reason};

use crate::{
    raft_group::RaftGroup,
    view::{Contact, GroupFacts, View},
    voters::{Nodes, is_majority},
};
use baton_raft::{Condition, NodeId};
use shares::{Leaders, next_transfer};
use std::{cmp::Reverse, collections::BTreeMap};

/// A leadership that should move.
#[derive(Clone, Debug, PartialEq)]
pub struct Handover {
    pub group: RaftGroup,
    pub reason: Reason,
    /// The best one first. Raft may veto any of them.
    pub successors: Vec<NodeId>,
}

impl View {
    /// Whether a node should start elections in a group.
    ///
    /// A node that cannot append entries would often win, because it has the longest log. It stands
    /// back only while the others can do without it.
    pub fn may_campaign(&self, node: NodeId, group: RaftGroup) -> bool {
        let forbids = |reason: &Reason| match reason {
            Reason::DiskFull => true,
            reason if reason.is_about_writes() => self.unseats(reason, node, group),
            reason => reason.fitness() == Fitness::Barred,
        };
        !self.reasons(node, group).iter().any(forbids)
    }

    /// The leaderships that `leader` should give up.
    pub fn handovers(&self, leader: NodeId) -> Vec<Handover> {
        let mut led = self.leadership_counts();
        let mut handovers = Vec::new();
        for (&group, facts) in self.groups.iter().filter(|(_, g)| g.leader == Some(leader)) {
            let mut reasons = self.reasons(leader, group).into_iter();
            let Some(reason) = reasons.find(|reason| self.unseats(reason, leader, group)) else {
                continue;
            };
            let successors = self.successors(group, &facts.voters, reason.fitness(), &led);
            if let Some(first) = successors.first() {
                *led.entry(*first).or_default() += 1;
                handovers.push(Handover { group, reason, successors });
            }
        }
        handovers
    }

    /// Who should lead a shard if its leader is not among its next `voters`. The best comes first.
    pub fn successors_after_move(&self, group: RaftGroup, voters: &Nodes) -> Vec<NodeId> {
        self.successors(group, voters, Reason::Removed.fitness(), &self.leadership_counts())
    }

    /// The candidates that are fitter than `own`: the fittest first, and among equals the one that
    /// leads the fewest groups.
    fn successors(
        &self,
        group: RaftGroup,
        candidates: &Nodes,
        own: Fitness,
        led: &BTreeMap<NodeId, usize>,
    ) -> Vec<NodeId> {
        let is_fitter = |node: &NodeId| {
            self.nodes.contains_key(node)
                && self.fitness(*node, group) > own
                && self.may_campaign(*node, group)
        };
        let mut successors: Vec<_> = candidates.iter().copied().filter(is_fitter).collect();
        successors.sort_by_key(|node| (Reverse(self.fitness(*node, group)), led.get(node)));
        successors
    }

    fn leadership_counts(&self) -> BTreeMap<NodeId, usize> {
        let mut led = BTreeMap::new();
        for node in self.groups.values().filter_map(|facts| facts.leader) {
            *led.entry(node).or_default() += 1;
        }
        led
    }

    /// Like [`next_balancing_move`](Self::next_balancing_move), for the steady shards. Of its own,
    /// `leader` considers those for which `is_due` holds.
    ///
    /// A move may be the first of several through other nodes. If one of those could not pass its
    /// shard on, or did not hear from the node at the end, it would return a shard instead. The two
    /// would then take turns forever.
    pub fn next_steady_move(
        &self,
        leader: NodeId,
        is_due: impl Fn(RaftGroup) -> bool,
    ) -> Option<(RaftGroup, NodeId)> {
        let working = self.working();
        let hears_all = |node: NodeId| {
            working
                .iter()
                .flat_map(|peer| self.link(node, *peer))
                .all(|link| link.steady_ms >= self.steady_ms)
        };
        self.next_balancing_move(leader, |group| {
            let is_willing = |node| if node == leader { is_due(group) } else { hears_all(node) };
            self.groups[&group].leader.is_some_and(is_willing) && self.is_steady(group)
        })
    }

    /// The next shard that `leader` should pass on to even out the leaderships, and to whom. Only the
    /// shards that `may_move` can change their leader.
    pub fn next_balancing_move(
        &self,
        leader: NodeId,
        may_move: impl Fn(RaftGroup) -> bool,
    ) -> Option<(RaftGroup, NodeId)> {
        let is_cut_from_kafka =
            |node| self.upstream_link(node).is_some_and(|link| link.broken_ms.is_some());
        let mut leaders = Leaders::new();
        for (group, facts) in self.shards() {
            let Some(current) = facts.leader else { continue };
            let least = self.fitness(current, group).max(Fitness::Poor);
            let mut targets = facts.voters.clone();
            targets.retain(|n| self.fitness(*n, group) >= least && self.may_campaign(*n, group));
            // It would hand the shard back, unless Kafka is at fault.
            targets.retain(|node| !is_cut_from_kafka(*node) || is_cut_from_kafka(current));
            if !may_move(group) {
                targets.clear();
            }
            leaders.insert(group, (current, targets));
        }
        let working = self.working();
        working.contains(&leader).then(|| next_transfer(&leaders, &working, leader))?
    }

    /// Whether all voters of a group are up to date, and have been steady. A transfer that involves
    /// a sick node can leave the group without a leader.
    pub fn is_steady(&self, group: RaftGroup) -> bool {
        let Some(GroupFacts { voters, ready, .. }) = self.groups.get(&group) else {
            return false;
        };
        let ms = self.steady_ms;
        ready.as_ref() == Some(voters)
            && voters.iter().all(|node| {
                let Some(vitals) = self.vitals(*node) else { return false };
                let links = voters.iter().filter_map(|node| vitals.links.get(node));
                vitals.has_meta_leader
                    && links.chain([&vitals.disk]).all(|part| part.steady_ms >= ms)
                    && vitals.failed_write.is_none_or(|failed| failed.cleared_ms_ago >= Some(ms))
            })
    }

    /// Whether a node has been steady for long enough, or all its life if it is new. Its links must
    /// be steady to most running nodes, because one sick peer does not make it unsteady.
    pub fn is_node_steady(&self, node: NodeId) -> bool {
        let running = || self.nodes.iter().filter(|(_, facts)| facts.contact >= Contact::Late);
        let is_usable = self.working().contains(&node) && running().any(|(id, _)| *id == node);
        let Some(vitals) = self.vitals(node).filter(|_| is_usable) else { return false };
        let ms = if vitals.is_new { 0 } else { self.steady_ms };
        let is_steady = |part: &Condition| !part.is_poor && part.steady_ms >= ms;
        let reached = running().filter(|(peer, _)| self.link(node, **peer).all(is_steady));
        vitals.has_meta_leader
            && is_steady(&vitals.disk)
            && vitals.failed_write.is_none_or(|failed| failed.cleared_ms_ago >= Some(ms))
            && is_majority(reached.count(), running().count())
    }

    /// Whether nothing speaks against any voter of any group.
    pub fn are_all_fit(&self) -> bool {
        let is_fit = |group| self.voters(group).all(|n| self.fitness(n, group) == Fitness::Fit);
        self.groups.keys().copied().all(is_fit)
    }
}
