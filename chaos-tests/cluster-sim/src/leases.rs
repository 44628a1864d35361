//! Checks the leader leases of the nodes, and those under which responses leave.

use super::harness::Cluster;
use baton_checkers::CheckResult;
use baton_node::Node;
use baton_raft::faults;
use madsim::{
    rand::{Rng, thread_rng},
    time::sleep,
};
use std::{rc::Rc, sync::Arc, time::Duration};

/// Checks the leader lease repeatedly: it must not be valid while a later term has a leader.
pub async fn check_lease_repeatedly(id: u64, shard: u16, node: Node, cluster: Arc<Cluster>) {
    loop {
        let most = if cluster.plan.single_kind { 50 } else { 150 };
        sleep(Duration::from_millis(thread_rng().gen_range(5..most))).await;
        let known = faults::term_snapshot(shard + 1);
        if let Some(term) = node.lease(shard).await {
            let now = cluster.now();
            {
                let mut s = cluster.observed();
                s.work.leases += 1;
                s.timers.record_lease(shard, now);
            }
            cluster.record_result(check_lease(&cluster, id, shard, term, known));
        }
    }
}

/// Checks a valid lease. `known` is the newest term when the node checked it.
fn check_lease(
    cluster: &Cluster,
    id: u64,
    shard: u16,
    term: u64,
    known: faults::TermSnapshot,
) -> CheckResult {
    let until = faults::promised_until(shard + 1, term);
    cluster.observed().checker.check_lease(id, shard, term, known.newest)?;
    let promise =
        cluster.observed().checker.check_lease_promise(id, shard, term, known.at_ns, until);
    if promise.is_err() && is_sole_voter(cluster, id, shard) { Ok(()) } else { promise }
}

/// A sole voter is its own majority, so its lease needs no promise.
fn is_sole_voter(cluster: &Cluster, id: u64, shard: u16) -> bool {
    let node = cluster.observed().nodes.get(&id).cloned();
    node.is_some_and(|node| node.cluster().shards[usize::from(shard)].voters.iter().eq([&id]))
}

/// Checks the lease of every response that a node sends.
pub fn check_response_leases(cluster: &Arc<Cluster>) {
    let (asks, sees) = (Arc::downgrade(cluster), Arc::downgrade(cluster));
    faults::set_response_checker(faults::ResponseChecker {
        newest: Rc::new(move |group| {
            asks.upgrade().map_or(0, |w| w.observed().checker.newest_term(group - 1))
        }),
        leaves: Rc::new(move |host, group, term, known| {
            let Some(cluster) = sees.upgrade() else { return };
            let Some(id) = cluster.node_at(host) else { return };
            cluster.observed().work.responses += 1;
            cluster.record_result(check_lease(&cluster, id, group - 1, term, known));
        }),
    });
}
