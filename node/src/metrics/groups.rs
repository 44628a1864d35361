//! What a node reports of the groups that it leads.

use super::{Result, Samples};
use crate::{raft_group::RaftGroup, replica::state_machine::SharedShard, state::inner::Inner};
use baton_coordinator::{
    command::{GroupState, Stalls},
    decide::group_overview,
    health::ABANDONED_MS,
    types::{ids::GroupId, state::Group},
};
use std::{cmp::Reverse, sync::Arc};

/// Maximum number of groups that one metric of a node names: each of them is a time series.
const NAMED_GROUPS_MAX: usize = 100;

/// Each state that a group can have, with its protocol.
const STATES: [(&str, &str, GroupState); 8] = [
    ("consumer", "empty", GroupState::Empty),
    ("consumer", "assigning", GroupState::Assigning),
    ("consumer", "reconciling", GroupState::Reconciling),
    ("consumer", "stable", GroupState::Stable),
    ("classic", "empty", GroupState::Empty),
    ("classic", "preparing_rebalance", GroupState::PreparingRebalance),
    ("classic", "completing_rebalance", GroupState::CompletingRebalance),
    ("classic", "stable", GroupState::Stable),
];

/// Totals over the groups of all shards that this node leads.
#[derive(Default)]
pub struct GroupTotals {
    /// In the order of `STATES`.
    states: [u64; STATES.len()],
    members: usize,
    offsets: usize,
    quarantined: u64,
    problems: u64,
    unowned: u64,
    /// Groups with partitions that no member has.
    unowned_by_group: Vec<(GroupId, u64)>,
    /// Groups with keys, and their number.
    keys_by_group: Vec<(GroupId, u64)>,
    /// Groups whose rebalance takes too long, with its duration in s.
    stuck: Vec<(GroupId, u64)>,
    idle: IdleWork,
}

impl GroupTotals {
    pub fn of(inner: &Inner) -> GroupTotals {
        let mut totals = GroupTotals::default();
        for shared in inner.shards.iter().filter(|s| inner.has_quorum(RaftGroup::of(s.id))) {
            totals.add_shard(inner, shared);
        }
        totals
    }

    fn add_shard(&mut self, inner: &Inner, shared: &SharedShard) {
        let shard = shared.shard();
        if shard.leading_term().is_none() {
            return;
        }
        // Only references, so that no heartbeat waits for the lock.
        let groups: Vec<(GroupId, Arc<Group>)> =
            shard.state().groups.iter().map(|(id, g)| (id.clone(), g.clone())).collect();
        let silent = shard.silent_groups(None, inner.config.clock.now());
        let stalled = shard.stalled_groups(None, inner.config.clock.now());
        drop(shard);
        let (image, times) = (inner.meta.image(), inner.overview_times(shared));
        for (id, g) in groups {
            let (protocol, state) =
                (if g.is_classic() { "classic" } else { "consumer" }, g.state());
            if let Some(i) = STATES.iter().position(|(p, _, s)| (*p, *s) == (protocol, state)) {
                self.states[i] += 1;
            }
            self.members += g.members_count();
            self.offsets += g.offsets.len();
            if g.keys_count() > 0 {
                self.keys_by_group.push((id.clone(), g.keys_count() as u64));
            }
            self.quarantined += u64::from(g.quarantined.is_some());
            let overview = group_overview(&g, &image, times).with_silence(silent.get(&id));
            if let Some(unowned) = overview.unowned.filter(|n| *n > 0) {
                self.unowned += unowned;
                self.unowned_by_group.push((id.clone(), unowned));
            }
            let stalls = stalled.get(&id);
            self.idle.add_group(&id, &g, stalls);
            self.problems += u64::from(overview.clone().with_stalls(stalls).problem.is_some());
            let Some(problem) = overview.problem else { continue };
            if g.abandoned_at_ms.is_some_and(|at| times.wall_ms < at + ABANDONED_MS) {
                self.idle.abandoned.push((id.clone(), 1));
            }
            if let Some(ms) = problem.for_ms.filter(|_| state != GroupState::Empty) {
                self.stuck.push((id, ms / 1_000));
            }
        }
    }

    pub fn add_to(self, samples: &mut Samples) -> Result {
        let states = STATES.iter().zip(self.states).map(|((protocol, state, _), groups)| {
            ([("protocol", *protocol), ("state", *state)], groups)
        });
        samples.labeled_gauge("baton_groups", "Groups that this node leads.", states)?;
        samples.gauge(
            "baton_members",
            "Members of the groups that this node leads.",
            self.members,
        )?;
        samples.gauge(
            "baton_committed_offsets",
            "Partitions with a committed offset, in the groups that this node leads.",
            self.offsets,
        )?;
        samples.gauge(
            "baton_quarantined_groups",
            "Quarantined groups that this node leads. They assign no partitions until they are \
             repaired.",
            self.quarantined,
        )?;
        samples.gauge(
            "baton_problem_groups",
            "Groups led by this node that need attention. GET /v1/groups has the reasons.",
            self.problems,
        )?;
        samples.gauge(
            "baton_unowned_partitions",
            "Stalled partitions in the groups that this node leads: they have no owner, or their \
             owner has stopped sending heartbeats.",
            self.unowned,
        )?;
        samples.labeled_gauge(
            "baton_group_unowned_partitions",
            "Stalled partitions per group. A node reports at most 100 of the groups it leads, \
             those with the most stalled partitions.",
            largest(self.unowned_by_group, NAMED_GROUPS_MAX),
        )?;
        samples.labeled_gauge(
            "baton_group_stuck_seconds",
            "How long a rebalance has made no progress, if more than 10 s. A node reports at most \
             100 of the groups it leads, those that have waited longest.",
            largest(self.stuck, NAMED_GROUPS_MAX),
        )?;
        samples.labeled_gauge(
            "baton_group_keys",
            "Keys per group, including suspended ones. A node reports at most 100 of the groups it \
             leads, those with the most keys.",
            largest(self.keys_by_group, NAMED_GROUPS_MAX),
        )?;
        self.idle.add_to(samples)
    }
}

/// The groups with work that is not being done, although it does not count as unowned.
#[derive(Default)]
struct IdleWork {
    failing: Vec<(GroupId, u64)>,
    loading: Vec<(GroupId, u64)>,
    stalled_seconds: Vec<(GroupId, u64)>,
    postponed_seconds: Vec<(GroupId, u64)>,
    suspended_manually: Vec<(GroupId, u64)>,
    suspended_after_crashes: Vec<(GroupId, u64)>,
    abandoned: Vec<(GroupId, u64)>,
}

impl IdleWork {
    fn add_group(&mut self, id: &GroupId, g: &Group, stalls: Option<&Stalls>) {
        let sample = |value: u64| (value > 0).then(|| (id.clone(), value));
        if let Some(stalls) = stalls {
            self.failing.extend(sample(stalls.failing));
            self.loading.extend(sample(stalls.loading));
            let is_stalled = stalls.failing + stalls.loading > 0;
            let seconds =
                if is_stalled { &mut self.stalled_seconds } else { &mut self.postponed_seconds };
            seconds.extend(stalls.problem.as_ref().and_then(|(_, ms)| sample(ms / 1_000)));
        }
        let manual = g.suspensions().filter(|(_, s)| s.until_ms.is_none()).count() as u64;
        self.suspended_manually.extend(sample(manual));
        self.suspended_after_crashes.extend(sample(g.suspensions().count() as u64 - manual));
    }

    fn add_to(self, samples: &mut Samples) -> Result {
        samples.labeled_gauge(
            "baton_group_failing_partitions",
            "Partitions whose handler or prepare function is failing. A node reports at most 100 \
             of the groups it leads.",
            largest(self.failing, NAMED_GROUPS_MAX),
        )?;
        samples.labeled_gauge(
            "baton_group_loading_partitions",
            "Partitions that their owners are still loading. A node reports at most 100 of the \
             groups it leads.",
            largest(self.loading, NAMED_GROUPS_MAX),
        )?;
        samples.labeled_gauge(
            "baton_group_stalled_seconds",
            "How long a partition has been failing, if more than 10 s, or loading, if more than \
             consumer.prepare.timeout.ms. A node reports at most 100 of the groups it leads.",
            largest(self.stalled_seconds, NAMED_GROUPS_MAX),
        )?;
        samples.labeled_gauge(
            "baton_group_postponed_seconds",
            "How long moves have waited for a member that fails to prepare them, if more than 10 s \
             and no partition is failing or loading. A node reports at most 100 of the groups it \
             leads.",
            largest(self.postponed_seconds, NAMED_GROUPS_MAX),
        )?;
        let causes =
            [("manual", self.suspended_manually), ("crashes", self.suspended_after_crashes)];
        let suspended = causes.into_iter().flat_map(|(cause, groups)| {
            largest(groups, NAMED_GROUPS_MAX)
                .map(move |([group], keys)| ([group, ("cause", cause.to_string())], keys))
        });
        samples.labeled_gauge(
            "baton_group_suspended_keys",
            "Suspended keys by cause: manual or crashes. For each cause, a node reports at most \
             100 of the groups it leads.",
            suspended,
        )?;
        samples.labeled_gauge(
            "baton_group_abandoned",
            "1 if the group is empty because its last worker stopped without leaving, for up to a \
             day. A node reports at most 100 of the groups it leads.",
            largest(self.abandoned, NAMED_GROUPS_MAX),
        )
    }
}

/// The groups with the largest values, as labels.
pub fn largest(
    mut groups: Vec<(GroupId, u64)>,
    count: usize,
) -> impl Iterator<Item = ([(&'static str, String); 1], u64)> {
    groups.sort_by_key(|(_, value)| Reverse(*value));
    groups.truncate(count);
    groups.into_iter().map(|(group, value)| ([("group", group.to_string())], value))
}
