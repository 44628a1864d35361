//! Responses of a shard.

use super::{
    classic::ClassicResponse,
    error::describe_missing,
    health::HealthView,
    keys::{KeyView, KeysChangeView, RemovedKeyView},
    load::LoadView,
    offsets::*,
    plan::PlanView,
    request::PartitionsById,
    streams::{StreamsGroupView, StreamsStatus, StreamsView},
};
use crate::types::{
    change_tickets::ChangeTicket,
    classic::ClassicGroup,
    encoding::is_zero,
    history::HistoryRecord,
    ids::*,
    shared::Shared,
    state::*,
    upcoming::{Profile, Readiness},
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};
use thiserror::Error;

/// The response to an accepted request. A new variant goes after `Load`, before the one that
/// `wire` translates.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
#[serde(remote = "Self")]
pub enum Response {
    Heartbeat(HeartbeatView),
    ConsumerGroupHeartbeat(ConsumerView),
    Left,
    Removed,
    /// One result for each offset, in the order of the request.
    Committed(Vec<(Partition, Result<(), CommitError>)>),
    Offsets(Vec<OffsetView>),
    OffsetsDeleted {
        count: u64,
    },
    Deleted,
    Repaired,
    Group(Box<GroupView>),
    Classic(ClassicResponse),
    /// The numbers of the requested history records. The records are on disk, so the node replaces
    /// this response by `History`.
    HistoryAt {
        first: u64,
        next: u64,
        /// The summary of the key changes that no record covers yet.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        unwritten: Option<Box<HistoryRecord>>,
    },
    /// The requested history records.
    History(Vec<HistoryRecord>),
    /// A rebalance has started for this group epoch. In a classic group it is the generation that
    /// the rebalance replaces.
    RebalanceStarted {
        epoch: Epoch,
    },
    Plan(Box<PlanView>),
    /// The remaining time of the pause, ms. 0: rebalancing is not paused.
    Paused {
        remaining_ms: u64,
    },
    /// The members that the request selected.
    Drained {
        members: Vec<MemberId>,
    },
    KeysChanged(KeysChangeView),
    Keys(Vec<KeyView>),
    Load(Box<LoadView>),
    RemovedKeys(Vec<RemovedKeyView>),
    /// As `History`, but older records that were requested may be gone.
    TruncatedHistory(Vec<HistoryRecord>),
    TicketIssued(ChangeTicket),
    #[serde(skip)]
    StreamsGroup(Box<StreamsGroupView>),
}

/// The response to an HTTP member's heartbeat.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct HeartbeatView {
    pub member: MemberId,
    pub member_epoch: Epoch,
    pub group_epoch: Epoch,
    pub member_state: MemberState,
    pub heartbeat_interval_ms: u64,
    pub session_timeout_ms: u64,
    /// How long the member may use its partitions, ms, counted from the time when it *sent* the
    /// request.
    pub lease_ms: u64,
    pub assignment_revision: AssignmentRevision,
    /// All assigned partitions with their tokens. None if the request named the current revision,
    /// or if `granted` is set.
    pub assignment: Option<BTreeMap<Partition, FencingToken>>,
    /// Partitions that the member must stop using, and confirm with this `assignment_revision`.
    pub pending_revocation: BTreeSet<Partition>,
    /// Partitions whose lease is not renewed: the member must stop at their last deadline
    /// (`safety.md` 14).
    pub taken: BTreeSet<Partition>,
    /// The ids of the topics in `assignment`, `granted` and `upcoming`.
    pub topic_ids: BTreeMap<TopicName, u128>,
    /// The longest time that this response may have waited as a long poll, ms.
    pub waited_at_most_ms: u64,
    /// What the heartbeat did not achieve, although it was accepted.
    #[serde(default)]
    pub notices: Vec<Notice>,
    /// The leader records what members state about their partitions.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accepts_statements: bool,
    /// The names of the keys in `assignment`, `granted` and `upcoming`, by number.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub keys: BTreeMap<i32, KeyName>,
    /// All partitions that the member is asked to prepare, if its revision is not current.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub upcoming: BTreeMap<Partition, UpcomingView>,
    /// The group is balanced by load, so the member should report it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accepts_load: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accepts_stalled: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub withheld: Option<Withheld>,
    /// The values of the keys whose grants or preparations are newer than the request's revision.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub values: BTreeMap<i32, KeyValue>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accepts_differences: bool,
    /// The assigned partitions that are newer than the request's revision (`safety.md` 55).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub granted: Option<BTreeMap<Partition, FencingToken>>,
    /// With `granted`, the number of all assigned partitions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub assignment_count: Option<u64>,
}

impl HeartbeatView {
    /// The grants that the response lists: the whole assignment, or its new part.
    pub fn grants(&self) -> impl Iterator<Item = (&Partition, &FencingToken)> {
        self.assignment.iter().chain(&self.granted).flatten()
    }
}

/// Partitions that a group's target leaves out, because there is no room for them.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct Withheld {
    pub partitions: u64,
    pub are_keys: bool,
    /// The limit on a group's partitions, if that is the cause rather than the state budget.
    pub group_max: Option<u64>,
}

impl fmt::Display for Withheld {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let noun = if self.are_keys { "key" } else { "partition" };
        let plural = if self.partitions == 1 { "" } else { "s" };
        write!(f, "no member gets {} {noun}{plural}: ", self.partitions)?;
        match self.group_max {
            Some(max) => write!(f, "a group can have {max}. Subscribe to fewer topics"),
            None => f.write_str(
                "the state budget has too little room. Delete unused groups or give the nodes more \
                 memory, and assignment resumes automatically",
            ),
        }
    }
}

/// A partition that a member is asked to prepare.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct UpcomingView {
    pub id: AssignmentRevision,
    pub is_standby: bool,
    /// The address of the member that works on it.
    pub from: Option<String>,
}

/// The same, as shown to operators.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct PreparationView {
    pub partition: Partition,
    pub is_standby: bool,
    pub state: Readiness,
    /// The time until the preparation of a move times out.
    pub remaining_ms: Option<u64>,
}

/// Something that an accepted heartbeat did not achieve, and what to do.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq, Error)]
pub enum Notice {
    #[error(
        "the subscription or other metadata in this request was ignored, because the request was \
         treated as a late copy or a retry of an earlier one: send the change in a heartbeat with \
         member_epoch {epoch} and assignment_revision {}", revision.0
    )]
    MetadataIgnored { epoch: Epoch, revision: AssignmentRevision },
    #[error(
        "{partitions} partitions are to be revoked, and this request does not confirm that the \
         member has stopped using them: stop them, then send a heartbeat with assignment_revision \
         {} and with `owned`, the partitions that are still in use", revision.0
    )]
    RevocationUnconfirmed { partitions: u64, revision: AssignmentRevision },
    /// `first` are the first of `count` topics.
    #[error(
        "{}: create what is missing, or correct the subscription", describe_missing(first, *count)
    )]
    MissingTopics { count: u64, first: Vec<TopicName> },
    #[error("the regular expression {regex} matches no topic: create one, or correct it")]
    RegexMatchesNothing { regex: String },
    #[error("the group has no keys: add some with `baton keys add`")]
    NoKeys,
    #[error("the load report was ignored: it may name 1000 partitions, with values from 0 to 1e12")]
    LoadIgnored,
}

/// The response to a heartbeat of the consumer or the Streams protocol.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct ConsumerView {
    pub member: MemberId,
    pub epoch: Epoch,
    pub heartbeat_interval_ms: u64,
    /// All assigned partitions. None if unchanged.
    pub assignment: Option<PartitionsById>,
    /// Set for members of streams groups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub streams: Option<Box<StreamsView>>,
}

impl ConsumerView {
    /// Whether a member that has sent `epoch` learns something from this response.
    pub fn has_news(&self, epoch: Epoch) -> bool {
        let has_news = |s: &StreamsView| {
            // A member that waits for an assignment gets it at once when it exists.
            let delayed = |s: &StreamsStatus| s.code == StreamsStatus::ASSIGNMENT_DELAYED;
            s.tasks.is_some() || s.endpoints.is_some() || !s.statuses.iter().all(delayed)
        };
        self.epoch != epoch
            || self.assignment.is_some()
            || self.streams.as_deref().is_some_and(has_news)
    }
}

/// A group as shown to operators.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct GroupView {
    pub group: GroupId,
    pub state: GroupState,
    pub group_epoch: Epoch,
    pub target_epoch: Epoch,
    pub assignor: String,
    pub members: Vec<MemberView>,
    pub holds: Vec<HoldView>,
    pub stuck_because: Vec<StuckView>,
    /// Every partition of every subscribed topic. `owner` is None if no member has it.
    pub partitions: Vec<OwnerView>,
    /// Why the group is quarantined.
    pub quarantined: Option<String>,
    /// The state of a classic group.
    pub classic: Option<Box<ClassicGroup>>,
    /// The remaining session of each member of a classic group, ms.
    #[serde(default)]
    pub classic_sessions: BTreeMap<MemberId, u64>,
    /// Subscribed topics that do not exist.
    #[serde(default)]
    pub missing_topics: BTreeSet<TopicName>,
    /// The remaining time of the pause, ms.
    #[serde(default)]
    pub paused_for_ms: Option<u64>,
    /// The group of a Kafka Streams application: its partitions are tasks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_streams: bool,
    /// The names of the keys by number, including removed keys that still have an owner.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub keys: BTreeMap<i32, KeyName>,
    /// The number of keys that the description of one key leaves out.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub omitted_keys: u64,
    /// The number of partitions that no member has room for.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub unplaced: u64,
    #[serde(default, skip_serializing_if = "HealthView::is_empty")]
    pub health: HealthView,
    /// The number of keys in each pool without members.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unserved_pools: BTreeMap<PoolName, u64>,
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct MemberView {
    pub member: MemberId,
    pub instance_id: Option<InstanceId>,
    pub incarnation: Incarnation,
    pub member_epoch: Epoch,
    pub member_state: MemberState,
    pub assigned: BTreeSet<Partition>,
    pub pending_revocation: BTreeSet<Partition>,
    pub target: BTreeSet<Partition>,
    pub session_remaining_ms: u64,
    #[serde(default)]
    pub subscribed: Shared<BTreeSet<TopicName>>,
    #[serde(default)]
    pub regex: Option<String>,
    #[serde(default)]
    pub details: MemberDetails,
    #[serde(default)]
    pub draining: bool,
}

/// What only descriptions of a member show.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq)]
pub struct MemberDetails {
    pub client: ClientInfo,
    pub rack: Option<String>,
    /// The member uses the classic protocol in a consumer group.
    pub classic: bool,
    /// The member uses Baton's HTTP protocol.
    #[serde(default)]
    pub http: bool,
    /// The wall clock of the leader at the last join, ms.
    #[serde(default)]
    pub joined_at_ms: u64,
    /// The enforced session. It began with the last heartbeat, or when the leader took over.
    #[serde(default)]
    pub session_ms: u64,
    /// The standby tasks of a member of a Kafka Streams application.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub standby: BTreeSet<Partition>,
    #[serde(default, skip_serializing_if = "Profile::is_default")]
    pub profile: Profile,
    /// The process stops, but keeps each partition until its next owner is prepared.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hands_over: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub upcoming: Vec<PreparationView>,
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct HoldView {
    pub partition: Partition,
    pub member: MemberId,
    pub remaining_ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incarnation: Option<Incarnation>,
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct StuckView {
    pub member: MemberId,
    pub partition: Partition,
    pub since_ms: u64,
    pub at_most_ms: u64,
    /// What the group waits for, as a sentence.
    #[serde(default)]
    pub reason: String,
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct OwnerView {
    pub partition: Partition,
    pub owner: Option<MemberId>,
    pub token: Option<FencingToken>,
    pub state: OwnerState,
}
