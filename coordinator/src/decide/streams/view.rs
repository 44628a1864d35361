//! Responses to Streams members, and the description of their group.

use super::{
    endpoints::endpoints,
    memory::Memory,
    topology::{self, TopicProblem},
};
use crate::{
    command::*,
    draft::Draft,
    reconcile::reports::is_report_due,
    types::{ids::*, state::*, streams::*},
};
use std::collections::BTreeSet;

/// The response to an accepted heartbeat. `had` is the member before it.
pub fn respond(
    group: &Group,
    member: &Member,
    heartbeat: &StreamsHeartbeat,
    had: Option<&Member>,
    memory: &mut Memory,
) -> StreamsView {
    let config = &group.config.streams;
    let tasks = tasks_of(member);
    let is_changed = heartbeat.epoch == 0 || had.is_none_or(|had| tasks_of(had) != tasks);
    // The response with a grant or a revocation may be lost.
    let agrees = |known: &Option<BTreeSet<Partition>>, tasks: &BTreeSet<Partition>| {
        known.as_ref().is_none_or(|known| known == tasks)
    };
    let is_behind = heartbeat.epoch < member.epoch
        && had.is_some_and(|had| had.epoch != heartbeat.epoch)
        || !agrees(&heartbeat.active, &tasks.active)
        || !agrees(&heartbeat.standby, &tasks.standby);
    let endpoint = |m: &Member| m.as_streams().and_then(|s| s.metadata.endpoint.clone());
    let differs = |had: &Member| tasks_of(had) != tasks || endpoint(had) != endpoint(member);
    if endpoint(member).is_some() && had.is_none_or(differs) && !memory.is_new {
        memory.now.endpoint_epoch += 1;
    }
    let endpoint_epoch = memory.now.endpoint_epoch;
    let (statuses, missing) = statuses(group, member, &memory.now);
    StreamsView {
        tasks: (is_changed || is_behind || is_report_due(group, member)).then_some(tasks),
        statuses,
        missing,
        offset_interval_ms: config.offset_interval_ms,
        recovery_lag: config.recovery_lag,
        endpoint_epoch,
        endpoints: (endpoint_epoch != heartbeat.endpoint_epoch).then(|| endpoints(group)),
        description: None,
    }
}

fn tasks_of(member: &Member) -> Tasks {
    Tasks {
        active: member.assigned.keys().cloned().collect(),
        standby: member.as_streams().map(|s| s.standby.clone()).unwrap_or_default(),
    }
}

type MissingTopics = std::collections::BTreeMap<TopicName, InternalTopic>;

fn statuses(
    group: &Group,
    member: &Member,
    memory: &StreamsMemory,
) -> (Vec<StreamsStatus>, MissingTopics) {
    let mut missing = MissingTopics::new();
    let mut all = Vec::new();
    let mut add = |code: i8, detail: String, topics: BTreeSet<TopicName>| {
        all.push(StreamsStatus { code, detail, topics });
    };
    let Some(s) = group.as_streams() else { return (all, missing) };
    let topology_epoch = member.as_streams().map_or(0, |s| s.metadata.topology_epoch);
    if topology_epoch < s.topology.epoch {
        let detail = format!(
            "the member has topology epoch {topology_epoch}, the group {}: start the newest version \
             of the application",
            s.topology.epoch
        );
        add(StreamsStatus::STALE_TOPOLOGY, detail, BTreeSet::new());
    }
    if group.epoch > group.target_epoch {
        let detail = "the next assignment waits for more members".into();
        add(StreamsStatus::ASSIGNMENT_DELAYED, detail, BTreeSet::new());
    }
    if let Some((status, internal)) = topic_status(s) {
        add(status.code, status.detail, status.topics);
        missing = internal;
    }
    all.extend(shutdown_status(memory));
    (all, missing)
}

fn shutdown_status(memory: &StreamsMemory) -> Option<StreamsStatus> {
    let member = memory.shutdown.as_ref()?;
    Some(StreamsStatus {
        code: StreamsStatus::SHUTDOWN_APPLICATION,
        detail: format!("{member} asked the whole application to stop"),
        topics: BTreeSet::new(),
    })
}

/// What is wrong with the topics of a topology without tasks, and the internal topics to create.
fn topic_status(streams: &StreamsGroup) -> Option<(StreamsStatus, MissingTopics)> {
    let problem = if streams.is_ready {
        None
    } else {
        topology::tasks(&streams.topology, &streams.topics).err()
    };
    let mut internal = MissingTopics::new();
    let (code, detail, topics) = match problem? {
        TopicProblem::MissingSources(topics) => {
            let missing = describe_missing(&topics, topics.len() as u64);
            (
                StreamsStatus::MISSING_SOURCE_TOPICS,
                format!("{missing}: create what is missing"),
                topics,
            )
        }
        TopicProblem::WrongPartitions { topics, detail } => {
            (StreamsStatus::INCORRECTLY_PARTITIONED_TOPICS, detail, topics)
        }
        TopicProblem::MissingInternal(missing) => {
            let topics: BTreeSet<TopicName> = missing.keys().cloned().collect();
            let detail = format!("internal {}", describe_missing(&topics, topics.len() as u64));
            internal = missing;
            (StreamsStatus::MISSING_INTERNAL_TOPICS, detail, topics)
        }
    };
    Some((StreamsStatus { code, detail, topics }, internal))
}

/// Why the group of a Kafka Streams application has no tasks.
pub fn problem(group: &Group) -> Option<String> {
    let (status, _) = topic_status(group.as_streams()?)?;
    Some(format!("the application waits for its topics: {}", status.detail))
}

/// The description for Kafka's tools.
pub fn describe(draft: &Draft, group: &GroupId) -> Result<Response, GroupError> {
    let unknown = || GroupError::UnknownGroup { group: group.clone() };
    let g = draft.group().ok_or_else(unknown)?;
    let s = g.as_streams().ok_or_else(unknown)?;
    let memory = draft.context.streams;
    let member = |(id, m): (&MemberId, &Member)| StreamsMemberView {
        member: id.clone(),
        epoch: m.epoch,
        instance_id: m.instance_id.clone(),
        rack: m.rack.clone(),
        client: m.client.clone(),
        metadata: m.as_streams().map(|s| s.metadata.clone()).unwrap_or_default(),
        offsets: memory.and_then(|x| x.offsets.get(id)).cloned().unwrap_or_default(),
        tasks: tasks_of(m),
        target: Tasks {
            active: g.target.get(id).into_iter().flatten().cloned().collect(),
            standby: g.target_inputs.standbys.get(id).cloned().unwrap_or_default(),
        },
    };
    let state = match g.state() {
        GroupState::Empty => "Empty".into(),
        _ if !s.is_ready => "NotReady".into(),
        state => format!("{state:?}"),
    };
    let description = StreamsDescription {
        state,
        epoch: g.epoch,
        target_epoch: g.target_epoch,
        topology: with_partitions(g, s),
        members: g.members.iter().map(|(id, m)| member((id, m))).collect(),
    };
    let (status, missing) = topic_status(s).unzip();
    Ok(Response::StreamsGroup(Box::new(StreamsGroupView {
        description,
        statuses: status.into_iter().chain(memory.and_then(shutdown_status)).collect(),
        missing: missing.unwrap_or_default(),
    })))
}

/// The topology with the numbers of partitions that its internal topics have.
fn with_partitions(group: &Group, streams: &StreamsGroup) -> Topology {
    let mut topology = Topology::clone(&streams.topology);
    if !streams.is_ready || group.members.is_empty() {
        return topology;
    }
    for x in topology.subtopologies.values_mut() {
        for (name, topic) in x.repartition_sources.iter_mut().chain(&mut x.changelogs) {
            topic.partitions = streams.topics.get(name).map_or(topic.partitions, |t| t.partitions);
        }
    }
    topology
}
