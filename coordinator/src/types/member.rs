//! The replicated state of one member of a consumer group or a streams group.

use super::{
    classic::ClassicMemberMetadata,
    encoding::{since_level_2, since_v0_2, since_v0_3, since_v0_4, since_v0_9},
    ids::*,
    partition_map::PartitionMap,
    recent_grants::RecentGrants,
    shared::Shared,
    statements::Statements,
    streams::{StreamsMember, StreamsMetadata},
    token_map,
    upcoming::{Profile, Upcoming},
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The stored part of a member's [`kind`](Member::kind).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Protocol {
    /// Baton's HTTP protocol. The member is conforming: it stops using its partitions at its lease
    /// deadline.
    Http,
    /// One of Kafka's protocols. The member has no incarnation and no lease deadline, so its
    /// partitions are free as soon as it is removed.
    Consumer,
}

/// The epoch of a static member that left temporarily.
pub const STATIC_LEAVE_EPOCH: Epoch = -2;

/// A member of a group.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Member {
    pub protocol: Protocol,
    pub incarnation: Incarnation,
    pub instance_id: Option<InstanceId>,
    pub rack: Option<String>,
    /// The member's capacity relative to the others. None means 1.
    pub capacity: Option<u32>,
    pub rebalance_timeout_ms: u64,
    /// Members that subscribe to the same topics share the set.
    pub subscribed: Shared<BTreeSet<TopicName>>,
    /// The member also subscribes to every topic whose whole name matches this expression.
    pub regex: Option<String>,
    pub assignor: Option<String>,
    /// Client id and host of a Kafka client. HTTP members have only a host.
    pub client: ClientInfo,
    /// The session timeout that responses state.
    pub session_advertised_ms: u64,
    /// The session timeout that timers and holds use. Never below the advertised one (`safety.md`
    /// 11).
    pub session_enforced_ms: u64,
    pub epoch: Epoch,
    pub previous_epoch: Epoch,
    pub state: MemberState,
    #[serde(with = "token_map")]
    pub assigned: PartitionMap<Grant>,
    #[serde(with = "token_map")]
    pub pending: PartitionMap<Pending>,
    pub assignment_revision: AssignmentRevision,
    /// The revision of the last accepted join. A join with an older revision is a retry.
    pub joined_at: AssignmentRevision,
    /// Set while the member uses the classic protocol. Its epoch is then its generation.
    pub classic: Option<Box<ClassicMemberMetadata>>,
    /// The next targets give the member only partitions that no other member can have.
    #[serde(default, with = "since_level_2")]
    pub draining: bool,
    /// See [`statements`](Self::statements), which ignores those of earlier processes.
    #[serde(default, with = "since_v0_2", skip_serializing_if = "Option::is_none")]
    pub stated: Option<Box<Statements>>,
    /// Set for members of streams groups.
    #[serde(default, with = "since_v0_2", skip_serializing_if = "Option::is_none")]
    pub streams: Option<Box<StreamsMember>>,
    #[serde(default, with = "since_v0_3", skip_serializing_if = "Profile::is_default")]
    pub profile: Profile,
    /// What the present process is asked to prepare.
    #[serde(default, with = "since_v0_3", skip_serializing_if = "Upcoming::is_empty")]
    pub upcoming: Upcoming,
    #[serde(skip)]
    pub recent_grants: RecentGrants,
}
/// Where a member runs, and the name by which a Kafka client identifies itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientInfo {
    pub id: String,
    pub host: String,
    /// Where an HTTP member takes requests for its partitions.
    #[serde(default, with = "since_v0_3", skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
}
/// A granted partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Grant {
    pub token: FencingToken,
    pub granted_at: AssignmentRevision,
    /// The id of the topic at the time of the grant. A topic that was deleted and created again has
    /// another id.
    pub topic_id: u128,
    /// The member epoch of the grant. The member may commit for the partition with this epoch or a
    /// later one (KIP-1251).
    pub epoch: Epoch,
    /// No report of the Kafka member has listed the partition yet (`safety.md` 46).
    #[serde(default, with = "since_v0_4", skip_serializing_if = "std::ops::Not::not")]
    pub is_unseen: bool,
}
/// A partition whose revocation the member must confirm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Pending {
    pub grant: Grant,
    /// Only a heartbeat with this assignment revision or a later one confirms the revocation.
    pub revoked_at: AssignmentRevision,
    /// The key's value has changed. Only a leader that runs 0.9 reads this: it gives other pending
    /// partitions back before their release (`safety.md` 27).
    #[serde(default, with = "since_v0_9", skip_serializing_if = "std::ops::Not::not")]
    pub is_outdated: bool,
}

impl Pending {
    pub fn new(grant: Grant, revoked_at: AssignmentRevision) -> Self {
        Self { grant, revoked_at, is_outdated: false }
    }
}

impl Member {
    /// All partitions that the member may be using, with their tokens and the revisions of their
    /// grants.
    pub fn grants(&self) -> impl Iterator<Item = (&Partition, FencingToken, AssignmentRevision)> {
        self.assigned
            .iter()
            .map(|(p, g)| (p, g.token, g.granted_at))
            .chain(self.pending.iter().map(|(p, x)| (p, x.grant.token, x.grant.granted_at)))
    }

    /// The assigned and pending partitions that the member has not reported yet.
    pub fn unseen_grants(&self) -> impl Iterator<Item = (&Partition, &Grant)> {
        let pending = self.pending.iter().map(|(p, x)| (p, &x.grant));
        self.assigned.iter().chain(pending).filter(|(_, x)| x.is_unseen)
    }
}

/// What a member requests: subscription, assignor, placement and timeouts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct MemberMetadata {
    pub subscribed: BTreeSet<TopicName>,
    pub regex: Option<String>,
    pub assignor: Option<String>,
    pub rack: Option<String>,
    /// The member's capacity relative to the others. None means 1.
    pub capacity: Option<u32>,
    pub rebalance_timeout_ms: u64,
    pub client: ClientInfo,
    #[serde(default, with = "since_v0_2", skip_serializing_if = "Option::is_none")]
    pub stated: Option<Box<Statements>>,
    #[serde(default, with = "since_v0_2", skip_serializing_if = "Option::is_none")]
    pub streams: Option<Box<StreamsMetadata>>,
    #[serde(default, with = "since_v0_3", skip_serializing_if = "Profile::is_default")]
    pub profile: Profile,
}

impl MemberMetadata {
    /// The current metadata of a member.
    pub fn of(member: &Member) -> MemberMetadata {
        let (subscribed, regex, assignor, rack) = (
            BTreeSet::clone(&member.subscribed),
            member.regex.clone(),
            member.assignor.clone(),
            member.rack.clone(),
        );
        MemberMetadata {
            subscribed,
            regex,
            assignor,
            rack,
            capacity: member.capacity,
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            client: member.client.clone(),
            stated: member.stated.clone(),
            streams: member.as_streams().map(|s| Box::new(s.metadata.clone())),
            profile: member.profile.clone(),
        }
    }
}

/// The state of a member in its reconciliation (KIP-848).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberState {
    Stable,
    UnrevokedPartitions,
    UnreleasedPartitions,
}
