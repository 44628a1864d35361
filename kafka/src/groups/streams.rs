//! StreamsGroupHeartbeat and StreamsGroupDescribe: groups of Kafka Streams applications (KIP-1071).

use super::{
    MissingTopics,
    batches::concurrently,
    read_sizes::distinct,
    service::{Caller, NodeGroups, UNEXPECTED, error_code},
};
use crate::{
    codec::messages::{
        CreateTopicsRequestCreatableTopic as CreatableTopic,
        CreateTopicsRequestCreatableTopicConfig as TopicConfig, StreamsGroupDescribeRequest,
        StreamsGroupDescribeResponse, StreamsGroupDescribeResponseDescribedGroup as DescribedGroup,
        StreamsGroupHeartbeatRequest as Heartbeat,
        StreamsGroupHeartbeatResponse as HeartbeatResponse,
    },
    error_codes::*,
    upstream::warnings,
};
use baton_coordinator::{
    command::{Command, GroupError, Response, StreamsGroupView, StreamsStatus},
    types::{
        ids::Partition,
        names::{check_id, check_topic_name},
        streams::subtopology_of,
    },
};
use baton_node::RequestError;
use futures_util::StreamExt;
use std::collections::{BTreeMap, BTreeSet};

mod description;
mod heartbeat;

/// Kafka's error code and its reason.
type Refused = (i16, String);

/// The topics of Kafka itself.
const INTERNAL_TOPICS: [&str; 3] =
    ["__consumer_offsets", "__transaction_state", "__share_group_state"];

/// All topics of the topology in a heartbeat. The client must be allowed to describe them.
pub fn topology_topics(heartbeat: &Heartbeat) -> impl Iterator<Item = &String> {
    heartbeat.topology.iter().flat_map(|t| &t.subtopologies).flat_map(|s| {
        let internal = s.repartition_source_topics.iter().chain(&s.state_changelog_topics);
        s.source_topics.iter().chain(&s.repartition_sink_topics).chain(internal.map(|t| &t.name))
    })
}

fn check_topology_topic(name: &str) -> Result<(), Refused> {
    let checked = match INTERNAL_TOPICS.contains(&name) {
        true => Err(format!("a topology cannot use {name}, an internal topic of Kafka")),
        false => check_topic_name(name),
    };
    checked.map_err(|message| (STREAMS_INVALID_TOPOLOGY, message))
}

/// The partitions of these tasks by the id of their subtopology.
fn by_subtopology(tasks: &BTreeSet<Partition>) -> BTreeMap<&str, Vec<i32>> {
    let mut partitions = BTreeMap::<&str, Vec<i32>>::new();
    for t in tasks {
        partitions.entry(subtopology_of(t)).or_default().push(t.partition);
    }
    partitions
}

impl NodeGroups {
    pub(super) async fn streams_group_heartbeat(
        &self,
        caller: &Caller,
        request: Heartbeat,
    ) -> HeartbeatResponse {
        let (group, member_id) = (request.group_id.clone(), request.member_id.clone());
        match self.streams_heartbeat(caller, &group, request).await {
            Ok(response) => HeartbeatResponse { member_id, ..response },
            Err((error_code, message)) => {
                let error_message = Some(message);
                HeartbeatResponse { error_code, error_message, member_id, ..Default::default() }
            }
        }
    }

    async fn streams_heartbeat(
        &self,
        caller: &Caller,
        group: &str,
        request: Heartbeat,
    ) -> Result<HeartbeatResponse, Refused> {
        if group.is_empty() {
            return Err((INVALID_REQUEST, "the group id must not be empty".into()));
        }
        caller.check(group).map_err(|e| (e.code(), e.to_string()))?;
        // The upstream coordinates a group with such an id, but Streams requests are not passed on.
        check_id(group)
            .map_err(|message| (INVALID_GROUP_ID, format!("the group id: {message}")))?;
        topology_topics(&request).try_for_each(|name| check_topology_topic(name))?;
        if let Some(code) = caller.denied.topics.values().next() {
            return Err((*code, "the client may not describe a topic of the topology".into()));
        }
        let joins = request.member_epoch == 0;
        let member = caller.member(&request.member_id);
        let heartbeat =
            Command::StreamsHeartbeat(Box::new(heartbeat::command(caller, member, request)?));
        let result = self.consumer_heartbeat(caller, group, heartbeat).await;
        match result.map_err(|e| (e.code(), e.to_string()))? {
            Ok(Response::ConsumerGroupHeartbeat(view)) => Ok(heartbeat::response(view)),
            Ok(_) => Err((UNEXPECTED, "unexpected response: report this as a bug".into())),
            // Kafka's code for this ends the client. With this one it waits for the other members.
            Err(e @ RequestError::Group(GroupError::NotConvertible { .. })) if joins => {
                let text = format!("a Kafka Streams application is waiting to join: {e}");
                warnings::report("streams", group, text);
                Err((COORDINATOR_LOAD_IN_PROGRESS, e.to_string()))
            }
            Err(e) => Err((error_code(&e), e.to_string())),
        }
    }

    pub(super) async fn streams_group_describe(
        &self,
        caller: &Caller,
        request: StreamsGroupDescribeRequest,
    ) -> StreamsGroupDescribeResponse {
        let describe = |group_id: String| async move {
            let described = match caller.check(&group_id) {
                Ok(()) if group_id.is_empty() => {
                    Err((INVALID_GROUP_ID, "the group id is empty".into()))
                }
                Ok(()) => self.streams_view(&group_id).await,
                Err(e) => Err((e.code(), e.to_string())),
            };
            match described {
                Ok(view) => description::described(group_id, view.description),
                Err((error_code, message)) => DescribedGroup {
                    error_code,
                    error_message: Some(message),
                    group_id,
                    ..Default::default()
                },
            }
        };
        let groups = concurrently(distinct(request.group_ids), describe).collect().await;
        StreamsGroupDescribeResponse { groups, ..Default::default() }
    }

    async fn streams_view(&self, group: &str) -> Result<StreamsGroupView, Refused> {
        let _permit = self.admit_read(group).await.map_err(|e| (error_code(&e), e.to_string()))?;
        match self.request(group, Command::DescribeStreams).await {
            Ok(Response::StreamsGroup(view)) => Ok(*view),
            Ok(_) => Err((UNEXPECTED, "unexpected response: report this as a bug".into())),
            Err(e) => Err((error_code(&e), e.to_string())),
        }
    }

    /// The topics that do not exist yet. The internal ones are as CreateTopics needs them.
    pub(super) async fn missing_streams_topics(&self, group: &str) -> MissingTopics {
        let Ok(view) = self.streams_view(group).await else { return MissingTopics::default() };
        let internal = view.missing.into_iter().map(|(name, t)| CreatableTopic {
            name: name.into(),
            num_partitions: t.partitions,
            replication_factor: if t.replication_factor == 0 { -1 } else { t.replication_factor },
            configs: t
                .configs
                .into_iter()
                .map(|(name, value)| TopicConfig { name, value: Some(value) })
                .collect(),
            ..Default::default()
        });
        let statuses = view.statuses.into_iter();
        let sources = statuses.filter(|s| s.code == StreamsStatus::MISSING_SOURCE_TOPICS);
        MissingTopics {
            sources: sources.flat_map(|s| s.topics).map(Into::into).collect(),
            internal: internal.collect(),
        }
    }
}
