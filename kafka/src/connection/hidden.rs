//! What a client may not see in the responses of Baton. The upstream would leave it out too.
//!
//! A read whose topics the upstream cannot confirm gets a retriable error. Leaving such a topic out
//! would tell the client that it has no offsets.

use super::{
    Requests,
    rights::{Right, UNCONFIRMED},
};
use crate::{
    codec::{
        Message, RequestHeader, api, encode,
        messages::{
            ConsumerGroupDescribeResponse, ConsumerGroupDescribeResponseDescribedGroup as Group,
            ConsumerGroupHeartbeatResponse, DescribeShareGroupOffsetsResponse,
            FindCoordinatorRequest, ListConfigResourcesResponse, ListGroupsResponse,
            MetadataRequest, OffsetFetchRequest, OffsetFetchResponse, ShareGroupDescribeResponse,
            ShareGroupDescribeResponseDescribedGroup as ShareGroup, StreamsGroupDescribeResponse,
            StreamsGroupDescribeResponseDescribedGroup as StreamsGroup,
        },
    },
    error_codes::{NONE, TOPIC_AUTHORIZATION_FAILED},
    find_coordinator::GROUP,
    frames::ConnectionError,
    groups::{Denied, failed_fetch, failed_group, topic_key},
};
use std::collections::{BTreeMap, BTreeSet};
use tokio::io::AsyncRead;

/// The bit of DESCRIBE in the authorized operations of the cluster.
const DESCRIBE_BIT: i32 = 1 << 8;

/// Topics by [`topic_key`] that a client does not get to see, each with
/// TOPIC_AUTHORIZATION_FAILED or [`UNCONFIRMED`].
struct Hidden(BTreeMap<String, i16>);

impl Hidden {
    fn is_refused(&self, topic: &str) -> bool {
        self.0.get(topic).is_some_and(|code| *code != UNCONFIRMED)
    }

    fn is_unconfirmed(&self, topic: &str) -> bool {
        self.0.get(topic) == Some(&UNCONFIRMED)
    }
}

const REFUSED_TEXT: &str = "the client may not describe a topic of the group";
const UNCONFIRMED_TEXT: &str = "Kafka cannot confirm the client's ACLs at the moment: retry";

impl<R: AsyncRead + Unpin> Requests<'_, R> {
    /// Removes groups and topics that the client may not describe from a response.
    pub(super) async fn hide(
        &mut self,
        header: &RequestHeader,
        request: &[u8],
        response: Vec<u8>,
    ) -> Result<Vec<u8>, ConnectionError> {
        let version = header.version;
        if !self.session.restricts_clients() {
            return Ok(response);
        }
        // A group that uses a hidden topic gets an error instead of its description.
        macro_rules! hide_described {
            ($response:ty, $topics:ident) => {{
                let mut described = <$response>::decode(&response, version)?;
                let used = described.groups.iter().flat_map($topics).cloned().collect();
                let hidden = self.hidden_topics(used).await?;
                for group in &mut described.groups {
                    let (code, message) = if $topics(group).any(|t| hidden.is_refused(t)) {
                        (TOPIC_AUTHORIZATION_FAILED, REFUSED_TEXT)
                    } else if $topics(group).any(|t| hidden.is_unconfirmed(t)) {
                        (UNCONFIRMED, UNCONFIRMED_TEXT)
                    } else {
                        continue;
                    };
                    group.group_id = std::mem::take(group).group_id;
                    group.error_code = code;
                    group.error_message = Some(message.into());
                }
                Ok(encode(&described, version))
            }};
        }
        match header.key {
            api::LIST_GROUPS => self.hide_groups(version, response).await,
            api::LIST_CONFIG_RESOURCES => {
                let mut list = ListConfigResourcesResponse::decode(&response, version)?;
                list.config_resources.retain(|group| {
                    self.session.role_includes(Right::Describe, &group.resource_name)
                });
                Ok(encode(&list, version))
            }
            api::OFFSET_FETCH => self.hide_offsets(version, request, response).await,
            api::CONSUMER_GROUP_HEARTBEAT => self.hide_assigned(version, response).await,
            api::CONSUMER_GROUP_DESCRIBE => hide_described!(ConsumerGroupDescribeResponse, topics),
            api::SHARE_GROUP_DESCRIBE => hide_described!(ShareGroupDescribeResponse, share_topics),
            api::STREAMS_GROUP_DESCRIBE => {
                hide_described!(StreamsGroupDescribeResponse, streams_topics)
            }
            api::DESCRIBE_SHARE_GROUP_OFFSETS => self.hide_share_offsets(version, response).await,
            _ => Ok(response),
        }
    }

    /// The groups of a FindCoordinator request that the client may not describe. While the upstream
    /// is away, clients must find their coordinator without its answer.
    pub(super) async fn denied_coordinators(
        &mut self,
        request: &FindCoordinatorRequest,
        version: i16,
        body: &[u8],
    ) -> Result<Denied, ConnectionError> {
        match request.key_type == GROUP && self.session.gateway.upstream().is_reachable() {
            true => self.denied(api::FIND_COORDINATOR, version, body).await,
            false => Ok(Denied::default()),
        }
    }

    async fn hide_groups(
        &mut self,
        version: i16,
        response: Vec<u8>,
    ) -> Result<Vec<u8>, ConnectionError> {
        let mut list = ListGroupsResponse::decode(&response, version)?;
        let needed = list.groups.iter().map(|g| (Right::Describe, g.group_id.clone())).collect();
        let mut refused = self.refused(needed).await?;
        if !refused.is_empty() && self.may_describe_cluster().await? {
            // Then the upstream lists all groups. The roles of Baton still apply.
            refused.retain(|(right, group), _| !self.session.role_includes(*right, group));
        }
        list.groups.retain(|g| !refused.contains_key(&(Right::Describe, g.group_id.clone())));
        Ok(encode(&list, version))
    }

    async fn may_describe_cluster(&mut self) -> Result<bool, ConnectionError> {
        if self.session.gateway.config.upstream.credentials.is_none() {
            return Ok(false);
        }
        let request = MetadataRequest {
            topics: Some(Vec::new()),
            allow_auto_topic_creation: false,
            include_cluster_authorized_operations: true,
            ..Default::default()
        };
        let operations = self.ask(&request, 10).await?.cluster_authorized_operations;
        // An upstream without access rules answers with the lowest number.
        Ok(operations != i32::MIN && operations & DESCRIBE_BIT != 0)
    }

    async fn hidden_topics(&mut self, topics: BTreeSet<String>) -> Result<Hidden, ConnectionError> {
        let needed = topics.into_iter().map(|topic| (Right::DescribeTopic, topic)).collect();
        let refused = self.refused(needed).await?.into_iter();
        Ok(Hidden(refused.map(|((_, topic), code)| (topic, code)).collect()))
    }

    /// Refused topics that the client has named get an error, and the others are left out.
    async fn hide_offsets(
        &mut self,
        version: i16,
        request: &[u8],
        response: Vec<u8>,
    ) -> Result<Vec<u8>, ConnectionError> {
        let mut offsets = OffsetFetchResponse::decode(&response, version)?;
        let grouped = offsets.groups.iter().flat_map(|g| &g.topics);
        let grouped = grouped.map(|t| topic_key(t.topic_id, &t.name));
        let topics = offsets.topics.iter().map(|t| t.name.clone()).chain(grouped).collect();
        let hidden = self.hidden_topics(topics).await?;
        if hidden.0.is_empty() {
            return Ok(response);
        }
        let request = OffsetFetchRequest::decode(request, version)?;
        if offsets.error_code == NONE
            && offsets.topics.iter().any(|t| hidden.is_unconfirmed(&t.name))
        {
            let asked = request.topics.unwrap_or_default();
            return Ok(encode(&failed_fetch(version, asked, UNCONFIRMED), version));
        }
        if request.topics.is_none() {
            offsets.topics.retain(|t| !hidden.is_refused(&t.name));
        }
        for t in offsets.topics.iter_mut().filter(|t| hidden.is_refused(&t.name)) {
            for p in &mut t.partitions {
                (p.committed_offset, p.error_code) = (-1, TOPIC_AUTHORIZATION_FAILED);
                (p.committed_leader_epoch, p.metadata) = (-1, Some(String::new()));
            }
        }
        for (group, asked) in offsets.groups.iter_mut().zip(&request.groups) {
            let mut keys = group.topics.iter().map(|t| topic_key(t.topic_id, &t.name));
            if group.error_code == NONE && keys.any(|key| hidden.is_unconfirmed(&key)) {
                *group = failed_group(version, asked.clone(), UNCONFIRMED);
            }
            let is_hidden = |id, name: &str| hidden.is_refused(&topic_key(id, name));
            if asked.topics.is_none() {
                group.topics.retain(|t| !is_hidden(t.topic_id, &t.name));
            }
            for t in group.topics.iter_mut().filter(|t| is_hidden(t.topic_id, &t.name)) {
                for p in &mut t.partitions {
                    (p.committed_offset, p.error_code) = (-1, TOPIC_AUTHORIZATION_FAILED);
                    (p.committed_leader_epoch, p.metadata) = (-1, Some(String::new()));
                }
            }
        }
        Ok(encode(&offsets, version))
    }

    async fn hide_share_offsets(
        &mut self,
        version: i16,
        response: Vec<u8>,
    ) -> Result<Vec<u8>, ConnectionError> {
        let mut described = DescribeShareGroupOffsetsResponse::decode(&response, version)?;
        let topics = described.groups.iter().flat_map(|g| &g.topics);
        let hidden = self.hidden_topics(topics.map(|t| t.topic_name.clone()).collect()).await?;
        for group in &mut described.groups {
            group.topics.retain(|t| !hidden.is_refused(&t.topic_name));
            if group.topics.iter().any(|t| hidden.is_unconfirmed(&t.topic_name)) {
                group.topics.clear();
                group.error_code = UNCONFIRMED;
                group.error_message = Some(UNCONFIRMED_TEXT.into());
            }
        }
        Ok(encode(&described, version))
    }

    /// A regular expression matches all topics, but Java clients fail if they are assigned one that
    /// they may not describe. No member reads these partitions, as if the topic did not match.
    /// Unconfirmed topics stay, so that members keep their partitions.
    async fn hide_assigned(
        &mut self,
        version: i16,
        response: Vec<u8>,
    ) -> Result<Vec<u8>, ConnectionError> {
        let mut heartbeat = ConsumerGroupHeartbeatResponse::decode(&response, version)?;
        let Some(assignment) = &mut heartbeat.assignment else { return Ok(response) };
        let topics = assignment.topic_partitions.iter().map(|t| topic_key(t.topic_id, ""));
        let hidden = self.hidden_topics(topics.collect()).await?;
        if hidden.0.is_empty() {
            return Ok(response);
        }
        assignment.topic_partitions.retain(|t| !hidden.is_refused(&topic_key(t.topic_id, "")));
        Ok(encode(&heartbeat, version))
    }
}

fn streams_topics(group: &StreamsGroup) -> impl Iterator<Item = &String> {
    group.topology.iter().flat_map(|t| t.subtopologies.iter().flatten()).flat_map(|s| {
        let internal = s.repartition_source_topics.iter().chain(&s.state_changelog_topics);
        s.source_topics.iter().chain(&s.repartition_sink_topics).chain(internal.map(|t| &t.name))
    })
}

fn share_topics(group: &ShareGroup) -> impl Iterator<Item = &String> {
    let topics = group.members.iter().flat_map(|m| &m.assignment.topic_partitions);
    topics.map(|t| &t.topic_name)
}

fn topics(group: &Group) -> impl Iterator<Item = &String> {
    let assignments = group.members.iter().flat_map(|m| [&m.assignment, &m.target_assignment]);
    assignments.flat_map(|a| &a.topic_partitions).map(|t| &t.topic_name)
}
