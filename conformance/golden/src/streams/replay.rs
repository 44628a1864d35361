//! Replays a trace on one leading shard with a log that commits immediately, under simulated time.

use super::{
    format,
    rules::{self, Explained},
};
use crate::first_seen::Pass;
use crate::traces::trace::{START, Trace, TraceStep};
use baton_coordinator::{
    command::*,
    shard::*,
    types::{
        config::{Limits, Setting},
        ids::*,
        state::Group,
        topics::*,
    },
};
use baton_shard_harness::{GROUP, ShardHarness};
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};

type Answer = Result<Response, GroupError>;

pub struct StreamsReplay {
    harness: ShardHarness,
    term: u64,
    fired: Vec<String>,
    topologies: Map<String, Value>,
    /// The settings at the start of the trace.
    settings: BTreeMap<Setting, u64>,
    /// The time of the last change of the leader.
    pub led_since: Option<u64>,
    /// Instance ids with which Kafka has refused a join.
    pub refused_instances: BTreeSet<String>,
    /// The heartbeats before this step.
    pub heartbeats: usize,
    /// Kafka's group and target after the last step.
    pub expected: Value,
    target: Value,
}

impl StreamsReplay {
    pub fn new(trace: &Trace, pass: Pass) -> Self {
        let mut limits = Limits::default();
        if let Some(max) = trace.setting("group.streams.max.size") {
            limits.members_max = max as usize;
        }
        let setting = |(name, value): (&String, &Value)| {
            Some((Setting::named(name.strip_prefix("group.")?)?, value.as_u64()?))
        };
        let mut replay = StreamsReplay {
            harness: pass.prepare(ShardHarness::starting_at(START, limits)),
            term: 1,
            fired: Vec::new(),
            topologies: trace.topologies.clone(),
            settings: trace.config.iter().filter_map(setting).collect(),
            led_since: None,
            refused_instances: BTreeSet::new(),
            heartbeats: 0,
            expected: Value::Null,
            target: json!({}),
        };
        replay.configure(&Map::new());
        for t in &trace.topics {
            replay.declare(&t.name, t.parts);
        }
        replay
    }

    fn declare(&mut self, name: &str, partitions: i32) {
        let id_if_new = u128::from(self.harness.metadata.revision) + 1;
        self.change(&match partitions {
            ..0 => MetaCommand::DeleteTopic { name: name.into() },
            _ => MetaCommand::DeclareTopic { name: name.into(), partitions, id_if_new },
        });
    }
    fn change(&mut self, command: &MetaCommand) -> bool {
        let is_applied = self.harness.metadata.apply(command).is_ok();
        self.harness.update_metadata();
        is_applied
    }
    /// Changes some settings and resets all others to those at the start. The short heartbeat interval,
    /// which Kafka does not have, is disabled.
    fn configure(&mut self, changes: &Map<String, Value>) -> Value {
        let mut settings: BTreeMap<Setting, Option<u64>> =
            Setting::STREAMS.iter().map(|s| (*s, self.settings.get(s).copied())).collect();
        settings.insert(Setting::PendingInterval, Some(0));
        for (name, value) in changes {
            let number = value.as_str().and_then(|v| v.parse().ok());
            let (Some(setting), Some(number)) = (Setting::named(name), number) else {
                return json!({"err": "INVALID_CONFIG"});
            };
            settings.insert(setting, Some(number));
        }
        match self.change(&MetaCommand::SetGroupConfig { group: GROUP.into(), settings }) {
            true => json!({"err": "NONE"}),
            false => json!({"err": "INVALID_CONFIG"}),
        }
    }

    pub fn group(&self) -> Option<&Group> {
        self.harness.shard.group(&GROUP.into()).filter(|g| !g.is_blank() || g.streams.is_some())
    }
    pub fn assignment_interval_ms(&self) -> u64 {
        self.harness.metadata.config_of(&GROUP.into()).streams.assignment_interval_ms
    }
    fn has_member(&self, member: &MemberId) -> bool {
        self.group().is_some_and(|g| g.members.contains_key(member))
    }

    /// Advances the clock. Each timer fires at its deadline, before a request at the same time.
    fn pass(&mut self, until: u64) {
        while let Some(at) = self.harness.move_to_deadline(until) {
            let due = self.harness.shard.due_timers(self.harness.now.mono_ms);
            let before = self.group().cloned();
            self.harness.shard.handle_timeout(self.harness.now);
            self.harness.run();
            for (.., timer) in due {
                let is_gone = |m: &MemberId| {
                    before.as_ref().is_some_and(|g| g.members.contains_key(m))
                        && !self.has_member(m)
                };
                let name = match timer {
                    Timer::ExpireSession { member } if is_gone(&member) => {
                        format!("session-timeout {member}")
                    }
                    Timer::ExpireRebalance { member, .. } if is_gone(&member) => {
                        format!("rebalance-timeout {member}")
                    }
                    Timer::EndInitialDelay if before.as_ref() != self.group() => {
                        "initial-rebalance-timeout".into()
                    }
                    _ => continue,
                };
                self.fired.push(format!("{at} {name}"));
            }
        }
    }

    /// Runs one step and compares the results. The error names the first difference.
    pub fn step(&mut self, step: &TraceStep) -> Result<Option<Explained>, String> {
        self.fired.clear();
        self.harness.responses.clear();
        self.pass(step.t);
        // Kafka then computes an empty target. Baton leaves that to the next heartbeat.
        let has_no_tasks = self.expected["state"] == "NotReady";
        let response = self.run_step(step);
        if let Some(group) = &step.group {
            self.expected = group.clone();
        }
        if let Some(target) = &step.target {
            self.target = target.clone();
        }
        if step.res.as_ref().is_some_and(|r| r["err"] == "UNRELEASED_INSTANCE_ID") {
            self.refused_instances.insert(step.text("inst").into());
        }
        let mut explained = None;
        if let Some(expected) = &step.res {
            let (expected, given) = rules::comparable(step, expected, response);
            if expected != given {
                explained = rules::explain(self, step, &expected, &given);
                if explained.is_none() {
                    return Err(difference("response", &given, &expected));
                }
            }
        }
        if matches!(explained, Some(Explained::Rest(_))) {
            return Ok(explained);
        }
        self.fired.sort();
        let mut fired = step.fired.clone();
        fired.retain(|f| !has_no_tasks || !f.ends_with("initial-rebalance-timeout"));
        fired.sort();
        if rules::has_first_target_on_time(self, &fired, &self.fired) {
            return Ok(Some(Explained::Rest("first-target-on-time")));
        }
        self.heartbeats += usize::from(step.op == "shb");
        if fired != self.fired {
            return Err(difference("timers", &json!(self.fired), &json!(fired)));
        }
        let mut given = self.group().map(format::group).unwrap_or_default();
        let mut expected = match self.expected["type"].as_str() {
            None | Some("streams") => self.expected.clone(),
            Some(_) => json!({"type": "other"}),
        };
        if expected["state"] == "NotReady" && has_no_tasks {
            (given["aepoch"], expected["aepoch"]) = (Value::Null, Value::Null);
        }
        if given != expected {
            return Err(difference("group", &given, &expected));
        }
        let given = self.group().map_or(json!({}), format::target);
        if given != self.target && expected["type"] == "streams" {
            return Err(difference("target", &given, &self.target));
        }
        Ok(explained)
    }

    fn run_step(&mut self, step: &TraceStep) -> Value {
        let partition = Partition::new(step.text("topic"), step.number("p") as i32);
        let command = match step.op.as_str() {
            "topic" => {
                self.declare(step.text("name"), step.number("parts") as i32);
                return Value::Null;
            }
            "config" => {
                let changes = step.fields.get("set").and_then(Value::as_object).cloned();
                return self.configure(&changes.unwrap_or_default());
            }
            "failover" => {
                self.term += 1;
                self.led_since = Some(self.harness.now.mono_ms);
                self.harness.shard.lead(1, self.term, self.harness.now);
                self.harness.run();
                return Value::Null;
            }
            "shb" => format::heartbeat(step, &self.topologies),
            "describe" => Command::DescribeStreams,
            "commit" => commit(step, partition),
            "fetch" => Command::KafkaFetch(KafkaFetch {
                member: step.maybe("m").map(MemberId::from),
                epoch: step.fields.get("e").and_then(Value::as_i64).unwrap_or(-1) as i32,
                partitions: Some([partition].into()),
            }),
            "delete" => Command::DeleteGroup { force: false },
            "delete_offset" => Command::DeleteOffsets { topic: partition.topic },
            _ => return Value::Null,
        };
        let ticket = self.harness.submit(command, 0);
        self.harness.run();
        self.harness.response(ticket).as_ref().map_or(Value::Null, response)
    }
}

fn commit(step: &TraceStep, partition: Partition) -> Command {
    Command::KafkaCommit(KafkaCommit {
        version: step.fields.get("v").and_then(Value::as_i64).unwrap_or(9) as i16,
        member: step.text("m").into(),
        instance_id: step.maybe("inst").map(InstanceId::from),
        epoch: step.number("e") as i32,
        offsets: vec![CommitOffset {
            partition,
            token: FencingToken(0),
            offset: step.number("offset"),
            metadata: String::new(),
            leader_epoch: None,
        }],
    })
}

fn response(answer: &Answer) -> Value {
    match answer {
        Ok(Response::ConsumerGroupHeartbeat(v)) => format::response(v),
        Ok(Response::StreamsGroup(v)) => format::description(&v.description),
        Ok(Response::Committed(results)) => {
            let error = results.first().and_then(|(_, r)| r.err());
            json!({"err": error.map_or("NONE", |e| e.to_kafka_code().name)})
        }
        Ok(Response::Offsets(offsets)) => {
            json!({"err": "NONE", "offset": offsets.first().map_or(-1, |o| o.offset)})
        }
        Ok(_) => json!({"err": "NONE"}),
        Err(e) => json!({"err": e.to_kafka_code().name}),
    }
}

fn difference(what: &str, given: &Value, kafka: &Value) -> String {
    format!("{what}: {given}, Kafka: {kafka}")
}
