//! Records: decided facts about a group, as stored in the log. A record contains everything that
//! its replay needs, so that replay reads no clock, no metadata and no configuration.

mod classic;
mod keys;
mod target;
mod upcoming;

pub use classic::{ClassicRecord, ConvertedMember, DowngradedGroup};
pub use keys::KeysChanged;
pub use target::TargetChanged;
pub use upcoming::{PreparationsEnded, UpcomingChanged};

use crate::types::{
    config::GroupConfig,
    encoding::{self, FeatureLevel, since_level_2, since_v0_2, since_v0_5},
    history::HistoryRecord,
    ids::*,
    key_history::KeyHistory,
    keys::Suspension,
    partition_list,
    pause::Pause,
    shared::{PartitionSet, Shared},
    state::*,
    streams::{StandbyStep, StreamsGroup},
    tombstones::Tombstones,
    topics::TopicMetadata,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// One log entry of a shard, with the batches of all groups that it changes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LogEntry {
    /// The proposer recognizes its own entry by node, term and `base_sequence`.
    pub node: u64,
    pub term: Term,
    /// The number of applied entries on which the entry was decided. On any other number it is a
    /// no-op.
    pub base_sequence: u64,
    /// The shard's time when the entry was decided, see [`ShardState::time_ms`].
    pub time_ms: u64,
    pub batches: Vec<Batch>,
    /// The first history record that each of these groups keeps (`safety.md` 29). This is no change
    /// of the group: it applies before the batches, and affects neither revisions nor retention.
    #[serde(default, with = "since_v0_5", skip_serializing_if = "BTreeMap::is_empty")]
    pub trimmed: BTreeMap<GroupId, u64>,
}

/// The records of one group. They apply together or not at all.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Batch {
    pub group: GroupId,
    /// The revision of the group on which the batch was decided. 0: no such group.
    pub base_revision: u64,
    pub records: Vec<Record>,
}

/// A decided fact about one group. The position of a variant is stored: add new ones at the end.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Record {
    /// The group was created.
    Created,
    /// A join was accepted. The partitions in `freed` are free; the member keeps its others until
    /// it confirms their revocation.
    Joined(Box<Joined>),
    /// A member changed its metadata.
    MemberUpdated { member: MemberId, metadata: Box<MemberMetadata> },
    /// The session timeouts of a member. Timers and holds use the enforced one, which is never
    /// below the advertised one (`safety.md` 11).
    Session { member: MemberId, advertised_ms: u64, enforced_ms: u64 },
    /// One step of a member's reconciliation (KIP-848).
    Reconciled(Box<Reconciled>),
    /// A static member left temporarily. It gave up its pending partitions and keeps the assigned
    /// ones for one session.
    StaticMemberLeft { member: MemberId },
    /// A static member returned, perhaps under another member id. It gets the partitions of its
    /// place under new tokens.
    Replaced(Box<Replaced>),
    /// The member got this static instance id.
    Instance { member: MemberId, instance: InstanceId },
    /// New tokens for the partitions of a member that joined again and may be another process
    /// (`safety.md` 7).
    Regranted {
        member: MemberId,
        revision: AssignmentRevision,
        #[serde(with = "partition_list::with_tokens")]
        tokens: Vec<(Partition, FencingToken)>,
    },
    /// The topics that a regular expression matches. None: no member uses it any more.
    Regex { regex: String, resolved: Option<ResolvedRegex> },
    /// A member was removed. Its partitions are free (`freed`) or held for one enforced session
    /// (`held`).
    Removed {
        member: MemberId,
        #[serde(with = "partition_list")]
        freed: Vec<Partition>,
        #[serde(with = "partition_list")]
        held: Vec<Partition>,
        fence: bool,
        /// The holds keep the topic ids of their grants.
        #[serde(default, with = "since_v0_5", skip_serializing_if = "std::ops::Not::not")]
        keeps_topic_ids: bool,
    },
    /// A hold ended: the partition is free.
    HoldReleased { partition: Partition, token: FencingToken },
    /// The group epoch was raised, at this time of the shard.
    Epoch { epoch: Epoch, time_ms: u64 },
    /// Every member has reached the target of the group epoch.
    RebalanceCompleted,
    /// A new target assignment, computed for `epoch`.
    Target {
        epoch: Epoch,
        assignment: BTreeMap<MemberId, PartitionSet>,
        #[serde(default, with = "since_level_2")]
        inputs: TargetInputs,
    },
    /// The metadata of the subscribed topics changed. For a streams group also its topology, or the
    /// topics that it needs.
    Topics {
        revision: u64,
        topics: BTreeMap<TopicName, TopicMetadata>,
        #[serde(default, with = "since_v0_2", skip_serializing_if = "Option::is_none")]
        streams: Option<Box<StreamsGroup>>,
    },
    /// The group's settings changed. `revision` is the metadata revision that contains them.
    Config {
        config: GroupConfig,
        #[serde(default, with = "since_level_2")]
        revision: u64,
    },
    /// An offset was committed.
    Offset(Box<OffsetCommitted>),
    /// All offsets of a topic were deleted.
    OffsetsRemoved { topic: TopicName },
    /// The retention time of these offsets has passed, or their topic was deleted.
    OffsetsExpired {
        #[serde(with = "partition_list")]
        partitions: Vec<Partition>,
    },
    /// Why the group changed. Replay sets the revision.
    History(Box<HistoryRecord>),
    /// The group was deleted with its offsets. The shard's token counter is not reset.
    Deleted,
    /// A fact about a classic group.
    Classic(Box<ClassicRecord>),
    /// The group's batches broke an invariant several times. It grants nothing until it is
    /// repaired.
    Quarantined { reason: String },
    /// An administrator lifted the quarantine.
    Repaired,
    /// Rebalancing is paused.
    Paused(Pause),
    /// The pause has ended.
    Resumed,
    /// During a pause, member `to` takes the place of `from`, which left: it gets its target.
    PlaceTaken { from: MemberId, to: MemberId },
    /// These members hand their partitions over to others, or no longer do.
    Draining { members: Vec<MemberId>, draining: bool },
    /// Keys were added, removed or changed.
    Keys(Box<KeysChanged>),
    /// A new target assignment that differs little from the previous one.
    TargetChanged(Box<TargetChanged>),
    /// A member is asked to prepare other partitions.
    Upcoming(Box<UpcomingChanged>),
    /// A member has prepared partitions, or has failed to.
    Prepared(Box<PreparationsEnded>),
    /// A Kafka member has yet to report what it was granted at this revision or later (`safety.md`
    /// 46).
    Unseen { member: MemberId, since: AssignmentRevision },
    /// From now on, a report without these partitions releases them.
    Seen {
        member: MemberId,
        #[serde(with = "partition_list")]
        partitions: Vec<Partition>,
    },
    /// These keys are suspended, or with None resumed.
    Suspended { numbers: Vec<i32>, suspension: Option<Shared<Suspension>> },
    /// The last member has crashed, at this wall-clock time.
    Abandoned { at_ms: u64 },
    /// Keys that were removed until this time of the shard can no longer be restored.
    RemovedKeysExpired { time_ms: u64 },
    /// These processes may have joined with `predecessor_dead`.
    Claimants { fingerprints: Vec<u32> },
    /// The group forgets these former processes.
    TombstonesExpired(Box<Tombstones>),
    /// An administrator stated that this former member's process has exited, so it cannot join
    /// again.
    DeclaredDead { member: MemberId, incarnation: Incarnation },
    /// Generations and epochs continue above Kafka's.
    EpochInherited { epoch: Epoch },
    /// What the history has listed and omitted about key changes.
    KeyHistory(Shared<KeyHistory>),
}

impl Record {
    /// Whether the record contains a new target assignment.
    pub fn is_target(&self) -> bool {
        matches!(self, Record::Target { .. } | Record::TargetChanged(_))
    }
}

/// See [`Record::Joined`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Joined {
    pub member: MemberId,
    pub protocol: Protocol,
    pub incarnation: Incarnation,
    /// The incarnation that this join replaces. It is fenced from now on.
    pub replaces: Option<Incarnation>,
    pub instance_id: Option<InstanceId>,
    pub metadata: MemberMetadata,
    pub session_advertised_ms: u64,
    pub session_enforced_ms: u64,
    pub joined_at: AssignmentRevision,
    #[serde(with = "partition_list")]
    pub freed: Vec<Partition>,
}
/// See [`Record::Replaced`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Replaced {
    pub old: MemberId,
    pub new: MemberId,
    pub incarnation: Incarnation,
    pub revision: AssignmentRevision,
    /// One new token for each assigned partition, in the order of the partitions.
    #[serde(with = "partition_list::with_tokens")]
    pub tokens: Vec<(Partition, FencingToken)>,
    pub session_ms: u64,
}
/// See [`Record::Reconciled`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Reconciled {
    pub member: MemberId,
    pub epoch: Epoch,
    pub previous_epoch: Epoch,
    pub state: MemberState,
    pub revision: AssignmentRevision,
    #[serde(with = "partition_list")]
    pub released: Vec<Partition>,
    #[serde(with = "partition_list")]
    pub revoked: Vec<Partition>,
    #[serde(with = "partition_list::with_tokens")]
    pub granted: Vec<(Partition, FencingToken)>,
    /// Set for members of streams groups, whose partitions are their active tasks.
    #[serde(default, with = "since_v0_2", skip_serializing_if = "Option::is_none")]
    pub standby: Option<Box<StandbyStep>>,
}

/// See [`Record::Offset`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct OffsetCommitted {
    pub partition: Partition,
    pub committed: CommittedOffset,
    /// The metadata revision that the topic id comes from.
    pub metadata_revision: u64,
}

/// Whether a batch changes only committed offsets. A commit that creates its group is no such
/// batch.
pub fn only_offsets(records: &[Record]) -> bool {
    records.iter().all(|r| {
        matches!(
            r,
            Record::Offset(_) | Record::OffsetsRemoved { .. } | Record::OffsetsExpired { .. }
        )
    })
}

impl LogEntry {
    /// Encodes the entry at a feature level that every node of the cluster supports.
    pub fn encode(&self, level: FeatureLevel) -> Vec<u8> {
        encoding::encode(level, self)
    }
    /// Decodes an entry. Fails if its feature level is not supported: no entry may be skipped.
    pub fn decode(bytes: &[u8]) -> Result<(FeatureLevel, LogEntry), String> {
        encoding::decode(bytes).map_err(|e| format!("the entry cannot be read: {e}"))
    }
}
