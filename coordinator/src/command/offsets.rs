//! Commits and reads of offsets.

use crate::types::ids::*;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use thiserror::Error;

/// A commit by an HTTP member or an administrator.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct Commit {
    /// None for an administrator, whose commits are accepted only while the group has no members.
    pub member: Option<CommitMember>,
    pub offsets: Vec<CommitOffset>,
}

/// The process that commits.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct CommitMember {
    pub member: MemberId,
    pub incarnation: Incarnation,
    /// Increases with every commit of an incarnation.
    pub commit_seq: u64,
}

/// One offset of a commit.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct CommitOffset {
    pub partition: Partition,
    /// The token by which the member owns the partition. Ignored for an administrator.
    pub token: FencingToken,
    /// 0 or more.
    pub offset: i64,
    /// At most 4,096 bytes.
    pub metadata: String,
    pub leader_epoch: Option<i32>,
}

/// Why one offset of a commit was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum CommitError {
    #[error("the member does not own the partition under this token")]
    StaleToken,
    #[error("a later commit under the same token was accepted")]
    StaleCommit,
    #[error("no such topic or partition")]
    UnknownPartition,
    #[error("the metadata is longer than 4,096 bytes")]
    MetadataTooLarge,
    #[error("the offset is negative")]
    InvalidOffset,
    #[error("the member does not own the partition at this epoch")]
    StaleMemberEpoch,
    #[error("the classic member does not own the partition in this generation")]
    IllegalGeneration,
}

/// Kafka's OffsetCommit by a member, or by a client without a group (epoch -1 and no member).
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct KafkaCommit {
    pub version: i16,
    pub member: MemberId,
    pub instance_id: Option<InstanceId>,
    /// The member epoch or the generation.
    pub epoch: Epoch,
    /// Their tokens are ignored.
    pub offsets: Vec<CommitOffset>,
}

/// Kafka's OffsetFetch for one group.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct KafkaFetch {
    /// None with a negative epoch for a client without a group.
    pub member: Option<MemberId>,
    pub epoch: Epoch,
    /// None for all partitions.
    pub partitions: Option<BTreeSet<Partition>>,
}

/// One committed offset.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct OffsetView {
    pub partition: Partition,
    pub offset: i64,
    pub metadata: OffsetMetadata,
    pub leader_epoch: Option<i32>,
    /// The leader's wall clock at the commit, ms.
    pub committed_at_ms: u64,
    /// The name, if the partition is a key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<KeyName>,
}
