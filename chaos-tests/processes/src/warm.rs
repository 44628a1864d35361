//! A group with warm hand-over, standbys, quick takeover and a maximum of partitions for each member.
//! Each worker reaches the nodes through a relay of its own.

use crate::{
    GROUP, ProcessCluster,
    http::boottime_ns,
    languages::{Findings, SESSION},
    relay::Relay,
};
use baton_checkers::{belief::Belief, takeovers::Takeover};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

/// Eight of the twelve workers have room for all partitions.
const MAX_PARTITIONS: usize = 3;
const PREPARE_MS: u64 = 300;
const TAKEOVER_MS: u64 = 250;

/// What is known about such a group.
#[derive(Default)]
pub(crate) struct WarmGroup {
    /// Of the running workers.
    relays: BTreeMap<String, Relay>,
    /// The name in a worker's log, by member id.
    labels: BTreeMap<String, String>,
    /// When a member was killed or cut off alone, and when that ended.
    disconnections: Vec<(String, u64, u64)>,
    /// Member ids, and when they were taken over.
    takeovers: Vec<(String, u64)>,
    next_revision: u64,
    /// How often each kind of history record, and each state of interest, was seen.
    seen: BTreeMap<String, usize>,
    violations: Vec<String>,
}

fn label(worker: &str) -> String {
    format!("{worker}-0")
}

impl WarmGroup {
    pub fn configure(cluster: &ProcessCluster) -> WarmGroup {
        let settings =
            json!({"consumer.standby.replicas": 1, "consumer.takeover.timeout.ms": TAKEOVER_MS});
        cluster.ask("PATCH", &format!("/v1/groups/{GROUP}/config"), &settings.to_string());
        WarmGroup::default()
    }

    /// Starts the relay of a new worker. Returns the worker's options.
    pub fn add_worker(&mut self, name: &str, nodes: &[String], prepares: bool) -> String {
        let relay = Relay::start(nodes);
        let mut options =
            format!("--servers {} --max-partitions {MAX_PARTITIONS}", relay.servers());
        if prepares {
            options += &format!(" --prepare-ms {PREPARE_MS}");
        }
        self.relays.insert(name.into(), relay);
        options
    }

    pub fn remove_worker(&mut self, name: &str) {
        self.note_member_ids();
        self.relays.remove(name);
    }

    fn note_member_ids(&mut self) {
        for (name, relay) in &self.relays {
            self.labels.extend(relay.member_ids().into_iter().map(|id| (id, label(name))));
        }
    }

    /// Cuts a single worker off, so it may be taken over.
    pub fn disconnect(&mut self, name: &str, time: Duration) {
        self.allow_takeover(name, time);
        self.relays[name].cut(time);
    }

    pub fn allow_takeover(&mut self, name: &str, time: Duration) {
        let now = boottime_ns();
        self.disconnections.push((label(name), now, now + (time + SESSION).as_nanos() as u64));
    }

    /// As the restart of a proxy in front of all workers. Nobody may be taken over.
    pub fn disconnect_all(&self, time: Duration) {
        self.relays.values().for_each(|relay| relay.cut(time));
    }

    /// Reads the new records of the history, and the description of the group.
    pub fn observe(&mut self, cluster: &ProcessCluster) {
        self.note_member_ids();
        let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
        let path = format!("/v1/groups/{GROUP}/history?since={}", self.next_revision);
        let history = cluster.ask("GET", &path, "");
        self.next_revision = history["next"].as_u64().expect("a revision");
        for record in list(&history["records"]) {
            let kind = record["kind"].as_str().expect("a kind");
            *self.seen.entry(kind.into()).or_default() += 1;
            if kind == "takeover" {
                let member = record["member_id"].as_str().expect("a member");
                let at = to_boottime(record["at_ms"].as_u64().expect("a time"));
                self.takeovers.push((member.into(), at));
            }
        }
        let group = cluster.ask("GET", &format!("/v1/groups/{GROUP}"), "");
        *self.seen.entry("unplaced".into()).or_default() += usize::from(group["unplaced"].is_u64());
        for member in list(&group["members"]) {
            let is_ready = |x: &&Value| x["standby"] == true && x["state"] == "prepared";
            let standbys = list(&member["upcoming"]).iter().filter(is_ready).count();
            *self.seen.entry("standbys".into()).or_default() += standbys;
            let assigned = list(&member["assigned"]);
            let count: usize = assigned.iter().map(|t| list(&t["partitions"]).len()).sum();
            if count > MAX_PARTITIONS {
                self.violations.push(format!("more than {MAX_PARTITIONS} partitions: {member}"));
            }
        }
    }

    pub fn takeovers(&self) -> Vec<Takeover> {
        let takeover = |(id, at): &(String, u64)| Takeover {
            member: self.labels.get(id).unwrap_or(id).clone(),
            at: *at,
            lease: SESSION.as_nanos() as u64,
        };
        self.takeovers.iter().map(takeover).collect()
    }

    /// A member that still uses partitions is taken over only after a fault of its own connections.
    pub fn check(&self, beliefs: &[Belief], found: &mut Findings) {
        println!("seen: {:?}", self.seen);
        found.violations.extend_from_slice(&self.violations);
        for Takeover { member, at, .. } in self.takeovers() {
            let worked = beliefs.iter().any(|b| b.member == member && (b.from..b.to).contains(&at));
            let mut faults = self.disconnections.iter();
            if worked && !faults.any(|(m, from, to)| *m == member && (*from..*to).contains(&at)) {
                let what = format!("{member} was taken over at {at} without a fault of its own");
                found.violations.push(what);
            }
        }
        for what in ["prepared", "standbys"] {
            if self.seen.get(what).is_none_or(|count| *count == 0) {
                found.incomplete.push(format!("the test saw no {what:?}"));
            }
        }
        // A single one may coincide with a fault of the leader, or of most workers.
        if self.takeovers.is_empty() && self.disconnections.len() >= 20 {
            found.incomplete.push("nobody was taken over".into());
        }
    }
}

/// Converts a time of the history to the clock of the workers' logs.
fn to_boottime(unix_ms: u64) -> u64 {
    let offset = || {
        let wall = SystemTime::now().duration_since(UNIX_EPOCH).expect("it is after 1970");
        wall.as_nanos() as u64 - boottime_ns()
    };
    // A pause between both readings makes the offset smaller.
    (unix_ms * 1_000_000).saturating_sub(offset().max(offset()))
}
