//! Requests and responses of Kafka's classic group protocol.

use super::offsets::{CommitOffset, KafkaCommit};
use crate::types::{classic::Opaque, ids::*};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use thiserror::Error;

/// A request of the classic protocol.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ClassicCommand {
    Join(Box<JoinGroup>),
    Sync(SyncGroup),
    Heartbeat(ClassicHeartbeat),
    /// One result for each member. All of them cause one rebalance.
    Leave(Vec<Leaver>),
    Commit(GenerationCommit),
}

/// Joins a group, or joins again for the next generation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct JoinGroup {
    /// Empty if the member has no id yet.
    pub member: MemberId,
    pub instance_id: Option<InstanceId>,
    pub client_id: String,
    pub client_host: String,
    pub session_timeout_ms: u64,
    pub rebalance_timeout_ms: u64,
    pub protocol_type: String,
    /// The supported strategies with the member's metadata for each, in order of preference.
    pub protocols: Vec<(String, Opaque)>,
    /// The version of the request. From version 4 on a dynamic member first receives its id. From
    /// version 9 on the response can say that no assignment is needed.
    pub version: i16,
    /// A random number that the caller draws for this request. It becomes part of a new member's
    /// id.
    pub random: u128,
    pub reason: Option<String>,
    /// The number of members that join a new group now, if it is known. The first join phase does
    /// not wait for others.
    #[serde(skip)]
    pub expected: Option<usize>,
}

/// Fetches the assignment of a generation. The assigning member also submits it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SyncGroup {
    pub member: MemberId,
    pub instance_id: Option<InstanceId>,
    pub generation: i32,
    /// Checked if present.
    pub protocol_type: Option<String>,
    pub protocol: Option<String>,
    /// From the assigning member: the assignment of each member.
    pub assignments: BTreeMap<MemberId, Opaque>,
}

/// Renews the session of a member.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClassicHeartbeat {
    pub member: MemberId,
    pub instance_id: Option<InstanceId>,
    pub generation: i32,
    /// As a long poll, it does not end because other members leave. Long polls are not forwarded.
    #[serde(skip)]
    pub ignores_leaves: bool,
}

/// One member of a LeaveGroup request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leaver {
    /// Empty if an administrator removes the member with the instance id.
    pub member: MemberId,
    pub instance_id: Option<InstanceId>,
    pub reason: Option<String>,
}

/// An OffsetCommit with a generation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct GenerationCommit {
    /// Empty with a negative generation for an administrator or a consumer without a group. Such a
    /// commit is accepted while the group is empty.
    pub member: MemberId,
    pub instance_id: Option<InstanceId>,
    pub generation: i32,
    pub offsets: Vec<CommitOffset>,
}

/// Only the group shows whether the number in an OffsetCommit is an epoch or a generation.
impl From<&KafkaCommit> for GenerationCommit {
    fn from(commit: &KafkaCommit) -> Self {
        Self {
            member: commit.member.clone(),
            instance_id: commit.instance_id.clone(),
            generation: commit.epoch,
            offsets: commit.offsets.clone(),
        }
    }
}

/// The response to an accepted request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ClassicResponse {
    Joined(Box<JoinedGeneration>),
    Synced {
        protocol_type: Option<String>,
        protocol: Option<String>,
        assignment: Opaque,
    },
    Heartbeat,
    /// In the order of the request.
    Left(Vec<(Leaver, Result<(), ClassicCode>)>),
}

/// The response to a join, sent when the join phase ends.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct JoinedGeneration {
    pub member: MemberId,
    pub generation: i32,
    pub protocol_type: Option<String>,
    pub protocol: Option<String>,
    /// The member that computes the assignment.
    pub assigning_member: MemberId,
    /// The assigning member returned to a generation that already has its assignment. It must not
    /// compute another.
    pub skip_assignment: bool,
    /// All members with their metadata for `protocol`. Only for the assigning member.
    pub members: Vec<GenerationMember>,
}
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GenerationMember {
    pub member: MemberId,
    pub instance_id: Option<InstanceId>,
    pub metadata: Opaque,
}

/// Why a request was refused, with Kafka's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Error)]
pub enum ClassicCode {
    #[error("the member is not in the group: join again without a member id")]
    UnknownMemberId,
    #[error("join again with the member id of this response")]
    MemberIdRequired,
    #[error("another process has this group.instance.id now: stop this process")]
    FencedInstanceId,
    #[error("the generation is stale: join again")]
    IllegalGeneration,
    #[error("a rebalance is in progress: join again")]
    RebalanceInProgress,
    #[error(
        "the protocol type, or every strategy, is unknown to some member of the group: use one \
         that all members have"
    )]
    InconsistentGroupProtocol,
    #[error("session.timeout.ms is outside the allowed range")]
    InvalidSessionTimeout,
    #[error("the group has reached group.max.size")]
    GroupMaxSizeReached,
    #[error("the group does not exist")]
    GroupIdNotFound,
}
impl ClassicCode {
    /// Kafka's error code.
    pub fn number(self) -> i16 {
        match self {
            Self::IllegalGeneration => 22,
            Self::InconsistentGroupProtocol => 23,
            Self::UnknownMemberId => 25,
            Self::InvalidSessionTimeout => 26,
            Self::RebalanceInProgress => 27,
            Self::GroupIdNotFound => 69,
            Self::MemberIdRequired => 79,
            Self::GroupMaxSizeReached => 81,
            Self::FencedInstanceId => 82,
        }
    }
    /// Kafka's name of the error.
    pub fn name(self) -> &'static str {
        match self {
            Self::IllegalGeneration => "ILLEGAL_GENERATION",
            Self::InconsistentGroupProtocol => "INCONSISTENT_GROUP_PROTOCOL",
            Self::UnknownMemberId => "UNKNOWN_MEMBER_ID",
            Self::InvalidSessionTimeout => "INVALID_SESSION_TIMEOUT",
            Self::RebalanceInProgress => "REBALANCE_IN_PROGRESS",
            Self::GroupIdNotFound => "GROUP_ID_NOT_FOUND",
            Self::MemberIdRequired => "MEMBER_ID_REQUIRED",
            Self::GroupMaxSizeReached => "GROUP_MAX_SIZE_REACHED",
            Self::FencedInstanceId => "FENCED_INSTANCE_ID",
        }
    }
}
