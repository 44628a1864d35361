//! A group of a Kafka Streams application. Its members are Kafka clients, with the same faults.

use super::*;
use crate::client::streams::{CHANGELOG, SOURCES, ends_client};
use baton_coordinator::types::{
    config::Setting,
    state::{Group, Member},
    streams::StreamsGroup,
};

/// How many of 100 runs have such a group.
const RUNS_PCT: u64 = 12;
/// The shortest session of these groups is 45 s, so that less happens in the usual time.
const CHAOS_MS: Ms = 180_000;

/// Events that must occur in every batch too.
pub const REQUIRED_EVENTS: [&str; 6] = [
    "Kafka Streams client starts",
    "internal topics created",
    "internal topics deleted because their size is wrong",
    "Kafka Streams client asked to give up a task",
    "Kafka Streams client learns that it was removed",
    "commit of a Kafka Streams client",
];

/// Gives some runs such a group. The others stay as the seed has drawn them.
pub(super) fn with_application(seed: u64, plan: FaultPlan) -> FaultPlan {
    if !Rng(seed ^ 0x57e4).pct(RUNS_PCT) {
        return plan;
    }
    FaultPlan { mixes: [Mix::Streams, plan.mixes[1]], chaos_ms: CHAOS_MS, ..plan }
}

impl Simulation {
    pub(super) fn set_up_application(&mut self, group: &GroupId) {
        if !self.is_application(group) {
            return;
        }
        let settings = [
            (Setting::StreamsStandbys, Some(self.rng.below(3))),
            (Setting::StreamsInitialDelay, Some(self.rng.below(2) * 3_000)),
        ];
        let settings = settings.into();
        self.change_metadata(MetaCommand::SetGroupConfig { group: group.clone(), settings });
    }

    fn is_application(&self, group: &GroupId) -> bool {
        let at = self.groups.iter().position(|g| g == group);
        at.is_some_and(|i| self.plan.mixes[i] == Mix::Streams)
    }

    /// The gateway creates missing internal topics. Those with a wrong size, after a source topic was
    /// extended, are deleted by an administrator.
    pub(super) fn manage_internal_topics(&mut self, result: &Result<Response, GroupError>) {
        let Ok(Response::ConsumerGroupHeartbeat(ConsumerView { streams: Some(s), .. })) = result
        else {
            return;
        };
        let changelog = TopicName::from(CHANGELOG);
        let exists = self.metadata.topics.contains_key(&changelog);
        let is_wrong = |s: &StreamsStatus| {
            s.code == StreamsStatus::INCORRECTLY_PARTITIONED_TOPICS && s.topics.contains(&changelog)
        };
        if exists && s.statuses.iter().any(is_wrong) {
            self.event_counts.hit("internal topics deleted because their size is wrong");
            self.change_metadata(MetaCommand::DeleteTopic { name: changelog });
        } else if let Some(t) = s.missing.get(&changelog).filter(|_| !exists) {
            self.event_counts.hit("internal topics created");
            self.change_metadata(MetaCommand::DeclareTopic {
                name: changelog,
                partitions: t.partitions,
                id_if_new: u128::from(self.metadata.revision) + 100,
            });
        }
    }

    /// No response ends a client, because the whole application would stop.
    pub(super) fn check_streams_response(
        &mut self,
        call: usize,
        result: &Result<Response, GroupError>,
    ) -> CheckResult {
        let c = &self.calls[call];
        let Some(client) = c.client.map(|i| &self.clients[i]).filter(|c| c.is_streams()) else {
            return Ok(());
        };
        match (&c.command, result) {
            (Command::StreamsHeartbeat(h), Err(e)) if h.epoch >= 0 && ends_client(e) => {
                violation("live", format!("{}: {} would end: {e}", c.group, client.name))
            }
            (Command::StreamsHeartbeat(_), Err(GroupError::UnknownMember { .. })) => {
                self.event_counts.hit("Kafka Streams client learns that it was removed");
                Ok(())
            }
            (_, Ok(Response::ConsumerGroupHeartbeat(v))) => {
                let tasks = v.streams.as_ref().and_then(|s| s.tasks.as_ref());
                if tasks.is_some_and(|t| client.owned.keys().any(|p| !t.active.contains(p))) {
                    self.event_counts.hit("Kafka Streams client asked to give up a task");
                }
                Ok(())
            }
            (Command::KafkaCommit(_), Ok(_)) => {
                self.event_counts.hit("commit of a Kafka Streams client");
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// A process has each task at most once, active or as a standby. A static member that returns in
    /// another process keeps its tasks, until all members of that process have reached the next target.
    pub(super) fn check_task_roles(&self) -> CheckResult {
        if !self.plan.mixes.contains(&Mix::Streams) {
            return Ok(());
        }
        for (id, g) in &self.replicas.newest().shard.state().groups {
            let mut roles = BTreeSet::new();
            let of = |m: &Member| m.process().map(String::from);
            let may_have_moved = g.members.values().filter(|m| m.instance_id.is_some());
            let may_have_moved: BTreeSet<_> = may_have_moved.filter_map(|m| of(m)).collect();
            let behind = g.members.values().filter(|m| m.epoch != g.epoch);
            let behind: BTreeSet<_> = behind.filter_map(|m| of(m)).collect();
            let is_settling = |m: &Member| {
                of(m).is_some_and(|p| may_have_moved.contains(&p) && behind.contains(&p))
            };
            for m in g.members.values().filter(|m| !is_settling(m)) {
                let Some(s) = m.streams.as_deref() else { continue };
                for task in m.assigned.keys().chain(&s.standby) {
                    if !roles.insert((&s.metadata.process, task)) {
                        let process = &s.metadata.process;
                        return violation("one-owner", format!("{id}: {process} has {task} twice"));
                    }
                }
            }
        }
        Ok(())
    }

    /// Every task has an active member, unless source topics are missing, and each task with state
    /// has its standbys.
    pub(super) fn check_tasks_settled(
        &self,
        id: &GroupId,
        g: &Group,
        s: &StreamsGroup,
    ) -> CheckResult {
        if g.state() != GroupState::Stable || g.epoch != g.target_epoch {
            let (state, epoch, target) = (g.state(), g.epoch, g.target_epoch);
            return violation(
                "live",
                format!("{id} is {state:?} (epoch {epoch}, target {target})"),
            );
        }
        let partitions = |t: &str| self.metadata.topics.get(&t.into()).map(|t| t.partitions);
        let sizes: Option<Vec<i32>> = SOURCES.iter().map(|t| partitions(t)).collect();
        let tasks = |(i, size): (usize, &i32)| {
            let topic = baton_coordinator::types::streams::subtopology_topic(&i.to_string());
            (0..*size).map(move |partition| Partition { topic: topic.clone(), partition })
        };
        let expected: BTreeSet<Partition> =
            sizes.iter().flat_map(|s| s.iter().enumerate()).flat_map(tasks).collect();
        let owned: BTreeSet<Partition> = g.owners.keys().cloned().collect();
        if owned != expected || s.is_ready != sizes.is_some() {
            return violation("complete", format!("{id} has {owned:?}, expected {expected:?}"));
        }
        let with_state =
            |p: &&Partition| baton_coordinator::types::streams::subtopology_of(p) == "1";
        let processes: BTreeSet<_> = g.members.values().filter_map(|m| m.process()).collect();
        let replicas = (s.standbys as usize).min(processes.len().saturating_sub(1));
        let standbys: usize = g.members.values().map(|m| m.standbys().count()).sum();
        if standbys != replicas * expected.iter().filter(with_state).count() {
            return violation("complete", format!("{id} has {standbys} standby tasks"));
        }
        for c in self.clients.iter().filter(|c| c.alive() && c.group == *id) {
            let m = g.members.get(&c.id).and_then(|m| m.streams.as_deref());
            if m.is_none_or(|m| m.standby != c.streams.standby) {
                let standby = &c.streams.standby;
                return violation("live", format!("{id}: {} has the standbys {standby:?}", c.name));
            }
        }
        Ok(())
    }
}
