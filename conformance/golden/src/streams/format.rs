//! Translates between the format of the recordings and the coordinator's types.

use crate::traces::trace::{TraceStep, partitions, ranges};
use baton_coordinator::{command::*, types::ids::*, types::state::*, types::streams::*};
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Parses tasks such as `{"0": "0-2,5"}`.
pub fn tasks_or_empty(value: &Value) -> BTreeSet<Partition> {
    let task = |(s, p): (String, i32)| Partition { topic: subtopology_topic(&s), partition: p };
    partitions(value).into_iter().map(task).collect()
}
/// The reverse of `tasks_or_empty`.
pub fn tasks<'a>(tasks: impl IntoIterator<Item = &'a Partition>) -> Value {
    ranges(&tasks.into_iter().map(|t| (subtopology_of(t).to_string(), t.partition)).collect())
}

/// Parses numbers for tasks, such as `{"0": {"1": 100}}`.
pub fn offsets(value: &Value) -> Vec<(Partition, i64)> {
    let mut out = Vec::new();
    for (s, numbers) in value.as_object().into_iter().flatten() {
        for (p, offset) in numbers.as_object().into_iter().flatten() {
            let task =
                Partition { topic: subtopology_topic(s), partition: p.parse().unwrap_or(-1) };
            out.push((task, offset.as_i64().unwrap_or(-1)));
        }
    }
    out
}

fn names(value: &Value) -> Vec<TopicName> {
    value.as_array().into_iter().flatten().filter_map(Value::as_str).map(TopicName::from).collect()
}

fn internal_topics(value: &Value) -> Vec<(TopicName, InternalTopic)> {
    let one = |t: &Value| {
        let configs = t["configs"].as_object().into_iter().flatten();
        let text = |v: &Value| v.as_str().unwrap_or("").to_string();
        let topic = InternalTopic {
            partitions: t["parts"].as_i64().unwrap_or(0) as i32,
            replication_factor: t["rf"].as_i64().unwrap_or(0) as i16,
            configs: configs.map(|(k, v)| (k.clone(), text(v))).collect(),
        };
        (t["name"].as_str().unwrap_or("").into(), topic)
    };
    value.as_array().into_iter().flatten().map(one).collect()
}

pub fn topology(value: &Value) -> Topology {
    let subtopology = |s: &Value| {
        let sources = names(&s["source"]);
        let repartition = internal_topics(&s["repartition"]);
        let copartitioned = s["copartition"].as_array().into_iter().flatten().map(|group| {
            let at = |field: &str| {
                let positions = group[field].as_array().cloned().unwrap_or_default();
                positions.iter().filter_map(Value::as_u64).map(|i| i as usize).collect::<Vec<_>>()
            };
            let sources = at("source").into_iter().map(|i| sources[i].clone());
            let repartition = at("repartition").into_iter().map(|i| repartition[i].0.clone());
            sources.chain(repartition).collect()
        });
        let subtopology = Subtopology {
            copartitioned: copartitioned.collect(),
            source_regexes: names(&s["regex"]).iter().map(ToString::to_string).collect(),
            repartition_sinks: names(&s["sink"]).into_iter().collect(),
            changelogs: internal_topics(&s["changelog"]).into_iter().collect(),
            sources: sources.into_iter().collect(),
            repartition_sources: repartition.into_iter().collect(),
        };
        (s["id"].as_str().unwrap_or("").to_string(), subtopology)
    };
    let all = value["subtopologies"].as_array().into_iter().flatten();
    Topology {
        epoch: value["epoch"].as_i64().unwrap_or(0) as i32,
        subtopologies: all.map(subtopology).collect(),
    }
}

/// A StreamsGroupHeartbeat request.
pub fn heartbeat(s: &TraceStep, topologies: &Map<String, Value>) -> Command {
    let list = |field: &str| s.fields.get(field).map(tasks_or_empty);
    let endpoint = s.maybe("endpoint").and_then(|e| e.split_once(':'));
    let mut reported = s.fields.get("offsets").map(offsets);
    if s.fields.get("offsets_twice").is_some()
        && let Some(all) = &mut reported
    {
        all.extend(all.first().cloned());
    }
    let tags = s.fields.get("tags").and_then(Value::as_object).map(|tags| {
        tags.iter().map(|(k, v)| (k.clone(), v.as_str().unwrap_or("").to_string())).collect()
    });
    Command::StreamsHeartbeat(Box::new(StreamsHeartbeat {
        version: 1,
        member: s.text("m").into(),
        epoch: s.number("e") as i32,
        instance_id: s.maybe("inst").map(InstanceId::from),
        rack: s.maybe("rack").map(Into::into),
        rebalance_timeout_ms: s.fields.get("rt").and_then(Value::as_i64).unwrap_or(-1) as i32,
        client: ClientInfo {
            id: format!("client-{}", s.text("m")),
            host: String::new(),
            address: None,
        },
        topology: s.maybe("topology").and_then(|t| topologies.get(t)).map(topology),
        active: list("active"),
        standby: list("standby"),
        warmup: list("warmup"),
        process: s.maybe("proc").map(Into::into),
        endpoint: endpoint
            .map(|(h, p)| Endpoint { host: h.into(), port: p.parse().unwrap_or_default() }),
        tags,
        offsets: reported,
        end_offsets: s.fields.get("end_offsets").map(offsets),
        endpoint_epoch: s.number("eie") as i32,
        shutdown: s.fields.contains_key("shutdown"),
    }))
}

const STATUSES: [&str; 6] = [
    "STALE_TOPOLOGY",
    "MISSING_SOURCE_TOPICS",
    "INCORRECTLY_PARTITIONED_TOPICS",
    "MISSING_INTERNAL_TOPICS",
    "SHUTDOWN_APPLICATION",
    "ASSIGNMENT_DELAYED",
];

/// The response to a heartbeat, without the fields that the format leaves out.
pub fn response(v: &ConsumerView) -> Value {
    let mut out = json!({"err": "NONE", "e": v.epoch});
    let Some(s) = v.streams.as_deref().filter(|_| v.epoch >= 0) else { return out };
    out["hb"] = json!(v.heartbeat_interval_ms);
    if let Some(t) = &s.tasks {
        (out["active"], out["standby"], out["warmup"]) =
            (tasks(&t.active), tasks(&t.standby), json!({}));
    }
    let mut set = |field: &str, value: Value, default: Value| {
        if value != default {
            out[field] = value;
        }
    };
    let status = |x: &StreamsStatus| {
        let mut out = json!({"code": STATUSES[x.code as usize]});
        if !x.topics.is_empty() {
            out["topics"] = json!(x.topics.iter().map(TopicName::as_str).collect::<Vec<_>>());
        }
        out
    };
    set("status", s.statuses.iter().map(status).collect(), json!([]));
    set("eie", json!(s.endpoint_epoch), json!(0));
    set("offset_interval", json!(s.offset_interval_ms), json!(60_000));
    set("recovery_lag", json!(s.recovery_lag), json!(10_000));
    let of = |topics: &BTreeMap<TopicName, BTreeSet<i32>>| {
        let each = topics.iter().flat_map(|(t, ps)| ps.iter().map(|p| (t.to_string(), *p)));
        ranges(&each.collect())
    };
    let endpoint = |e: &EndpointView| {
        json!({
            "endpoint": format!("{}:{}", e.endpoint.host, e.endpoint.port),
            "active": of(&e.active),
            "standby": of(&e.standby),
        })
    };
    let endpoints = s.endpoints.as_ref().map(|all| all.iter().map(endpoint).collect::<Value>());
    set("endpoints", endpoints.unwrap_or_default(), Value::Null);
    let create = |(name, t): (&TopicName, &InternalTopic)| {
        let rf = if t.replication_factor == 0 { -1 } else { t.replication_factor };
        (name.to_string(), json!({"parts": t.partitions, "rf": rf, "configs": t.configs}))
    };
    set("create", s.missing.iter().map(create).collect::<Map<_, _>>().into(), json!({}));
    out
}

/// The state of a group by Kafka's name.
fn state(g: &Group) -> String {
    let is_ready = g.streams.as_ref().is_some_and(|s| s.is_ready);
    match g.state() {
        GroupState::Empty => "Empty".into(),
        _ if !is_ready => "NotReady".into(),
        state => format!("{state:?}"),
    }
}

/// The group in the format of a trace.
pub fn group(g: &Group) -> Value {
    let Some(s) = g.streams.as_deref() else { return json!({"type": "other"}) };
    let mut members = Map::new();
    for (id, m) in &g.members {
        members.insert(id.to_string(), member(m, s));
    }
    json!({
        "type": "streams",
        "state": state(g),
        "epoch": g.epoch,
        "aepoch": g.target_epoch,
        "topology_epoch": s.topology.epoch,
        "validated": if s.is_ready { s.topology.epoch } else { -1 },
        "members": members
    })
}

fn member(m: &Member, group: &StreamsGroup) -> Value {
    let state = match m.state {
        MemberState::Stable => "STABLE",
        MemberState::UnrevokedPartitions => "UNREVOKED_TASKS",
        MemberState::UnreleasedPartitions => "UNRELEASED_TASKS",
    };
    let s = m.streams.as_deref().cloned().unwrap_or_default();
    let mut out =
        json!({"e": m.epoch, "pe": m.previous_epoch, "st": state, "proc": s.metadata.process});
    if let Some(i) = &m.instance_id {
        out["inst"] = json!(i.as_str());
    }
    if s.metadata.topology_epoch != group.topology.epoch {
        out["topology_epoch"] = json!(s.metadata.topology_epoch);
    }
    let lists = [
        ("active", tasks(m.assigned.keys())),
        ("standby", tasks(&s.standby)),
        ("rev_active", tasks(m.pending.keys())),
        ("rev_standby", tasks(&s.revoked_standby)),
    ];
    for (name, list) in lists.into_iter().filter(|(_, list)| *list != json!({})) {
        out[name] = list;
    }
    let granted = m.assigned.iter().chain(m.pending.iter().map(|(t, x)| (t, &x.grant)));
    let mut since = Map::new();
    for (t, x) in granted.filter(|(_, x)| x.epoch != m.epoch) {
        let of = since.entry(subtopology_of(t).to_string()).or_insert_with(|| json!({}));
        of[t.partition.to_string()] = json!(x.epoch);
    }
    if !since.is_empty() {
        out["since"] = since.into();
    }
    out
}

/// The target without members that have no tasks.
pub fn target(g: &Group) -> Value {
    let mut out = Map::new();
    for id in g.members.keys() {
        let standby = g.target_inputs.standbys.get(id).into_iter().flatten();
        let lists = lists(g.target.get(id).into_iter().flatten(), standby);
        if lists != json!({}) {
            out.insert(id.to_string(), lists);
        }
    }
    out.into()
}

fn lists<'a>(
    active: impl IntoIterator<Item = &'a Partition>,
    standby: impl IntoIterator<Item = &'a Partition>,
) -> Value {
    let mut out = json!({});
    for (name, list) in [("active", tasks(active)), ("standby", tasks(standby))] {
        if list != json!({}) {
            out[name] = list;
        }
    }
    out
}

/// A description of the group. That of the topology is reduced to the ids.
pub fn description(d: &StreamsDescription) -> Value {
    let numbers = |all: &BTreeMap<Partition, i64>| {
        let mut out = json!({});
        for (t, n) in all {
            out[subtopology_of(t)][t.partition.to_string()] = json!(n);
        }
        out
    };
    let mut members = Map::new();
    for m in &d.members {
        let mut one = json!({
            "e": m.epoch,
            "client": m.client.id,
            "topology_epoch": m.metadata.topology_epoch,
            "proc": m.metadata.process,
            "asg": lists(&m.tasks.active, &m.tasks.standby),
            "target": lists(&m.target.active, &m.target.standby),
        });
        let reported = [("offsets", &m.offsets.offsets), ("end_offsets", &m.offsets.end_offsets)];
        for (name, all) in reported.into_iter().filter(|(_, all)| !all.is_empty()) {
            one[name] = numbers(all);
        }
        members.insert(m.member.to_string(), one);
    }
    json!({
        "err": "NONE",
        "state": d.state,
        "epoch": d.epoch,
        "aepoch": d.target_epoch,
        "assignor": baton_coordinator::assign::tasks::ASSIGNOR,
        "topology": d.topology.subtopologies.keys().collect::<Vec<_>>(),
        "members": members
    })
}
