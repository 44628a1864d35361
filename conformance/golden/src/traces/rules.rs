//! The rules for deliberate differences from the recorded Kafka. A rule predicts what Baton does
//! from what Kafka did. Any other difference stays unexplained.

use super::by_name::{self, ByName, HeartbeatInput, Part};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Kafka 4.3.1 does not raise the target epoch of a group when its last member leaves. Kafka 4.4
/// and Baton do (KAFKA-20442). A member that joins before the next target therefore gets one epoch
/// or the other.
pub const EMPTY_TARGET_EPOCH: &str = "empty-target-epoch";
/// A commit at the current epoch for a partition that another member holds: Kafka accepts it, Baton
/// rejects it (rule 17 in `docs/internals/safety.md`).
pub const COMMIT_FOR_ANOTHERS_PARTITION: &str = "commit-for-anothers-partition";
/// A commit for a topic that does not exist: Kafka rejects it before the recorded component, which
/// therefore accepts it. Baton rejects it in the shard.
pub const UNKNOWN_TOPIC: &str = "unknown-topic";
/// A topic that is deleted and created again under its name: in Kafka it is a different topic at
/// once. Baton keeps ownership by name. A partition of the new topic is not assigned while another
/// member still has the partition of the old one (rule 13 in `docs/internals/safety.md`).
pub const TOPIC_MADE_AGAIN: &str = "topic-made-again";

/// The rules and their state during a trace. Further rules are in `kafka_bugs` and
/// `conversion_differences`.
#[derive(Clone, Default)]
pub struct KnownDifferences {
    /// Epochs of Kafka that have another number in Baton.
    epochs: BTreeMap<i64, i64>,
    /// Offsets as Baton has them, for partitions with a commit that only Kafka accepted.
    offsets: BTreeMap<(String, i64), i64>,
    refused: BTreeSet<(String, i64)>,
    /// Members whose assignment differs because of a recreated topic, and whether the member of
    /// this step had a different one before it.
    by_name: ByName,
    was_apart: bool,
    /// The groups of Kafka and Baton after the previous step.
    kafka: Value,
    last: Value,
    used: BTreeSet<&'static str>,
}

/// Whether every member has reached its target.
pub fn arrived(group: &Value) -> bool {
    group["members"]
        .as_object()
        .is_some_and(|all| all.values().all(|m| m["st"] == "STABLE" && m["e"] == group["aepoch"]))
}

impl KnownDifferences {
    /// The rules that explained a difference in this trace.
    pub fn used(&self) -> &BTreeSet<&'static str> {
        &self.used
    }

    /// Records that a rule in another module explained a difference.
    pub fn explained_by(&mut self, rule: &'static str) {
        self.used.insert(rule);
    }

    /// Kafka's group after the previous step.
    pub fn kafkas(&self) -> &Value {
        &self.kafka
    }

    /// The epoch that a client of Baton sends where Kafka's client sends `epoch`. They differ if
    /// the client received another one.
    pub fn asked_epoch(&self, member: &str, epoch: i64, says: bool) -> i64 {
        if let Some(e) = self.by_name.asked_epoch(&self.kafka, member, epoch, says) {
            return e;
        }
        let m = &self.kafka["members"][member];
        let heartbeat_response = m["e"] == epoch || m["pe"] == epoch;
        if heartbeat_response {
            return self.epochs.get(&epoch).copied().unwrap_or(epoch);
        }
        // Kafka never sent this epoch to the member, so it must be unknown to Baton too.
        let b = &self.last["members"][member];
        (1..=epoch).rev().find(|e| b["e"] != *e && b["pe"] != *e).unwrap_or(epoch)
    }

    /// Whether Kafka revokes a partition that Baton never assigned to the member. No rebalance
    /// timeout runs for it in Baton.
    pub fn has_no_revocation(&self, member: &str) -> bool {
        self.by_name.has(member) && self.last["members"][member].get("rev").is_none()
    }

    /// Baton's group after the previous step.
    pub fn last(&self) -> &Value {
        &self.last
    }

    /// The partitions that a client of Baton reports where Kafka's client reports `own`.
    pub fn claims(&self, member: &str, own: BTreeSet<Part>) -> BTreeSet<Part> {
        self.by_name.claims(&self.kafka, member, own)
    }

    /// Removes members that expired at the start of a step. If they are members after it, they
    /// joined again.
    pub fn remove_expired(&mut self, fired: &[String]) {
        for member in fired.iter().filter_map(|f| f.split_once("timeout ")).map(|(_, m)| m) {
            self.by_name.remove_expired(member);
            self.last["members"].as_object_mut().and_then(|m| m.remove(member));
        }
    }

    /// Predicts Baton's group from Kafka's group after a step. `heartbeat_input` is set if the step
    /// was an accepted heartbeat.
    pub fn group(&mut self, kafka: &Value, heartbeat_input: Option<&HeartbeatInput>) -> Value {
        let numbered = self.numbered(kafka);
        self.was_apart = heartbeat_input.is_some_and(|b| self.by_name.has(&b.member));
        let g = self.by_name.group(numbered, &self.last, heartbeat_input);
        if !self.by_name.is_empty() {
            self.used.insert(TOPIC_MADE_AGAIN);
        }
        (self.kafka, self.last) = (kafka.clone(), g.clone());
        g
    }

    /// Replaces the epochs of Kafka's group by Baton's.
    fn numbered(&mut self, kafka: &Value) -> Value {
        let mut g = kafka.clone();
        // The epochs of a new or converted group may have the same numbers as earlier ones.
        let kept_partitions =
            self.kafka["type"] == "consumer" && g["epoch"].as_i64() >= self.kafka["epoch"].as_i64();
        if g["type"] != "consumer" || !kept_partitions {
            self.epochs.clear();
        }
        if g["type"] != "consumer" {
            return g;
        }
        let (epoch, target) = (g["epoch"].as_i64().unwrap_or(0), g["aepoch"].as_i64().unwrap_or(0));
        if g["state"] == "Empty" && epoch != target {
            self.epochs.insert(target, epoch);
        }
        self.renumber(&mut g, "aepoch");
        let before = std::mem::take(&mut self.last);
        for (id, m) in g["members"].as_object_mut().into_iter().flatten() {
            self.renumber(m, "e");
            self.renumber(m, "pe");
            let b = &before["members"][id];
            if m["pe"] == m["e"]
                && b["e"] == m["e"]
                && kafka["members"][id]["pe"] != kafka["members"][id]["e"]
            {
                // Kafka's member moved from one epoch to another. Both are the same epoch in Baton,
                // so its member did not move.
                m["pe"] = b["pe"].clone();
            }
        }
        self.last = before;
        if g["state"] != "Empty" && g["aepoch"] == g["epoch"] {
            // A target or member that is behind in Kafka may be current in Baton.
            g["state"] = json!(if arrived(&g) { "Stable" } else { "Reconciling" });
        }
        g
    }

    /// Predicts Baton's response to a heartbeat. `before` is Baton's group before the step.
    pub fn heartbeat(
        &mut self,
        kafka: &Value,
        before: &Value,
        heartbeat_input: &HeartbeatInput,
    ) -> Value {
        let mut res = kafka.clone();
        self.renumber(&mut res, "e");
        let member = &heartbeat_input.member;
        if (self.was_apart || self.by_name.has(member))
            && res["err"] == "NONE"
            && res["e"].as_i64() > Some(0)
        {
            let (had, has) = (&before["members"][member]["own"], &self.last["members"][member]);
            res["e"] = has["e"].clone();
            match heartbeat_input.full || *had != has["own"] {
                true => res["asg"] = has["own"].clone(),
                false => drop(res.as_object_mut().and_then(|r| r.remove("asg"))),
            }
        }
        res
    }

    /// Predicts Baton's response to the join of a classic member of a consumer group.
    pub fn join(&self, kafka: &Value, member: &str) -> Value {
        let mut res = kafka.clone();
        if self.by_name.has(member) {
            res["gen"] = self.last["members"][member]["e"].clone();
        }
        res
    }
    /// Predicts Baton's response to its sync, which identifies topics by name.
    pub fn sync(&self, kafka: &Value, member: &str) -> Value {
        let mut res = kafka.clone();
        if self.by_name.has(member) && res["err"] == "NONE" {
            res["asg"] = by_name::names(&self.last["members"][member]["own"]);
        }
        res
    }
    /// Converts reported topic names to the labels of the partitions that the member has.
    pub fn named(&self, member: &str, own: BTreeSet<Part>) -> BTreeSet<Part> {
        by_name::labelled(&self.last["members"][member], own)
    }

    fn renumber(&mut self, of: &mut Value, field: &str) {
        if let Some(other) = of[field].as_i64().and_then(|e| self.epochs.get(&e)) {
            of[field] = json!(other);
            self.used.insert(EMPTY_TARGET_EPOCH);
        }
    }

    /// Predicts Baton's response to a commit. `owner` is the member that holds the partition in
    /// Kafka's consumer group, `exists` whether the partition exists, and `speaks_classic` whether
    /// the member uses the classic protocol.
    #[allow(clippy::too_many_arguments)] // what a commit's answer depends on
    pub fn commit(
        &mut self,
        kafka: &Value,
        member: &str,
        owner: Option<&str>,
        exists: bool,
        speaks_classic: bool,
        place: (&str, i64),
        offset: i64,
    ) -> Value {
        let place = (place.0.to_string(), place.1);
        if kafka["err"] == "NONE" && !exists {
            self.used.insert(UNKNOWN_TOPIC);
            self.refused.insert(place);
            return json!({"err": "UNKNOWN_TOPIC_OR_PARTITION"});
        }
        if kafka["err"] == "NONE" && !member.is_empty() && owner.is_some_and(|o| o != member) {
            self.used.insert(COMMIT_FOR_ANOTHERS_PARTITION);
            self.refused.insert(place);
            return json!({
                "err": if speaks_classic { "ILLEGAL_GENERATION" } else { "STALE_MEMBER_EPOCH" }
            });
        }
        if kafka["err"] == "NONE" {
            self.offsets.insert(place, offset);
        }
        kafka.clone()
    }

    /// Predicts Baton's response to a fetch.
    pub fn fetch(&self, kafka: &Value, place: (&str, i64)) -> Value {
        let place = (place.0.to_string(), place.1);
        if self.refused.contains(&place) {
            json!({"err": "NONE", "offset": self.offsets.get(&place).copied().unwrap_or(-1)})
        } else {
            kafka.clone()
        }
    }

    /// Removes the offsets of a deleted topic.
    pub fn deleted(&mut self, topic: &str) {
        self.offsets.retain(|(t, _), _| t != topic);
        self.refused.retain(|(t, _)| t != topic);
    }
}
