//! What groups of Kafka Streams applications have besides members and partitions (KIP-1071).
//!
//! A task is a [`Partition`] whose topic represents a subtopology: `task/0:3` is partition 3 of
//! subtopology 0. No real topic has a slash in its name. So active tasks have owners, tokens and
//! revocations like the partitions of every other group.

use super::{
    ids::*,
    shared::Shared,
    state::{Group, Member, Owner},
    topics::TopicMetadata,
};
use serde::{Deserialize, Serialize};
use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

/// The protocol type of these groups, as Kafka names it.
pub const STREAMS_PROTOCOL_TYPE: &str = "streams";

const TASK_PREFIX: &str = "task/";

/// The topic that represents a subtopology.
pub fn subtopology_topic(subtopology: &str) -> TopicName {
    format!("{TASK_PREFIX}{subtopology}").into()
}

/// The id of the subtopology that a task belongs to.
pub fn subtopology_of(task: &Partition) -> &str {
    task.topic.as_str().strip_prefix(TASK_PREFIX).unwrap_or(task.topic.as_str())
}

/// The settings of streams groups, with Kafka's names, defaults and limits.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StreamsConfig {
    /// `streams.session.timeout.ms`
    pub session_timeout_ms: u64,
    /// `streams.heartbeat.interval.ms`
    pub heartbeat_interval_ms: u64,
    /// `streams.initial.rebalance.delay.ms`: how long an empty group waits for more members before
    /// its first target.
    pub initial_delay_ms: u64,
    /// `streams.assignment.interval.ms`
    pub assignment_interval_ms: u64,
    /// `streams.num.standby.replicas`
    pub standbys: u64,
    /// `streams.task.offset.interval.ms`: how often members report the offsets of their tasks.
    pub offset_interval_ms: u64,
    /// `streams.acceptable.recovery.lag`
    pub recovery_lag: u64,
}

impl Default for StreamsConfig {
    fn default() -> Self {
        Self {
            session_timeout_ms: 45_000,
            heartbeat_interval_ms: 5_000,
            initial_delay_ms: 3_000,
            assignment_interval_ms: 1_000,
            standbys: 0,
            offset_interval_ms: 60_000,
            recovery_lag: 10_000,
        }
    }
}

impl StreamsConfig {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// The part of a group that only Streams applications have.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StreamsGroup {
    pub topology: Shared<Topology>,
    /// The metadata of the topics of the topology that exist, as last recorded.
    pub topics: BTreeMap<TopicName, TopicMetadata>,
    /// All topics exist with the right numbers of partitions. Otherwise the group has no tasks.
    pub is_ready: bool,
    /// The number of standby tasks for each stateful task.
    pub standbys: u64,
}

/// How an application processes its topics. The members of a group have the same topology.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topology {
    pub epoch: i32,
    pub subtopologies: BTreeMap<String, Subtopology>,
}

/// A part of a topology whose processors are connected. It has one task for each partition of its
/// largest source topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subtopology {
    pub sources: BTreeSet<TopicName>,
    /// Regular expressions that name source topics. Not supported: Kafka refuses them too.
    pub source_regexes: BTreeSet<String>,
    /// Internal topics through which another subtopology passes records to this one.
    pub repartition_sources: BTreeMap<TopicName, InternalTopic>,
    /// Internal topics that this subtopology writes for others.
    pub repartition_sinks: BTreeSet<TopicName>,
    /// Internal topics that store the changes of the state.
    pub changelogs: BTreeMap<TopicName, InternalTopic>,
    /// Source topics that need equal numbers of partitions, in groups.
    pub copartitioned: BTreeSet<BTreeSet<TopicName>>,
}

/// A topic that exists for the application only. It is created when it is missing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InternalTopic {
    /// 0: as many as the topics that it depends on.
    pub partitions: i32,
    /// 0: the default of the Kafka cluster.
    pub replication_factor: i16,
    pub configs: BTreeMap<String, String>,
}

impl Topology {
    /// All topics, also internal ones.
    pub fn topics(&self) -> BTreeSet<TopicName> {
        let of = |s: &Subtopology| -> Vec<TopicName> {
            let internal = s.repartition_sources.keys().chain(s.changelogs.keys());
            s.sources.iter().chain(internal).cloned().collect()
        };
        self.subtopologies.values().flat_map(of).collect()
    }
    /// The topics that tasks read.
    pub fn inputs(&self) -> impl Iterator<Item = &TopicName> {
        self.subtopologies.values().flat_map(Subtopology::inputs)
    }
    /// The task that reads this partition.
    pub fn task_of(&self, partition: &Partition) -> Option<Partition> {
        let mut subtopologies = self.subtopologies.iter();
        let (id, _) = subtopologies.find(|(_, s)| s.inputs().any(|t| *t == partition.topic))?;
        Some(Partition { topic: subtopology_topic(id), partition: partition.partition })
    }
}

impl Subtopology {
    /// The topics that its tasks read.
    pub fn inputs(&self) -> impl Iterator<Item = &TopicName> {
        self.sources.iter().chain(self.repartition_sources.keys())
    }
    /// Only tasks with state have standbys.
    pub fn is_stateful(&self) -> bool {
        !self.changelogs.is_empty()
    }
}

/// What a member of a streams group states about its process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamsMetadata {
    /// Threads of one process are different members. A process never has a task twice.
    pub process: String,
    /// Where other processes query the state.
    pub endpoint: Option<Endpoint>,
    pub tags: BTreeMap<String, String>,
    pub topology_epoch: i32,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Endpoint {
    pub host: String,
    pub port: u16,
}

/// The part of a member that only members of streams groups have.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StreamsMember {
    pub metadata: StreamsMetadata,
    /// Tasks whose state the member follows, so that it can take them over soon.
    pub standby: BTreeSet<Partition>,
    /// Standby tasks that the member must give up, and confirm.
    pub revoked_standby: BTreeSet<Partition>,
    /// The assignment revision that requested this.
    pub revoked_at: AssignmentRevision,
}

/// The standby tasks of a member after one step of its reconciliation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StandbyStep {
    pub assigned: BTreeSet<Partition>,
    pub revoked: BTreeSet<Partition>,
}

/// What only the leader of the shard knows of a streams group. A new leader starts without it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StreamsMemory {
    /// The member that asked the whole application to stop.
    pub shutdown: Option<MemberId>,
    /// Increases when tasks of a member with an endpoint change.
    pub endpoint_epoch: i32,
    pub offsets: BTreeMap<MemberId, TaskOffsets>,
}

/// How far the state of tasks is, as a member has last reported it. The offsets of all changelogs of
/// a task are added up.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TaskOffsets {
    pub offsets: BTreeMap<Partition, i64>,
    pub end_offsets: BTreeMap<Partition, i64>,
}

/// The standby tasks of a target, for the members that have any.
pub type StandbyTarget = BTreeMap<MemberId, BTreeSet<Partition>>;

impl Member {
    /// The process of a Streams member.
    pub fn process(&self) -> Option<&str> {
        self.as_streams().map(|s| s.metadata.process.as_str())
    }
    /// The standby tasks that the member has, or still has to give up.
    pub fn standbys(&self) -> impl Iterator<Item = &Partition> {
        self.as_streams().into_iter().flat_map(|s| s.standby.iter().chain(&s.revoked_standby))
    }
    /// Whether the member may run the task, in any role.
    pub fn has_task(&self, task: &Partition) -> bool {
        let active = self.assigned.contains_key(task) || self.pending.contains_key(task);
        active || self.standbys().any(|s| s == task)
    }
}

impl Group {
    /// What a member owns to read this partition: the partition itself, or its task.
    pub fn owned_with<'a>(&self, partition: &'a Partition) -> Cow<'a, Partition> {
        let task = self.as_streams().and_then(|s| s.topology.task_of(partition));
        task.map_or(Cow::Borrowed(partition), Cow::Owned)
    }
    /// The owner of a partition or of its task.
    pub fn reader_of(&self, partition: &Partition) -> Option<&Owner> {
        self.owners.get(&*self.owned_with(partition))
    }
    /// The source topics of a streams group with members.
    pub fn streams_inputs(&self) -> impl Iterator<Item = &TopicName> {
        let used = self.as_streams().filter(|_| !self.members.is_empty());
        used.into_iter().flat_map(|s| s.topology.inputs())
    }
}
