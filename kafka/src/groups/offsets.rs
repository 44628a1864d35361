//! OffsetFetch, and what it shares with the commits.

mod commits;
mod completed;
mod failed_reads;
mod names;
mod requests;

use super::{
    batches::concurrently,
    describe::is_unknown,
    lane::{LaneError, OffsetRequest},
    service::{Caller, NodeGroups},
};
use crate::{codec::messages::*, error_codes::*};
use baton_coordinator::command::Command;
pub use completed::Completed;
use failed_reads::{failed_topics, mark_unstable};
use futures_util::StreamExt;
use names::Names;
use requests::Fetch;
pub use requests::{COMMIT_VERSION, Commit, READ_VERSION};
use std::collections::BTreeSet;

/// The first version in which topics have ids instead of names.
const OFFSETS_BY_ID: i16 = 10;

/// The offsets that a read has found, or the error code of the group.
type Fetched = Result<Vec<OffsetFetchResponseTopic>, i16>;

impl NodeGroups {
    pub(super) async fn offset_fetch(
        &self,
        caller: &Caller,
        request: OffsetFetchRequest,
    ) -> OffsetFetchResponse {
        if caller.version < 8 {
            return self.fetch_one(caller, request).await;
        }
        let mut fetched_whole = BTreeSet::new();
        let fetch = |group: OffsetFetchRequestGroup| {
            // Repeating such a request could multiply the response without a limit.
            let is_repeated =
                group.topics.is_none() && !fetched_whole.insert(group.group_id.clone());
            async move {
                let fetched = match is_repeated {
                    true => Err(INVALID_REQUEST),
                    false => self.fetch_group(caller, &group, request.require_stable).await,
                };
                group_response(caller.version, group, fetched)
            }
        };
        let groups = concurrently(request.groups, fetch).collect().await;
        OffsetFetchResponse { groups, ..Default::default() }
    }

    async fn fetch_group(
        &self,
        caller: &Caller,
        group: &OffsetFetchRequestGroup,
        require_stable: bool,
    ) -> Result<Vec<OffsetFetchResponseTopics>, i16> {
        caller.check(&group.group_id).map_err(|e| e.code())?;
        let fetch = |topics| Fetch {
            request: OffsetFetchRequest {
                group_id: group.group_id.clone(),
                topics,
                require_stable,
                ..Default::default()
            },
            member: group.member_id.as_ref().map(|id| caller.member(id)),
            epoch: group.member_epoch,
        };
        if caller.version < OFFSETS_BY_ID {
            let named = |t: &OffsetFetchRequestTopics| named_topic(t.name.clone(), t);
            let asked = group.topics.as_ref().map(|topics| topics.iter().map(named).collect());
            let topics = self.fetch(caller, fetch(asked)).await?;
            return Ok(topics.into_iter().map(|t| grouped_topic(0, t)).collect());
        }
        let Some(asked) = &group.topics else {
            let topics = self.fetch(caller, fetch(None)).await?;
            let names = self.ids_of(topics.iter().map(|t| t.name.as_str())).await;
            return Ok(with_ids(topics, &names.complete()?));
        };
        let names = self.names_of(asked.iter().map(|t| t.topic_id)).await.complete()?;
        let (known, unknown): (Vec<_>, Vec<_>) =
            asked.iter().partition(|t| !names.name(t.topic_id).is_empty());
        let known = known.into_iter().map(|t| named_topic(names.name(t.topic_id), t));
        let mut topics = with_ids(self.fetch(caller, fetch(Some(known.collect()))).await?, &names);
        topics.extend(unknown.into_iter().map(unknown_topic));
        Ok(topics)
    }

    /// Up to version 7, a request is for one group.
    async fn fetch_one(&self, caller: &Caller, request: OffsetFetchRequest) -> OffsetFetchResponse {
        let asked = request.topics.clone().unwrap_or_default();
        match self.fetch(caller, Fetch { request, member: None, epoch: -1 }).await {
            Ok(topics) => OffsetFetchResponse { topics, ..Default::default() },
            Err(error_code) => failed_fetch(caller.version, asked, error_code),
        }
    }

    async fn fetch(&self, caller: &Caller, fetch: Fetch) -> Fetched {
        let group = fetch.request.group_id.clone();
        let (is_member, request) = (fetch.member.is_some(), fetch.request.clone());
        let result = async {
            caller.check(&group)?;
            // The read waits for Kafka, so it keeps no permit.
            self.admit_read(&group).await?;
            match self.lanes.read(&group, fetch).await {
                // Only the upstream has the group, if anyone has. There is no member to check.
                Err(e) if e.code() == GROUP_ID_NOT_FOUND => {
                    let anonymous = Fetch { request: request.clone(), member: None, epoch: -1 };
                    self.lanes.read(&group, anonymous).await
                }
                read => read,
            }
        };
        let response = match result.await {
            Err(LaneError::NotLeader) if caller.is_at_broker && !is_member => {
                self.upstream_offsets(&group, &request).await?
            }
            result => result.map_err(|e| e.code())?.1,
        };
        let response = response.ok_or(COORDINATOR_LOAD_IN_PROGRESS)?;
        match response.error_code {
            NONE => Ok(mark_unstable(response.topics)),
            code => Err(code),
        }
    }

    /// The offsets of a group that Baton does not know. Tools read them at the broker that lists the
    /// group, which is its coordinator.
    async fn upstream_offsets(
        &self,
        group: &str,
        request: &OffsetFetchRequest,
    ) -> Result<Option<OffsetFetchResponse>, i16> {
        let described = self.request(group, Command::Describe).await;
        if !described.is_err_and(|e| is_unknown(&e)) {
            return Err(NOT_COORDINATOR);
        }
        let versions = READ_VERSION..=READ_VERSION;
        let response = self.lanes.ask_upstream(group, request, versions).await;
        match response.map_err(|_| COORDINATOR_LOAD_IN_PROGRESS)? {
            Some(response) if Fetch::error(&response) != NONE => Err(Fetch::error(&response)),
            response => Ok(response),
        }
    }
}

fn group_response(
    version: i16,
    group: OffsetFetchRequestGroup,
    fetched: Result<Vec<OffsetFetchResponseTopics>, i16>,
) -> OffsetFetchResponseGroup {
    match fetched {
        Ok(topics) => {
            OffsetFetchResponseGroup { group_id: group.group_id, topics, error_code: NONE }
        }
        Err(error_code) => failed_group(version, group, error_code),
    }
}

/// The response to a failed request for one group, up to version 7.
pub fn failed_fetch(
    version: i16,
    asked: Vec<OffsetFetchRequestTopic>,
    error_code: i16,
) -> OffsetFetchResponse {
    let topics = failed_topics(version, asked, error_code);
    OffsetFetchResponse { topics, error_code, ..Default::default() }
}

/// The same for one of the groups in a later version.
pub fn failed_group(
    version: i16,
    group: OffsetFetchRequestGroup,
    error_code: i16,
) -> OffsetFetchResponseGroup {
    let asked = group.topics.unwrap_or_default();
    let named = asked.iter().map(|t| named_topic(t.name.clone(), t)).collect();
    let failed = failed_topics(version, named, error_code).into_iter().zip(&asked);
    let topics = failed.map(|(topic, asked)| grouped_topic(asked.topic_id, topic));
    OffsetFetchResponseGroup { group_id: group.group_id, topics: topics.collect(), error_code }
}

fn named_topic(name: String, topic: &OffsetFetchRequestTopics) -> OffsetFetchRequestTopic {
    OffsetFetchRequestTopic { name, partition_indexes: topic.partition_indexes.clone() }
}

/// Leaves out the offsets of deleted topics, which have no id.
fn with_ids(
    topics: Vec<OffsetFetchResponseTopic>,
    names: &Names,
) -> Vec<OffsetFetchResponseTopics> {
    let mut grouped = Vec::new();
    for topic in topics {
        grouped.extend(names.ids(&topic.name).iter().map(|id| grouped_topic(*id, topic.clone())));
    }
    grouped
}

fn unknown_topic(topic: &OffsetFetchRequestTopics) -> OffsetFetchResponseTopics {
    let partition = |partition_index: &i32| OffsetFetchResponsePartitions {
        partition_index: *partition_index,
        committed_offset: -1,
        error_code: UNKNOWN_TOPIC_ID,
        ..Default::default()
    };
    let partitions = topic.partition_indexes.iter().map(partition).collect();
    OffsetFetchResponseTopics { topic_id: topic.topic_id, partitions, ..Default::default() }
}

fn grouped_topic(topic_id: u128, topic: OffsetFetchResponseTopic) -> OffsetFetchResponseTopics {
    let partitions = topic.partitions.into_iter().map(grouped_partition).collect();
    OffsetFetchResponseTopics { topic_id, name: topic.name, partitions }
}

fn grouped_partition(p: OffsetFetchResponsePartition) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index: p.partition_index,
        committed_offset: p.committed_offset,
        committed_leader_epoch: p.committed_leader_epoch,
        metadata: p.metadata,
        error_code: p.error_code,
    }
}
