//! Translates StreamsGroupHeartbeat.

use super::{Caller, Refused, by_subtopology};
use crate::groups::service::shortened;
use crate::{
    codec::messages::{
        StreamsGroupHeartbeatRequest as Heartbeat,
        StreamsGroupHeartbeatRequestSubtopology as RequestedSubtopology,
        StreamsGroupHeartbeatRequestTaskIds as RequestedTasks,
        StreamsGroupHeartbeatRequestTaskOffset as RequestedOffset,
        StreamsGroupHeartbeatRequestTopicInfo as RequestedTopic,
        StreamsGroupHeartbeatRequestTopology as RequestedTopology,
        StreamsGroupHeartbeatResponse as HeartbeatResponse,
        StreamsGroupHeartbeatResponseEndpoint as EndpointData,
        StreamsGroupHeartbeatResponseEndpointToPartitions as EndpointToPartitions,
        StreamsGroupHeartbeatResponseStatus as Status,
        StreamsGroupHeartbeatResponseTaskIds as TaskIds,
        StreamsGroupHeartbeatResponseTopicPartition as TopicPartition,
    },
    error_codes::INVALID_REQUEST,
};
use baton_coordinator::{
    command::{ConsumerView, EndpointView, StreamsHeartbeat},
    types::{ids::*, state::ClientInfo, streams::*},
};
use std::collections::{BTreeMap, BTreeSet};

/// A request as a command for the group.
pub fn command(
    caller: &Caller,
    member: MemberId,
    h: Heartbeat,
) -> Result<StreamsHeartbeat, Refused> {
    let tasks = |lists: Option<Vec<RequestedTasks>>| {
        let task = |t: RequestedTasks| {
            let topic = subtopology_topic(&t.subtopology_id);
            let each = t.partitions.into_iter();
            each.map(move |partition| Partition { topic: topic.clone(), partition })
        };
        lists.map(|lists| lists.into_iter().flat_map(task).collect::<BTreeSet<_>>())
    };
    let offsets = |all: Option<Vec<RequestedOffset>>| {
        let offset = |o: RequestedOffset| {
            let topic = subtopology_topic(&o.subtopology_id);
            (Partition { topic, partition: o.partition }, o.offset)
        };
        all.map(|all| all.into_iter().map(offset).collect())
    };
    Ok(StreamsHeartbeat {
        version: caller.version,
        member,
        epoch: h.member_epoch,
        instance_id: caller.instance(h.instance_id),
        rack: h.rack_id.as_deref().map(shortened),
        rebalance_timeout_ms: h.rebalance_timeout_ms,
        client: ClientInfo {
            id: caller.client_id.clone(),
            host: caller.host.clone(),
            address: None,
        },
        topology: h.topology.map(topology).transpose()?,
        active: tasks(h.active_tasks),
        standby: tasks(h.standby_tasks),
        warmup: tasks(h.warmup_tasks),
        process: h.process_id,
        endpoint: h.user_endpoint.map(|e| Endpoint { host: e.host, port: e.port }),
        tags: h.client_tags.map(|tags| tags.into_iter().map(|t| (t.key, t.value)).collect()),
        offsets: offsets(h.task_offsets),
        end_offsets: offsets(h.task_end_offsets),
        endpoint_epoch: h.endpoint_information_epoch,
        shutdown: h.shutdown_application,
    })
}

fn topology(t: RequestedTopology) -> Result<Topology, Refused> {
    let mut subtopologies = BTreeMap::new();
    for s in t.subtopologies {
        let id = s.subtopology_id.clone();
        if subtopologies.insert(id.clone(), subtopology(s)?).is_some() {
            let message = format!("the topology has subtopology {id} twice");
            return Err((INVALID_REQUEST, message));
        }
    }
    Ok(Topology { epoch: t.epoch, subtopologies })
}

fn subtopology(s: RequestedSubtopology) -> Result<Subtopology, Refused> {
    let internal = |topics: &[RequestedTopic]| {
        let topic = |t: &RequestedTopic| {
            let configs = t.topic_configs.iter().map(|c| (c.key.clone(), c.value.clone()));
            let topic = InternalTopic {
                partitions: t.partitions,
                replication_factor: t.replication_factor,
                configs: configs.collect(),
            };
            (TopicName::from(t.name.as_str()), topic)
        };
        topics.iter().map(topic).collect()
    };
    let names = |names: &[String]| names.iter().map(|n| TopicName::from(n.as_str())).collect();
    let repartition: Vec<String> =
        s.repartition_source_topics.iter().map(|t| t.name.clone()).collect();
    let mut copartitioned = BTreeSet::new();
    for group in &s.copartition_groups {
        // Positions in the lists of topics.
        let sources = group.source_topics.iter().map(|i| (&s.source_topics, *i));
        let all = sources.chain(group.repartition_source_topics.iter().map(|i| (&repartition, *i)));
        let name = |(names, i): (&Vec<String>, i16)| names.get(usize::try_from(i).ok()?).cloned();
        let topics: Option<BTreeSet<TopicName>> = all.map(|x| name(x).map(Into::into)).collect();
        copartitioned.insert(topics.ok_or_else(|| {
            let message = "a copartition group names a topic that its subtopology does not have";
            (INVALID_REQUEST, message.into())
        })?);
    }
    Ok(Subtopology {
        sources: names(&s.source_topics),
        source_regexes: s.source_topic_regex.into_iter().collect(),
        repartition_sources: internal(&s.repartition_source_topics),
        repartition_sinks: names(&s.repartition_sink_topics),
        changelogs: internal(&s.state_changelog_topics),
        copartitioned,
    })
}

/// The response without the member id.
pub fn response(view: ConsumerView) -> HeartbeatResponse {
    let streams = view.streams.map(|s| *s).unwrap_or_default();
    let has_tasks = streams.tasks.is_some();
    let tasks = streams.tasks.unwrap_or_default();
    let lag = i64::try_from(streams.recovery_lag).unwrap_or(i64::MAX);
    let statuses = streams.statuses.into_iter();
    let statuses = statuses.map(|s| Status { status_code: s.code, status_detail: s.detail });
    HeartbeatResponse {
        member_epoch: view.epoch,
        heartbeat_interval_ms: view.heartbeat_interval_ms as i32,
        acceptable_recovery_lag_legacy: lag.min(i32::MAX.into()) as i32,
        acceptable_recovery_lag: lag,
        task_offset_interval_ms: streams.offset_interval_ms as i32,
        status: Some(statuses.collect()),
        active_tasks: has_tasks.then(|| task_ids(&tasks.active)),
        standby_tasks: has_tasks.then(|| task_ids(&tasks.standby)),
        warmup_tasks: has_tasks.then(Vec::new),
        endpoint_information_epoch: streams.endpoint_epoch,
        partitions_by_user_endpoint: streams
            .endpoints
            .map(|all| all.into_iter().map(endpoint_partitions).collect()),
        ..Default::default()
    }
}

fn task_ids(tasks: &BTreeSet<Partition>) -> Vec<TaskIds> {
    let ids = by_subtopology(tasks).into_iter();
    ids.map(|(id, partitions)| TaskIds { subtopology_id: id.into(), partitions }).collect()
}

fn endpoint_partitions(e: EndpointView) -> EndpointToPartitions {
    let partitions = |topics: BTreeMap<TopicName, BTreeSet<i32>>| {
        let partitions = topics.into_iter().map(|(topic, partitions)| TopicPartition {
            topic: topic.to_string(),
            partitions: partitions.into_iter().collect(),
        });
        partitions.collect()
    };
    EndpointToPartitions {
        user_endpoint: EndpointData { host: e.endpoint.host, port: e.endpoint.port },
        active_partitions: partitions(e.active),
        standby_partitions: partitions(e.standby),
    }
}
