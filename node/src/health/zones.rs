//! Whether the cluster would survive the loss of a zone.

use crate::{
    messages::status::{Hosting, ZoneTolerance},
    raft_group::META,
    state::inner::Inner,
    voters::{Nodes, VOTERS},
};
use baton_raft::NodeId;
use std::collections::{BTreeMap, BTreeSet};

struct Survey {
    /// The zone of each node of the cluster, if it is known.
    zones: BTreeMap<NodeId, Option<String>>,
    /// The nodes that do not answer, or cannot store entries.
    failing: Nodes,
    /// For the meta group and each shard: the number of its voters, and those that work.
    groups: Vec<(usize, Nodes)>,
}

impl Inner {
    pub(super) fn zone_tolerance(&self, hostings: &BTreeMap<NodeId, Hosting>) -> ZoneTolerance {
        let nodes = self.report(META).voters;
        let zone = |node: &NodeId| (*node, hostings.get(node).and_then(|h| h.zone.clone()));
        let is_failing = |node: &NodeId| !self.is_alive(*node) || !self.can_store(*node);
        let group = |raft_group| {
            let report = self.report(raft_group);
            let working =
                if report.quorum { self.working_voters(raft_group, &report) } else { [].into() };
            (report.voters.len(), working)
        };
        let survey = Survey {
            zones: nodes.iter().map(zone).collect(),
            failing: nodes.iter().copied().filter(is_failing).collect(),
            groups: self.raft_groups().map(group).collect(),
        };
        survey.judge()
    }
}

impl Survey {
    fn judge(&self) -> ZoneTolerance {
        let verdict = |can_fail, advice| ZoneTolerance { can_fail, advice: Some(advice) };
        let names: BTreeSet<&String> = self.zones.values().flatten().collect();
        if names.is_empty() && self.zones.len() <= VOTERS {
            return ZoneTolerance::default();
        }
        if names.is_empty() {
            let advice = "No node has a zone, so all replicas of a shard may be in the same one. \
                          Restart the nodes one at a time with --zone.";
            return verdict(None, advice.into());
        }
        // The zone of a node that is down does not matter.
        let lacks_zone = |n: &NodeId| self.zone_of(*n).is_none() && !self.failing.contains(n);
        let unnamed = self.zones.keys().copied().find(lacks_zone);
        let critical = names.iter().find(|zone| self.is_critical(zone));
        match (critical, unnamed) {
            (None, None) => ZoneTolerance { can_fail: Some(true), advice: None },
            (None, Some(node)) => verdict(None, name_the_zone(node)),
            (Some(zone), _) => {
                let remedy = unnamed.map_or_else(|| self.remedy(&names), name_the_zone);
                verdict(Some(false), format!("Requests would fail without zone {zone}. {remedy}"))
            }
        }
    }

    fn is_critical(&self, zone: &str) -> bool {
        let is_elsewhere = |node: &&NodeId| self.zone_of(**node) != Some(zone);
        let mut groups = self.groups.iter();
        groups.any(|(voters, working)| 2 * working.iter().filter(is_elsewhere).count() <= *voters)
    }

    fn remedy(&self, names: &BTreeSet<&String>) -> String {
        let size =
            |zone: &str| self.zones.keys().filter(|n| self.zone_of(**n) == Some(zone)).count();
        if !self.failing.is_empty() {
            "Start, repair or replace the nodes that are down or cannot store.".into()
        } else if names.len() < VOTERS {
            "It takes three zones to tolerate the loss of one: add a node in another zone.".into()
        } else if let Some(zone) = names.iter().find(|zone| 2 * size(zone) >= self.zones.len()) {
            format!("At least half of the nodes are in zone {zone}: add nodes in other zones.")
        } else {
            "Some replicas are still being copied: wait, or look for a nearly full disk.".into()
        }
    }

    fn zone_of(&self, node: NodeId) -> Option<&str> {
        self.zones.get(&node)?.as_deref()
    }
}

fn name_the_zone(node: NodeId) -> String {
    format!("Node {node} has no zone: restart it with --zone.")
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;

    /// `zones` has a letter for each node, or `-` for no zone. The cluster has one shard.
    fn survey(zones: &str, voters: [NodeId; 3], failing: &[NodeId]) -> Survey {
        let zone = |letter: char| (letter != '-').then(|| letter.into());
        let zones: BTreeMap<_, _> = (1..).zip(zones.chars().map(zone)).collect();
        let failing: Nodes = failing.iter().copied().collect();
        let group = |voters: Nodes| (voters.len(), &voters - &failing);
        let groups = vec![group(zones.keys().copied().collect()), group(voters.into())];
        Survey { zones, failing, groups }
    }

    #[test]
    fn a_zone_can_fail_if_the_meta_group_and_every_shard_keep_a_quorum() {
        let cases: [(_, _, &[NodeId], _, _); 11] = [
            ("---", [1, 2, 3], &[], None, None),
            ("----", [1, 2, 3], &[], None, Some("No node has a zone")),
            ("abc", [1, 2, 3], &[], Some(true), None),
            ("abcab", [1, 2, 3], &[], Some(true), None),
            ("abcab-", [1, 2, 3], &[], None, Some("Node 6 has no zone")),
            ("abcabcab-", [1, 2, 3], &[9], Some(true), None),
            ("aab", [1, 2, 3], &[], Some(false), Some("zone a. It takes three zones")),
            ("abcb", [1, 2, 3], &[], Some(false), Some("half of the nodes are in zone b")),
            ("abcabc", [1, 3, 6], &[], Some(false), Some("zone c. Some replicas are still")),
            ("abcabc", [1, 2, 3], &[4], Some(false), Some("zone b. Start, repair")),
            ("abcabcabc", [1, 2, 3], &[1], Some(false), Some("zone b. Start, repair")),
        ];
        for (zones, voters, failing, can_fail, part) in cases {
            let found = survey(zones, voters, failing).judge();
            let has_part = |part| found.advice.as_ref().is_some_and(|text| text.contains(part));
            assert_eq!(found.can_fail, can_fail, "{zones}: {found:?}");
            assert!(part.map_or(found.advice.is_none(), has_part), "{zones}: {found:?}");
        }
    }
}
