//! OffsetCommit and TxnOffsetCommit.
//!
//! An overload delays a commit, but never refuses it: librdkafka would retry it after a later one,
//! and so undo that. A heartbeat waits behind its connection's commits, and a client that commits
//! asynchronously can send thousands. Consecutive commits therefore share one turn.

use super::{
    OFFSETS_BY_ID,
    requests::{Commit, Refused, TxnCommit, refused},
};
use crate::{
    codec::messages::*,
    error_codes::*,
    groups::{
        lane::{Committed, LaneError},
        long_polls::RENEWAL_INTERVAL,
        service::{Caller, NodeGroups},
    },
};
use baton_coordinator::types::ids::{MemberId, Partition};
use baton_node::Work;
use std::{collections::BTreeMap, iter, sync::Arc, time::Instant};

/// The first version of TxnOffsetCommit in which topics have ids instead of names.
const TXN_OFFSETS_BY_ID: i16 = 6;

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
    /// Answers consecutive commits of one connection. They reach the upstream in this order.
    pub(in crate::groups) async fn offset_commits(
        &self,
        mut requests: Vec<(Caller, OffsetCommitRequest)>,
    ) -> Vec<OffsetCommitResponse> {
        for (caller, request) in &mut requests {
            caller.heartbeats.note_commit(Instant::now());
            request.topics.retain(|t| !t.partitions.is_empty());
            if caller.version >= OFFSETS_BY_ID {
                let names = self.names_of(request.topics.iter().map(|t| t.topic_id)).await;
                request.topics.iter_mut().for_each(|t| t.name = names.name(t.topic_id));
            }
        }
        let mut results = Vec::new();
        let is_allowed = |caller: &Caller, group: &str| caller.check(group).is_ok();
        for run in requests.chunk_by(|(a, first), (b, next)| {
            let group = &first.group_id;
            *group == next.group_id && is_allowed(a, group) == is_allowed(b, group)
        }) {
            results.extend(self.store_in_group(run).await);
        }
        let results = results.into_iter().map(|result| match result {
            Err(e) => Results::failed(e.code()),
            Ok(Committed { accepted, stored }) => {
                let other = COORDINATOR_LOAD_IN_PROGRESS;
                Results { refused: refused(accepted.as_ref()), stored, other }
            }
        });
        let answered = requests.into_iter().zip(results);
        answered.map(|((caller, request), results)| response(&caller, request, &results)).collect()
    }

    /// Stores commits for one group. Either all of them are authorized for it, or none is.
    async fn store_in_group(
        &self,
        requests: &[(Caller, OffsetCommitRequest)],
    ) -> Vec<Result<Committed, LaneError>> {
        let (caller, OffsetCommitRequest { group_id: group, .. }) = &requests[0];
        if let Err(denial) = caller.check(group) {
            return iter::repeat_with(|| Err(denial.clone())).take(requests.len()).collect();
        }
        let allowed = |(caller, request): &(Caller, OffsetCommitRequest)| {
            let sender = caller.sender(&request.member_id, &request.group_instance_id);
            let mut commit = Commit { version: caller.version, sender, request: request.clone() };
            commit.request.topics.retain(|t| caller.topic_error(t.topic_id, &t.name).is_none());
            commit
        };
        let commits: Vec<Commit> = requests.iter().map(allowed).collect();
        let topics = requests.iter().flat_map(|(_, request)| &request.topics);
        let member = &commits[commits.len() - 1].sender.member;
        self.renew_if_heartbeats_wait(caller, group, member);
        self.admit_commits(group, member, topics.map(|t| t.partitions.len()).sum()).await;
        self.lanes.of(group).commit(commits).await
    }

    async fn admit_commits(&self, group: &str, member: &MemberId, offsets: usize) {
        let work = Work::KafkaCommits { offsets };
        self.node
            .admit_member(work, (&group.into(), member), work.patience(), RENEWAL_INTERVAL)
            .await
    }

    /// A heartbeat can wait behind slow commits until its client gives up and reconnects, and then
    /// behind their retries (`safety.md` 37).
    fn renew_if_heartbeats_wait(&self, caller: &Caller, group: &str, member: &MemberId) {
        if caller.heartbeats.is_renewal_due() {
            self.node.heartbeat_delayed(group.into(), member.clone());
            caller.heartbeats.note_renewal(group, member);
        }
    }

    pub(in crate::groups) async fn txn_offset_commit(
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
            self.admit_commits(&request.group_id, &commit.sender.member, offsets).await;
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
}

fn response(
    caller: &Caller,
    request: OffsetCommitRequest,
    results: &Results,
) -> OffsetCommitResponse {
    let has_ids = caller.version >= OFFSETS_BY_ID;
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
