//! The workload: members, administrators and readers, and what the network does to their requests.

use super::{
    harness::{Cluster, http},
    members::{self, Process, State, group, topic},
    plan::Ms,
    runner::{as_admin, pause, running_members},
    scenarios,
    sickness::Sickness,
    step::{Step, Traffic},
};
use baton_client::{
    Admin, Error,
    sim_intercept::{self, Delivery},
};
use baton_coordinator::{
    shard::shard_of,
    types::ids::{GroupId, TopicName},
};
use baton_raft::faults;
use madsim::{
    net::NetSim,
    rand::{Rng, thread_rng},
    task::NodeId,
};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, atomic::Ordering::SeqCst},
    time::Duration,
};

/// The number of partitions of each declared topic.
pub type Topics = Arc<Mutex<BTreeMap<TopicName, i32>>>;
fn set_topic(topics: &Topics, name: &str, partitions: i32) {
    topics.lock().expect("no holder panics").insert(TopicName::from(name), partitions);
}
/// An administrative client for the cluster's current nodes.
pub fn admin(cluster: &Cluster) -> Admin {
    Admin::new(cluster.members().into_iter().map(http)).expect("addresses with ports")
}
/// An administrative client for one node.
pub fn admin_of(node: u64) -> Admin {
    Admin::new([http(node)]).expect("an address with a port")
}
/// Adds `min_meta_revision` to a third of the paths. The client hides response headers, so the
/// revision comes from the source of `x-baton-meta-revision`: the metadata that a node has applied.
pub fn sometimes_with_revision(cluster: &Cluster, path: String) -> String {
    let newest = cluster.observed().nodes.values().map(|node| node.metadata().revision).max();
    let Some(revision) = newest.filter(|_| thread_rng().gen_ratio(1, 3)) else { return path };
    let separator = if path.contains('?') { '&' } else { '?' };
    format!("{path}{separator}min_meta_revision={revision}")
}
/// Whether a response confirms the request.
pub fn succeeded(answer: Option<Result<(u16, Value), Error>>) -> bool {
    matches!(answer, Some(Ok((status, _))) if status < 300)
}
pub fn shard_of_group(cluster: &Cluster, g: u64) -> u16 {
    shard_of(&GroupId::from(group(g).as_str()), cluster.plan.shards)
}

pub fn pick_member(cluster: &Cluster, n: u64) -> Option<(String, NodeId)> {
    let all = running_members(cluster);
    let name = all.get(n as usize % all.len().max(1))?.clone();
    let host = cluster.observed().processes.get(&name)?.host;
    Some((name, host))
}
pub fn is_running(cluster: &Cluster, name: &str) -> bool {
    cluster.observed().processes.get(name).is_some_and(|p| p.state != State::Dead)
}

pub async fn declare(
    cluster: &Cluster,
    topics: &Topics,
    g: u64,
    partitions: i32,
) -> Result<(), String> {
    let admin = admin(cluster);
    let done =
        as_admin(cluster, async move { admin.declare_topic(&topic(g), partitions).await }).await;
    match done {
        Some(Ok(())) => {
            set_topic(topics, &topic(g), partitions);
            Ok(())
        }
        other => Err(format!("{other:?}")),
    }
}
/// Sets the session of a new group, unless the run keeps the defaults.
pub async fn set_up_group(cluster: &Cluster, g: u64) {
    if !cluster.plan.strict {
        session(cluster, g, cluster.plan.session_ms).await;
    }
}
pub async fn session(cluster: &Cluster, g: u64, ms: Ms) {
    assert!(!cluster.plan.strict, "a strict run changes no session");
    let mut body = json!({"consumer.session.timeout.ms": ms});
    if !cluster.plan.must_mask {
        body["consumer.heartbeat.interval.ms"] = json!(500);
    }
    let admin = admin(cluster);
    let done = as_admin(cluster, async move {
        admin.patch(&format!("/v1/groups/{}/config", group(g)), &body).await
    })
    .await;
    cluster.event(format!(
        "the session of {} is set to {ms} ms: {:?}",
        group(g),
        done.map(|d| d.map(|(status, _)| status))
    ));
}
pub async fn delete(cluster: &Cluster, path: String) -> Option<u16> {
    let admin = admin(cluster);
    as_admin(cluster, async move { admin.delete(&path).await })
        .await?
        .ok()
        .map(|(status, _)| status)
}

/// Runs a step of members or administrators. Returns false if it was not possible.
pub async fn run_workload_step(cluster: &Arc<Cluster>, topics: &Topics, step: Step) -> bool {
    let groups = cluster.plan.groups;
    match step {
        Step::Join { group: g } => {
            members::start(cluster, g % groups);
            true
        }
        Step::JoinStorm { group: g, members: n } => {
            let names: Vec<String> = (0..n).map(|_| members::start(cluster, g % groups)).collect();
            // Most of the members leave again soon.
            pause(thread_rng().gen_range(500..3_000)).await;
            names.iter().skip(2).for_each(|name| members::leave(cluster, name));
            true
        }
        Step::CrashMemberRepeatedly { group: g, times, ms } => {
            for _ in 0..times {
                let name = members::start(cluster, g % groups);
                pause(ms).await;
                members::kill(cluster, &name);
            }
            true
        }
        Step::Leave { member } => {
            pick_member(cluster, member).map(|(m, _)| members::leave(cluster, &m)).is_some()
        }
        Step::KillMember { member } => {
            pick_member(cluster, member).map(|(m, _)| members::kill(cluster, &m)).is_some()
        }
        Step::ExtendTopic { group: g } => extend_topic(cluster, topics, g % groups).await,
        Step::DeleteTopic { group: g, gone } => {
            delete_topic(cluster, topics, g % groups, gone).await
        }
        Step::DeleteGroup { group: g } => delete_group(cluster, g % groups).await,
        Step::SetSession { group: g, ms } => {
            session(cluster, g % groups, ms).await;
            true
        }
        Step::DisconnectMember { member, .. }
        | Step::PauseMember { member, .. }
        | Step::CheckpointMember { member, .. }
        | Step::StopClock { member, .. }
        | Step::StartDuplicateMember { member, .. }
        | Step::RemoveMember { member } => match pick_member(cluster, member) {
            Some((name, host)) => run_member_fault(cluster, step, name, host).await,
            None => false,
        },
        _ => scenarios::members::run_scenario(cluster, step).await,
    }
}

async fn run_member_fault(cluster: &Arc<Cluster>, step: Step, name: String, host: NodeId) -> bool {
    let net = NetSim::current();
    match step {
        Step::DisconnectMember { lost, ms, .. } => {
            match lost {
                Traffic::All => net.clog_node(host),
                Traffic::Requests => net.clog_node_out(host),
                Traffic::Responses => net.clog_node_in(host),
            }
            pause(ms).await;
            net.unclog_node(host);
            true
        }
        Step::PauseMember { ms, .. } => {
            cluster.sim.pause(host);
            pause(ms).await;
            if is_running(cluster, &name) && !cluster.observed().processes[&name].is_checkpointed {
                cluster.sim.resume(host);
            }
            true
        }
        Step::CheckpointMember { ms, .. } => members::checkpoint(cluster, &name, ms).await,
        Step::StopClock { ms, .. } => {
            if let Some(p) = cluster.observed().processes.get_mut(&name) {
                p.clock_stopped = true;
            }
            faults::drift(host, -1_000_000);
            pause(ms).await;
            // The process ends, because its knowledge is unreliable.
            members::kill(cluster, &name);
            true
        }
        Step::StartDuplicateMember { ms, .. } => {
            if thread_rng().gen_bool(0.5) {
                net.clog_node_in(host)
            } else {
                net.clog_node_out(host)
            }
            let duplicate = members::start_duplicate(cluster, &name);
            pause(ms).await;
            net.unclog_node(host);
            duplicate.is_some()
        }
        Step::RemoveMember { .. } => {
            let path = cluster.observed().processes.get_mut(&name).map(|p| {
                p.removed = true;
                format!("/v1/groups/{}/members/{}?force=true", p.group, p.member_id)
            });
            let status = delete(cluster, path.unwrap_or_default()).await;
            cluster.event(format!("an administrator removes {name}: {status:?}"));
            status.is_some_and(|s| s < 300)
        }
        _ => false,
    }
}

fn partitions_of(topics: &Topics, name: &str) -> i32 {
    let topics = topics.lock().expect("no holder panics");
    topics.get(&TopicName::from(name)).copied().unwrap_or(1)
}

async fn extend_topic(cluster: &Arc<Cluster>, topics: &Topics, g: u64) -> bool {
    let _guard = cluster.topics_change.lock().await;
    let partitions = partitions_of(topics, &topic(g)) + 1;
    if partitions > 24 {
        return false;
    }
    let done = declare(cluster, topics, g, partitions).await;
    cluster.event(format!("{} gets {partitions} partitions: {done:?}", topic(g)));
    // The outcome may be unknown. The topic is declared again when the faults have ended.
    set_topic(topics, &topic(g), partitions);
    done.is_ok()
}

/// Deletes a topic and creates it again. Commits from before or during the deletion may be lost.
async fn delete_topic(cluster: &Arc<Cluster>, topics: &Topics, g: u64, gone: Ms) -> bool {
    let _guard = cluster.topics_change.lock().await;
    let name = topic(g);
    let partitions = partitions_of(topics, &name);
    let forget = |step| cluster.observed().deletion(&format!("{}/{name}:", group(g)), step);
    forget(1);
    let done = delete(cluster, format!("/v1/topics/{name}")).await;
    pause(gone).await;
    for _ in 0..20 {
        let declared = declare(cluster, topics, g, partitions).await;
        if declared.is_ok() {
            break;
        }
        pause(250).await;
    }
    // A shard with a new leader may learn of the deletion later.
    pause(1_500).await;
    forget(-1);
    cluster.event(format!(
        "{name} was deleted ({done:?}) and created again with {partitions} partitions"
    ));
    done.is_some_and(|s| s < 300)
}

/// All members leave, and the group is deleted while some of its partitions may still be held.
async fn delete_group(cluster: &Arc<Cluster>, g: u64) -> bool {
    let all: Vec<String> = running_members(cluster)
        .into_iter()
        .filter(|m| cluster.observed().processes.get(m).is_some_and(|p| p.group == group(g)))
        .collect();
    for m in &all {
        members::leave(cluster, m);
    }
    let mut done = None;
    let forget = |step| cluster.observed().deletion(&format!("{}/", group(g)), step);
    forget(1);
    for _ in 0..30 {
        done = delete(cluster, format!("/v1/groups/{}", group(g))).await;
        if done.is_some_and(|s| s < 300) {
            break;
        }
        pause(300).await;
    }
    forget(-1);
    cluster.event(format!("{} is deleted: {done:?}", group(g)));
    for _ in 0..all.len().min(3) {
        members::start(cluster, g);
    }
    done.is_some_and(|s| s < 300)
}

/// Reads at random nodes, including disconnected and replaced leaders. `ClientHistory` checks the
/// responses.
pub async fn reader(cluster: Arc<Cluster>) {
    loop {
        pause(thread_rng().gen_range(60..500)).await;
        let g = group(thread_rng().gen_range(0..cluster.plan.groups));
        let t = g.replacen('g', "t", 1);
        let path = match thread_rng().gen_range(0..20) {
            0..3 => sometimes_with_revision(&cluster, format!("/v1/groups/{g}")),
            3 => format!("/v1/groups/{g}/config"),
            4 => format!("/v1/topics/{t}"),
            _ => {
                let observed = cluster.observed();
                let n =
                    thread_rng().gen_range(0..observed.checker.commits.acked_partitions().max(1));
                let Some((g, p)) =
                    observed.checker.commits.acked_partition(n).and_then(|p| p.split_once('/'))
                else {
                    continue;
                };
                let Some((t, partition)) = p.split_once(':') else { continue };
                format!("/v1/groups/{g}/offsets?topic={t}&partition={partition}")
            }
        };
        // In half of the cases one node without a retry at others.
        let node = thread_rng().gen_bool(0.5).then(|| cluster.random_node());
        let admin = admin(&cluster);
        let response = as_admin(&cluster, async move {
            match node {
                Some(n) => admin_of(n).get(&path).await,
                None => admin.get(&path).await,
            }
        });
        if let Some(Ok((200, _))) = response.await {
            cluster.observed().work.fetches += 1;
        }
    }
}

/// Lets the network duplicate, delay and drop requests of members according to the plan.
pub fn intercept_requests(cluster: &Arc<Cluster>) {
    let (weak, admin) = (Arc::downgrade(cluster), cluster.admin);
    sim_intercept::set_interceptor(move |sent| {
        let Some(cluster) = weak.upgrade() else { return Delivery::Carried };
        if let Some(delay) = delay_of_sick_node(&cluster, sent.addr) {
            return Delivery::Late(delay);
        }
        let (per_mille, most) = cluster.plan.copies;
        // A copy of an administrative request would be another administrative action.
        if madsim::plugin::node() == admin || cluster.finished.load(SeqCst) {
            return Delivery::Carried;
        }
        if thread_rng().gen_range(0..1_000) < per_mille && sent.method.as_str() != "GET" {
            let late = thread_rng().gen_range(20..=most.max(21));
            let (addr, method, path, body) = (
                sent.addr.to_string(),
                sent.method.clone(),
                sent.path.to_string(),
                sent.body.map(<[u8]>::to_vec),
            );
            let (w, sender) = (cluster.clone(), madsim::plugin::node());
            cluster.spawn_on_admin(async move {
                pause(late).await;
                if w.finished.load(SeqCst) {
                    return;
                }
                w.count_event("request duplicated");
                if late > 60_000 {
                    w.count_event("request duplicated after more than a minute");
                }
                let is_heartbeat = path.ends_with("/heartbeat");
                if sim_intercept::copy(addr, method, path, body).await && is_heartbeat {
                    note_late_heartbeat(&w, sender);
                }
            });
        }
        if let Some((until, by)) = cluster.response_delays().get(&madsim::plugin::node()).copied()
            && cluster.now() < until
            && sent.path.ends_with("/heartbeat")
        {
            return Delivery::Late(Duration::from_millis(by));
        }
        if thread_rng().gen_range(0..1_000) < cluster.plan.half_open {
            cluster.count_event("half-open connection");
            return if thread_rng().gen_bool(0.5) {
                Delivery::Dropped
            } else {
                Delivery::ResponseLost
            };
        }
        let (per_mille, most) = cluster.plan.slow_answers;
        if thread_rng().gen_range(0..1_000) < per_mille {
            cluster.count_event("late response");
            return Delivery::Late(Duration::from_millis(thread_rng().gen_range(1..=most)));
        }
        Delivery::Carried
    });
}

/// If both links of a node are bad, so are those to its clients.
fn delay_of_sick_node(cluster: &Cluster, address: &str) -> Option<Duration> {
    let (node, Sickness::BadLinks { faults, peers: 2 }) = cluster.observed().sick_node? else {
        return None;
    };
    (address == http(node)).then(|| faults.draw_delay() + faults.draw_delay())
}

/// A node cannot tell the copy of a dead process's heartbeat from a new one, so the session starts
/// again (`safety.md` 10).
fn note_late_heartbeat(cluster: &Cluster, sender: NodeId) {
    let is_dead_sender = |p: &&Process| p.host == sender && !p.is_running();
    let dead =
        cluster.observed().processes.values().find(is_dead_sender).map(|p| p.member_id.clone());
    if let Some(member) = dead {
        cluster.event(format!("a late heartbeat renews the session of {member}"));
        cluster.dead_member_heard_at.store(cluster.now(), SeqCst);
    }
}
