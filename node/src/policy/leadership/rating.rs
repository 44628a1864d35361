//! Rates a node for a Raft group, and says which reasons cost a leader its place.

use super::reason::{BadLinks, Fitness, Reason};
use crate::{
    messages::status::Sickness,
    raft_group::RaftGroup,
    view::{Contact, NodeFacts, View},
    voters::Nodes,
};
use baton_coordinator::types::ids::Millis;
use baton_raft::{Condition, NodeId};

/// How long a node may lead shards without hearing of new topics and settings.
const META_SILENCE_MAX_MS: Millis = 5_000;
/// A write that begins this soon after another node has given way is probably the retry of that
/// node's write.
const RETRY_WINDOW_MS: Millis = 60_000;
/// How long after another node's failure a broker must have answered, so that the answer is surely
/// the later event. No status that counts is older.
const UPSTREAM_OVERLAP_MS: Millis = 3_000;

impl View {
    pub fn fitness(&self, node: NodeId, group: RaftGroup) -> Fitness {
        self.reasons(node, group).first().map_or(Fitness::Fit, Reason::fitness)
    }

    /// Everything that speaks against a node as the leader of a group, the worst first.
    pub fn reasons(&self, node: NodeId, group: RaftGroup) -> Vec<Reason> {
        let mut reasons = self.group_reasons(node, group);
        reasons.extend(self.node_reasons(node));
        reasons.sort_by_key(Reason::fitness);
        reasons
    }

    /// The reason that health reports. A bad disk or link comes first, because it explains the rest.
    pub fn sickness(&self, node: NodeId) -> Option<Sickness> {
        let has_meta_leader = |node| self.vitals(node).is_some_and(|v| v.has_meta_leader);
        let mut reasons = self.node_reasons(node);
        if !self.nodes.keys().copied().any(has_meta_leader) {
            reasons.retain(|reason| !matches!(reason, Reason::NoMetaLeader { .. }));
        }
        let in_groups = self.groups.keys().flat_map(|group| self.group_reasons(node, *group));
        reasons.into_iter().chain(in_groups).find_map(|reason| reason.sickness(node))
    }

    /// Whether a node's link to the upstream is broken, and another node's link shows that Kafka is
    /// not at fault.
    ///
    /// The nodes notice the start and the end of Kafka's own outage at different times, so it is not
    /// enough that one link is broken and another is not. The other link must have worked after the
    /// failures began. It must also have been steady throughout them, or at least since long before
    /// the last one.
    pub fn lacks_upstream(&self, node: NodeId) -> bool {
        let Some(own) = self.upstream_link(node) else { return false };
        let Some(broken_ms) = own.broken_ms else { return false };
        let mut links = self.nodes.keys().filter_map(|other| self.upstream_link(*other));
        links.any(|other| {
            other.broken_ms.is_none()
                && other.answered_ms_ago.is_some_and(|ms| ms + UPSTREAM_OVERLAP_MS <= broken_ms)
                && other.steady_ms >= broken_ms.min(own.steady_ms + self.steady_ms)
        })
    }

    /// Whether a leader should give way for this reason, if another voter is fitter.
    pub(super) fn unseats(&self, reason: &Reason, leader: NodeId, group: RaftGroup) -> bool {
        match reason {
            // The load would follow the leadership, and all members would have to reconnect.
            Reason::SlowToQuorum | Reason::OverdueWrite(_) | Reason::NoMetaLeader { .. }
                if self.shares_overload(leader, group) =>
            {
                false
            }
            Reason::OverdueWrite(_) | Reason::FailedWrite => {
                self.can_others_commit(leader, group) && !self.is_sending_a_retry(leader, group)
            }
            Reason::SlowToQuorum | Reason::NoUpstream => true,
            Reason::NoMetaLeader { is_lasting } => *is_lasting,
            // Broken links cause an election by themselves. A leader with a bad disk or link stays
            // for as long as it does its work, because a transfer restarts every session.
            reason => reason.fitness() <= Fitness::Leaving,
        }
    }

    /// Whether a leader lacks CPU time, and so does another voter.
    fn shares_overload(&self, leader: NodeId, group: RaftGroup) -> bool {
        let is_overloaded =
            |node| self.vitals(node).is_some_and(|vitals| vitals.is_shedding || vitals.is_starved);
        is_overloaded(leader)
            && self.voters(group).any(|node| node != leader && is_overloaded(node))
    }

    /// Whether the other voters are healthy enough to elect one of them and commit without `leader`.
    fn can_others_commit(&self, leader: NodeId, group: RaftGroup) -> bool {
        // A bad link may lead to `leader`. The links between the others are checked below.
        let is_harmless = |reason: &Reason| {
            matches!(
                reason,
                Reason::Draining
                    | Reason::NoUpstream
                    | Reason::SlowLinks { .. }
                    | Reason::FlappingLinks(_)
            )
        };
        let is_healthy = |node: &NodeId| self.reasons(*node, group).iter().all(is_harmless);
        let others = self.voters(group).filter(|node| *node != leader);
        let healthy: Nodes = others.filter(is_healthy).collect();
        healthy.iter().any(|successor| {
            self.fitness(*successor, group) > Fitness::Poor
                && self.reaches_quorum(*successor, group, healthy.iter().copied())
        })
    }

    /// Whether a leader is advancing with a write that its predecessor has probably given up. A
    /// transfer discards the write, so it would never finish if all links were thin.
    fn is_sending_a_retry(&self, leader: NodeId, group: RaftGroup) -> bool {
        let Some(write) = self.vitals(leader).and_then(|vitals| vitals.overdue.get(&group)) else {
            return false;
        };
        let others = self.voters(group).filter(|node| *node != leader);
        let mut failures = others.filter_map(|node| self.vitals(node)?.failed_write);
        write.is_advancing && failures.any(|f| f.ms_ago < write.waited_ms + RETRY_WINDOW_MS)
    }

    /// The reasons that concern one group, or that depend on its other voters.
    fn group_reasons(&self, node: NodeId, group: RaftGroup) -> Vec<Reason> {
        let Some(facts) = self.nodes.get(&node) else { return vec![Reason::Removed] };
        let vitals = facts.vitals();
        let details = &facts.status.details;
        let awaits_news = node == self.this && self.local.has_disk_just_filled;
        let lacks_space = details.disk_full && !awaits_news && self.has_quorum_with_space(group);
        let is_cut_off = !self.reaches_quorum(node, group, self.voters(group));
        let mut links = self.voters(group).flat_map(|voter| self.link(node, voter));
        let is_slow = is_cut_off && links.any(|link| link.slow_ms.is_some());
        let all = [
            (facts.contact < Contact::Late, Reason::Down),
            (details.stall.is_some(), Reason::Stalled),
            (facts.is_outvoted(group), Reason::Outvoted),
            (vitals.is_some_and(|v| v.stopped.contains(&group)), Reason::Stopped),
            (facts.is_removed, Reason::Removed),
            (lacks_space, Reason::DiskFull),
            (facts.is_draining(), Reason::Draining),
            (is_slow, Reason::SlowToQuorum),
            (is_cut_off && !is_slow, Reason::CutFromQuorum),
            (vitals.is_some_and(|v| v.overdue.contains_key(&group)), Reason::OverdueWrite(group)),
            (vitals.is_some_and(|v| v.behind.contains(&group)), Reason::Behind(group)),
        ];
        all.into_iter().filter_map(|(applies, reason)| applies.then_some(reason)).collect()
    }

    /// If no quorum has space, another leader could not append entries either.
    fn has_quorum_with_space(&self, group: RaftGroup) -> bool {
        let voters = self.voters(group).filter_map(|node| self.nodes.get(&node));
        let has_space =
            |facts: &&NodeFacts| facts.contact >= Contact::Late && !facts.status.details.disk_full;
        self.is_quorum(group, voters.filter(has_space).count())
    }

    /// The reasons that are the same for all groups, causes before their effects.
    fn node_reasons(&self, node: NodeId) -> Vec<Reason> {
        let vitals = self.vitals(node);
        let disk = vitals.map(|vitals| vitals.disk).unwrap_or_default();
        let slow_links = self.blamed_links(node, |link| link.slow_ms.is_some()).and_then(|links| {
            let conditions = links.peers.iter().flat_map(|peer| self.link(node, *peer));
            let round_trip_ms = conditions.filter_map(|link| link.slow_ms).max()?;
            Some(Reason::SlowLinks { links, round_trip_ms })
        });
        let failed_write = vitals.and_then(|vitals| vitals.failed_write);
        let no_meta_leader = vitals.filter(|vitals| !vitals.has_meta_leader).map(|vitals| {
            Reason::NoMetaLeader { is_lasting: vitals.meta_silence_ms >= Some(META_SILENCE_MAX_MS) }
        });
        let all = [
            disk.slow_ms.map(|sync_ms| Reason::SlowDisk { sync_ms }),
            slow_links,
            // A pause of the whole process interrupts a sync too, so the links come first.
            self.blamed_links(node, |link| link.is_flapping).map(Reason::FlappingLinks),
            disk.is_flapping.then_some(Reason::HangingDisk),
            failed_write.filter(|f| f.cleared_ms_ago.is_none()).map(|_| Reason::FailedWrite),
            no_meta_leader,
            self.lacks_upstream(node).then_some(Reason::NoUpstream),
        ];
        all.into_iter().flatten().collect()
    }

    /// A node's bad links, except those whose other end has more bad links.
    fn blamed_links(&self, node: NodeId, is_bad: fn(&Condition) -> bool) -> Option<BadLinks> {
        let bad_links = |node: NodeId| -> Nodes {
            self.nodes.keys().copied().filter(|peer| self.link(node, *peer).any(is_bad)).collect()
        };
        let mut peers = bad_links(node);
        let count = peers.len();
        peers.retain(|peer| bad_links(*peer).len() <= count);
        (!peers.is_empty()).then_some(BadLinks { peers, is_shared: count == 1 })
    }
}
