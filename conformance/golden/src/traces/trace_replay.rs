//! Replays a trace on one leading shard under simulated time.

mod emulation;
mod step;
mod timers;

use super::{
    by_name::HeartbeatInput,
    classic, consumer, conversion_differences,
    kafka_bugs::{self, FormerPlace, Instances, SubscriptionType},
    kept_sessions::{KEPT_SESSION, KeptSessions},
    liveness_bugs,
    member_symbols::MemberSymbols,
    rules::KnownDifferences,
    trace::*,
};
use crate::first_seen::Pass;
use baton_coordinator::{
    command::*,
    decide::offload::Task,
    records::*,
    shard::*,
    types::config::{Limits, Setting},
    types::ids::*,
    types::state::{Group, TargetInputs},
    types::topics::*,
};
use baton_shard_harness::ShardHarness;
use serde_json::{Map, Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

#[derive(Clone)]
pub struct TraceReplay {
    pub harness: ShardHarness,
    /// The step and operation of each waiting request.
    waiting: BTreeMap<Ticket, (usize, String)>,
    fired: Vec<String>,
    pub names: MemberSymbols,
    /// Kafka's group and target after the last step.
    expected: Value,
    target: Value,
    /// The label of each topic id in the trace.
    labels: BTreeMap<u128, String>,
    pub rules: KnownDifferences,
    /// The member that Kafka associates with each instance id.
    instances: Instances,
    /// Kafka's group reads its topics again at the next request, and with them whether all
    /// subscriptions are equal.
    reads_topics_again: bool,
    default_assignor: String,
    kind: SubscriptionType,
    /// Time of Baton's last target.
    computed_at: Option<u64>,
    computed: u64,
    interval_ms: u64,
    /// The assignment interval is extended, because Kafka has computed a target that Baton already
    /// had.
    interval_extended: bool,
    /// Kafka's target, if Baton applied its own within the same step.
    early_target: Option<Record>,
    /// The member whose unchanged join converted the group.
    unchanged_joiner: Option<MemberId>,
    /// The member of this step, if it leaves its own place for another one.
    former_place: Option<FormerPlace>,
    /// Kafka finds no target for the member of this step.
    has_no_target: bool,
    /// The instance id of a member whose place is taken in this step under another instance id.
    former_instance: Option<String>,
    /// The maximum number of members of a consumer group.
    pub members_max: usize,
    /// Kafka waited for an assigned id that is not in use, or rebalanced because of it.
    pub follows_unused_id: bool,
    /// The member that computes the assignment has returned to partitions without an owner.
    pub returns_to_unassigned: bool,
    pub kept_sessions: KeptSessions,
    /// The time limit of a join phase is passing.
    join_timed_out: bool,
    /// An error of a rule, reported by the next step.
    rule_error: Result<(), String>,
}

impl TraceReplay {
    pub fn new(trace: &Trace, pass: Pass) -> Self {
        let mut limits = Limits::default();
        let of = |name: &str, default: u64| trace.setting(name).unwrap_or(default);
        limits.classic.initial_rebalance_delay_ms = of("group.initial.rebalance.delay.ms", 3_000);
        limits.members_max = of("group.consumer.max.size", i32::MAX as u64) as usize;
        limits.assignors = trace.assignors.clone();
        if let Some(Ok(policy)) = trace
            .config
            .get("group.consumer.migration.policy")
            .and_then(Value::as_str)
            .map(str::parse)
        {
            limits.classic.migration = policy;
        }
        limits.classic.members_max = of("group.max.size", i32::MAX as u64) as usize;
        let mut w = TraceReplay {
            members_max: limits.members_max,
            follows_unused_id: false,
            returns_to_unassigned: false,
            kept_sessions: KeptSessions::default(),
            join_timed_out: false,
            harness: pass.prepare(ShardHarness::starting_at(START, limits)),
            waiting: BTreeMap::new(),
            fired: Vec::new(),
            names: MemberSymbols::default(),
            expected: Value::Null,
            target: json!({}),
            labels: BTreeMap::new(),
            rules: KnownDifferences::default(),
            instances: Instances::default(),
            reads_topics_again: true,
            default_assignor: trace.assignors.first().cloned().unwrap_or_default(),
            kind: SubscriptionType::default(),
            computed_at: None,
            computed: 0,
            interval_ms: of("group.consumer.assignment.interval.ms", 1_000),
            interval_extended: false,
            early_target: None,
            former_place: None,
            has_no_target: false,
            unchanged_joiner: None,
            former_instance: None,
            rule_error: Ok(()),
        };
        // Kafka's defaults apply to settings that the trace does not contain. The short heartbeat
        // interval is disabled.
        let settings = [
            (Setting::SessionTimeout, of("group.consumer.session.timeout.ms", 45_000)),
            (Setting::HeartbeatInterval, of("group.consumer.heartbeat.interval.ms", 5_000)),
            (Setting::AssignmentInterval, of("group.consumer.assignment.interval.ms", 1_000)),
            (Setting::PendingInterval, 0),
        ];
        w.change(&MetaCommand::SetGroupConfig {
            group: "g".into(),
            settings: settings.map(|(s, v)| (s, Some(v))).into(),
        });
        for t in &trace.topics {
            w.declare(&t.name, &t.name, t.parts);
        }
        w
    }
    fn declare(&mut self, name: &str, label: &str, partitions: i32) {
        self.reads_topics_again |= self
            .harness
            .shard
            .state()
            .groups
            .get(&GroupId::from("g"))
            .is_some_and(|g| g.subscribed_topics().contains(&TopicName::from(name)));
        let id_if_new = u128::from(self.harness.metadata.revision) + 1;
        let command = if partitions < 0 {
            MetaCommand::DeleteTopic { name: name.into() }
        } else {
            MetaCommand::DeclareTopic { name: name.into(), partitions, id_if_new }
        };
        self.change(&command);
        if partitions < 0 {
            self.rules.deleted(name);
        }
        if let Some(t) = self.harness.metadata.topics.get(&TopicName::from(name)) {
            self.labels.entry(t.id).or_insert_with(|| label.to_string());
        }
    }
    fn change(&mut self, command: &MetaCommand) {
        // Deleting a topic twice has no effect.
        let _ = self.harness.metadata.apply(command);
        self.harness.pass_metadata();
        self.run_actions();
    }
    /// Carries out all actions of the shard.
    fn run_actions(&mut self) {
        let timers = self.harness.shard.due_timers(u64::MAX);
        while let Some(mut entry) = self.harness.next_entry() {
            self.kept_sessions.note_entry(&entry, &timers);
            self.follows_unused_id |= liveness_bugs::waits_for_id(
                &entry,
                self.harness.shard.classic_volatile_state(&"g".into()),
                self.join_timed_out,
            );
            self.rule_error = self.rule_error.clone().and(self.replace_target(&mut entry));
            self.harness.replay(&entry);
        }
    }
    pub fn group(&self) -> Option<Arc<Group>> {
        self.harness.shard.state().groups.get(&GroupId::from("g")).cloned()
    }

    /// Runs the jobs of the shard, after the responses of a step and before its state is compared.
    pub fn run_jobs(&mut self) {
        while self.harness.run_job() {
            self.run_actions();
        }
    }
    /// The label of a topic id, and the reverse.
    pub fn label(&self, id: u128) -> String {
        self.labels.get(&id).cloned().unwrap_or_else(|| format!("unknown topic {id}"))
    }
    pub fn topic_id(&self, label: &str) -> u128 {
        self.labels.iter().find(|(_, l)| *l == label).map_or(0, |(id, _)| *id)
    }
    pub fn send(&mut self, step: usize, op: &str, command: Command) {
        let ticket = self.harness.submit(command, 0);
        self.waiting.insert(ticket, (step, op.to_string()));
        self.run_actions();
    }

    /// The group in the format of a trace.
    pub fn view(&mut self) -> Value {
        let g: GroupId = "g".into();
        let Some(group) = self.harness.shard.state().groups.get(&g).cloned() else {
            return Value::Null;
        };
        match &group.classic {
            // Kafka stores offsets separately from groups.
            None if group.is_blank() => Value::Null,
            Some(classic) => classic::view(
                &mut self.names,
                classic,
                self.harness.shard.classic_volatile_state(&g),
            ),
            None => consumer::view(self, &group),
        }
    }
    /// The member that holds a partition in Kafka's group, according to Baton's state.
    fn kafkas_owner(&self, topic: &str, partition: i64) -> Option<String> {
        let group = self.rules.last();
        if group["type"] != "consumer" {
            return None;
        }
        // For any incarnation of the topic, because Baton keeps ownership by name.
        let has = |m: &Value, field: &str| {
            partitions(&m[field]).iter().any(|(label, p)| {
                label.split('~').next() == Some(topic) && i64::from(*p) == partition
            })
        };
        group["members"]
            .as_object()?
            .iter()
            .find(|(_, m)| has(m, "own") || has(m, "rev"))
            .map(|(id, _)| id.clone())
    }

    /// The command of a step.
    pub fn command(&self, step: &TraceStep) -> Result<Command, String> {
        Ok(match step.op.as_str() {
            "hb" => consumer::heartbeat(self, &self.rules, step),
            "commit" => consumer::commit(self, &self.rules, step),
            "fetch" => consumer::fetch(step),
            _ => classic::command(self, step)?,
        })
    }
    /// Returns all responses without their tickets.
    pub fn take_answers(&mut self) -> Vec<Result<Response, GroupError>> {
        std::mem::take(&mut self.harness.responses).into_iter().map(|(_, r)| r).collect()
    }

    /// The subscription of the member of a step.
    fn subscription(&self, member: &str) -> Option<(BTreeSet<TopicName>, Option<String>)> {
        let (g, id) = (self.group()?, self.names.id(member));
        g.members.get(&id).map(|m| (BTreeSet::clone(&m.subscribed), m.regex.clone()))
    }
    /// The properties of a heartbeat that determine the next assignment of its member.
    fn heartbeat_input(
        &self,
        step: &TraceStep,
        subscribed_before: &Option<(BTreeSet<TopicName>, Option<String>)>,
    ) -> HeartbeatInput {
        let member = member_of(step);
        let (g, id) = (self.group().unwrap_or_default(), self.names.id(&member));
        let Some(m) = g.members.get(&id) else { return HeartbeatInput::default() };
        let there: Vec<_> = g.topics.iter().filter(|(t, _)| g.subscribes(m, t)).collect();
        let current = |p: &&Partition| {
            there.iter().any(|(t, f)| {
                **t == p.topic
                    && p.partition < f.partitions
                    && g.target_topics.get(*t).is_some_and(|x| x.id == f.id)
            })
        };
        HeartbeatInput {
            full: step.number("e") == 0
                || (step.fields.contains_key("rt")
                    && step.fields.contains_key("own")
                    && (step.fields.contains_key("subs") || step.fields.contains_key("regex"))),
            own: match step.op.as_str() {
                "join" => step
                    .fields
                    .get("protocols")
                    .map(|p| self.rules.named(&member, partitions(&p[0]["own"]))),
                _ => {
                    step.fields.get("own").map(partitions).map(|o| {
                        if step.number("e") == 0 { o } else { self.rules.claims(&member, o) }
                    })
                }
            },
            names_instance: step.maybe("inst").is_some(),
            resubscribed: *subscribed_before != self.subscription(&member),
            target: g
                .target
                .get(&id)
                .filter(|_| !self.has_no_target)
                .into_iter()
                .flatten()
                .filter(current)
                .map(|p| (self.label(g.topics[&p.topic].id), p.partition))
                .collect(),
            topics: there.iter().map(|(_, f)| self.label(f.id)).collect(),
            member,
        }
    }
}

/// The member of a step. If the request has no member id, the one in the response.
fn member_of(step: &TraceStep) -> String {
    step.res
        .as_ref()
        .and_then(|r| r["m"].as_str())
        .filter(|_| step.text("m").is_empty())
        .unwrap_or(step.text("m"))
        .into()
}
