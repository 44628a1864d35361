//! One sick node or lost zone is no worse than one dead node. These scenarios require progress
//! *during* a fault: no member loses its lease, requests succeed in time, and dead members'
//! partitions move.

use super::{
    super::{
        harness::{Cluster, NODES, http},
        members::{self, Process, group},
        plan::{Ms, ZONES},
        runner::{as_admin, pause},
        settled::check_spread,
        sickness::{Outage, Sickness, set_sync_time},
        workload::shard_of_group,
    },
    strain::{RECOVERY, check_recovery},
};
use baton_checkers::worker_log::WorkerRecord;
use baton_client::Admin;
use baton_coordinator::shard::shard_of;
use baton_raft::faults;
use madsim::rand::{Rng, thread_rng};
use std::sync::Arc;

/// How long a request may take, including its retries.
const REQUEST_MS: Ms = 15_000;
/// How many sessions a dead member's partitions may take to move.
const TAKEOVER_SESSIONS: u64 = 4;
/// How long an election may take on slow disks or links.
const ELECTION_MS: Ms = 10_000;
/// The size of a key in a large write.
const KEY_BYTES: usize = 240;
/// The most keys of the large writes of a run, in order: 16 kB, 250 kB and 4 MB.
const LARGE_WRITES: [usize; 3] = [64, 1_024, 16_384];

/// Keeps a node sick for `ms`. Node 0 is the leader of the first group.
pub async fn sicken_node(cluster: &Arc<Cluster>, node: u64, sickness: Sickness, ms: Ms) -> bool {
    let node = if node == 0 { cluster.leader(shard_of_group(cluster, 0)) } else { Some(node) };
    let Some(node) = node else { return false };
    let end = cluster.now() + ms;
    cluster.event(format!("node {node} falls sick"));
    cluster.observed().sick_node = Some((node, sickness));
    let requests = madsim::task::spawn(check_requests(cluster.clone(), end));
    let large_writes = madsim::task::spawn(check_large_writes(cluster.clone(), ms));
    // A node that has just restarted or resumed may be behind for a moment.
    if matches!(sickness, Sickness::BadLinks { .. }) {
        madsim::task::spawn(check_routes(cluster.clone(), node, end));
    }
    for g in 0..cluster.plan.groups {
        madsim::task::spawn(check_takeovers(cluster.clone(), g, end));
    }
    sickness.afflict(cluster, node, end).await;
    cluster.event(format!("node {node} is well again"));
    cluster.observed().sick_node = None;
    check_recovery(cluster).await;
    requests.await.is_ok() && large_writes.await.is_ok()
}

/// Takes down one zone after another, each for `ms`. The cluster must survive the second loss as
/// soon as it says so, and must say so within the time for a recovery.
pub async fn lose_zones(cluster: &Arc<Cluster>, first: u64, outage: Outage, ms: Ms) -> bool {
    for zone in [first, first + 1].map(|zone| zone % ZONES) {
        wait_for_spread(cluster).await;
        let end = cluster.now() + ms;
        cluster.event(format!("the nodes of zone {zone} are lost"));
        let requests = madsim::task::spawn(check_requests(cluster.clone(), end));
        madsim::task::spawn(check_takeovers(cluster.clone(), 0, end));
        let nodes = Vec::from_iter(cluster.plan.founders().filter(|node| node % ZONES == zone));
        nodes.iter().for_each(|node| outage.set(cluster, *node, true));
        pause(ms).await;
        nodes.iter().for_each(|node| outage.set(cluster, *node, false));
        if requests.await.is_err() {
            return false;
        }
    }
    wait_for_spread(cluster).await;
    check_recovery(cluster).await;
    true
}

/// Waits until every node reports that a zone can fail.
async fn wait_for_spread(cluster: &Cluster) {
    let end = cluster.now() + RECOVERY;
    loop {
        let Err(why) = check_spread(cluster).await else { return };
        if cluster.now() > end {
            return cluster.record_result(Err(why));
        }
        pause(100).await;
    }
}

/// Kills a leader while every sync takes `sync_ms`, and waits until all shards are served again.
pub async fn fail_over_slowly(cluster: &Arc<Cluster>, sync_ms: Ms) -> bool {
    NODES.for_each(|node| set_sync_time(cluster, node, sync_ms));
    pause(thread_rng().gen_range(3_000..6_000)).await;
    let leader = cluster.leader(shard_of_group(cluster, 0));
    if let Some(leader) = leader {
        cluster.kill(leader, false);
        let killed_at = cluster.now();
        pause(ELECTION_MS).await;
        let is_served = |shard: &u16| cluster.observed().timers.last_lease(*shard) > killed_at;
        if let Some(shard) = (0..cluster.plan.shards).find(|shard| !is_served(shard)) {
            let what = format!("shard {shard} has no leader after {ELECTION_MS} ms");
            cluster.record_violation("live", what);
        }
        cluster.restart(leader);
    }
    NODES.for_each(|node| set_sync_time(cluster, node, 0));
    check_recovery(cluster).await;
    leader.is_some()
}

/// The requests that depend on different leaders.
#[derive(Clone, Copy, Debug)]
enum Probe {
    ReadGroup,
    DeclareTopic,
    /// Needs a shard leader that knows the topic of the previous probe.
    AddKey,
}

impl Probe {
    async fn send(self, admin: &Admin, round: u64) -> bool {
        let name = format!("probe-{round}");
        match self {
            Probe::ReadGroup => {
                matches!(admin.get(&format!("/v1/groups/{}", group(0))).await, Ok((200, _)))
            }
            Probe::DeclareTopic => admin.declare_topic(&name, 1).await.is_ok(),
            Probe::AddKey => admin.add_keys(&name, ["key"], None).await.is_ok(),
        }
    }
}

/// Sends requests until `end`, each from a new client that starts on the sick node.
async fn check_requests(cluster: Arc<Cluster>, end: Ms) {
    for round in (0..).take_while(|_| cluster.now() < end) {
        for probe in [Probe::ReadGroup, Probe::DeclareTopic, Probe::AddKey] {
            let addresses = cluster.client_addresses();
            let retries = async move {
                let admin = Admin::new(addresses).expect("three addresses with ports");
                while !probe.send(&admin, round).await {
                    pause(100).await;
                }
            };
            let limit = std::time::Duration::from_millis(REQUEST_MS);
            if madsim::time::timeout(limit, as_admin(&cluster, retries)).await.is_err() {
                let what = format!("{probe:?} {round} has not succeeded within {REQUEST_MS} ms");
                return cluster.record_violation("live", what);
            }
        }
        pause(thread_rng().gen_range(0..cluster.plan.session_ms / 2)).await;
    }
}

/// Adds from 1 kB to 4 MB of keys at once, in a group that shares its shard with the first group.
/// The writes are spread over `ms`, and each comes from a new client that starts on the sick node.
async fn check_large_writes(cluster: Arc<Cluster>, ms: Ms) {
    for (name, most) in names_in_first_shard(&cluster, "import").zip(LARGE_WRITES) {
        pause(thread_rng().gen_range(0..ms / 4)).await;
        let count = most / 2_usize.pow(thread_rng().gen_range(0..5));
        cluster.event(format!("{} kB of keys are added to {name}", count * KEY_BYTES / 1_000));
        let admin = || Admin::new(cluster.client_addresses()).expect("three addresses with ports");
        let (importer, group) = (admin(), name.clone());
        let add = async move {
            let keys = || (0..count).map(|n| format!("{n:0KEY_BYTES$}"));
            while importer.add_keys(&group, keys(), None).await.is_err() {
                pause(100).await;
            }
        };
        let limit = std::time::Duration::from_millis(REQUEST_MS);
        if madsim::time::timeout(limit, as_admin(&cluster, add)).await.is_err() {
            let what = format!("{count} keys have not been added within {REQUEST_MS} ms");
            return cluster.record_violation("live", what);
        }
        // The checkers read the whole state again and again, so it must not stay large.
        let cleaner = admin();
        let remove = async move { cleaner.replace_keys(&name, None::<String>, true).await.is_ok() };
        as_admin(&cluster, remove).await;
    }
}

/// Adds keys one by one. The sick node must soon list each of them in its routes, or refuse the read.
async fn check_routes(cluster: Arc<Cluster>, node: u64, end: Ms) {
    let name = names_in_first_shard(&cluster, "routed").next().expect("the names never end");
    for round in (0..).take_while(|_| cluster.now() + REQUEST_MS < end) {
        let (addresses, name) = (cluster.client_addresses(), name.clone());
        let is_outdated = async move {
            let key = format!("key-{round}.");
            let admin = Admin::new(addresses).expect("three addresses with ports");
            let is_added = admin.add_keys(&name, [&key], None).await.is_ok();
            pause(REQUEST_MS).await;
            let sick = Admin::new([http(node)]).expect("an address with a port");
            let routes = sick.get(&format!("/v1/groups/{name}/routes")).await;
            is_added && matches!(routes, Ok((200, body)) if !body.to_string().contains(&key))
        };
        if as_admin(&cluster, is_outdated).await == Some(true) {
            let what = format!("the routes of node {node} are over {REQUEST_MS} ms old");
            return cluster.record_violation("live", what);
        }
    }
}

/// Names of groups that share their shard with the first group.
fn names_in_first_shard(
    cluster: &Cluster,
    prefix: &'static str,
) -> impl Iterator<Item = String> + use<> {
    let (shard, shards) = (shard_of_group(cluster, 0), cluster.plan.shards);
    let names = (0..).map(move |n| format!("{prefix}-{n}"));
    names.filter(move |name| shard_of(&name.as_str().into(), shards) == shard)
}

/// Replaces one owner in a group after another until `end`, and waits for its partitions to move.
async fn check_takeovers(cluster: Arc<Cluster>, g: u64, end: Ms) {
    let session_ms = cluster.plan.session_ms;
    loop {
        pause(thread_rng().gen_range(0..session_ms)).await;
        if cluster.now() + session_ms > end {
            return;
        }
        let is_owner = |p: &Process| p.is_running() && p.group == group(g) && !p.owned.is_empty();
        let victim =
            cluster.observed().processes.iter().find_map(|(name, process)| {
                is_owner(process).then(|| (name.clone(), process.clone()))
            });
        members::start(&cluster, g);
        let Some((name, victim)) = victim else { continue };
        members::kill(&cluster, &name);
        while let Some(waited_ms) = time_without_successor(&cluster, &victim) {
            if waited_ms > TAKEOVER_SESSIONS * session_ms {
                let what = format!("the partitions of {name} have not moved after {waited_ms} ms");
                return cluster.record_violation("live", what);
            }
            pause(1_000).await;
        }
    }
}

/// How long some partition of a dead member has waited for a new owner. It counts from the group's
/// last death, because another step may have killed the successor.
fn time_without_successor(cluster: &Cluster, dead: &Process) -> Option<Ms> {
    let observed = cluster.observed();
    let all = || observed.processes.values().filter(|p| p.group == dead.group);
    let has_moved = |(name, old): (&String, &u64)| {
        all().flat_map(|p| &p.records).any(|record| {
            matches!(record, WorkerRecord::Grant { partition, token, .. }
                if partition == name && token > old)
        })
    };
    if !all().any(Process::is_running) || dead.owned.iter().all(has_moved) {
        return None;
    }
    let last_death = all().filter_map(|p| p.killed_at).max()?;
    Some((faults::true_now_ns() - last_death) / 1_000_000)
}
