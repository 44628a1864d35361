//! Errors of requests.

use super::classic::ClassicCode;
use crate::types::ids::*;
use serde::{Deserialize, Serialize};
use std::fmt;
use thiserror::Error;

/// Why a request was refused. Every message says what to do. [`retriable`](GroupError::retriable)
/// tells clients whether the same request may succeed later.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Error)]
pub enum GroupError {
    #[error("group {group} does not exist")]
    UnknownGroup { group: GroupId },
    #[error("member {member} is not in the group: join with epoch 0")]
    UnknownMember { member: MemberId },
    #[error(
        "epoch {received} is above the member's epoch {stored}: drop every partition and rejoin \
         with epoch 0"
    )]
    FencedMemberEpoch { received: Epoch, stored: Epoch },
    #[error(
        "this incarnation has left or was replaced: stop, and start again with a new incarnation"
    )]
    FencedIncarnation,
    #[error(
        "the member was removed: stop its partitions, then leave or rejoin with epoch 0 (they are \
         held for {remaining_ms} ms more). The group's history has the cause, such as a revocation \
         that was not confirmed within rebalance_timeout_ms"
    )]
    FencedRemoved { remaining_ms: u64 },
    #[error(
        "another process is using this member id; its session expires in {remaining_ms} ms unless \
         it is renewed: wait, use another id, or set predecessor_dead"
    )]
    MemberIdInUse { remaining_ms: u64 },
    #[error("instance id {instance} is in use by member {holder}")]
    UnreleasedInstanceId { instance: InstanceId, holder: MemberId },
    #[error("instance id {instance} belongs to another member now: stop this process")]
    FencedInstanceId { instance: InstanceId },
    #[error("epoch {received} is not the member's epoch {stored}: heartbeat first")]
    StaleMemberEpoch { received: Epoch, stored: Epoch },
    #[error("a member of the consumer protocol commits with version 9 or newer, not {version}")]
    UnsupportedVersion { version: i16 },
    #[error("the group has the maximum of {max} members")]
    GroupFull { max: u64 },
    #[error("the regular expression cannot be used: {detail}")]
    InvalidRegex { detail: String },
    #[error("the leave is older than the member's join: nothing was changed")]
    StaleLeave,
    #[error("the group has {blockers}: stop them, or wait")]
    NonEmptyGroup {
        members: u64,
        #[serde(default)]
        blockers: Blockers,
    },
    #[error(
        "{holds} partitions of removed members ({}) are held for {remaining_ms} ms more: wait, or \
         force", removed.names()
    )]
    GroupDraining {
        holds: u64,
        remaining_ms: u64,
        #[serde(default)]
        removed: Blockers,
    },
    #[error("topic {topic} is subscribed to by {blockers}: stop them, or wait")]
    SubscribedToTopic {
        topic: TopicName,
        #[serde(default)]
        blockers: Blockers,
    },
    #[error("unknown assignor {name}: use a configured one, such as uniform or range")]
    UnsupportedAssignor { name: String },
    /// `field` is the name of the JSON field.
    #[error("{field}: {detail}")]
    Invalid { field: String, detail: String },
    #[error("{limit} is limited to {max}")]
    LimitReached { limit: String, max: u64 },
    /// An error of the classic protocol. `member` is the member id that the response contains, if
    /// any.
    #[error("{code}")]
    Classic { code: ClassicCode, member: Option<MemberId> },
    #[error("group {group} cannot be converted: {reason}")]
    NotConvertible { group: GroupId, reason: String },
    #[error("the group is quarantined: {reason}; run `baton group repair`")]
    Quarantined { reason: String },
    #[error("the group is not quarantined: there is nothing to repair")]
    NotQuarantined,
    #[error("this node has metadata revision {have}, but the request needs {need}: retry")]
    Loading { have: u64, need: u64 },
    /// The request was not decided here, or its outcome is unknown because an entry was proposed.
    #[error("outcome unknown: {reason}; retry")]
    Unavailable { reason: String },
    #[error(
        "group {group} has no members, so there is nothing to rebalance: a new target is computed \
         when the first member joins"
    )]
    EmptyGroup { group: GroupId },
    /// `consequence` is a sentence.
    #[error(
        "group {group} uses the classic protocol, in which one of its members computes the \
         assignment: {consequence}"
    )]
    ClassicGroup { group: GroupId, consequence: String },
    #[error(
        "rebalancing of the group is paused for up to {} min more: resume it first, or wait",
        remaining_ms.div_ceil(60_000)
    )]
    RebalancingPaused { remaining_ms: u64 },
    #[error(
        "the cluster still uses the previous version's formats, which do not support this: run \
         `baton upgrade finish` when every node has the new version"
    )]
    UpgradeIncomplete,
    #[error("the group has no key \"{key}\"")]
    UnknownKey { key: KeyName },
    #[error("deleting the group would delete its keys ({count}) and their offsets")]
    GroupHasKeys { count: u64 },
    #[error("the replacement would remove {removed} of {count} keys: nothing was changed")]
    TooManyKeysRemoved { removed: u64, count: u64 },
    #[error("the process may still be running: {reason}; nothing was changed")]
    MayBeAlive {
        reason: String,
        remaining_ms: u64,
        /// The process owns a removed key that is to start fresh.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        owns_removed_key: bool,
    },
    #[error("the ticket has expired, or was used or replaced: nothing was changed")]
    TicketExpired,
    #[error("{reason}: nothing was changed")]
    ForceRequired {
        reason: String,
        /// A removed key returns with another value.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        restores_other_value: bool,
    },
}

/// The `limit` of `LimitReached` when the state budget is used up. Its `max` is in bytes.
pub const STATE_LIMIT: &str = "state budget";

impl GroupError {
    /// Whether the same request may succeed later.
    pub fn retriable(&self) -> bool {
        self.is_over_budget()
            || matches!(
                self,
                Self::MemberIdInUse { .. }
                    | Self::NonEmptyGroup { .. }
                    | Self::MayBeAlive { .. }
                    | Self::GroupDraining { .. }
                    | Self::SubscribedToTopic { .. }
                    | Self::Quarantined { .. }
                    | Self::Loading { .. }
                    | Self::RebalancingPaused { .. }
                    | Self::UpgradeIncomplete
                    | Self::TicketExpired
                    | Self::Unavailable { .. }
            )
    }

    /// Whether the state budget has no room for the request.
    pub fn is_over_budget(&self) -> bool {
        matches!(self, Self::LimitReached { limit, .. } if limit == STATE_LIMIT)
    }
}

/// The members that block a request, and until when.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Blockers {
    /// The number of members.
    pub count: u64,
    /// The first of them.
    pub first: Vec<MemberId>,
    /// All their sessions end within this time, unless they are renewed.
    pub remaining_ms: u64,
}

impl Blockers {
    /// The names of the first members.
    fn names(&self) -> String {
        list_names(self.first.iter().map(MemberId::as_str), self.count)
    }
}

impl fmt::Display for Blockers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (members, sessions) = match self.count {
            1 => ("1 member".into(), "session expires"),
            n => (format!("{n} members"), "sessions expire"),
        };
        let ms = self.remaining_ms;
        write!(f, "{members} ({}), whose {sessions} in {ms} ms unless renewed", self.names())
    }
}

/// The maximum number of names in one message.
pub const NAMED_MAX: usize = 5;

/// `topic a does not exist`, or with several `topics a, b and 3 more do not exist`.
pub fn describe_missing<'a>(topics: impl IntoIterator<Item = &'a TopicName>, count: u64) -> String {
    let names = list_names(topics.into_iter().map(TopicName::as_str), count);
    if count == 1 {
        format!("topic {names} does not exist")
    } else {
        format!("topics {names} do not exist")
    }
}

/// The first names of a list with `count` items, as text.
pub fn list_names<'a>(names: impl IntoIterator<Item = &'a str>, count: u64) -> String {
    let first: Vec<&str> = names.into_iter().take(NAMED_MAX).collect();
    match count.saturating_sub(first.len() as u64) {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}
