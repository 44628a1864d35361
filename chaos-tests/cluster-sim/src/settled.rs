//! Checks after the faults have ended: every group settles, and no acknowledged commit is lost.

use super::{
    checkers,
    harness::{Cluster, Observed},
    keys::has_keys,
    members::{Process, State, group, topic as group_topic},
    plan::{Ms, Plan, ZONES},
    runner::{as_admin, pause},
    warm,
    workload::{Topics, admin, declare},
};
use baton_checkers::{CheckResult, state, violation};
use baton_coordinator::{
    shard::{Shard, shard_of},
    types::ids::{GroupId, TopicName},
};
use baton_raft::faults;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering::SeqCst},
};

/// The time to settle after the last fault: a session, a restart, a rebalance timeout and some
/// slack.
const SETTLE: Ms = 45_000;

/// Waits until all groups have settled, and longer if old copies of requests are still to come.
/// Then no acknowledged commit may be missing.
pub async fn settle(cluster: &Arc<Cluster>, topics: &Topics) {
    for g in 0..cluster.plan.groups {
        let partitions = topics
            .lock()
            .expect("no holder panics")
            .get(&TopicName::from(group_topic(g).as_str()))
            .copied();
        for _ in 0..40 {
            if cluster.has_violation()
                || declare(cluster, topics, g, partitions.unwrap_or(1)).await.is_ok()
            {
                break;
            }
            pause(250).await;
        }
    }
    wait_until_settled(cluster, topics).await;
    if cluster.plan.wait_for_copies_ms > 0 && !cluster.has_violation() {
        pause(cluster.plan.wait_for_copies_ms).await;
        wait_until_settled(cluster, topics).await;
    }
    cluster.finished.store(true, SeqCst);
    cluster.record_result(check_histories(cluster));
    for g in 0..cluster.plan.groups {
        if cluster.has_violation() {
            return;
        }
        // Commits that are acknowledged after this may be missing in the response.
        let commits = cluster.observed().checker.commits.clone();
        let prefix = format!("{}/", group(g));
        if commits.lost(&prefix, &BTreeMap::new()).is_empty() {
            continue;
        }
        let admin = admin(cluster);
        let found = as_admin(cluster, async move {
            admin.get(&format!("/v1/groups/{}/offsets", group(g))).await
        })
        .await;
        let Some(Ok((200, body))) = found else {
            return cluster.record_violation(
                "live",
                format!("the offsets of {} cannot be read at the end: {found:?}", group(g)),
            );
        };
        let committed: BTreeMap<String, i64> = body["offsets"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(|o| {
                Some((
                    format!("{}/{}:{}", group(g), o["topic"].as_str()?, o["partition"]),
                    o["offset"].as_i64()?,
                ))
            })
            .collect();
        for what in commits.lost(&prefix, &committed) {
            cluster.record_violation("durable", what);
        }
    }
}

async fn wait_until_settled(cluster: &Arc<Cluster>, topics: &Topics) {
    let start = cluster.now();
    let mut calm = 0;
    while !cluster.has_violation() && calm < 3 {
        pause(250).await;
        let settled = check_ready(cluster)
            .await
            .and(check_spread(cluster).await)
            .and_then(|()| check_settled(cluster, &topics.lock().expect("no holder panics")));
        // Copies of requests are faults that outlast the steps.
        let end = start.max(cluster.dead_member_heard_at.load(SeqCst)) + SETTLE;
        match settled {
            Ok(()) => calm += 1,
            Err(why) if cluster.now() > end => return cluster.record_result(Err(why)),
            Err(_) => calm = 0,
        }
    }
}

/// All nodes are ready. Each is asked on its own host, because the clocks of the hosts differ.
pub async fn check_ready(cluster: &Cluster) -> CheckResult {
    let nodes = cluster.observed().nodes.clone();
    for (id, node) in nodes {
        let Some(host) = cluster.sim.get_node(cluster.host(id)) else { continue };
        if let Ok(Err(why)) = host.spawn(async move { node.ready() }).await {
            return violation("live", format!("node {id} is not ready: {why}"));
        }
    }
    Ok(())
}

/// In a cluster with zones, every shard has a voter in each of them, and every node says that a zone
/// can fail.
pub async fn check_spread(cluster: &Cluster) -> CheckResult {
    for id in cluster.plan.founders().filter(|_| cluster.plan.has_zones) {
        let node = cluster.observed().nodes.get(&id).cloned();
        let (Some(node), Some(host)) = (node, cluster.sim.get_node(cluster.host(id))) else {
            return violation("live", format!("node {id} is not up"));
        };
        let Ok(status) = host.spawn(async move { node.cluster() }).await else { continue };
        let zones = |voters: &[u64]| BTreeSet::from_iter(voters.iter().map(|node| node % ZONES));
        let voters = Vec::from_iter(status.shards.into_iter().map(|shard| shard.voters));
        let is_spread = voters.iter().all(|voters| voters.len() == 3 && zones(voters).len() == 3);
        if !is_spread || status.zone_tolerance.can_fail != Some(true) {
            let tolerance = status.zone_tolerance;
            return violation("live", format!("node {id}: voters {voters:?}, {tolerance:?}"));
        }
    }
    Ok(())
}

/// Whether a node should have a shard's data. Of three nodes, all do.
pub fn hosts(plan: &Plan, observed: &Observed, node: u64, shard: u16) -> bool {
    !plan.has_zones || observed.nodes.get(&node).is_some_and(|node| node.data_and_vote(shard).1)
}

/// All nodes are up and have applied the same entries. Every live member can commit and uses
/// exactly the partitions in the state, and every partition is owned.
fn check_settled(cluster: &Cluster, topics: &BTreeMap<TopicName, i32>) -> CheckResult {
    let expected = cluster.members();
    let mut observed = cluster.observed();
    if observed.nodes.keys().copied().collect::<BTreeSet<u64>>() != expected {
        return violation("live", format!("only nodes {:?} are up", observed.nodes.keys()));
    }
    if cluster.plan.nodes_change {
        check_voters(&observed, &expected)?;
    }
    for g in 0..cluster.plan.groups + u64::from(cluster.plan.has_keys) {
        check_group_settled(cluster, &observed, &group(g), topics)?;
    }
    warm::check_settled(&mut observed, cluster.plan.shards)
}

/// Three nodes are left, and all of them have a vote in every shard.
fn check_voters(observed: &Observed, expected: &BTreeSet<u64>) -> CheckResult {
    for (id, node) in &observed.nodes {
        for shard in node.cluster().shards {
            if !shard.voters.iter().eq(expected) {
                let shard_id = shard.shard;
                let voters = shard.voters;
                return violation(
                    "live",
                    format!("node {id}: shard {shard_id} has voters {voters:?}"),
                );
            }
        }
    }
    Ok(())
}

fn check_group_settled(
    cluster: &Cluster,
    observed: &Observed,
    group: &str,
    topics: &BTreeMap<TopicName, i32>,
) -> CheckResult {
    let now = faults::true_now_ns();
    let running: BTreeMap<&str, &Process> = observed
        .processes
        .values()
        .filter(|p| p.is_running() && p.group == group)
        .map(|p| (p.member_id.as_str(), p))
        .collect();
    if let Some((m, _)) = running.iter().find(|(_, p)| p.state == State::Leaving) {
        return violation("live", format!("{m} has not left yet"));
    }
    // A valid lease is not enough: a member that commits often must have succeeded by now.
    let idle = |p: &Process| {
        cluster.plan.commit_pct >= 40
            && !has_keys(cluster, group)
            && p.committed < cluster.healthy_since.load(SeqCst)
            && p.beliefs(now).next().is_some()
    };
    if let Some((m, _)) = running.iter().find(|(_, p)| idle(p)) {
        return violation("live", format!("no commit of {m} succeeded since the faults ended"));
    }
    let shard_id = shard_of(&GroupId::from(group), cluster.plan.shards);
    let mut applied = BTreeSet::new();
    for (id, n) in
        observed.nodes.iter().filter(|(id, _)| hosts(&cluster.plan, observed, **id, shard_id))
    {
        let checked =
            n.inspect(shard_id, |shard| check_members(shard, group, &running, topics, now));
        let Some((index, result)) = checked else {
            return violation("live", format!("node {id} has no shard {shard_id}"));
        };
        applied.insert(index);
        result?;
    }
    if applied.len() != 1 {
        return violation(
            "live",
            format!("the nodes have applied {applied:?} of shard {shard_id}"),
        );
    }
    Ok(())
}

/// The running members are those of the group and use exactly the partitions in the state.
fn check_members(
    shard: &Shard,
    group: &str,
    running: &BTreeMap<&str, &Process>,
    topics: &BTreeMap<TopicName, i32>,
    now: u64,
) -> CheckResult {
    let found = shard.group(&GroupId::from(group));
    let members: BTreeSet<&str> =
        found.iter().flat_map(|x| x.members.keys().map(|m| m.as_str())).collect();
    if members != running.keys().copied().collect() {
        let running = running.keys();
        return violation("live", format!("{group}: members {members:?}, running {running:?}"));
    }
    if running.is_empty() {
        return Ok(());
    }
    checkers::check_complete(shard, group, topics)?;
    for (m, x) in found.iter().flat_map(|x| &x.members) {
        let assigned: BTreeMap<String, u64> =
            x.assigned.iter().map(|(p, t)| (format!("{group}/{p}"), t.token.0)).collect();
        let used: BTreeMap<String, u64> =
            running[m.as_str()].beliefs(now).map(|(p, t)| (p.to_string(), t)).collect();
        if assigned != used {
            return violation("live", format!("{m} uses {used:?}, but the state has {assigned:?}"));
        }
    }
    Ok(())
}

/// Checks that the checkers had something to check.
pub fn check_work(cluster: &Cluster) -> CheckResult {
    let observed = cluster.observed();
    for (what, n) in [
        ("grant", observed.work.grants),
        ("write to a sink", observed.work.uses),
        ("lease", observed.work.leases),
        ("response under a lease", observed.work.responses),
    ] {
        if n == 0 {
            return violation("live", format!("the run had no {what}"));
        }
    }
    match (0..cluster.plan.shards).find(|s| observed.checker.newest_term(*s) == 0) {
        Some(s) => violation("live", format!("shard {s} had no leader in the whole run")),
        None => Ok(()),
    }
}

/// Every node has all history records that its state refers to, and they are equal on all nodes
/// (`safety.md` 29).
fn check_histories(cluster: &Cluster) -> CheckResult {
    let observed = cluster.observed();
    for g in 0..cluster.plan.groups {
        let id = GroupId::from(group(g).as_str());
        let mut first = None;
        for (n, node) in &observed.nodes {
            let Some((numbers, found)) = node.history(&id) else { continue };
            let found = match found {
                Ok(found) => found,
                Err(e) => {
                    return violation(
                        "live",
                        format!("node {n} cannot read the history of {id}: {e}"),
                    );
                }
            };
            state::check_history_complete(*n, &id, &numbers, found.len())?;
            let (_, other) = first.get_or_insert_with(|| (*n, (numbers.clone(), found.clone())));
            // A node that has applied less has not settled; `check_settled` detects that.
            if other.0 == numbers && other.1 != found {
                return violation(
                    "replicas-agree",
                    format!("node {n} has a different history of {id} than others"),
                );
            }
        }
    }
    Ok(())
}
