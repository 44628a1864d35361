//! The group of the upstream: its members, offsets and settings.

use super::{SECRET_GROUP, TOPIC};
use crate::{
    codec::{api, messages::*},
    error_codes::*,
};
use std::collections::{BTreeMap, BTreeSet};

/// The group of all requests.
#[derive(Default)]
pub struct FakeGroup {
    /// The member id that has the lock. A join without a member id replaces it.
    pub lock_owner: Option<String>,
    /// The lock's metadata at the last rebalance. Replacing a lock causes no rebalance.
    pub subscription: Vec<u8>,
    /// Baton's account has ACLs only for some topics.
    pub hides_topics: bool,
    pub joins: u32,
    /// The members that are not the lock.
    pub consumers: BTreeSet<String>,
    pub offsets: BTreeMap<i32, i64>,
    /// The longest session that it allows.
    pub session_max_ms: Option<i32>,
    /// Does not answer the next join, like Kafka while it waits for more members.
    pub delays_join: bool,
    /// Loses the connection at the next commit, and keeps the commit.
    pub delays_next_commit: bool,
    pub delayed: Option<OffsetCommitRequest>,
    /// Does not answer commits while this is set.
    pub delays_commits: bool,
    /// Does not answer offset fetches while this is set.
    pub delays_fetches: bool,
    /// The error codes of the group and of each partition in offset fetches.
    pub fetch_errors: (i16, i16),
    /// All offsets that it has stored, in order.
    pub stored: Vec<i64>,
    /// How many commits it has received.
    pub commits: u32,
    /// Refuses commits with more partitions, as Kafka refuses an oversized record batch.
    pub partitions_max: Option<usize>,
    pub throttle_time_ms: i32,
    /// Its settings, by their names.
    pub settings: BTreeMap<String, String>,
}

impl FakeGroup {
    /// Whether the response to a request of this API has to wait.
    pub(super) fn delays(&self, key: i16) -> bool {
        key == api::JOIN_GROUP && self.delays_join
            || key == api::OFFSET_COMMIT && self.delays_commits
            || key == api::OFFSET_FETCH && self.delays_fetches
    }

    pub(super) fn join(&mut self, request: &JoinGroupRequest) -> JoinGroupResponse {
        let is_lock = request.group_instance_id.is_some();
        if self.session_max_ms.is_some_and(|max| request.session_timeout_ms > max) {
            return JoinGroupResponse { error_code: INVALID_SESSION_TIMEOUT, ..Default::default() };
        }
        if self.lock_owner.as_ref() == Some(&request.member_id) {
            self.subscription.clone_from(&request.protocols[0].metadata);
            return joined(request.member_id.clone(), None);
        }
        if !request.member_id.is_empty() && !self.consumers.contains(&request.member_id) {
            return JoinGroupResponse { error_code: UNKNOWN_MEMBER_ID, ..Default::default() };
        }
        if is_lock != self.consumers.is_empty() {
            return JoinGroupResponse {
                error_code: INCONSISTENT_GROUP_PROTOCOL,
                ..Default::default()
            };
        }
        self.joins += 1;
        let (mut member_id, mut replaced) = (request.member_id.clone(), None);
        if is_lock {
            member_id = format!("lock-{}", self.joins);
            replaced = self.lock_owner.replace(member_id.clone());
            if replaced.is_none() {
                self.subscription.clone_from(&request.protocols[0].metadata);
            }
        } else if member_id.is_empty() {
            member_id = format!("consumer-{}", self.joins);
            self.consumers.insert(member_id.clone());
        }
        joined(member_id, replaced)
    }

    pub fn commit(&mut self, request: &OffsetCommitRequest) -> OffsetCommitResponse {
        self.commits += 1;
        let partitions = request.topics.iter().map(|t| t.partitions.len()).sum::<usize>();
        let error_code = match &self.lock_owner {
            _ if self.partitions_max.is_some_and(|max| partitions > max) => {
                INVALID_COMMIT_OFFSET_SIZE
            }
            _ if self.consumers.contains(&request.member_id) => NONE,
            None => {
                if request.member_id.is_empty() && self.consumers.is_empty() {
                    NONE
                } else {
                    UNKNOWN_MEMBER_ID
                }
            }
            Some(lock_owner) if *lock_owner == request.member_id => NONE,
            _ if request.member_id.is_empty() => UNKNOWN_MEMBER_ID,
            _ => FENCED_INSTANCE_ID,
        };
        let mut response =
            OffsetCommitResponse { throttle_time_ms: self.throttle_time_ms, ..Default::default() };
        for t in &request.topics {
            let mut topic =
                OffsetCommitResponseTopic { name: t.name.clone(), ..Default::default() };
            for p in &t.partitions {
                if error_code == NONE {
                    self.offsets.insert(p.partition_index, p.committed_offset);
                    self.stored.push(p.committed_offset);
                }
                let partition_index = p.partition_index;
                topic
                    .partitions
                    .push(OffsetCommitResponsePartition { partition_index, error_code });
            }
            response.topics.push(topic);
        }
        response
    }

    /// A lock subscribes to every topic that has offsets.
    pub(super) fn delete_offsets(&mut self, request: OffsetDeleteRequest) -> OffsetDeleteResponse {
        if request.group_id == SECRET_GROUP {
            return OffsetDeleteResponse {
                error_code: GROUP_AUTHORIZATION_FAILED,
                ..Default::default()
            };
        }
        let error_code = if self.lock_owner.is_some() || !self.consumers.is_empty() {
            GROUP_SUBSCRIBED_TO_TOPIC
        } else {
            NONE
        };
        let mut response = OffsetDeleteResponse::default();
        for t in request.topics {
            let mut topic = OffsetDeleteResponseTopic { name: t.name, partitions: Vec::new() };
            for OffsetDeleteRequestPartition { partition_index } in t.partitions {
                if error_code == NONE {
                    self.offsets.remove(&partition_index);
                }
                topic
                    .partitions
                    .push(OffsetDeleteResponsePartition { partition_index, error_code });
            }
            response.topics.push(topic);
        }
        response
    }

    pub(super) fn describe(&self, names: &[String]) -> DescribeGroupsResponse {
        let member = |id: &String| DescribeGroupsResponseDescribedGroupMember {
            member_id: id.clone(),
            group_instance_id: (self.lock_owner.as_ref() == Some(id))
                .then(|| format!("baton-{:032x}", 1)),
            ..Default::default()
        };
        let group = |group_id: &String| DescribeGroupsResponseDescribedGroup {
            error_code: if group_id == SECRET_GROUP { GROUP_AUTHORIZATION_FAILED } else { NONE },
            group_id: group_id.into(),
            group_state: match &self.lock_owner {
                None if self.consumers.is_empty() => "Dead".into(),
                None => "Stable".into(),
                Some(_) if self.delays_join => "PreparingRebalance".into(),
                Some(_) => "Stable".into(),
            },
            members: self.lock_owner.iter().chain(&self.consumers).map(member).collect(),
            ..Default::default()
        };
        DescribeGroupsResponse { groups: names.iter().map(group).collect(), ..Default::default() }
    }

    pub(super) fn describe_settings(&self) -> DescribeConfigsResponse {
        let config = |(name, value): (&String, &String)| {
            DescribeConfigsResponseDescribeConfigsResourceResult {
                name: name.clone(),
                value: Some(value.clone()),
                config_source: 8,
                ..Default::default()
            }
        };
        let configs = self.settings.iter().map(config).collect();
        let group = DescribeConfigsResponseDescribeConfigsResult { configs, ..Default::default() };
        DescribeConfigsResponse { results: vec![group], ..Default::default() }
    }

    pub(super) fn fetch(&self, request: OffsetFetchRequest) -> OffsetFetchResponse {
        if self.hides_topics
            && let Some(name) =
                request.topics.into_iter().flatten().map(|t| t.name).find(|name| name != TOPIC)
        {
            let error_code = TOPIC_AUTHORIZATION_FAILED;
            let partitions =
                vec![OffsetFetchResponsePartition { error_code, ..Default::default() }];
            let topics = vec![OffsetFetchResponseTopic { name, partitions }];
            return OffsetFetchResponse { topics, ..Default::default() };
        }
        let (error_code, partition_error) = self.fetch_errors;
        if error_code != NONE {
            return OffsetFetchResponse { error_code, ..Default::default() };
        }
        let partition = |(partition_index, offset): (&i32, &i64)| OffsetFetchResponsePartition {
            partition_index: *partition_index,
            committed_offset: if partition_error == NONE { *offset } else { -1 },
            error_code: partition_error,
            ..Default::default()
        };
        let partitions = self.offsets.iter().map(partition).collect();
        let topic = OffsetFetchResponseTopic { name: TOPIC.into(), partitions };
        OffsetFetchResponse { topics: vec![topic], ..Default::default() }
    }
}

/// Kafka names a static member that was `replaced` as the leader.
fn joined(member_id: String, replaced: Option<String>) -> JoinGroupResponse {
    let leader = replaced.unwrap_or_else(|| member_id.clone());
    JoinGroupResponse { generation_id: 1, leader, member_id, ..Default::default() }
}

/// The response to the deletion of a group that the upstream does not have.
pub(super) fn refuse_deletion() -> DeleteGroupsResponse {
    let error_code = GROUP_ID_NOT_FOUND;
    let result = DeleteGroupsResponseDeletableGroupResult { error_code, ..Default::default() };
    DeleteGroupsResponse { results: vec![result], ..Default::default() }
}
