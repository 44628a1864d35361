//! Distributes the leaderships evenly over the nodes.
//!
//! Balancing is optional, and has a price: a new leader restarts all sessions (`safety.md` 19), and a
//! transfer that involves a sick node can leave the shard without a leader. So a shard moves only
//! while its voters are steady, and after its leader has had the time to expire dead members.

use crate::{
    cluster::handover::{self, TRANSFER_TIME, accepts_leaderships, led_groups},
    placement::{Leaders, Nodes, next_transfer},
    raft_group::RaftGroup,
    state::inner::Inner,
};
use baton_coordinator::types::ids::Millis;
use baton_raft::NodeId;
use std::{
    collections::BTreeMap,
    mem,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

const INTERVAL: Duration = Duration::from_secs(1);
/// The time to remove a member whose session has expired.
const EXPIRY_MS: Millis = 2_000;
/// A cluster counts as new until its leaderships are even, but at most for this long.
const NEW_CLUSTER_MS: Millis = 30_000;

struct Balancer {
    inner: Arc<Inner>,
    /// Until then the cluster is new, and its shards move without waiting.
    new_until: Millis,
    /// A transfer has failed, so no shard moves before this time.
    paused_until: Millis,
    /// Since when each shard could have moved, if it had no silent members.
    due_since: BTreeMap<RaftGroup, Millis>,
}

/// Runs until this node stops. `is_founder`: this process takes part in forming the cluster.
pub async fn balance(inner: Arc<Inner>, is_founder: bool) {
    let new_until = if is_founder { Millis::MAX } else { 0 };
    let mut balancer =
        Balancer { inner: inner.clone(), new_until, paused_until: 0, due_since: BTreeMap::new() };
    loop {
        baton_raft::tick::sleep(INTERVAL).await;
        // A draining node may have been elected since.
        if inner.draining.load(Ordering::Acquire) && led_groups(&inner).next().is_some() {
            handover::drain(&inner).await;
        }
        handover::give_way_if_unfit(&inner).await;
        while balancer.transfer_one().await {}
    }
}

impl Balancer {
    /// Transfers one leadership if this node leads too many shards. Returns whether the transfer
    /// has succeeded.
    async fn transfer_one(&mut self) -> bool {
        let inner = self.inner.clone();
        let (mut leaders, this) = (current_leaders(&inner), inner.config.node);
        let available = inner.nodes().into_keys().filter(|n| inner.is_available(*n)).collect();
        let is_new = self.is_cluster_new(&leaders, &available);
        let due_since = mem::take(&mut self.due_since);
        if !inner.is_available(this) || next_transfer(&leaders, &available, this).is_none() {
            return false;
        }
        for (no, (leader, targets)) in &mut leaders {
            if *leader != this || is_new {
                continue;
            }
            if !self.may_move(*no) {
                targets.clear();
                continue;
            }
            let since = due_since.get(no).copied().unwrap_or(inner.now());
            self.due_since.insert(*no, since);
            if has_silent_owner(&inner, *no, since) {
                targets.clear();
            }
        }
        let Some((no, to)) = next_transfer(&leaders, &available, this) else { return false };
        let shard = no.shard();
        // The node may have stopped since its last status.
        if !accepts_leaderships(&inner, to).await {
            return false;
        }
        if let Err(reason) = inner.transfer_local(shard, to).await {
            tracing::debug!(shard, to, %reason, "leadership not transferred");
            return false;
        }
        let has_moved = wait_for_leader(&inner, no, to).await;
        if !has_moved {
            self.paused_until = inner.now() + inner.config.steady_ms;
        }
        has_moved
    }

    fn is_cluster_new(&mut self, leaders: &Leaders, available: &Nodes) -> bool {
        let inner = &self.inner;
        if inner.now() < self.new_until && leaders.len() == inner.shards.len() {
            let is_even = available.len() == inner.nodes().len()
                && available.iter().all(|node| next_transfer(leaders, available, *node).is_none());
            let remaining_ms = if is_even { 0 } else { NEW_CLUSTER_MS };
            self.new_until = self.new_until.min(inner.now() + remaining_ms);
        }
        inner.now() < self.new_until
    }

    /// Whether a shard that this node leads may move for the sake of balance.
    fn may_move(&self, no: RaftGroup) -> bool {
        let (inner, now) = (&self.inner, self.inner.now());
        let report = inner.report(no);
        let is_steady = now >= self.paused_until
            && report.ready.is_some_and(|ready| ready == report.voters)
            && inner.cluster_vitals().are_steady(&report.voters, inner.config.steady_ms);
        is_steady && {
            let shard = inner.shards[usize::from(no.shard())].shard();
            let has_outlasted = |since| now >= since + shard.longest_session_ms() + EXPIRY_MS;
            shard.leading_since().is_some_and(has_outlasted)
        }
    }
}

/// Whether an owner has missed its heartbeats since before `since`. Later deaths do not count, so a
/// worker in a crash loop delays the shard by one session at most.
fn has_silent_owner(inner: &Inner, no: RaftGroup, since: Millis) -> bool {
    let now = inner.config.clock.now();
    let groups = inner.shards[usize::from(no.shard())].shard().silent_groups(None, now);
    groups.values().any(|silence| since + silence.for_ms > now.mono_ms)
}

/// The leader of each shard that has one, and the voters that may lead it.
fn current_leaders(inner: &Inner) -> Leaders {
    let leaders = inner.shard_voters().into_iter().filter_map(|(no, mut voters)| {
        voters.retain(|node| !inner.is_outvoted(*node, no));
        Some((no, (inner.leader(no)?, voters)))
    });
    leaders.collect()
}

/// Returns whether `node` has taken over. On a slow link, that takes several times as long.
async fn wait_for_leader(inner: &Inner, no: RaftGroup, node: NodeId) -> bool {
    for _ in 0..4 {
        tokio::time::sleep(TRANSFER_TIME).await;
        if inner.leader(no) == Some(node) {
            return true;
        }
    }
    false
}
