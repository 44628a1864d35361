//! Offset requests as the lane sends them to the upstream.

use crate::{
    codec::messages::*,
    groups::{
        lane::{CONSUMER_COMMIT, OffsetRequest},
        lock::Lock,
        service::Caller,
    },
    upstream::account::{commit_error, read_error},
};
use baton_coordinator::{
    command::{Command, CommitOffset, KafkaCommit, KafkaFetch, Response},
    types::ids::{FencingToken, InstanceId, MemberId, Partition},
};
use std::collections::BTreeMap;

/// Kafka's code for each refused partition.
pub type Refused = BTreeMap<Partition, i16>;

/// The partitions that the coordinator has refused.
pub fn refused(accepted: Option<&Response>) -> Refused {
    let Some(Response::Committed(results)) = accepted else { return Refused::new() };
    let refused = results.iter().filter_map(|(partition, result)| {
        result.err().map(|e| (partition.clone(), e.to_kafka_code().code))
    });
    refused.collect()
}

fn offset(topic: &str, partition: i32, offset: i64, metadata: &Option<String>) -> CommitOffset {
    CommitOffset {
        partition: Partition::new(topic, partition),
        token: FencingToken(0),
        offset,
        metadata: metadata.clone().unwrap_or_default(),
        leader_epoch: None,
    }
}

/// The sender of a commit, with Baton's ids.
#[derive(Clone)]
pub struct Sender {
    pub member: MemberId,
    pub instance_id: Option<InstanceId>,
}

impl Sender {
    fn commit(&self, version: i16, epoch: i32, offsets: Vec<CommitOffset>) -> Command {
        let (member, instance_id) = (self.member.clone(), self.instance_id.clone());
        Command::KafkaCommit(KafkaCommit { version, member, instance_id, epoch, offsets })
    }
}

/// The version of OffsetCommit at the upstream.
pub const COMMIT_VERSION: i16 = 7;

/// A commit, in the form of the client.
#[derive(Clone)]
pub struct Commit {
    pub version: i16,
    pub sender: Sender,
    pub request: OffsetCommitRequest,
}

impl OffsetRequest for Commit {
    type Sent = OffsetCommitRequest;

    fn version(&self) -> i16 {
        COMMIT_VERSION
    }
    fn command(&self) -> Option<Command> {
        let r = &self.request;
        let offsets = r.topics.iter().filter(|t| !t.name.is_empty()).flat_map(|t| {
            t.partitions.iter().map(|p| {
                offset(&t.name, p.partition_index, p.committed_offset, &p.committed_metadata)
            })
        });
        let epoch = r.generation_id_or_member_epoch;
        Some(self.sender.commit(self.version, epoch, offsets.collect()))
    }

    fn build(
        &self,
        accepted: Option<&Response>,
        lock: Option<(&Lock, &str)>,
    ) -> Option<Self::Sent> {
        let (refused, mut sent) = (refused(accepted), self.request.clone());
        for t in &mut sent.topics {
            t.partitions
                .retain(|p| !refused.contains_key(&Partition::new(&*t.name, p.partition_index)));
        }
        sent.topics.retain(|t| !t.partitions.is_empty() && !t.name.is_empty());
        (sent.member_id, sent.generation_id_or_member_epoch) = (String::new(), -1);
        sent.group_instance_id = None;
        if let Some((lock, name)) = lock {
            sent.member_id = lock.member_id.clone();
            sent.generation_id_or_member_epoch = lock.generation;
            sent.group_instance_id = Some(name.into());
        }
        (!sent.topics.is_empty()).then_some(sent)
    }
    fn pass(&self) -> Option<Self::Sent> {
        let mut sent = self.request.clone();
        sent.topics.retain(|t| !t.name.is_empty());
        (!sent.topics.is_empty()).then_some(sent)
    }
    fn error(response: &OffsetCommitResponse) -> i16 {
        let partitions = response.topics.iter().flat_map(|t| &t.partitions);
        commit_error(partitions.map(|p| p.error_code))
    }
}

/// The version of OffsetFetch at the upstream.
pub const READ_VERSION: i16 = 7;

#[derive(Clone)]
pub struct Fetch {
    pub request: OffsetFetchRequest,
    pub member: Option<MemberId>,
    pub epoch: i32,
}

impl OffsetRequest for Fetch {
    type Sent = OffsetFetchRequest;

    fn version(&self) -> i16 {
        READ_VERSION
    }
    fn command(&self) -> Option<Command> {
        let (member, epoch) = (self.member.clone(), self.epoch);
        Some(Command::KafkaFetch(KafkaFetch { member, epoch, partitions: Some([].into()) }))
    }
    fn build(&self, _: Option<&Response>, _: Option<(&Lock, &str)>) -> Option<Self::Sent> {
        self.pass()
    }
    fn pass(&self) -> Option<Self::Sent> {
        Some(self.request.clone())
    }
    fn error(response: &OffsetFetchResponse) -> i16 {
        let partitions = response.topics.iter().flat_map(|t| &t.partitions);
        read_error(response.error_code, partitions.map(|p| p.error_code))
    }
}

/// A commit as part of a transaction.
#[derive(Clone)]
pub struct TxnCommit {
    pub version: i16,
    pub sender: Sender,
    pub request: TxnOffsetCommitRequest,
}

impl OffsetRequest for TxnCommit {
    type Sent = TxnOffsetCommitRequest;

    /// From version 4 on, the client can abort the transaction after an error. From version 5 on,
    /// the request also adds the group to the transaction.
    fn version(&self) -> i16 {
        self.version.clamp(3, 5)
    }
    fn command(&self) -> Option<Command> {
        let r = &self.request;
        let is_anonymous = r.member_id.is_empty()
            && r.generation_id_or_member_epoch < 0
            && r.group_instance_id.is_none();
        let offsets = r.topics.iter().filter(|t| !t.name.is_empty()).flat_map(|t| {
            t.partitions.iter().map(|p| {
                offset(&t.name, p.partition_index, p.committed_offset, &p.committed_metadata)
            })
        });
        let epoch = r.generation_id_or_member_epoch;
        (!is_anonymous).then(|| self.sender.commit(CONSUMER_COMMIT, epoch, offsets.collect()))
    }

    fn build(
        &self,
        accepted: Option<&Response>,
        lock: Option<(&Lock, &str)>,
    ) -> Option<Self::Sent> {
        // All or nothing: the client ends the transaction after an error of one partition.
        let mut sent = self.pass().filter(|_| refused(accepted).is_empty())?;
        if let Some((lock, name)) = lock {
            sent.member_id = lock.member_id.clone();
            sent.generation_id_or_member_epoch = lock.generation;
            sent.group_instance_id = Some(name.into());
        }
        Some(sent)
    }
    fn pass(&self) -> Option<Self::Sent> {
        let topics = &self.request.topics;
        let is_complete = !topics.is_empty() && topics.iter().all(|t| !t.name.is_empty());
        is_complete.then(|| self.request.clone())
    }
    fn error(response: &TxnOffsetCommitResponse) -> i16 {
        let partitions = response.topics.iter().flat_map(|t| &t.partitions);
        commit_error(partitions.map(|p| p.error_code))
    }
}

impl Caller {
    pub fn sender(&self, member: &str, instance_id: &Option<String>) -> Sender {
        Sender { member: self.member(member), instance_id: self.instance(instance_id.clone()) }
    }
}
