//! Runs a plan: starts the cluster, runs the steps, ends all faults, and checks that every group
//! settles.

use super::{
    disks,
    harness::{Cluster, Observed},
    history::HistoryRecorder,
    keys,
    leases::check_response_leases,
    members::{self, Process, State},
    node_faults,
    plan::{Ms, Plan},
    scenarios::failpoints,
    settled::{check_work, settle},
    sickness,
    timers::Departure,
    warm,
    workload::{self, Topics, declare, set_up_group},
};
use baton_checkers::{CheckResult, belief, violation, worker_log::WorkerLog};
use baton_client::sim_intercept;
use baton_coordinator::{
    shard::Shard,
    types::ids::{GroupId, MemberId},
};
use baton_core_sim::timeline::Span;
use baton_node::Node;
use baton_raft::faults;
use madsim::{
    net::NetSim,
    rand::{Rng, thread_rng},
    task::NodeId,
    time::sleep,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, atomic::Ordering::SeqCst},
    time::Duration,
};

pub async fn run_cluster(plan: Plan, observed: Arc<Mutex<Observed>>) {
    baton_client::clock::set_source(faults::now_ns);
    baton_client::clock::set_jumps_source(faults::jumps_ns);
    if plan.must_mask {
        sickness::set_distance(plan.round_trip_ms);
    }
    let cluster = Cluster::new(plan, observed);
    let weak = Arc::downgrade(&cluster);
    faults::on_failpoint(move |host, point| {
        if let Some(w) = weak.upgrade()
            && let Some(node) = w.node_at(host)
        {
            failpoints::on_failpoint(&w, node, point)
        }
    });
    check_response_leases(&cluster);
    workload::intercept_requests(&cluster);
    sim_intercept::set_recorder(HistoryRecorder(Arc::downgrade(&cluster)));
    madsim::task::spawn(check_continuously(cluster.clone()));
    for _ in 0..cluster.plan.readers {
        madsim::task::spawn(workload::reader(cluster.clone()));
    }
    let topics = Arc::new(Mutex::new(BTreeMap::new()));
    if start_cluster(&cluster, &topics).await {
        if cluster.plan.has_keys {
            madsim::task::spawn(keys::change_keys(cluster.clone()));
        }
        if cluster.plan.has_warm_group {
            madsim::task::spawn(warm::run(cluster.clone()));
        }
        for step in cluster.plan.steps.clone() {
            wait_until(&cluster, step.at).await;
            if cluster.has_violation() {
                break;
            }
            let (w, t) = (cluster.clone(), topics.clone());
            madsim::task::spawn(async move { node_faults::run_step(&w, &t, step).await });
        }
        wait_until(&cluster, cluster.plan.faults_end).await;
        end_faults(&cluster).await;
        settle(&cluster, &topics).await;
        cluster.record_result(check_work(&cluster));
    }
    finish(&cluster).await;
}

pub async fn pause(ms: Ms) {
    sleep(Duration::from_millis(ms)).await
}
async fn wait_until(cluster: &Cluster, at: Ms) {
    pause(at.saturating_sub(cluster.now())).await
}
/// Runs a task on the administrator's host.
pub async fn as_admin<T: Send + 'static>(
    cluster: &Cluster,
    work: impl Future<Output = T> + Send + 'static,
) -> Option<T> {
    cluster.sim.get_node(cluster.admin)?.spawn(work).await.ok()
}

/// Waits for the cluster to form, declares the topics and starts the first members.
async fn start_cluster(cluster: &Arc<Cluster>, topics: &Topics) -> bool {
    for g in 0..cluster.plan.groups {
        let mut done = Err(String::new());
        for _ in 0..20 {
            done = declare(cluster, topics, g, cluster.plan.partitions).await;
            if done.is_ok() {
                break;
            }
            pause(250).await;
        }
        if let Err(e) = done {
            cluster.record_violation("live", format!("the cluster does not form: {e}"));
            return false;
        }
        set_up_group(cluster, g).await;
        for _ in 0..cluster.plan.members {
            members::start(cluster, g);
        }
    }
    true
}

/// Checks the state of every node continuously.
async fn check_continuously(cluster: Arc<Cluster>) {
    loop {
        sleep(Duration::from_millis(thread_rng().gen_range(5..25))).await;
        let result = check_nodes(&cluster);
        let log_lines = std::mem::take(&mut cluster.observed().checker.log_lines);
        log_lines.into_iter().for_each(|line| cluster.event(line));
        cluster.record_result(result);
    }
}

fn check_nodes(cluster: &Cluster) -> CheckResult {
    let now = cluster.now();
    let old_versions: BTreeSet<u64> = cluster
        .nodes()
        .into_iter()
        .filter(|n| cluster.with_control(*n, |c| c.old_version))
        .collect();
    let mut observed = cluster.observed();
    let observed = &mut *observed;
    observed.now_ms = now;
    let processes = &observed.processes;
    let departure = |g: &GroupId, m: &MemberId| departure(processes, g, m);
    for (id, node) in &observed.nodes {
        for shard_id in 0..cluster.plan.shards {
            let Some((leader, term, stopped)) = node.shard_leadership(shard_id) else { continue };
            if leader == Some(*id) {
                observed.checker.record_leader(*id, shard_id, term)?;
            }
            if let Some(why) = stopped.filter(|_| !old_versions.contains(id)) {
                return violation("live", format!("node {id} has stopped shard {shard_id}: {why}"));
            }
            let checked = node.inspect(shard_id, |shard| {
                observed.checker.state.check_replica(*id, shard_id, shard)?;
                observed.timers.check(shard_id, shard, now, departure)
            });
            checked.map_or(Ok(()), |(_, result)| result)?;
        }
    }
    count_snapshots(observed, cluster.plan.shards);
    Ok(())
}

/// Why a member may have left its group.
fn departure(processes: &BTreeMap<String, Process>, g: &GroupId, m: &MemberId) -> Departure {
    let all: Vec<&Process> =
        processes.values().filter(|p| p.member_id == m.as_str() && p.group == g.as_str()).collect();
    // The member left, was removed, or shares its id with another process, so its session is not
    // the only reason to leave the group.
    let other_reason = all.is_empty() || all.iter().any(|p| p.removed || p.may_have_left());
    let leases = all.iter().map(|p| faults::true_ms(p.deadline));
    Departure { other_reason, deadline: leases.max().unwrap_or(0) }
}

/// Counts installed snapshots and purged logs, and those during a rebalance.
fn count_snapshots(observed: &mut Observed, shards: u16) {
    let rebalancing = |n: &Node| {
        let in_rebalance = |shard: &Shard| {
            shard.state().groups.values().any(|g| {
                g.members.values().any(|m| m.epoch < g.target_epoch || !m.pending.is_empty())
            })
        };
        (0..shards).any(|s| n.inspect(s, in_rebalance).is_some_and(|(_, yes)| yes))
    };
    for (point, event, event_in_rebalance) in [
        (
            "installation in the store",
            "snapshot installed",
            "snapshot installed during a rebalance",
        ),
        ("log about to be purged", "log purged", "log purged during a rebalance"),
    ] {
        let count = faults::counted(point);
        if count > observed.event_counts.0.get(event).copied().unwrap_or(0) {
            observed.event_counts.0.insert(event, count);
            if observed.nodes.values().any(rebalancing) {
                observed.event_counts.hit(event_in_rebalance);
            }
        }
    }
}

/// The names of the running members, sorted by their start.
pub fn running_members(cluster: &Cluster) -> Vec<String> {
    let observed = cluster.observed();
    let mut all: Vec<(Ms, String)> = observed
        .processes
        .iter()
        .filter(|(_, p)| p.state == State::Working)
        .map(|(n, p)| (p.started, n.clone()))
        .collect();
    all.sort();
    all.into_iter().map(|(_, n)| n).collect()
}
pub fn shard(cluster: &Cluster, n: u64) -> u16 {
    (n % u64::from(cluster.plan.shards)) as u16
}

/// Ends all faults of links, nodes and processes.
async fn end_faults(cluster: &Arc<Cluster>) {
    cluster.healthy_since.store(u64::MAX, SeqCst);
    let end = cluster.now() + 60_000;
    while cluster.running_steps.load(SeqCst) > 0 && cluster.now() < end && !cluster.has_violation()
    {
        pause(50).await;
    }
    cluster.event("all faults end".into());
    cluster.healthy_since.store(cluster.now(), SeqCst);
    let net = NetSim::current();
    net.update_config(|c| c.packet_loss_rate = 0.0);
    node_faults::reset_latency();
    if cluster.plan.round_trip_ms > 0 {
        sickness::set_distance(0);
    }
    for n in cluster.nodes() {
        cluster.set_connected(n, true);
        disks::end_faults(cluster, n);
        faults::set_failpoint(cluster.host(n), None);
        faults::change(cluster.host(n), |h| h.delayed_group = None);
        if cluster.is_up(n) {
            cluster.with_control(n, |c| c.may_end = false);
            cluster.sim.resume(cluster.host(n));
        } else if !cluster.with_control(n, |c| c.out) {
            cluster.kill(n, true);
            cluster.restart(n);
        }
    }
    // Of two processes with one member id only the newest remains, because the group never admits
    // both.
    let mut newest: BTreeMap<String, (Ms, String)> = BTreeMap::new();
    for (name, p) in cluster.observed().processes.iter().filter(|(_, p)| p.is_running()) {
        let at = newest.entry(p.member_id.clone()).or_default();
        *at = at.clone().max((p.started, name.clone()));
    }
    let keep: BTreeSet<String> = newest.into_values().map(|(_, n)| n).collect();
    let all: Vec<(String, NodeId)> = cluster
        .observed()
        .processes
        .iter()
        .filter(|(_, p)| p.is_running())
        .map(|(n, p)| (n.clone(), p.host))
        .collect();
    for (name, h) in all {
        if !keep.contains(&name) {
            members::kill(cluster, &name);
            continue;
        }
        net.unclog_node(h);
        for n in cluster.nodes().into_iter().map(|n| cluster.host(n)) {
            net.unclog_link(h, n);
            net.unclog_link(n, h);
        }
        cluster.sim.resume(h);
    }
}

/// Stops the simulation and checks the beliefs of all members.
async fn finish(cluster: &Arc<Cluster>) {
    let now = cluster.now();
    for what in ["message of a peer twice", "timer late", "sync on a slow disk"] {
        if let n @ 1.. = faults::counted(what) {
            cluster.observed().event_counts.0.insert(what, n);
        }
    }
    let hosts: Vec<_> = cluster.observed().processes.values().map(|p| p.host).collect();
    let records: Vec<WorkerLog> =
        cluster.observed().processes.values().map(Process::worker_log).collect();
    cluster.observed().nodes.clear();
    for n in cluster.nodes() {
        cluster.sim.kill(cluster.host(n));
    }
    for h in hosts {
        cluster.sim.kill(h);
    }
    let (beliefs, wrong) = belief::check_workers(&records);
    let ms = |ns: u64| faults::true_ms(ns).min(now);
    cluster.observed().timeline.spans = beliefs
        .iter()
        .map(|b| Span {
            row: b.partition.clone(),
            who: b.member.clone(),
            token: b.token,
            from: ms(b.from),
            to: ms(b.to),
            end: format!("{:?}", b.end),
        })
        .collect();
    if let Some(v) = wrong.first() {
        cluster.record_violation(v.invariant(), v.to_string());
    }
    let waived = cluster.observed().waived_grants.clone();
    if cluster.plan.strict && !waived.is_empty() {
        cluster.record_violation("one-believer", format!("a strict run has waived {waived:?}"));
    }
    // Last, because other violations say more about the cause.
    let (report, verdict) = cluster.observed().history.check();
    let at = report.broke.map_or(now, |ns| ns / 1_000_000);
    cluster.observed().linearizability = report;
    if let Err(b) = verdict {
        cluster.record_violation_at(at, b.invariant, b.details);
    }
    pause(10).await;
    cluster.observed().now_ms = now;
    // The simulator and the cluster refer to each other, so neither is ever freed.
    cluster.disks.lock().unwrap_or_else(std::sync::PoisonError::into_inner).clear();
}
