//! The deliberate differences between Baton and Kafka for groups of Kafka Streams applications. The
//! README lists the rules.

use super::replay::StreamsReplay;
use crate::traces::trace::{Trace, TraceStep};
use serde_json::{Value, json};

/// How a rule explains a difference.
pub enum Explained {
    /// Only the response of this step differs.
    Step(&'static str),
    /// The groups differ from this step on.
    Rest(&'static str),
}

/// Requests that this comparison does not cover: members of other protocols, transactions, and the
/// clean-up of offsets.
const OTHER_REQUESTS: [&str; 5] = ["join", "hb", "txn_commit", "expire", "sync"];
/// Settings that Baton does not have.
const OTHER_SETTINGS: [&str; 2] =
    ["group.streams.rack.aware.assignment.tags", "group.streams.num.warmup.replicas"];

pub fn is_applicable(trace: &Trace) -> bool {
    trace.category != "kafka-bug"
        && !trace.steps.iter().any(|s| OTHER_REQUESTS.contains(&s.op.as_str()))
        && !OTHER_SETTINGS.iter().any(|s| trace.config.contains_key(*s))
}

/// Leaves out what Baton does not have, and what Kafka shortens.
pub fn comparable(step: &TraceStep, expected: &Value, mut given: Value) -> (Value, Value) {
    let mut expected = expected.clone();
    if step.op == "list" {
        return (Value::Null, Value::Null); // the node lists groups
    }
    if step.op == "describe" && expected["err"] == "NONE" {
        let all = expected["topology"]["subtopologies"].as_array().into_iter().flatten();
        expected["topology"] = all.map(|s| s["id"].clone()).collect();
    }
    if step.fields.get("set").is_some_and(|s| s.get("streams.assignor.name").is_some()) {
        return (Value::Null, Value::Null); // there is one assignor, and no setting
    }
    // The order of a hash map.
    for response in [&mut expected, &mut given] {
        if let Some(all) = response.get_mut("endpoints").and_then(Value::as_array_mut) {
            all.sort_by_key(ToString::to_string);
        }
    }
    // Kafka names at most three topics.
    let named = expected["status"].as_array().cloned().unwrap_or_default();
    let statuses = given.get_mut("status").and_then(Value::as_array_mut);
    for (kafka, baton) in named.iter().zip(statuses.into_iter().flatten()) {
        let all = baton["topics"].as_array().cloned().unwrap_or_default();
        if kafka["topics"].as_array().into_iter().flatten().all(|t| all.contains(t)) {
            match kafka.get("topics") {
                Some(topics) => baton["topics"] = topics.clone(),
                None => drop(baton.as_object_mut().and_then(|b| b.remove("topics"))),
            }
        }
    }
    (expected, given)
}

pub fn explain(
    replay: &StreamsReplay,
    step: &TraceStep,
    expected: &Value,
    given: &Value,
) -> Option<Explained> {
    let errors = (expected["err"].as_str()?, given["err"].as_str()?);
    match errors {
        ("NONE", "NONE") if sends_tasks_again(replay, step, expected, given) => {
            Some(Explained::Step("tasks-again"))
        }
        // An application would end because of "no such group", although it only has to join again.
        ("GROUP_ID_NOT_FOUND", "UNKNOWN_MEMBER_ID") if step.op == "shb" => {
            Some(Explained::Step("join-again"))
        }
        // Another member has the task, so the commit comes from a member that lost it.
        ("NONE", "STALE_MEMBER_EPOCH") if step.op == "commit" => {
            let partition = baton_coordinator::types::ids::Partition::new(
                step.text("topic"),
                step.number("p") as i32,
            );
            let owner = replay.group()?.reader_of(&partition)?;
            (owner.member.as_str() != step.text("m"))
                .then_some(Explained::Step("commit-for-anothers-partition"))
        }
        ("STALE_MEMBER_EPOCH", "NONE") if step.op == "fetch" => {
            Some(Explained::Step("fetch-with-older-epoch"))
        }
        ("INVALID_REQUEST", "NONE")
            if step.number("e") == 0 && replay.expected["state"] == "Empty" =>
        {
            Some(Explained::Rest("new-topology-in-empty-group"))
        }
        ("NONE", "NONE") if interval_starts_again(replay, step, expected) => {
            Some(Explained::Rest("interval-after-failover"))
        }
        ("NONE", "NONE") if revokes_after_refused_join(replay, step, expected) => {
            Some(Explained::Rest("revoked-after-refused-join"))
        }
        // The expected group is still that before the step.
        ("UNRELEASED_INSTANCE_ID", "NONE")
            if replay.expected["members"][step.text("m")]["inst"] == step.text("inst") =>
        {
            Some(Explained::Rest("own-join-refused"))
        }
        _ => None,
    }
}

/// If a new group has had only one heartbeat when its initial delay ends, Kafka leaves the first
/// target to the next one. `kafka` and `baton` are the timers that had an effect.
pub fn has_first_target_on_time(
    replay: &StreamsReplay,
    kafka: &[String],
    baton: &[String],
) -> bool {
    let others = baton.iter().filter(|timer| !timer.ends_with("initial-rebalance-timeout"));
    replay.heartbeats == 1 && kafka != baton && others.eq(kafka)
}

/// A new leader does not know when the last target was computed. It computes the next one at once.
fn interval_starts_again(replay: &StreamsReplay, step: &TraceStep, expected: &Value) -> bool {
    let interval_ms = replay.assignment_interval_ms();
    let is_delayed = expected["status"]
        .as_array()
        .is_some_and(|all| all.iter().any(|s| s["code"] == "ASSIGNMENT_DELAYED"));
    is_delayed && replay.led_since.is_some_and(|at| step.t < at + interval_ms)
}

/// After Kafka has refused another process with the instance id of a member, it revokes all tasks of
/// that member with the next target.
fn revokes_after_refused_join(replay: &StreamsReplay, step: &TraceStep, expected: &Value) -> bool {
    replay.refused_instances.contains(step.text("inst")) && expected["active"] == json!({})
}

/// Baton sends the tasks also to a member that reports other ones.
fn sends_tasks_again(
    replay: &StreamsReplay,
    step: &TraceStep,
    expected: &Value,
    given: &Value,
) -> bool {
    if expected.get("active").is_some() {
        return false;
    }
    let kafkas = &replay.expected["members"][step.text("m")];
    let tasks = |field: &str| kafkas.get(field).cloned().unwrap_or(json!({}));
    let mut all = expected.clone();
    (all["active"], all["standby"], all["warmup"]) = (tasks("active"), tasks("standby"), json!({}));
    all == *given
}
