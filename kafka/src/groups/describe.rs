//! ConsumerGroupDescribe and DescribeGroups.
//!
//! DescribeGroups answers for groups of both protocols. In Kafka it shows groups of the consumer
//! protocol as dead, and so do tools that know only this request.

use super::{
    batches::{Batch, concurrently},
    http_workers::keep_upstream_topics,
    lane::Coordinator,
    member_ids::client_instance,
    read_sizes::distinct,
    service::{Caller, NodeGroups, UNEXPECTED, error_code},
};
use crate::{
    codec::messages::{
        ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse,
        ConsumerGroupDescribeResponseAssignment as Assignment,
        ConsumerGroupDescribeResponseDescribedGroup as ConsumerGroup,
        ConsumerGroupDescribeResponseMember as ConsumerMember,
        ConsumerGroupDescribeResponseTopicPartitions as TopicPartitions, DescribeGroupsRequest,
        DescribeGroupsResponse, DescribeGroupsResponseDescribedGroup as ClassicDescription,
        DescribeGroupsResponseDescribedGroupMember as DescribedMember,
    },
    error_codes::*,
};
use baton_coordinator::{
    command::{Command, GroupError, GroupState, GroupView, MemberView, Response},
    consumer_protocol::{
        CONSUMER_PROTOCOL_TYPE, ConsumerProtocolAssignment, ConsumerProtocolSubscription,
        VERSION_MAX,
    },
    types::{
        classic::{ClassicGroup, ClassicPhase},
        ids::{Partition, TopicName},
        topics::Metadata,
    },
};
use baton_node::RequestError;
use futures_util::StreamExt;
use std::collections::{BTreeMap, BTreeSet};

/// The first version of DescribeGroups with an error for unknown groups (KIP-1043).
const ERROR_FOR_UNKNOWN: i16 = 6;

/// Kafka's error code and its reason.
type Refused = (i16, String);

impl NodeGroups {
    async fn view(&self, caller: &Caller, group: &str) -> Result<GroupView, Refused> {
        caller.check(group).map_err(|e| (e.code(), e.to_string()))?;
        if self.lanes.find(group).is_some_and(|l| l.members.coordinator() == Coordinator::Upstream)
        {
            return Err((GROUP_ID_NOT_FOUND, "the upstream coordinates the group".into()));
        }
        if self.is_hidden(group) {
            let message = format!("group {group} uses no Kafka topic: run `baton group describe`");
            return Err((GROUP_ID_NOT_FOUND, message));
        }
        let _permit = self.admit_read(group).await.map_err(|e| (error_code(&e), e.to_string()))?;
        match self.request(group, Command::Describe).await {
            Ok(Response::Group(view)) => Ok(keep_upstream_topics(*view, &self.node.metadata())),
            Ok(_) => Err((UNEXPECTED, "unexpected response: report this as a bug".into())),
            Err(e) => Err((error_code(&e), e.to_string())),
        }
    }

    pub(super) async fn consumer_group_describe(
        &self,
        caller: &Caller,
        request: ConsumerGroupDescribeRequest,
    ) -> ConsumerGroupDescribeResponse {
        let describe = |group_id: String| async move {
            let described = match self.view(caller, &group_id).await {
                _ if group_id.is_empty() => Err((INVALID_GROUP_ID, "the group id is empty".into())),
                Ok(view) if view.classic.is_none() => {
                    Ok(consumer_group(view, &self.node.metadata()))
                }
                Ok(_) => {
                    Err((GROUP_ID_NOT_FOUND, format!("group {group_id} uses the classic protocol")))
                }
                Err(e) => Err(e),
            };
            (group_id, described)
        };
        let own: Vec<_> = concurrently(distinct(request.group_ids), describe).collect().await;
        let mut upstream = self.upstream_consumer_groups(&not_found(&own)).await;
        let groups = own.into_iter().map(|(group_id, own)| {
            upstream.remove(&group_id).unwrap_or(own).unwrap_or_else(|(error_code, message)| {
                let error_message = Some(message);
                ConsumerGroup { error_code, error_message, group_id, ..Default::default() }
            })
        });
        ConsumerGroupDescribeResponse { groups: groups.collect(), ..Default::default() }
    }

    pub(super) async fn describe_groups(
        &self,
        caller: &Caller,
        request: DescribeGroupsRequest,
    ) -> DescribeGroupsResponse {
        let describe = |group_id: String| async move {
            let described = self.view(caller, &group_id).await.map(describe);
            (group_id, described)
        };
        let own: Vec<_> = concurrently(distinct(request.groups), describe).collect().await;
        let mut upstream = self.upstream_groups(&not_found(&own)).await;
        let groups = own.into_iter().map(|(group_id, own)| {
            upstream.remove(&group_id).unwrap_or(own).unwrap_or_else(|(code, message)| {
                let has_error = code != GROUP_ID_NOT_FOUND || caller.version >= ERROR_FOR_UNKNOWN;
                ClassicDescription {
                    error_code: if has_error { code } else { NONE },
                    error_message: has_error.then_some(message),
                    group_id,
                    group_state: "Dead".into(),
                    ..Default::default()
                }
            })
        });
        DescribeGroupsResponse { groups: groups.collect(), ..Default::default() }
    }
}

/// The groups that only the upstream can have.
fn not_found<T>(described: &[(String, Result<T, Refused>)]) -> Vec<String> {
    let unknown = described.iter().filter(|(_, own)| matches!(own, Err((GROUP_ID_NOT_FOUND, _))));
    unknown.map(|(group, _)| group.clone()).collect()
}

/// What the upstream says about groups. Those that it does not have are absent.
type Described<T> = BTreeMap<String, Result<T, Refused>>;

/// Groups that had no members at Baton yet.
impl NodeGroups {
    /// Describes classic groups, without Baton's lock.
    async fn upstream_groups(&self, groups: &[String]) -> Described<ClassicDescription> {
        let build = |groups| DescribeGroupsRequest { groups, ..Default::default() };
        let batches = self.lanes.ask_coordinators(groups, 5..=5, build).await;
        let is_lock =
            |m: &DescribedMember| m.group_instance_id.as_deref() == Some(self.lanes.lock_name());
        let entry = |mut group: ClassicDescription| {
            if group.members.iter().any(is_lock) {
                (group.members, group.group_state) = (Vec::new(), "Empty".into());
            }
            let is_dead = group.error_code == NONE && group.group_state == "Dead";
            let code = if is_dead { GROUP_ID_NOT_FOUND } else { group.error_code };
            (group.group_id.clone(), code, group)
        };
        by_group(batches, |response| response.groups.into_iter().map(entry))
    }

    async fn upstream_consumer_groups(&self, groups: &[String]) -> Described<ConsumerGroup> {
        let build = |group_ids| ConsumerGroupDescribeRequest { group_ids, ..Default::default() };
        let batches = self.lanes.ask_coordinators(groups, 0..=1, build).await;
        let entry = |group: ConsumerGroup| (group.group_id.clone(), group.error_code, group);
        by_group(batches, |response| response.groups.into_iter().map(entry))
    }
}

/// `entries` splits a response into each group's id, error code and description. If a coordinator
/// does not answer or is not ready, the client asks again. It must not take the group for deleted.
fn by_group<R, T, I: Iterator<Item = (String, i16, T)>>(
    batches: Vec<Batch<R>>,
    entries: impl Fn(R) -> I,
) -> Described<T> {
    let mut described = Described::new();
    for (groups, response) in batches {
        if let Err(e) = &response {
            let unanswered = |group| (group, Err((COORDINATOR_NOT_AVAILABLE, e.to_string())));
            described.extend(groups.into_iter().map(unanswered));
        }
        for (group, code, description) in response.ok().flatten().into_iter().flat_map(&entries) {
            if code == NONE {
                described.insert(group, Ok(description));
            } else if RETRIABLE.contains(&code) {
                let reason = "the upstream's coordinator of the group is not ready: retry";
                described.insert(group, Err((code, reason.into())));
            }
        }
    }
    described
}

fn consumer_group(view: GroupView, metadata: &Metadata) -> ConsumerGroup {
    ConsumerGroup {
        group_id: view.group.into(),
        group_state: format!("{:?}", view.state),
        group_epoch: view.group_epoch,
        assignment_epoch: view.target_epoch,
        assignor_name: view.assignor,
        members: view.members.into_iter().map(|m| consumer_member(m, metadata)).collect(),
        ..Default::default()
    }
}

fn consumer_member(m: MemberView, metadata: &Metadata) -> ConsumerMember {
    ConsumerMember {
        member_id: m.member.into(),
        instance_id: m.instance_id.as_ref().map(client_instance),
        rack_id: m.details.rack,
        member_epoch: m.member_epoch,
        client_id: m.details.client.id,
        client_host: m.details.client.host,
        subscribed_topic_names: names(&m.subscribed),
        subscribed_topic_regex: Some(m.regex.unwrap_or_default()),
        assignment: assignment(&m.assigned, metadata),
        target_assignment: assignment(&m.target, metadata),
        member_type: i8::from(!m.details.classic),
    }
}

fn names(topics: &BTreeSet<TopicName>) -> Vec<String> {
    topics.iter().map(ToString::to_string).collect()
}

fn assignment(partitions: &BTreeSet<Partition>, metadata: &Metadata) -> Assignment {
    let mut topics = BTreeMap::<&TopicName, Vec<i32>>::new();
    for p in partitions {
        topics.entry(&p.topic).or_default().push(p.partition);
    }
    let topic_partitions = topics.into_iter().map(|(topic, partitions)| TopicPartitions {
        topic_id: metadata.topics.get(topic).map_or(0, |t| t.id),
        topic_name: topic.to_string(),
        partitions,
    });
    Assignment { topic_partitions: topic_partitions.collect() }
}

fn describe(view: GroupView) -> ClassicDescription {
    match view.classic {
        Some(classic) => describe_classic(view.group.into(), *classic),
        None => describe_consumer(view),
    }
}

fn describe_classic(group_id: String, group: ClassicGroup) -> ClassicDescription {
    let stable = group.phase == ClassicPhase::Stable;
    let protocol = group.protocol.filter(|_| stable).unwrap_or_default();
    let members = group.members.iter().map(|(id, m)| DescribedMember {
        member_id: id.to_string(),
        group_instance_id: m.instance_id.as_ref().map(client_instance),
        client_id: m.client_id.clone(),
        client_host: m.client_host.clone(),
        member_metadata: m.metadata(&protocol).cloned().unwrap_or_default().into(),
        member_assignment: if stable { m.assignment.clone().into() } else { Vec::new() },
    });
    ClassicDescription {
        group_id,
        group_state: match group.phase {
            ClassicPhase::Empty => "Empty",
            ClassicPhase::Preparing => "PreparingRebalance",
            ClassicPhase::Completing => "CompletingRebalance",
            ClassicPhase::Stable => "Stable",
        }
        .into(),
        protocol_type: group.protocol_type.unwrap_or_default(),
        members: members.collect(),
        protocol_data: protocol,
        ..Default::default()
    }
}

/// A group of the consumer protocol in the terms of the classic one.
fn describe_consumer(view: GroupView) -> ClassicDescription {
    let members = view.members.into_iter().map(|m| {
        let subscription = ConsumerProtocolSubscription {
            topics: m.subscribed.iter().cloned().collect(),
            rack: m.details.rack,
            ..Default::default()
        };
        let assigned = ConsumerProtocolAssignment {
            partitions: m.assigned.into_iter().collect(),
            user_data: None,
        };
        DescribedMember {
            member_id: m.member.into(),
            group_instance_id: m.instance_id.as_ref().map(client_instance),
            client_id: m.details.client.id,
            client_host: m.details.client.host,
            // Only names that are too long for the format cannot be encoded.
            member_metadata: subscription.encode(VERSION_MAX).unwrap_or_default(),
            member_assignment: assigned.encode(VERSION_MAX).unwrap_or_default(),
        }
    });
    ClassicDescription {
        group_id: view.group.into(),
        // Older tools know only the states of the classic protocol.
        group_state: match view.state {
            GroupState::Assigning => "PreparingRebalance".into(),
            GroupState::Reconciling => "CompletingRebalance".into(),
            state => format!("{state:?}"),
        },
        protocol_type: CONSUMER_PROTOCOL_TYPE.into(),
        protocol_data: view.assignor,
        members: members.collect(),
        ..Default::default()
    }
}

/// Whether the group does not exist.
pub(super) fn is_unknown(error: &RequestError) -> bool {
    matches!(error, RequestError::Group(GroupError::UnknownGroup { .. }))
}
