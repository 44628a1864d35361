//! OffsetCommit, OffsetFetch and TxnOffsetCommit.

mod completed;
mod failed_reads;
mod names;
mod requests;

use super::{
    batches::concurrently,
    describe::is_unknown,
    lane::{Committed, LaneError, OffsetRequest},
    service::{Caller, NodeGroups},
};
use crate::{codec::messages::*, error_codes::*};
use baton_coordinator::{
    command::Command,
    types::ids::{MemberId, Partition},
};
use baton_node::Deferrable;
pub use completed::Completed;
use failed_reads::{failed_topics, mark_unstable};
use futures_util::StreamExt;
use names::Names;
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

/// The offsets that a read has found, or the error code of the group.
type Fetched = Result<Vec<OffsetFetchResponseTopic>, i16>;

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
            self.renew_if_heartbeats_wait(caller, &request.group_id, &commit.sender.member);
            let offsets = request.topics.iter().map(|t| t.partitions.len()).sum();
            self.admit(caller, &request.group_id, Deferrable::Commit { offsets }).await?;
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

    /// A heartbeat can wait behind slow commits until its client gives up and reconnects, and then
    /// behind their retries (`safety.md` 37).
    fn renew_if_heartbeats_wait(&self, caller: &Caller, group: &str, member: &MemberId) {
        if caller.heartbeats.is_renewal_due() {
            self.node.heartbeat_delayed(group.into(), member.clone());
            caller.heartbeats.note_renewal(group, member);
        }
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
            let offsets = request.topics.iter().map(|t| t.partitions.len()).sum();
            self.admit(caller, &request.group_id, Deferrable::Commit { offsets }).await?;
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
            self.admit(caller, &group, Deferrable::Read).await?;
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
