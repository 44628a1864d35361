//! Whether the observer can serve requests.
//!
//! Readiness is about this node alone, because load balancers ask for it. What all nodes have in
//! common must not remove all of them: a shard without a quorum, or full disks everywhere.

use crate::{
    messages::status::Phase,
    policy::leadership::Fitness,
    raft_group::{META, RaftGroup},
    replica::checksums::Standing,
    view::{Contact, NodeFacts, View},
    voters::{Nodes, list},
};
use baton_coordinator::types::ids::Millis;

const REMOVED: &str =
    "this node was removed from the cluster: stop its process, and never start it again";
/// Time for the first elections after a start.
pub const START_MS: Millis = 5_000;

impl View {
    /// The error states why the node is not ready.
    pub fn readiness(&self) -> Result<(), String> {
        let reason = self.own_fault().or_else(|| self.isolation()).or_else(|| self.missing_data());
        reason.map_or(Ok(()), Err)
    }

    fn own_fault(&self) -> Option<String> {
        if let Some(failure) = &self.local.failure {
            return Some(failure.clone());
        }
        if self.was_removed() {
            return Some(REMOVED.into());
        }
        if let Some(reason) = self.outvoted_data() {
            return Some(reason);
        }
        if let Some(stall) = &self.own().status.details.stall
            && self.has_substitute(&[META])
        {
            return Some(format!("this node is stalled: {stall}"));
        }
        if self.own().is_draining() {
            return Some("this node is draining".into());
        }
        self.local.full_disks.clone()
    }

    /// An outvoted node can forward the requests for a shard, so it stays ready if no other node is
    /// better off.
    fn outvoted_data(&self) -> Option<String> {
        let groups: Vec<RaftGroup> = self.groups.keys().copied().collect();
        let group =
            groups.iter().find(|group| self.own().standing(**group) == Standing::Outvoted)?;
        (*group == META || self.has_substitute(&groups)).then(|| {
            format!(
                "this node's replica of {group} has diverged: follow BatonReplicaDiverged in the \
                 runbook"
            )
        })
    }

    /// Whether another node could serve all these groups, and is going to stay.
    fn has_substitute(&self, groups: &[RaftGroup]) -> bool {
        let can_serve = |node| groups.iter().all(|g| self.fitness(node, *g) > Fitness::Leaving);
        self.others().any(|(node, _)| can_serve(node))
    }

    /// Why the node is not part of a working cluster.
    fn isolation(&self) -> Option<String> {
        let has_meta_quorum = self.groups[&META].has_quorum;
        if !has_meta_quorum && let Some(refusals) = &self.local.refusals {
            return Some(refusals.clone());
        }
        if !self.local.has_cluster {
            return Some("the cluster is forming, or this node is replaying its log".into());
        }
        if !self.local.is_registered {
            return Some("the data directory is not registered yet".into());
        }
        if !has_meta_quorum {
            return self.missing_quorum();
        }
        // A node that is being added may not have started yet.
        let voters = self.others().filter(|(node, _)| self.local.meta_voters.contains(node));
        let best_contact = voters.map(|(_, facts)| facts.contact).max()?;
        (best_contact < Contact::Answering)
            .then(|| "no other node is responding: repair the network between them".into())
    }

    /// What the node has to catch up with since its start. Until then, a restart of another node
    /// could leave a shard without a quorum.
    fn missing_data(&self) -> Option<String> {
        let Some(caught_up_ms) = self.local.caught_up_ms else {
            return Some("this node has not received all topics and settings yet".into());
        };
        if !self.local.has_served_level {
            return Some("the cluster has not raised its feature level yet".into());
        }
        self.shards().find_map(|(group, facts)| {
            let has_leader = facts.has_quorum || self.does_any_node_know_quorum(group);
            if has_leader && self.local.catching_up.contains(&group) {
                Some(format!("this node has not received all data of {group} yet"))
            } else if !has_leader && caught_up_ms < START_MS {
                Some(format!("{group} has no leader yet: wait for its election"))
            } else {
                None
            }
        })
    }

    fn does_any_node_know_quorum(&self, shard: RaftGroup) -> bool {
        let statuses = self.nodes.values().filter_map(NodeFacts::current);
        statuses.filter_map(|status| status.hosted_shards.get(&shard)).any(|report| report.quorum)
    }

    /// Whether the node was removed from the cluster. It learns that from the others: it receives no
    /// log entries any more, and still counts itself among the voters.
    pub fn was_removed(&self) -> bool {
        if self.groups[&META].has_quorum || !self.local.meta_voters.contains(&self.this) {
            return false;
        }
        let statuses = self.others().filter_map(|(_, facts)| facts.current());
        let mut members = statuses.filter(|status| status.phase == Phase::Member).peekable();
        members.peek().is_some() && members.all(|status| !status.peers.contains(&self.this))
    }

    /// Why requests fail, if the meta group or a shard has no quorum.
    pub fn missing_quorum(&self) -> Option<String> {
        if self.was_removed() {
            return Some(REMOVED.into());
        }
        let mut missing = self.groups.iter().filter(|(_, facts)| !facts.has_quorum);
        let (first, _) = missing.next()?;
        let groups = match (*first, missing.count()) {
            (META, more) if more == self.shards().count() => "any shard".into(),
            (META, 0) => "the meta group".into(),
            (META, more) => format!("the meta group and {more} shards"),
            (shard, 0) => shard.to_string(),
            (shard, more) => format!("{shard} and {more} others"),
        };
        let silent = self.others().filter(|(_, facts)| facts.contact < Contact::Answering);
        let silent: Nodes = silent.map(|(node, _)| node).collect();
        let action = if silent.is_empty() {
            "wait for a leader to be elected".into()
        } else {
            format!(
                "start the nodes that do not answer ({}), or repair the network between the nodes",
                list(&silent)
            )
        };
        Some(format!("no quorum answers for {groups}: {action}"))
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;

    const SHARD: RaftGroup = RaftGroup(1);

    /// Checks node 1 of three after a change. `expected` is a part of the reason why it is unready.
    #[track_caller]
    fn check(expected: Option<&str>, change: impl FnOnce(&mut View)) {
        let mut view = View::healthy(3, "123 231");
        change(&mut view);
        match (view.readiness(), expected) {
            (Err(reason), Some(part)) => assert!(reason.contains(part), "{reason}"),
            (found, _) => assert_eq!(found.err().as_deref(), expected),
        }
    }

    #[test]
    fn a_starting_node_is_ready_once_it_has_caught_up() {
        check(None, |_| {});
        check(Some("is forming"), |view| view.local.has_cluster = false);
        check(Some("not registered"), |view| view.local.is_registered = false);
        check(Some("all topics and settings"), |view| view.local.caught_up_ms = None);
        check(Some("feature level"), |view| view.local.has_served_level = false);
        check(Some("all data of shard 0"), |view| view.local.catching_up = [SHARD].into());
    }

    #[test]
    fn a_shard_without_a_leader_only_delays_the_start() {
        for (caught_up_ms, expected) in [(START_MS - 1, Some("no leader yet")), (START_MS, None)] {
            check(expected, |view| {
                view.group_mut(SHARD).has_quorum = false;
                view.local.catching_up = [SHARD].into();
                view.local.caught_up_ms = Some(caught_up_ms);
            });
        }
    }

    #[test]
    fn a_fault_that_all_nodes_share_leaves_them_ready() {
        let stall = |view: &mut View, node| view.status_mut(node).details.stall = Some("x".into());
        check(Some("is stalled"), |view| stall(view, 1));
        check(None, |view| (1..=3).for_each(|node| stall(view, node)));
        check(Some("shard 0 has diverged"), |view| view.status_mut(1).set_outvoted(SHARD));
        check(None, |view| (1..=3).for_each(|node| view.status_mut(node).set_outvoted(SHARD)));
        check(None, |view| (1..=3).for_each(|node| view.status_mut(node).details.disk_full = true));
    }

    #[test]
    fn a_node_that_leaves_or_has_failed_is_not_ready() {
        check(Some("is draining"), |view| view.status_mut(1).draining = true);
        check(Some("why"), |view| view.local.failure = Some("why".into()));
        check(Some("is full"), |view| view.local.full_disks = Some("the disk is full".into()));
        check(Some("was removed"), |view| {
            view.group_mut(META).has_quorum = false;
            view.status_mut(2).peers = vec![2, 3];
            view.facts_mut(3).contact = Contact::Silent;
        });
    }

    #[test]
    fn an_isolated_node_says_whom_it_misses() {
        let isolate = |view: &mut View| *view = view.clone().without(&[2, 3]);
        check(Some("for any shard: start the nodes that do not answer (2, 3)"), isolate);
        check(Some("meta group: wait for a leader"), |view| {
            view.group_mut(META).has_quorum = false
        });
        check(Some("no other node is responding"), |view| {
            view.facts_mut(2).contact = Contact::Late;
            view.facts_mut(3).contact = Contact::Silent;
        });
        check(None, |view| view.local.refusals = Some("refused".into()));
        check(Some("refused"), |view| {
            isolate(view);
            view.local.refusals = Some("refused".into());
        });
    }
}
