//! When a shard may move for the sake of balance.
//!
//! Balancing is optional, and has a price: a new leader restarts all sessions and holds (`safety.md`
//! 19). So a shard moves only after its leader has had the time to expire dead members. That depends
//! on the shard's members, which the leadership policy does not see.

use crate::{raft_group::RaftGroup, state::inner::Inner, view::View};
use baton_coordinator::types::ids::Millis;
use baton_raft::NodeId;
use std::{collections::BTreeMap, mem};

/// The time to remove a member whose session has expired.
const EXPIRY_MS: Millis = 2_000;
/// A cluster counts as new until its leaderships are even, but at most for this long.
const NEW_CLUSTER_MS: Millis = 30_000;

pub struct Balancer {
    /// Until then the cluster is new, and its shards move to steady nodes without waiting.
    new_until: Millis,
    /// A transfer has failed, so no shard moves before this time.
    paused_until: Millis,
    /// Since when each shard could have moved, if it had neither silent members nor holds.
    due_since: BTreeMap<RaftGroup, Millis>,
}

impl Balancer {
    /// `is_founder`: this process takes part in forming the cluster.
    pub fn new(is_founder: bool) -> Balancer {
        let new_until = if is_founder { Millis::MAX } else { 0 };
        Balancer { new_until, paused_until: 0, due_since: BTreeMap::new() }
    }

    /// The shard that this node should transfer now, and to whom.
    pub fn next_move(&mut self, inner: &Inner, view: &View) -> Option<(RaftGroup, NodeId)> {
        let this = inner.config.node;
        let is_new = self.is_cluster_new(inner, view);
        let was_due_since = mem::take(&mut self.due_since);
        let (shard, target) = view.next_balancing_move(this, |_| true)?;
        if is_new && view.is_node_steady(target) {
            return Some((shard, target));
        }
        for group in inner.shard_groups() {
            if self.is_due(inner, view, group) {
                self.due_since
                    .insert(group, was_due_since.get(&group).copied().unwrap_or(inner.now()));
            }
        }
        let may_move = |group| {
            self.due_since.get(&group).is_some_and(|since| !awaits_expiry(inner, group, *since))
        };
        view.next_steady_move(this, may_move)
    }

    /// Notes that a transfer has failed.
    pub fn pause(&mut self, inner: &Inner) {
        self.paused_until = inner.now() + inner.config.steady_ms;
    }

    fn is_cluster_new(&mut self, inner: &Inner, view: &View) -> bool {
        let has_leader =
            |raft_group| view.groups.get(&raft_group).is_some_and(|group| group.leader.is_some());
        if inner.now() < self.new_until && inner.shard_groups().all(has_leader) {
            // A node that has just started may be unfit for a moment, and get no shard yet.
            let working = view.working();
            let is_even = working.len() == view.nodes.len()
                && view.are_all_fit()
                && working.iter().all(|node| view.next_balancing_move(*node, |_| true).is_none());
            let remaining_ms = if is_even { 0 } else { NEW_CLUSTER_MS };
            self.new_until = self.new_until.min(inner.now() + remaining_ms);
        }
        inner.now() < self.new_until
    }

    /// Whether this node has led a steady shard for longer than its longest session.
    fn is_due(&self, inner: &Inner, view: &View, group: RaftGroup) -> bool {
        if inner.now() < self.paused_until || !view.is_steady(group) {
            return false;
        }
        let shard = inner.shards[usize::from(group.shard())].shard();
        let served_ms = shard.served_ms(inner.config.clock.now());
        served_ms.is_some_and(|ms| ms >= shard.longest_session_ms() + EXPIRY_MS)
    }
}

/// Whether an owner has been silent, or a partition held, since before `since`. Later ones do not
/// count, so a worker in a crash loop delays the shard by one session at most.
fn awaits_expiry(inner: &Inner, group: RaftGroup, since: Millis) -> bool {
    let now = inner.config.clock.now();
    let shard = inner.shards[usize::from(group.shard())].shard();
    let silences = shard.silent_groups(None, now).into_values().map(|silence| silence.for_ms);
    silences.chain(shard.oldest_hold_ms(now)).any(|ms| since + ms > now.mono_ms)
}
