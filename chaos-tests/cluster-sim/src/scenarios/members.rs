//! Scenarios for members: responses in another order, clocks at their limits, a quarantined group,
//! reset offsets, instance ids.

use super::super::{
    harness::{Cluster, NODES},
    members::{self, group, topic},
    node_faults,
    plan::Ms,
    runner::{as_admin, pause, running_members},
    step::{Exit, Step},
    workload::{admin, delete, is_running, pick_member, sometimes_with_revision},
};
use baton_coordinator::types::ids::GroupId;
use baton_raft::faults;
use madsim::{
    net::NetSim,
    rand::{Rng, thread_rng},
    task::NodeId,
};
use serde_json::{Value, json};
use std::sync::Arc;

/// With a session of 6 s a member waits 637 ms for a response, an eighth of its lease.
const LATE: Ms = 550;
/// The quarantined group. It has no other members.
const POISONED: &str = "poisoned";

/// Runs a scenario. Returns false if it was not possible.
pub async fn run_scenario(cluster: &Arc<Cluster>, step: Step) -> bool {
    match step {
        Step::ReorderResponses { member, by } => {
            let Some(member) = pick_member(cluster, member) else { return false };
            reorder_responses(cluster, member, by).await
        }
        Step::DisconnectAtClockBound { member, ms } => {
            let Some((_, host)) = pick_member(cluster, member) else { return false };
            // Its last response was a long poll and then took nearly as long as the member waits.
            cluster.response_delays().insert(host, (cluster.now() + 10_000, LATE));
            pause(1_500 + thread_rng().gen_range(0..800)).await;
            NetSim::current().clog_node(host);
            cluster.response_delays().remove(&host);
            pause(ms).await;
            NetSim::current().unclog_node(host);
            true
        }
        Step::DeclareDead { member, removes_first } => {
            let Some((name, _)) = pick_member(cluster, member) else { return false };
            declare_dead(cluster, &name, removes_first).await.is_some()
        }
        Step::ProposePoisonRecord { .. } => propose_poison_record(cluster).await,
        Step::ResetOffsets { group: g, to } => {
            reset_offsets(cluster, g % cluster.plan.groups, to).await
        }
        Step::ReplaceStaticMember { group: g, exit, ms } => {
            replace_static_member(cluster, g % cluster.plan.groups, exit, ms).await;
            true
        }
        Step::ReviveReplacedMember { member, ms } => {
            let Some(member) = pick_member(cluster, member) else { return false };
            revive_replaced_member(cluster, member, ms).await
        }
        Step::StartDuplicateInstance { group: g, ms } => {
            let g = g % cluster.plan.groups;
            let instance = format!("i{}", cluster.observed().processes.len());
            let processes = [(); 2].map(|()| members::start_instance(cluster, g, &instance, false));
            pause(ms).await;
            // The group admits only one of them.
            members::kill(cluster, &processes[thread_rng().gen_range(0..2)]);
            true
        }
        _ => false,
    }
}

async fn reorder_responses(cluster: &Arc<Cluster>, member: (String, NodeId), by: Ms) -> bool {
    let (name, host) = member;
    let group = cluster.observed().processes.get(&name).map(|p| p.group.clone());
    let g = group.and_then(|g| g.trim_start_matches('g').parse().ok()).unwrap_or(0);
    members::start(cluster, g);
    cluster.response_delays().insert(host, (cluster.now() + 700, by));
    pause(1_500).await;
    members::start(cluster, g);
    pause(by).await;
    cluster.response_delays().remove(&host);
    is_running(cluster, &name)
}

async fn replace_static_member(cluster: &Arc<Cluster>, g: u64, exit: Exit, ms: Ms) {
    let instance = format!("i{}", cluster.observed().processes.len());
    let first = members::start_instance(cluster, g, &instance, false);
    pause(ms + 500).await;
    if exit == Exit::Leave {
        members::leave(cluster, &first)
    } else {
        members::kill(cluster, &first)
    }
    if exit == Exit::DeclaredDead
        && let Some(p) = cluster.observed().processes.get_mut(&first)
    {
        p.removed = true;
    }
    pause(thread_rng().gen_range(1..800)).await;
    members::start_instance(cluster, g, &instance, exit == Exit::DeclaredDead);
}

/// Returns None unless the statement was accepted.
async fn declare_dead(cluster: &Arc<Cluster>, name: &str, removes_first: bool) -> Option<()> {
    members::kill(cluster, name);
    let dead = cluster.observed().processes.get(name)?.clone();
    let group_path = format!("/v1/groups/{}", dead.group);
    let (_, view) = ask(cluster, "GET", group_path.clone(), None).await?;
    // The statement must be true, and the description could show a duplicate.
    let shares_id = |p: &members::Process| p.member_id == dead.member_id && p.host != dead.host;
    if cluster.observed().processes.values().any(shares_id) {
        return None;
    }
    let member = view["members"].as_array()?.iter().find(|m| m["member_id"] == dead.member_id)?;
    let member_path = format!("{group_path}/members/{}", dead.member_id);
    let statement =
        format!("{member_path}?dead=true&incarnation={}", member["incarnation"].as_str()?);
    cluster.observed().processes.get_mut(name)?.removed = true;
    if removes_first {
        delete(cluster, format!("{member_path}?force=true")).await;
    }
    members::start_duplicate(cluster, name);
    let mut is_accepted = false;
    for _ in 0..5 {
        pause(thread_rng().gen_range(500..2_000)).await;
        let status = delete(cluster, statement.clone()).await;
        cluster.event(format!("an administrator declares {name} dead: {status:?}"));
        is_accepted |= status == Some(204);
    }
    is_accepted.then_some(())
}

async fn revive_replaced_member(cluster: &Arc<Cluster>, member: (String, NodeId), ms: Ms) -> bool {
    let (first, host) = member;
    NetSim::current().clog_node(host);
    let Some(second) = members::start_duplicate(cluster, &first) else { return false };
    // The group admits it when the session of the first process has ended.
    let end = cluster.now() + 2 * cluster.plan.session_ms + 2_000;
    let joined = || cluster.observed().processes.get(&second).is_some_and(|p| !p.owned.is_empty());
    while cluster.now() < end && !joined() {
        pause(50).await;
    }
    let joined = joined();
    NetSim::current().unclog_node(host);
    pause(ms).await;
    members::kill(cluster, &second);
    joined && is_running(cluster, &first)
}

async fn ask(
    cluster: &Cluster,
    method: &'static str,
    path: String,
    body: Option<Value>,
) -> Option<(u16, Value)> {
    // A read of offsets rejects the parameter.
    let reads_offsets = method == "GET" && path.ends_with("/offsets");
    let path = if reads_offsets { path } else { sometimes_with_revision(cluster, path) };
    let admin = admin(cluster);
    as_admin(cluster, async move {
        match (method, &body) {
            ("PUT", Some(b)) => admin.put(&path, b).await,
            ("POST", b) => admin.call("POST".parse().expect("a method"), &path, b.as_ref()).await,
            _ => admin.get(&path).await,
        }
    })
    .await?
    .ok()
}

/// Only members may change the offsets of a group with members. After all members have left, an
/// administrator may reset them, also while the next members join.
async fn reset_offsets(cluster: &Arc<Cluster>, g: u64, to: i64) -> bool {
    let path = || format!("/v1/groups/{}/offsets", group(g));
    let body = json!({"offsets": [
        {"topic": topic(g), "partition": 0, "offset": to},
        {"topic": topic(g), "partition": 1, "offset": to}
    ]});
    let members_now = || async {
        let found = ask(cluster, "GET", format!("/v1/groups/{}", group(g)), None).await;
        let ids = |v: &Value| {
            v["members"]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(|m| {
                    Some((m["member_id"].as_str()?.to_string(), m["member_epoch"].as_i64()))
                })
                .collect::<Vec<_>>()
        };
        found.map(|(_, v)| ids(&v)).unwrap_or_default()
    };
    let forget = |step| cluster.observed().deletion(&format!("{}/", group(g)), step);
    forget(1);
    let before = members_now().await;
    let refused = ask(cluster, "PUT", path(), Some(body.clone())).await;
    let after = members_now().await;
    cluster.event(format!(
        "an administrator resets the offsets of {} with {} members: {:?}",
        group(g),
        before.len(),
        refused.as_ref().map(|r| r.0)
    ));
    // Only members that were in the group all the time with one epoch prove a violation.
    if refused.as_ref().is_some_and(|(status, _)| *status < 300)
        && before.iter().any(|m| after.contains(m))
    {
        cluster.record_violation(
            "durable",
            format!("{}: offsets were reset while {before:?} were members", group(g)),
        );
    }
    let all: Vec<String> = running_members(cluster)
        .into_iter()
        .filter(|m| cluster.observed().processes.get(m).is_some_and(|p| p.group == group(g)))
        .collect();
    for m in &all {
        members::leave(cluster, m);
    }
    let mut done = None;
    for n in 0..30 {
        done = ask(cluster, "PUT", path(), Some(body.clone())).await.map(|r| r.0);
        if done.is_some_and(|s| s < 300) {
            break;
        }
        // New members do not wait for the administrator.
        if n == 20 {
            members::start(cluster, g);
        }
        pause(200).await;
    }
    for _ in 0..all.len().clamp(1, 3) {
        members::start(cluster, g);
    }
    pause(1_000).await;
    forget(-1);
    cluster.event(format!("the offsets of {} are reset to {to}: {done:?}", group(g)));
    refused.is_some_and(|(status, _)| status == 409) && done.is_some_and(|s| s < 300)
}

/// A leader with a bug proposes a record that cannot be replayed. Every node quarantines the group,
/// also after a restart, and returns an error. Committed offsets stay readable, and a repair ends
/// the quarantine (`safety.md` 25). The checks at the end of the run show that other groups are not
/// affected.
async fn propose_poison_record(cluster: &Arc<Cluster>) -> bool {
    cluster.observed().checker.state.poisoned = Some(GroupId::from(POISONED));
    let offsets = json!({"offsets": [{"topic": topic(0), "partition": 0, "offset": 7}]});
    let before = ask(cluster, "PUT", poisoned("/offsets"), Some(offsets)).await;
    if before.as_ref().is_none_or(|(status, _)| *status >= 300) {
        return false;
    }
    let join = json!({
        "member_epoch": 0,
        "incarnation": format!("{:032x}", thread_rng().r#gen::<u128>()),
        "subscribed_topics": [topic(0)],
        "rebalance_timeout_ms": 5_000,
        "owned": [],
        "assignment_revision": 0
    });
    for n in NODES {
        faults::change(cluster.host(n), |h| h.poisoned_group = Some(POISONED));
    }
    let proposed = faults::counted("poison record proposed");
    let end = cluster.now() + 6_000;
    while cluster.now() < end && faults::counted("poison record proposed") == proposed {
        ask(cluster, "POST", poisoned("/members/x/heartbeat"), Some(join.clone())).await;
    }
    for n in NODES {
        faults::change(cluster.host(n), |h| h.poisoned_group = None);
    }
    if faults::counted("poison record proposed") == proposed {
        return false;
    }
    if !is_quarantined(cluster, &join).await && !cluster.has_violation() {
        cluster.record_violation(
            "replay",
            "a group with a record that breaks an invariant is not quarantined, or its offsets are \
             not readable".into(),
        );
        return false;
    }
    node_faults::restart_nodes(cluster, &NODES.collect::<Vec<_>>(), 50, false).await;
    pause(2_000).await;
    if !is_quarantined(cluster, &join).await && !cluster.has_violation() {
        cluster.record_violation(
            "replay",
            "a group is not quarantined any more after a restart of all nodes".into(),
        );
        return false;
    }
    let mut repaired = None;
    for _ in 0..30 {
        repaired = ask(cluster, "POST", poisoned("/repair"), None).await.map(|r| r.0);
        if repaired.is_some_and(|s| s < 300) {
            break;
        }
        pause(300).await;
    }
    let joined = ask(cluster, "POST", poisoned("/members/x/heartbeat"), Some(join.clone()))
        .await
        .map(|r| r.0);
    cluster.event(format!(
        "the quarantined group is repaired: {repaired:?}; a member joins: {joined:?}"
    ));
    delete(cluster, poisoned("/members/x?force=true")).await;
    joined.is_some_and(|status| status < 300)
}

/// A path of the quarantined group.
fn poisoned(suffix: &str) -> String {
    format!("/v1/groups/{POISONED}{suffix}")
}

/// Waits until the group is quarantined and its offsets are readable.
async fn is_quarantined(cluster: &Arc<Cluster>, join: &Value) -> bool {
    for _ in 0..30 {
        let code = ask(cluster, "POST", poisoned("/members/x/heartbeat"), Some(join.clone()))
            .await
            .map(|(_, v)| v["code"].as_str().unwrap_or_default().to_string());
        let read = ask(cluster, "GET", poisoned("/offsets"), None)
            .await
            .and_then(|(_, v)| v["offsets"][0]["offset"].as_i64());
        if code.as_deref() == Some("GROUP_QUARANTINED") && read == Some(7) {
            return true;
        }
        pause(300).await;
    }
    false
}
