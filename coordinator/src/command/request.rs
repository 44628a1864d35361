//! Requests to a shard.

use super::{
    classic::ClassicCommand,
    health::StallReport,
    keys::{KeysCommand, Listing},
    offsets::*,
    plan::PlanChanges,
    streams::StreamsHeartbeat,
    wire::StreamsPart,
};
use crate::types::{
    change_tickets::{ChangeTicket, TicketOrder},
    encoding::since_v0_9,
    ids::*,
    load::LoadReport,
    shared::Shared,
    state::ClientInfo,
    upcoming::Profile,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A request to one group.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct Request {
    pub group: GroupId,
    pub command: Command,
    /// The request is refused if it is not decided within this time after its arrival, ms
    /// (`safety.md` 17). None: no limit.
    pub budget_ms: Option<u64>,
    /// The request needs metadata of this revision or a later one. An administrator's change is
    /// acknowledged with its revision (`safety.md` 23). 0: any.
    pub min_meta_revision: u64,
    /// The authenticated principal of an administrator's request, which the history names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub principal: Option<String>,
    /// The request is refused unless the leader still has this ticket (`safety.md` 50).
    #[serde(default, with = "since_v0_9", skip_serializing_if = "Option::is_none")]
    pub change_ticket: Option<ChangeTicket>,
}

impl Request {
    /// A request without a time limit, which any metadata can answer.
    pub fn new(group: GroupId, command: Command) -> Self {
        Self {
            group,
            command,
            budget_ms: None,
            min_meta_revision: 0,
            principal: None,
            change_ticket: None,
        }
    }
}

/// All requests to a group. Nodes forward them to each other, so a new variant goes last, but
/// before those that `wire` translates.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
#[serde(remote = "Self")]
#[allow(clippy::large_enum_variant, reason = "most commands are heartbeats: a box costs more")]
pub enum Command {
    /// A join (epoch 0) or heartbeat of an HTTP member.
    Heartbeat(Heartbeat),
    /// An HTTP member leaves.
    Leave(Leave),
    /// Kafka's ConsumerGroupHeartbeat (KIP-848): a member joins, sends a heartbeat or leaves.
    ConsumerGroupHeartbeat(Box<ConsumerHeartbeat>),
    /// Kafka's OffsetCommit.
    KafkaCommit(KafkaCommit),
    /// Kafka's OffsetFetch.
    KafkaFetch(KafkaFetch),
    /// An administrator removes a member. Its partitions are held until it acknowledges the removal
    /// or one session has passed.
    RemoveMember { member: MemberId },
    /// A commit by an HTTP member, or by an administrator while the group is empty.
    Commit(Commit),
    /// Returns committed offsets, optionally of one topic or partition.
    FetchOffsets { topic: Option<TopicName>, partition: Option<i32> },
    /// Deletes the offsets of a topic. Refused while a member subscribes to it.
    DeleteOffsets { topic: TopicName },
    /// Deletes an empty group. `force` also deletes a group with keys, or with held partitions,
    /// which gives up the guarantee of one believer for them.
    DeleteGroup { force: bool },
    /// Lifts a quarantine. The group continues from its last valid state.
    Repair,
    /// Returns a description for operators.
    Describe,
    /// A request of the classic protocol.
    Classic(ClassicCommand),
    /// Returns the history records from revision `since` on.
    History {
        since: u64,
        /// Records that do not name this key may come without their lists.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        key: Option<KeyName>,
        /// The last revision.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        until: Option<u64>,
    },
    /// Starts a rebalance now, without waiting for the assignment interval.
    Rebalance,
    /// Returns what would move if the group changed. Changes nothing.
    Plan(PlanChanges),
    /// Pauses rebalancing for this time. A running pause gets the new length.
    Pause { for_ms: u64 },
    /// Ends the pause, if there is one.
    Resume,
    /// Lets members hand their partitions over while they run.
    Drain(Drain),
    /// A request about the named keys of the group.
    Keys(KeysCommand),
    /// Returns the measured load, and how many members it needs if each carries `per_member`.
    Load {
        per_member: Option<f64>,
        /// Lists this key instead of the largest partitions.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        key: Option<KeyName>,
        /// Covers only the keys and members of this pool.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pool: Option<PoolName>,
    },
    /// An administrator states that this process has exited, which frees its partitions and holds
    /// at once.
    DeclareDead { member: MemberId, incarnation: Incarnation },
    /// Returns a ticket for one change of the group, which need not exist.
    IssueTicket(TicketOrder),
    /// Kafka's StreamsGroupHeartbeat (KIP-1071): a member joins, sends a heartbeat or leaves.
    #[serde(skip)]
    StreamsHeartbeat(Box<StreamsHeartbeat>),
    /// Kafka's StreamsGroupDescribe: returns the topology and the tasks of a streams group.
    #[serde(skip)]
    DescribeStreams,
    /// Continues above the generation or epoch that the group has reached in Kafka. Only the
    /// leader's own gateway sends it.
    #[serde(skip)]
    InheritEpoch { epoch: Epoch },
}

impl Command {
    /// The member that sends a heartbeat, in whatever protocol. None for other commands.
    pub fn heartbeat_member(&self) -> Option<&MemberId> {
        match self {
            Command::Heartbeat(h) => Some(&h.member),
            Command::ConsumerGroupHeartbeat(h) => Some(&h.member),
            Command::StreamsHeartbeat(h) => Some(&h.member),
            Command::Classic(ClassicCommand::Heartbeat(h)) => Some(&h.member),
            _ => None,
        }
    }

    /// The process that sends the request, if it is an HTTP member.
    pub fn http_sender(&self) -> Option<(&MemberId, Incarnation)> {
        match self {
            Command::Heartbeat(h) => Some((&h.member, h.incarnation)),
            Command::Leave(l) => Some((&l.member, l.incarnation)),
            Command::Commit(commit) | Command::Keys(KeysCommand::Commit { commit, .. }) => {
                commit.member.as_ref().map(|m| (&m.member, m.incarnation))
            }
            _ => None,
        }
    }

    /// The epoch in a heartbeat of the consumer or the Streams protocol. None for other commands.
    pub fn kafka_heartbeat_epoch(&self) -> Option<Epoch> {
        match self {
            Command::ConsumerGroupHeartbeat(h) => Some(h.epoch),
            Command::StreamsHeartbeat(h) => Some(h.epoch),
            _ => None,
        }
    }

    /// Removes what a Kafka heartbeat reports, before it is decided again (`safety.md` 36). An HTTP
    /// heartbeat's reports name their revision, so they can be repeated.
    pub fn drop_reports(&mut self) {
        match self {
            Command::ConsumerGroupHeartbeat(h) => **h = h.without_changes(),
            Command::StreamsHeartbeat(h) => **h = h.without_changes(),
            _ => {}
        }
    }

    /// The key to which a description of the group is limited. None for other commands.
    pub fn described_key(&self) -> Option<&KeyName> {
        match self {
            Command::Keys(KeysCommand::List { first, listing: Listing::Description, .. }) => {
                Some(first)
            }
            _ => None,
        }
    }

    /// How long the response may wait as a long poll. Only HTTP heartbeats can say so.
    pub fn wait_ms(&self) -> Millis {
        if let Command::Heartbeat(h) = self { h.wait_ms } else { 0 }
    }
}

/// Which members to drain.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq)]
pub struct Drain {
    pub members: BTreeSet<MemberId>,
    /// All members in these racks.
    pub racks: BTreeSet<String>,
    /// False ends the drain.
    pub draining: bool,
}

/// A join or heartbeat of an HTTP member. Absent fields are unchanged.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq)]
pub struct Heartbeat {
    pub member: MemberId,
    pub incarnation: Incarnation,
    /// 0 joins or joins again. Above 0: the member epoch.
    pub epoch: Epoch,
    /// The operator states that every earlier process with this member id is dead.
    pub predecessor_dead: bool,
    /// The first half of an incarnation identifies a principal. `predecessor_dead` then covers only
    /// processes of the sender's own principal.
    #[serde(default)]
    pub authenticated: bool,
    pub instance_id: Option<InstanceId>,
    pub rack: Option<String>,
    /// The member's capacity relative to the others, 0 to 1,000,000. 1 if the member never states
    /// it. Only the assignor `weighted` uses it.
    pub capacity: Option<u32>,
    /// 1,000 to 3,600,000 ms. The default of a new member is 60,000.
    pub rebalance_timeout_ms: Option<u64>,
    pub subscribed_topics: Option<BTreeSet<TopicName>>,
    /// An expression in the syntax of RE2 that matches whole topic names. Empty removes it.
    pub subscribed_regex: Option<String>,
    pub assignor: Option<String>,
    /// The partitions that the member uses now. None confirms no revocation.
    pub owned: Option<BTreeSet<Partition>>,
    /// The last assignment that the member has applied completely. 0: none.
    pub assignment_revision: AssignmentRevision,
    /// How long the response may wait for a change (a long poll), ms. 0: respond at once.
    pub wait_ms: u64,
    /// Where the member joins from. Only joins state it.
    #[serde(default)]
    pub client: ClientInfo,
    /// The process stops a taken partition at its last deadline (`safety.md` 14).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub obeys_taken: bool,
    /// The process stops, and can still work for this time, ms. At most an hour.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leaving_ms: Option<u64>,
    /// Partitions that the process cannot work on, with the reasons.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub give_up: BTreeMap<Partition, String>,
    /// The member joins for a singleton job: the group gets its name as its only key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub singleton: bool,
    /// Only joins state it.
    #[serde(default, skip_serializing_if = "Profile::is_default")]
    pub profile: Profile,
    /// The process stops, but keeps each partition until its next owner is prepared.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hands_over: bool,
    /// The preparations that have ended.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub prepared: BTreeMap<Partition, PreparationReport>,
    /// Set if a node tells the leader when the client aborts this long poll.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub poll: Option<PollId>,
    /// The leader keeps it in memory. It changes nothing of the member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load: Option<Shared<LoadReport>>,
    /// All partitions that the member is not working on. The leader keeps them in memory.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stalled: Vec<StallReport>,
    /// The response may list only the grants since `assignment_revision`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub differences: bool,
}

/// How the preparation of a partition has ended.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct PreparationReport {
    pub id: AssignmentRevision,
    /// None: the member is prepared.
    pub error: Option<String>,
}

/// A long poll whose connection the client has closed.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct AbortedPoll {
    pub group: GroupId,
    pub member: MemberId,
    pub poll: PollId,
    /// The time from its arrival at the client's node until it was closed.
    pub open_ms: u64,
}

impl Heartbeat {
    /// Whether the sender may state, and does state, that an earlier process is dead.
    pub fn declares_dead(&self, process: Incarnation) -> bool {
        let same_principal = self.incarnation.0 >> 64 == process.0 >> 64;
        self.predecessor_dead && (!self.authenticated || same_principal)
    }

    /// Whether the heartbeat contains any field of
    /// [`MemberMetadata`](crate::types::state::MemberMetadata).
    pub fn changes_metadata(&self) -> bool {
        self.subscribed_topics.is_some()
            || self.subscribed_regex.is_some()
            || self.assignor.is_some()
            || self.rack.is_some()
            || self.capacity.is_some()
            || self.rebalance_timeout_ms.is_some()
    }
}

/// An HTTP member leaves.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct Leave {
    pub member: MemberId,
    pub incarnation: Incarnation,
    pub assignment_revision: AssignmentRevision,
    /// The static member will return. It keeps its place for one session.
    pub is_static: bool,
}

/// Kafka's ConsumerGroupHeartbeat. Absent fields are unchanged.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq)]
pub struct ConsumerHeartbeat {
    pub version: i16,
    /// Empty only in a join of version 0. The member then gets `made_id`.
    pub member: MemberId,
    /// A random id that the caller has generated.
    pub made_id: MemberId,
    /// 0 joins, -1 leaves, -2 leaves temporarily. Above 0: the member epoch.
    pub epoch: Epoch,
    pub instance_id: Option<InstanceId>,
    pub rack: Option<String>,
    /// -1 if unchanged.
    pub rebalance_timeout_ms: i32,
    pub subscribed_topics: Option<BTreeSet<TopicName>>,
    pub subscribed_regex: Option<String>,
    pub assignor: Option<String>,
    /// The partitions that the member uses now.
    pub owned: Option<PartitionsById>,
    pub client: ClientInfo,
    /// Set only while a Streams command travels between nodes, see `wire`.
    #[doc(hidden)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub streams: Option<Box<StreamsPart>>,
    /// The last response to the member may be lost, so this one repeats its assignment.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_after_loss: bool,
    /// As a long poll, it does not end because other members leave. Long polls are not forwarded.
    #[serde(skip)]
    pub ignores_leaves: bool,
}

impl ConsumerHeartbeat {
    /// The same heartbeat without its report and its metadata.
    pub fn without_changes(&self) -> Self {
        Self {
            version: self.version,
            member: self.member.clone(),
            made_id: self.made_id.clone(),
            epoch: self.epoch,
            instance_id: self.instance_id.clone(),
            rebalance_timeout_ms: -1,
            client: self.client.clone(),
            ignores_leaves: self.ignores_leaves,
            ..Self::default()
        }
    }
}

/// Partitions by topic id.
pub type PartitionsById = BTreeMap<u128, BTreeSet<i32>>;
