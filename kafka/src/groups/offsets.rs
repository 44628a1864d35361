//! OffsetCommit, OffsetFetch and TxnOffsetCommit.

mod completed;
mod names;
mod requests;

use super::{
    batches::concurrently,
    describe::is_unknown,
    lane::{Committed, LaneError, OffsetRequest},
    service::{Caller, NodeGroups},
};
use crate::{codec::messages::*, error_codes::*};
use baton_coordinator::{command::Command, types::ids::Partition};
pub use completed::Completed;
use futures_util::StreamExt;
pub use requests::{COMMIT_VERSION, Commit, READ_VERSION};
use requests::{Fetch, Refused, TxnCommit, refused};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Instant,
};

/// The first versions in which topics have ids instead of names.
const OFFSETS_BY_ID: i16 = 10;
const TXN_OFFSETS_BY_ID: i16 = 6;

/// The first version in which members of the consumer protocol read offsets. Some clients with an
/// older one ignore the error code of the group if its partitions have one.
const MEMBER_READS: i16 = 9;

/// The result of a commit for each partition.
#[derive(Default)]
struct Results {
    refused: Refused,
    stored: Arc<BTreeMap<Partition, i16>>,
    /// For all other partitions.
    other: i16,
}
impl Results {
    /// `topic` is empty if the client has sent an unknown id.
    fn code(&self, topic: &str, partition: i32, has_ids: bool) -> i16 {
        if topic.is_empty() {
            return if has_ids { UNKNOWN_TOPIC_ID } else { UNKNOWN_TOPIC_OR_PARTITION };
        }
        let p = Partition::new(topic, partition);
        self.refused.get(&p).or(self.stored.get(&p)).copied().unwrap_or(self.other)
    }
    fn failed(code: i16) -> Self {
        Self { other: code, ..Default::default() }
    }
}

impl NodeGroups {
    pub(super) async fn offset_commit(
        &self,
        caller: &Caller,
        mut request: OffsetCommitRequest,
    ) -> OffsetCommitResponse {
        caller.heartbeats.note_commit(Instant::now());
        request.topics.retain(|t| !t.partitions.is_empty());
        let has_ids = caller.version >= OFFSETS_BY_ID;
        if has_ids {
            let names = self.names_of(request.topics.iter().map(|t| t.topic_id)).await;
            request.topics.iter_mut().for_each(|t| t.name = names.name(t.topic_id));
        }
        let sender = caller.sender(&request.member_id, &request.group_instance_id);
        let mut commit = Commit { version: caller.version, sender, request: request.clone() };
        commit.request.topics.retain(|t| caller.topic_error(t.topic_id, &t.name).is_none());
        let result = async {
            caller.check(&request.group_id)?;
            self.lanes.of(&request.group_id).commit(commit).await
        };
        let results = match result.await {
            Err(e) => Results::failed(e.code()),
            Ok(Committed { accepted, stored }) => {
                let other = COORDINATOR_LOAD_IN_PROGRESS;
                Results { refused: refused(accepted.as_ref()), stored, other }
            }
        };
        let topics = request.topics.into_iter().map(|t| OffsetCommitResponseTopic {
            partitions: t
                .partitions
                .iter()
                .map(|p| OffsetCommitResponsePartition {
                    partition_index: p.partition_index,
                    error_code: caller
                        .topic_error(t.topic_id, &t.name)
                        .unwrap_or_else(|| results.code(&t.name, p.partition_index, has_ids)),
                })
                .collect(),
            name: t.name,
            topic_id: t.topic_id,
        });
        OffsetCommitResponse { topics: topics.collect(), ..Default::default() }
    }

    pub(super) async fn txn_offset_commit(
        &self,
        caller: &Caller,
        mut request: TxnOffsetCommitRequest,
    ) -> TxnOffsetCommitResponse {
        caller.heartbeats.note_transaction();
        request.topics.retain(|t| !t.partitions.is_empty());
        let has_ids = caller.version >= TXN_OFFSETS_BY_ID;
        if has_ids {
            let names = self.names_of(request.topics.iter().map(|t| t.topic_id)).await;
            request.topics.iter_mut().for_each(|t| t.name = names.name(t.topic_id));
        }
        // Older clients do not expect these errors (KIP-1319).
        let code = |code: i16| match code {
            _ if has_ids => code,
            c if c == GROUP_ID_NOT_FOUND || c == STALE_MEMBER_EPOCH => ILLEGAL_GENERATION,
            code => code,
        };
        let sender = caller.sender(&request.member_id, &request.group_instance_id);
        let mut commit = TxnCommit { version: caller.version, sender, request: request.clone() };
        commit.request.topics.retain(|t| caller.topic_error(t.topic_id, &t.name).is_none());
        let result = async {
            caller.check(&request.transactional_id)?;
            caller.check(&request.group_id)?;
            self.lanes.of(&request.group_id).commit_in_transaction(&commit).await
        };
        let results = match result.await {
            Err(e) => Results::failed(code(e.code())),
            Ok((accepted, response)) => {
                let topics = response.iter().flat_map(|r| &r.topics);
                let stored = topics.flat_map(|t| {
                    let partitions = t.partitions.iter();
                    partitions.map(|p| (Partition::new(&*t.name, p.partition_index), p.error_code))
                });
                let mut refused = refused(accepted.as_ref());
                refused.values_mut().for_each(|c| *c = code(*c));
                // One refused partition keeps the others from being sent.
                let other = refused.values().next().copied();
                let other = other.unwrap_or(COORDINATOR_LOAD_IN_PROGRESS);
                Results { refused, stored: Arc::new(stored.collect()), other }
            }
        };
        let topics = request.topics.into_iter().map(|t| TxnOffsetCommitResponseTopic {
            partitions: t
                .partitions
                .iter()
                .map(|p| TxnOffsetCommitResponsePartition {
                    partition_index: p.partition_index,
                    error_code: caller
                        .topic_error(t.topic_id, &t.name)
                        .unwrap_or_else(|| results.code(&t.name, p.partition_index, has_ids)),
                })
                .collect(),
            name: t.name,
            topic_id: t.topic_id,
        });
        TxnOffsetCommitResponse { topics: topics.collect(), ..Default::default() }
    }

    pub(super) async fn offset_fetch(
        &self,
        caller: &Caller,
        request: OffsetFetchRequest,
    ) -> OffsetFetchResponse {
        if caller.version < 8 {
            return self.fetch_one(caller, request).await;
        }
        let mut fetched_whole = BTreeSet::new();
        let fetch = |mut group: OffsetFetchRequestGroup| {
            // Repeating such a request could multiply the response without a limit.
            if group.topics.is_none() && !fetched_whole.insert(group.group_id.clone()) {
                group.topics = Some(Vec::new());
            }
            self.fetch_group(caller, group, request.require_stable)
        };
        let groups = concurrently(request.groups, fetch).collect().await;
        OffsetFetchResponse { groups, ..Default::default() }
    }

    async fn fetch_group(
        &self,
        caller: &Caller,
        group: OffsetFetchRequestGroup,
        require_stable: bool,
    ) -> OffsetFetchResponseGroup {
        let has_ids = caller.version >= OFFSETS_BY_ID;
        let ids = group.topics.iter().flatten().map(|t| t.topic_id).filter(|_| has_ids);
        let (names, mut unknown) = (self.names_of(ids).await, Vec::new());
        let topics = group.topics.map(|topics| {
            let mut known = Vec::new();
            for t in topics {
                let name = if has_ids { names.name(t.topic_id) } else { t.name };
                match has_ids && name.is_empty() {
                    true => unknown.push(unknown_topic(t.topic_id, t.partition_indexes)),
                    false => known.push(OffsetFetchRequestTopic {
                        name,
                        partition_indexes: t.partition_indexes,
                    }),
                }
            }
            known
        });
        let asked = topics.clone().unwrap_or_default();
        let fetch = Fetch {
            request: OffsetFetchRequest {
                group_id: group.group_id.clone(),
                topics,
                require_stable,
                ..Default::default()
            },
            member: group.member_id.map(|id| caller.member(&id)),
            epoch: group.member_epoch,
        };
        let (mut topics, error_code) = self.fetch(caller, fetch).await;
        let is_temporary = [NOT_COORDINATOR, COORDINATOR_LOAD_IN_PROGRESS].contains(&error_code);
        if is_temporary && caller.version >= MEMBER_READS {
            // librdkafka repeats the request only for partitions with this code. It waits for the
            // others for ever, and then releases no partitions.
            topics = without_offsets(asked, UNSTABLE_OFFSET_COMMIT);
        }
        let metadata = self.node.metadata();
        let id = |name: &str| match metadata.topics.get(&name.into()) {
            Some(topic) => topic.id,
            None => names.id(name),
        };
        let fetched = topics.into_iter().map(|t| OffsetFetchResponseTopics {
            topic_id: id(&t.name),
            name: t.name,
            partitions: t.partitions.into_iter().map(grouped_partition).collect(),
        });
        // Offsets of deleted topics have no id.
        let topics = fetched.filter(|t| !has_ids || t.topic_id != 0).chain(unknown).collect();
        OffsetFetchResponseGroup { group_id: group.group_id, topics, error_code }
    }

    /// Up to version 7, a request is for one group.
    async fn fetch_one(&self, caller: &Caller, request: OffsetFetchRequest) -> OffsetFetchResponse {
        let asked = request.topics.clone().unwrap_or_default();
        let (mut topics, error_code) =
            self.fetch(caller, Fetch { request, member: None, epoch: -1 }).await;
        if caller.version < 2 && error_code != NONE {
            // The response has no other place for the error.
            topics = without_offsets(asked, error_code);
        }
        OffsetFetchResponse { topics, error_code, ..Default::default() }
    }

    async fn fetch(&self, caller: &Caller, fetch: Fetch) -> (Vec<OffsetFetchResponseTopic>, i16) {
        let group = fetch.request.group_id.clone();
        let (is_member, request) = (fetch.member.is_some(), fetch.request.clone());
        let result = async {
            caller.check(&group)?;
            match self.lanes.read(&group, fetch).await {
                // Only the upstream has the group, if anyone has. There is no member to check.
                Err(e) if e.code() == GROUP_ID_NOT_FOUND => {
                    let anonymous = Fetch { request: request.clone(), member: None, epoch: -1 };
                    self.lanes.read(&group, anonymous).await
                }
                read => read,
            }
        };
        match result.await {
            Err(LaneError::NotLeader) if caller.is_at_broker && !is_member => {
                self.upstream_offsets(&group, &request).await
            }
            Ok((_, response)) => {
                response.map_or_else(Default::default, |r| (r.topics, r.error_code))
            }
            Err(e) => (Vec::new(), e.code()),
        }
    }

    /// The offsets of a group that Baton does not know. Tools read them at the broker that lists the
    /// group, which is its coordinator.
    async fn upstream_offsets(
        &self,
        group: &str,
        request: &OffsetFetchRequest,
    ) -> (Vec<OffsetFetchResponseTopic>, i16) {
        let described = self.request(group, Command::Describe).await;
        if !described.is_err_and(|e| is_unknown(&e)) {
            return (Vec::new(), NOT_COORDINATOR);
        }
        let versions = READ_VERSION..=READ_VERSION;
        match self.lanes.ask_upstream(group, request, versions).await {
            Ok(Some(response)) => {
                let code = Fetch::error(&response);
                (response.topics, code)
            }
            _ => (Vec::new(), COORDINATOR_LOAD_IN_PROGRESS),
        }
    }
}

fn without_offsets(
    asked: Vec<OffsetFetchRequestTopic>,
    error_code: i16,
) -> Vec<OffsetFetchResponseTopic> {
    let partition = |partition_index| OffsetFetchResponsePartition {
        partition_index,
        committed_offset: -1,
        error_code,
        ..Default::default()
    };
    let topics = asked.into_iter().map(|t| OffsetFetchResponseTopic {
        name: t.name,
        partitions: t.partition_indexes.into_iter().map(partition).collect(),
    });
    topics.collect()
}

fn unknown_topic(topic_id: u128, partitions: Vec<i32>) -> OffsetFetchResponseTopics {
    let partition = |partition_index| OffsetFetchResponsePartitions {
        partition_index,
        committed_offset: -1,
        error_code: UNKNOWN_TOPIC_ID,
        ..Default::default()
    };
    let partitions = partitions.into_iter().map(partition).collect();
    OffsetFetchResponseTopics { topic_id, partitions, ..Default::default() }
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
