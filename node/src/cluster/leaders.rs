//! Carries out the decisions of the leadership policy.
//!
//! One loop does so twice a second. A drain, the stall watchdog and the meta group's leader cannot
//! wait for it or rely on it, so they call the functions here themselves.

use crate::{
    cluster::{
        balance::Balancer,
        pings::{ping, probed_view},
    },
    locks::lock,
    messages::status::NodeStatus,
    policy::leadership::{Handover, Reason},
    state::inner::Inner,
    view::View,
    voters::Nodes,
};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

const INTERVAL: Duration = Duration::from_millis(500);
/// The time that nodes need to learn of a new leader.
const TRANSFER_TIME: Duration = Duration::from_millis(300);
const DRAIN_MS: u64 = 8_000;
/// A leader with longer round trips loses its leaderships in an election.
const PING_TIMEOUT: Duration = Duration::from_millis(600);

/// Runs until this node stops. `is_founder`: this process takes part in forming the cluster.
pub async fn run(inner: Arc<Inner>, is_founder: bool) {
    let mut balancer = Balancer::new(is_founder);
    loop {
        inner.measure_work();
        let view = inner.view();
        set_campaigns(&inner, &view);
        // The watchdog acts for a stalled node, and a drain in progress for a draining one.
        if !inner.is_stalled()
            && let Ok(_one_at_a_time) = inner.transferring.try_lock()
            && !hand_over(&inner, &view).await
            && balance(&inner, &mut balancer, &view).await
        {
            continue;
        }
        baton_raft::tick::sleep(INTERVAL).await;
    }
}

/// Tells each Raft group whether this node may start elections in it.
pub fn set_campaigns(inner: &Inner, view: &View) {
    let this = inner.config.node;
    let mut lacks_space = false;
    for raft_group in inner.raft_groups() {
        let Some(group) = inner.group(raft_group) else { continue };
        let may_campaign = view.may_campaign(this, raft_group);
        group.allow_elections(may_campaign);
        lacks_space |= !may_campaign && view.reasons(this, raft_group).contains(&Reason::DiskFull);
    }
    lock(&inner.work).gives_way_for_space = lacks_space;
}

/// Asks for every transfer that the policy wants of this node. Returns whether it wants any.
pub async fn hand_over(inner: &Inner, view: &View) -> bool {
    let handovers = view.handovers(inner.config.node);
    for Handover { group: raft_group, reason, successors } in &handovers {
        let Some(group) = inner.group(*raft_group) else { continue };
        for &to in successors {
            if let Err(why) = group.transfer_leadership_to(to).await {
                tracing::debug!(
                    group = raft_group.0,
                    to,
                    reason = %why,
                    "leadership not transferred"
                );
                continue;
            }
            if reason.is_about_writes() {
                lock(&inner.work).record_failed_write(inner.now());
                inner.status_wanted.notify_one();
            }
            if *reason != Reason::Draining {
                tracing::warn!(
                    group = raft_group.0,
                    to,
                    ?reason,
                    "this node hands over a leadership"
                );
            }
            break;
        }
    }
    !handovers.is_empty()
}

/// Moves one shard for the sake of balance, if that is due. Returns whether it has moved.
async fn balance(inner: &Inner, balancer: &mut Balancer, view: &View) -> bool {
    let Some((group, to)) = balancer.next_move(inner, view) else { return false };
    // The successor may have stopped or begun to drain since its last status.
    if ping(inner, to, inner.own_status(), PING_TIMEOUT).await.is_none()
        || balancer.next_move(inner, &inner.view()) != Some((group, to))
    {
        return false;
    }
    if let Err(reason) = inner.transfer_local(group.shard(), to).await {
        tracing::debug!(shard = group.shard(), to, %reason, "leadership not transferred");
        return false;
    }
    // On a slow link, the transfer takes several times as long.
    for _ in 0..4 {
        tokio::time::sleep(TRANSFER_TIME).await;
        if inner.leader(group) == Some(to) {
            return true;
        }
    }
    balancer.pause(inner);
    false
}

/// Exchanges the status with all peers now, so that none transfers a leadership back.
pub async fn fresh_view(inner: &Inner, own: NodeStatus) -> View {
    probed_view(inner, &inner.other_nodes().collect(), own, PING_TIMEOUT).await
}

/// Transfers all leaderships, including that of the meta group. Long polls end when this node steps
/// down. The caller has marked the node as draining.
pub async fn drain(inner: &Inner) {
    let _one_at_a_time = inner.transferring.lock().await;
    let leads_any = || inner.raft_groups().any(|group| inner.leads(group));
    let end = inner.now() + DRAIN_MS;
    while inner.now() < end && inner.draining.load(Ordering::Acquire) {
        let view = fresh_view(inner, inner.own_status()).await;
        if !hand_over(inner, &view).await {
            if leads_any() {
                tracing::warn!("no other node is available: this node keeps its leaderships");
            }
            return;
        }
        // A transfer usually takes a few ms.
        for _ in 0..20 {
            tokio::time::sleep(TRANSFER_TIME / 20).await;
            if !leads_any() {
                return;
            }
        }
    }
}

/// Asks the nodes outside `cluster` to hand over the shards that they lead.
///
/// A removed node votes in a shard until the shard has moved, so it can still be elected. It is not
/// draining if it has restarted or was unreachable. It would never move the shard itself, because it
/// no longer learns the voters of the meta group.
pub async fn reclaim_from_removed_nodes(inner: &Inner, cluster: &Nodes) {
    let leaders = inner.shard_groups().filter_map(|raft_group| inner.leader(raft_group));
    for removed in leaders.filter(|leader| !cluster.contains(leader)).collect::<Nodes>() {
        let mut view = inner.view();
        view.nodes.retain(|node, _| cluster.contains(node));
        for Handover { group, successors, .. } in view.handovers(removed) {
            let shard = group.shard();
            for to in successors {
                let Err(reason) = inner.transfer(shard, to).await else { break };
                tracing::debug!(shard, to, %reason, "leadership not transferred");
            }
        }
    }
}
