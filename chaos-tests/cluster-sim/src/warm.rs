//! One more group, with planned moves, standbys and quick takeover. Its members count at a fenced
//! sink, and are killed or stopped while the nodes have their own faults.

use super::{
    checkers::check_complete,
    harness::{Cluster, Observed},
    runner::{as_admin, pause},
    workload::admin,
};
use baton_checkers::{CheckResult, violation};
use baton_client::{Guard, ListenerError, Member};
use baton_coordinator::{shard::shard_of, types::ids::GroupId};
use madsim::{
    rand::{Rng, thread_rng},
    task::NodeId,
};
use serde_json::json;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};

const GROUP: &str = "warm";
const KEYS: [&str; 6] = ["k0", "k1", "k2", "k3", "k4", "k5"];
const MEMBERS: usize = 3;

/// What the simulation knows of the group.
#[derive(Default)]
pub struct WarmGroup {
    running: BTreeMap<String, NodeId>,
    /// The members that were killed or asked to stop.
    ended: BTreeSet<String>,
    counters: BTreeMap<String, Counter>,
    /// The revision of the last history record that was checked.
    checked: u64,
}

/// The data of one key at the sink.
#[derive(Clone, Default)]
struct Counter {
    value: u64,
    token: u64,
    writer: String,
}

/// Replaces members until the faults end.
pub async fn run(cluster: Arc<Cluster>) {
    let settings = json!({
        "consumer.session.timeout.ms": 6_000,
        "consumer.standby.replicas": 1,
        "consumer.takeover.timeout.ms": 250,
    });
    let admin = admin(&cluster);
    let set_up = as_admin(&cluster, async move {
        admin.patch(&format!("/v1/groups/{GROUP}/config"), &settings).await?;
        admin.add_keys(GROUP, KEYS, None).await
    });
    if !matches!(set_up.await, Some(Ok(_))) {
        return;
    }
    let mut started = 0;
    while cluster.now() < cluster.plan.faults_end {
        while cluster.observed().warm.running.len() < MEMBERS {
            started += 1;
            start(&cluster, format!("p{started}"));
        }
        pause(thread_rng().gen_range(500..6_000)).await;
        let result = check_history(&mut cluster.observed());
        cluster.record_result(result);
        if cluster.now() < cluster.plan.faults_end {
            end_one(&cluster);
        }
    }
}

fn start(cluster: &Arc<Cluster>, name: String) {
    let (computer, cluster) = (cluster.computer(&name), cluster.clone());
    cluster.observed().warm.running.insert(name.clone(), computer.id());
    cluster.event(format!("{name} starts in {GROUP}"));
    computer.spawn(async move {
        let (reader, writer, own) = (cluster.clone(), cluster.clone(), name.clone());
        let member = Member::builder(cluster.client_addresses(), GROUP)
            .keys()
            .member_id(&name)
            .long_poll(Duration::from_secs(1))
            .prepare(move |upcoming| load(reader.clone(), upcoming.to_string()))
            .work(move |guard, loaded| count(writer.clone(), own.clone(), guard, loaded));
        let Ok(member) = member.spawn().await else { return };
        while !cluster.observed().warm.ended.contains(&name) && !cluster.finished.load(SeqCst) {
            pause(100).await;
        }
        let _ = member.leave().await;
    });
}

fn end_one(cluster: &Cluster) {
    let mut observed = cluster.observed();
    let warm = &mut observed.warm;
    let n = thread_rng().gen_range(0..MEMBERS);
    let Some((name, host)) = warm.running.iter().nth(n).map(|(m, h)| (m.clone(), *h)) else {
        return;
    };
    warm.running.remove(&name);
    warm.ended.insert(name.clone());
    drop(observed);
    let is_killed = thread_rng().gen_bool(0.5);
    cluster.event(format!("{name} is {}", if is_killed { "killed" } else { "stopped" }));
    if is_killed {
        cluster.sim.kill(host);
    }
}

async fn load(cluster: Arc<Cluster>, key: String) -> Result<u64, ListenerError> {
    let value = cluster.observed().warm.counters.entry(key).or_default().value;
    pause(thread_rng().gen_range(10..1_500)).await;
    if thread_rng().gen_bool(0.05) { Err("it fails".into()) } else { Ok(value) }
}

/// Registers the token, catches up, and counts. The sink must accept every write.
async fn count(
    cluster: Arc<Cluster>,
    name: String,
    guard: Guard,
    loaded: u64,
) -> Result<(), ListenerError> {
    let mut known = None;
    loop {
        let token = guard.check()?;
        let result = {
            let mut observed = cluster.observed();
            let counter = observed.warm.counters.entry(guard.to_string()).or_default();
            let before = counter.clone();
            if before.token <= token {
                let value = *known.insert(known.unwrap_or(before.value) + 1);
                *counter = Counter { value, token, writer: name.clone() };
            }
            if before.token < token && before.value > loaded {
                observed.event_counts.hit("owner wrote during prepare");
            }
            check_write(&guard.to_string(), &before, (&name, token), known)
        };
        cluster.record_result(result);
        if !guard.sleep(Duration::from_millis(thread_rng().gen_range(50..300))).await {
            return Ok(());
        }
    }
}

fn check_write(key: &str, before: &Counter, by: (&str, u64), wrote: Option<u64>) -> CheckResult {
    let ((name, token), other) = (by, &before.writer);
    if before.token > token {
        violation("one-believer", format!("{name} uses {GROUP}/{key} after {other} has got it"))
    } else if wrote != Some(before.value + 1) {
        violation("fencing", format!("{name} overwrites an update of {other} to {GROUP}/{key}"))
    } else {
        Ok(())
    }
}

/// Only members that have ended are removed early, whatever happens to the nodes.
fn check_history(observed: &mut Observed) -> CheckResult {
    let histories = observed.nodes.values().filter_map(|n| n.history(&GROUP.into())?.1.ok());
    let newest = histories.max_by_key(|records| records.last().map(|r| r.revision));
    let checked = observed.warm.checked;
    for r in newest.into_iter().flatten().filter(|r| r.revision > checked) {
        observed.warm.checked = r.revision;
        let has_ended = r.member.is_some_and(|m| observed.warm.ended.contains(m.as_str()));
        match r.kind.as_str() {
            "takeover" if !has_ended => return violation("takeover", r.cause + ", but it runs"),
            "takeover" => observed.event_counts.hit("member removed early"),
            "prepared" => observed.event_counts.hit("planned move carried out"),
            _ => {}
        }
    }
    Ok(())
}

/// The running members own all keys, and each key has a prepared standby.
pub fn check_settled(observed: &mut Observed, shards: u16) -> CheckResult {
    if observed.warm.running.is_empty() {
        return Ok(());
    }
    check_history(observed)?;
    let id = GroupId::from(GROUP);
    for node in observed.nodes.values() {
        let checked = node.inspect(shard_of(&id, shards), |shard| {
            let members = shard.group(&id).into_iter().flat_map(|g| g.members.keys());
            if !members.map(|m| m.as_str()).eq(observed.warm.running.keys().map(String::as_str)) {
                return violation("live", format!("{GROUP} has other members than those that run"));
            }
            check_complete(shard, GROUP, &BTreeMap::new())
        });
        checked.map_or(Ok(()), |(_, result)| result)?;
    }
    Ok(())
}
