//! Replays a trace on one leading shard with a log that commits immediately, under simulated time.

use super::{
    format,
    rules::{self, Explained},
};
use crate::traces::trace::{Trace, TraceStep};
use baton_coordinator::{
    classic::ClassicTimer,
    command::*,
    decide::TimerCommand,
    shard::*,
    types::{
        config::{Limits, Setting},
        encoding::FeatureLevel,
        ids::*,
        state::Group,
        topics::*,
    },
};
use serde_json::{Map, Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

const GROUP: &str = "g";

type Answer = Result<Response, GroupError>;

pub struct StreamsReplay {
    shard: Shard,
    term: u64,
    meta: Metadata,
    now: u64,
    answer: Option<Answer>,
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
    pub fn new(trace: &Trace) -> Self {
        let mut limits = Limits::default();
        if let Some(max) = trace.setting("group.streams.max.size") {
            limits.members_max = max as usize;
        }
        let setting = |(name, value): (&String, &Value)| {
            Some((Setting::named(name.strip_prefix("group.")?)?, value.as_u64()?))
        };
        let mut replay = StreamsReplay {
            shard: Shard::new(0, limits),
            term: 1,
            meta: Metadata::default(),
            now: 0,
            answer: None,
            fired: Vec::new(),
            topologies: trace.topologies.clone(),
            settings: trace.config.iter().filter_map(setting).collect(),
            led_since: None,
            refused_instances: BTreeSet::new(),
            heartbeats: 0,
            expected: Value::Null,
            target: json!({}),
        };
        replay.shard.lead(1, replay.term, replay.clock());
        replay.change(&MetaCommand::RaiseFeatureLevel { level: FeatureLevel::V0_2 });
        replay.configure(&Map::new());
        for t in &trace.topics {
            replay.declare(&t.name, t.parts);
        }
        replay
    }

    fn clock(&self) -> Now {
        Now { mono_ms: self.now, wall_us: 1_700_000_000_000_000 + self.now * 1_000 }
    }
    fn declare(&mut self, name: &str, partitions: i32) {
        let id_if_new = u128::from(self.meta.revision) + 1;
        self.change(&match partitions {
            ..0 => MetaCommand::DeleteTopic { name: name.into() },
            _ => MetaCommand::DeclareTopic { name: name.into(), partitions, id_if_new },
        });
    }
    fn change(&mut self, command: &MetaCommand) -> bool {
        let is_applied = self.meta.apply(command).is_ok();
        self.shard.update_metadata(Arc::new(self.meta.clone()), self.clock());
        self.run_actions();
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

    fn run_actions(&mut self) {
        while let Some(action) = self.shard.poll(self.clock()) {
            match action {
                Action::Propose(entry) => self.shard.replay(&entry),
                Action::RunJob(job) => self.shard.complete_job(job.run(), self.clock()),
                Action::Reply { result, .. } => self.answer = Some(result),
            }
        }
    }
    pub fn group(&self) -> Option<&Group> {
        self.shard.group(&GROUP.into()).filter(|g| !g.is_blank() || g.streams.is_some())
    }
    pub fn assignment_interval_ms(&self) -> u64 {
        self.meta.config_of(&GROUP.into()).streams.assignment_interval_ms
    }
    fn has_member(&self, member: &MemberId) -> bool {
        self.group().is_some_and(|g| g.members.contains_key(member))
    }

    /// Advances the clock. Each timer fires at its deadline, before a request at the same time.
    fn pass(&mut self, until: u64) {
        while let Some(at) = self.shard.poll_timeout().filter(|at| *at <= until) {
            self.now = at.max(self.now);
            let due = self.shard.due_timers(self.now);
            let before = self.group().cloned();
            self.shard.handle_timeout(self.clock());
            self.run_actions();
            for (_, timer) in due {
                let Timer::Command(_, timer) = timer else { continue };
                let is_gone = |m: &MemberId| {
                    before.as_ref().is_some_and(|g| g.members.contains_key(m))
                        && !self.has_member(m)
                };
                let name = match timer {
                    TimerCommand::ExpireSession { member } if is_gone(&member) => {
                        format!("session-timeout {member}")
                    }
                    TimerCommand::ExpireRebalance { member, .. } if is_gone(&member) => {
                        format!("rebalance-timeout {member}")
                    }
                    TimerCommand::Classic(ClassicTimer::FirstTarget)
                        if before.as_ref() != self.group() =>
                    {
                        "initial-rebalance-timeout".into()
                    }
                    _ => continue,
                };
                self.fired.push(format!("{at} {name}"));
            }
        }
        self.now = until;
    }

    /// Runs one step and compares the results. The error names the first difference.
    pub fn step(&mut self, step: &TraceStep) -> Result<Option<Explained>, String> {
        self.fired.clear();
        self.answer = None;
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
                self.led_since = Some(self.now);
                self.shard.lead(1, self.term, self.clock());
                self.run_actions();
                return Value::Null;
            }
            "shb" => format::heartbeat(step, &self.topologies),
            "describe" => Command::ConsumerGroupHeartbeat(Box::new(ConsumerHeartbeat {
                streams: Some(Box::new(StreamsHeartbeat {
                    describes: true,
                    ..StreamsHeartbeat::default()
                })),
                ..ConsumerHeartbeat::default()
            })),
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
        let request = Request {
            group: GROUP.into(),
            command,
            budget_ms: None,
            min_meta_revision: 0,
            principal: None,
        };
        self.shard.handle(Ticket(step.t), request, self.clock());
        self.run_actions();
        self.answer.as_ref().map_or(Value::Null, response)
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
        Ok(Response::ConsumerGroupHeartbeat(v)) => {
            match v.streams.as_ref().and_then(|s| s.description.as_ref()) {
                Some(d) => format::description(d),
                None => format::response(v),
            }
        }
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
