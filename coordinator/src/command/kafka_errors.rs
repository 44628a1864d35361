//! Kafka's error codes for all errors. A client must never receive a fatal code for a temporary
//! condition (`safety.md` 2).

use super::{error::GroupError, offsets::CommitError, streams::INVALID_TOPOLOGY};

/// An error code of Kafka's protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KafkaCode {
    pub code: i16,
    pub name: &'static str,
}
macro_rules! codes {
    ($($name:ident $code:literal)*) => { $(
        #[doc = concat!("Kafka's ", stringify!($name), ".")]
        pub const $name: KafkaCode = KafkaCode { code: $code, name: stringify!($name) };
    )* };
}
codes! {
    NONE 0
    UNKNOWN_SERVER_ERROR -1
    UNKNOWN_TOPIC_OR_PARTITION 3
    OFFSET_METADATA_TOO_LARGE 12
    COORDINATOR_LOAD_IN_PROGRESS 14
    COORDINATOR_NOT_AVAILABLE 15
    NOT_COORDINATOR 16
    ILLEGAL_GENERATION 22
    INVALID_GROUP_ID 24
    UNKNOWN_MEMBER_ID 25
    UNSUPPORTED_VERSION 35
    INVALID_REQUEST 42
    NON_EMPTY_GROUP 68
    GROUP_ID_NOT_FOUND 69
    GROUP_MAX_SIZE_REACHED 81
    FENCED_INSTANCE_ID 82
    GROUP_SUBSCRIBED_TO_TOPIC 86
    FENCED_MEMBER_EPOCH 110
    UNRELEASED_INSTANCE_ID 111
    UNSUPPORTED_ASSIGNOR 112
    STALE_MEMBER_EPOCH 113
    INVALID_REGULAR_EXPRESSION 128
    STREAMS_INVALID_TOPOLOGY 130
}

impl GroupError {
    /// The code that a Kafka client receives.
    pub fn to_kafka_code(&self) -> KafkaCode {
        match self {
            GroupError::Classic { code, .. } => {
                KafkaCode { code: code.number(), name: code.name() }
            }
            GroupError::UnknownGroup { .. } | GroupError::NotConvertible { .. } => {
                GROUP_ID_NOT_FOUND
            }
            GroupError::UnknownMember { .. } => UNKNOWN_MEMBER_ID,
            // Only HTTP members have incarnations, so Kafka members never cause the last two
            // errors.
            GroupError::FencedMemberEpoch { .. }
            | GroupError::FencedIncarnation
            | GroupError::FencedRemoved { .. } => FENCED_MEMBER_EPOCH,
            GroupError::FencedInstanceId { .. } => FENCED_INSTANCE_ID,
            GroupError::StaleMemberEpoch { .. } => STALE_MEMBER_EPOCH,
            GroupError::UnreleasedInstanceId { .. } => UNRELEASED_INSTANCE_ID,
            GroupError::UnsupportedVersion { .. } => UNSUPPORTED_VERSION,
            GroupError::UnsupportedAssignor { .. } => UNSUPPORTED_ASSIGNOR,
            GroupError::InvalidRegex { .. } => INVALID_REGULAR_EXPRESSION,
            GroupError::GroupFull { .. } => GROUP_MAX_SIZE_REACHED,
            GroupError::NonEmptyGroup { .. }
            | GroupError::GroupDraining { .. }
            | GroupError::GroupHasKeys { .. } => NON_EMPTY_GROUP,
            GroupError::SubscribedToTopic { .. } => GROUP_SUBSCRIBED_TO_TOPIC,
            GroupError::Invalid { field, .. } if field == "group" => INVALID_GROUP_ID,
            GroupError::Invalid { field, .. } if field == INVALID_TOPOLOGY => {
                STREAMS_INVALID_TOPOLOGY
            }
            GroupError::LimitReached { .. } if self.is_over_budget() => COORDINATOR_NOT_AVAILABLE,
            GroupError::Invalid { .. }
            | GroupError::StaleLeave
            | GroupError::TicketExpired
            | GroupError::MayBeAlive { .. }
            | GroupError::LimitReached { .. }
            | GroupError::EmptyGroup { .. }
            | GroupError::ClassicGroup { .. }
            | GroupError::RebalancingPaused { .. }
            | GroupError::UpgradeIncomplete
            | GroupError::UnknownKey { .. }
            | GroupError::TooManyKeysRemoved { .. }
            | GroupError::ForceRequired { .. }
            | GroupError::NotQuarantined => INVALID_REQUEST,
            GroupError::Loading { .. } => COORDINATOR_LOAD_IN_PROGRESS,
            GroupError::MemberIdInUse { .. }
            | GroupError::Quarantined { .. }
            | GroupError::Unavailable { .. } => COORDINATOR_NOT_AVAILABLE,
        }
    }
}
impl CommitError {
    /// The code that a Kafka client receives for the partition.
    pub fn to_kafka_code(self) -> KafkaCode {
        match self {
            CommitError::StaleToken | CommitError::StaleCommit | CommitError::StaleMemberEpoch => {
                STALE_MEMBER_EPOCH
            }
            CommitError::IllegalGeneration => ILLEGAL_GENERATION,
            CommitError::UnknownPartition => UNKNOWN_TOPIC_OR_PARTITION,
            CommitError::MetadataTooLarge => OFFSET_METADATA_TOO_LARGE,
            CommitError::InvalidOffset => INVALID_REQUEST,
        }
    }
}
