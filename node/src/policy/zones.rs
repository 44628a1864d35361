//! Whether the cluster would survive the loss of a node, or of a zone.

use crate::{
    messages::status::ZoneTolerance,
    raft_group::{META, RaftGroup},
    replica::checksums::Standing,
    view::{Contact, GroupFacts, NodeState, View},
    voters::{Nodes, VOTERS, is_majority},
};
use baton_raft::NodeId;
use std::collections::BTreeSet;

impl View {
    /// How many more nodes can fail while every shard keeps a quorum. None: some shard has none.
    pub fn spare_nodes(&self) -> Option<u64> {
        let spare = |(group, facts): (&RaftGroup, &GroupFacts)| {
            let dependable = self.dependable_voters(*group).count();
            let needed = facts.voters.len() / 2 + 1;
            facts.has_quorum.then_some(dependable.saturating_sub(needed) as u64)
        };
        self.groups.iter().map(spare).min()?
    }

    pub fn zone_tolerance(&self) -> ZoneTolerance {
        let verdict = |can_fail, advice| ZoneTolerance { can_fail, advice: Some(advice) };
        let nodes: Nodes = self.voters(META).collect();
        let names: BTreeSet<&str> = nodes.iter().filter_map(|node| self.zone_of(*node)).collect();
        if names.is_empty() && nodes.len() <= VOTERS {
            return ZoneTolerance::default();
        }
        if names.is_empty() {
            let advice = "No node has a zone, so all replicas of a shard may be in the same one. \
                          Restart the nodes one at a time with --zone.";
            return verdict(None, advice.into());
        }
        // The zone of a node that is down does not matter.
        let lacks_zone = |node: &NodeId| {
            self.zone_of(*node).is_none() && self.state(*node) >= NodeState::Draining
        };
        let unnamed = nodes.iter().copied().find(lacks_zone);
        let critical = names.iter().find(|zone| self.is_critical(zone));
        match (critical, unnamed) {
            (None, None) => ZoneTolerance { can_fail: Some(true), advice: None },
            (None, Some(node)) => verdict(None, name_the_zone(node)),
            (Some(zone), _) => {
                let remedy =
                    unnamed.map_or_else(|| self.zone_remedy(&nodes, &names), name_the_zone);
                verdict(Some(false), format!("Requests would fail without zone {zone}. {remedy}"))
            }
        }
    }

    /// The voters with which a Raft group could continue. Its leader knows best which of them
    /// answer, so the observer's own contact counts only if there is none.
    fn dependable_voters(&self, group: RaftGroup) -> impl Iterator<Item = NodeId> {
        let GroupFacts { has_quorum, ready, .. } = &self.groups[&group];
        self.voters(group).filter(move |node| {
            let facts = self.nodes.get(node);
            let answers = facts.is_some_and(|facts| facts.contact == Contact::Answering);
            *has_quorum
                && ready.as_ref().map_or(answers, |ready| ready.contains(node))
                && facts.is_none_or(|facts| {
                    facts.status.details.can_store() && facts.standing(group) == Standing::Sound
                })
        })
    }

    fn is_critical(&self, zone: &str) -> bool {
        let is_elsewhere = |node: &NodeId| self.zone_of(*node) != Some(zone);
        self.groups.keys().any(|group| {
            !self.is_quorum(*group, self.dependable_voters(*group).filter(is_elsewhere).count())
        })
    }

    fn zone_remedy(&self, nodes: &Nodes, names: &BTreeSet<&str>) -> String {
        let is_too_large = |zone: &&&str| {
            let others = nodes.iter().filter(|node| self.zone_of(**node) != Some(zone));
            !is_majority(others.count(), nodes.len())
        };
        if nodes.iter().any(|node| self.state(*node) < NodeState::Draining) {
            "Start, repair or replace the nodes that are down or cannot store.".into()
        } else if names.len() < VOTERS {
            "It takes three zones to tolerate the loss of one: add a node in another zone.".into()
        } else if let Some(zone) = names.iter().find(is_too_large) {
            format!("At least half of the nodes are in zone {zone}: add nodes in other zones.")
        } else {
            "Some replicas are still being copied: wait, or look for a nearly full disk.".into()
        }
    }

    fn zone_of(&self, node: NodeId) -> Option<&str> {
        self.nodes.get(&node)?.zone()
    }
}

fn name_the_zone(node: NodeId) -> String {
    format!("Node {node} has no zone: restart it with --zone.")
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;

    /// `zones` has a letter for each node, or `-` for no zone. The cluster has one shard.
    fn view(zones: &str, voters: &str, stopped: &[NodeId]) -> View {
        let mut view = View::healthy(zones.len() as NodeId, voters);
        for (node, letter) in (1..).zip(zones.chars()) {
            view.status_mut(node).hosting_mut().zone = (letter != '-').then(|| letter.into());
        }
        view.without(stopped)
    }

    #[test]
    fn only_voters_that_can_store_sound_data_are_spare() {
        let healthy = || View::healthy(5, "123 345");
        assert_eq!(healthy().spare_nodes(), Some(1));
        assert_eq!(healthy().without(&[2]).spare_nodes(), Some(0));
        assert_eq!(healthy().without(&[4, 5]).spare_nodes(), None);
        let spare_if = |change: fn(&mut View)| {
            let mut view = healthy();
            change(&mut view);
            view.spare_nodes()
        };
        assert_eq!(spare_if(|view| view.status_mut(1).details.disk_full = true), Some(0));
        assert_eq!(spare_if(|view| view.status_mut(4).set_outvoted(RaftGroup::of(1))), Some(0));
        assert_eq!(spare_if(|view| view.status_mut(4).draining = true), Some(1));
        // The leaders still hear from it.
        assert_eq!(spare_if(|view| view.facts_mut(4).contact = Contact::Silent), Some(1));
    }

    #[test]
    fn a_zone_can_fail_if_the_meta_group_and_every_shard_keep_a_quorum() {
        let cases: [(_, _, &[NodeId], _, _); 11] = [
            ("---", "123", &[], None, None),
            ("----", "123", &[], None, Some("No node has a zone")),
            ("abc", "123", &[], Some(true), None),
            ("abcab", "123", &[], Some(true), None),
            ("abcab-", "123", &[], None, Some("Node 6 has no zone")),
            ("abcabcab-", "123", &[9], Some(true), None),
            ("aab", "123", &[], Some(false), Some("zone a. It takes three zones")),
            ("abcb", "123", &[], Some(false), Some("half of the nodes are in zone b")),
            ("abcabc", "136", &[], Some(false), Some("zone c. Some replicas are still")),
            ("abcabc", "123", &[4], Some(false), Some("zone b. Start, repair")),
            ("abcabcabc", "123", &[1], Some(false), Some("zone b. Start, repair")),
        ];
        for (zones, voters, stopped, can_fail, part) in cases {
            let found = view(zones, voters, stopped).zone_tolerance();
            let has_part = |part| found.advice.as_ref().is_some_and(|text| text.contains(part));
            assert_eq!(found.can_fail, can_fail, "{zones}: {found:?}");
            assert!(part.map_or(found.advice.is_none(), has_part), "{zones}: {found:?}");
        }
    }
}
