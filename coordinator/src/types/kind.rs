//! The four protocols: which one a member speaks, and what kind of group it is in.
//!
//! The stored form of a member or a group has an optional part for each protocol. Only this module
//! and [`replay`](crate::replay) look at which parts are set. Everything else matches on
//! [`MemberKind`] or [`GroupKind`], without a default arm, or asks one of the questions below. So the
//! compiler lists every rule that a new kind has to answer.

use super::{
    classic::{ClassicGroup, ClassicMemberMetadata},
    ids::*,
    state::{Group, Member, Protocol},
    streams::{StreamsGroup, StreamsMember},
};

/// The protocol that a member speaks.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum MemberKind<'a> {
    /// Baton's own protocol.
    Http,
    /// Kafka's consumer protocol (KIP-848).
    Consumer,
    /// Kafka's classic protocol, in a consumer group. The member's epoch is its generation.
    Classic(&'a ClassicMemberMetadata),
    /// The protocol of Kafka Streams (KIP-1071). The member's partitions are its active tasks.
    Streams(&'a StreamsMember),
}

/// How a group is assigned.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum GroupKind<'a> {
    /// The coordinator assigns partitions to HTTP, consumer and classic members.
    Consumer,
    /// One of the members computes the assignment. The [`ClassicGroup`] contains the members.
    Classic(&'a ClassicGroup),
    /// The coordinator assigns tasks to Streams members.
    Streams(&'a StreamsGroup),
}

impl Member {
    pub fn kind(&self) -> MemberKind<'_> {
        match (self.protocol, &self.classic, &self.streams) {
            (Protocol::Http, _, _) => MemberKind::Http,
            (Protocol::Consumer, Some(classic), _) => MemberKind::Classic(classic),
            (Protocol::Consumer, None, Some(streams)) => MemberKind::Streams(streams),
            (Protocol::Consumer, None, None) => MemberKind::Consumer,
        }
    }
    /// Whether the member is conforming: it stops using its partitions at its lease deadline. Only
    /// then does a hold protect the next owner (`safety.md` 12).
    pub fn has_lease(&self) -> bool {
        match self.kind() {
            MemberKind::Http => true,
            MemberKind::Consumer | MemberKind::Classic(_) | MemberKind::Streams(_) => false,
        }
    }
    /// Whether the member speaks one of Kafka's protocols. Such a member has no incarnation, and can
    /// pass its id or its place to a member of another of these protocols.
    pub fn is_kafka(&self) -> bool {
        match self.kind() {
            MemberKind::Http => false,
            MemberKind::Consumer | MemberKind::Classic(_) | MemberKind::Streams(_) => true,
        }
    }
    pub fn as_classic(&self) -> Option<&ClassicMemberMetadata> {
        match self.kind() {
            MemberKind::Classic(classic) => Some(classic),
            MemberKind::Http | MemberKind::Consumer | MemberKind::Streams(_) => None,
        }
    }
    pub fn as_streams(&self) -> Option<&StreamsMember> {
        match self.kind() {
            MemberKind::Streams(streams) => Some(streams),
            MemberKind::Http | MemberKind::Consumer | MemberKind::Classic(_) => None,
        }
    }
    pub fn is_classic(&self) -> bool {
        self.as_classic().is_some()
    }
}

impl Group {
    pub fn kind(&self) -> GroupKind<'_> {
        match (&self.classic, &self.streams) {
            (Some(classic), _) => GroupKind::Classic(classic),
            (None, Some(streams)) => GroupKind::Streams(streams),
            (None, None) => GroupKind::Consumer,
        }
    }
    pub fn as_classic(&self) -> Option<&ClassicGroup> {
        match self.kind() {
            GroupKind::Classic(classic) => Some(classic),
            GroupKind::Consumer | GroupKind::Streams(_) => None,
        }
    }
    pub fn as_streams(&self) -> Option<&StreamsGroup> {
        match self.kind() {
            GroupKind::Streams(streams) => Some(streams),
            GroupKind::Consumer | GroupKind::Classic(_) => None,
        }
    }
    pub fn is_classic(&self) -> bool {
        self.as_classic().is_some()
    }
    pub fn is_streams(&self) -> bool {
        self.as_streams().is_some()
    }
    /// The number of members.
    pub fn members_count(&self) -> usize {
        match self.kind() {
            GroupKind::Classic(c) => c.members.len(),
            GroupKind::Consumer | GroupKind::Streams(_) => self.members.len(),
        }
    }
    pub fn has_member(&self, member: &MemberId) -> bool {
        match self.kind() {
            GroupKind::Classic(c) => c.members.contains_key(member),
            GroupKind::Consumer | GroupKind::Streams(_) => self.members.contains_key(member),
        }
    }
    /// All members with their session timeouts in ms, ordered by id.
    pub fn session_timeouts(&self) -> Box<dyn Iterator<Item = (&MemberId, u64)> + '_> {
        match self.kind() {
            GroupKind::Classic(c) => {
                Box::new(c.members.iter().map(|(id, m)| (id, m.session_timeout_ms)))
            }
            GroupKind::Consumer | GroupKind::Streams(_) => {
                Box::new(self.members.iter().map(|(id, m)| (id, m.session_enforced_ms)))
            }
        }
    }
    pub fn has_kafka_members(&self) -> bool {
        match self.kind() {
            GroupKind::Classic(c) => !c.members.is_empty(),
            GroupKind::Consumer | GroupKind::Streams(_) => {
                self.members.values().any(|m| m.is_kafka())
            }
        }
    }
    /// HTTP members may wait in long polls, so a change of their group is decided at once. Other
    /// groups change at heartbeats.
    pub fn has_http_members(&self) -> bool {
        self.members.values().any(|m| !m.is_kafka())
    }
    /// The heartbeat interval of a member that has reached the target. Classic members choose their
    /// own.
    pub fn heartbeat_interval_ms(&self) -> u64 {
        match self.kind() {
            GroupKind::Streams(_) => self.config.streams.heartbeat_interval_ms,
            GroupKind::Consumer | GroupKind::Classic(_) => self.config.heartbeat_interval_ms,
        }
    }
    /// The minimum time between two targets.
    pub fn assignment_interval_ms(&self) -> u64 {
        match self.kind() {
            GroupKind::Streams(_) => self.config.streams.assignment_interval_ms,
            GroupKind::Consumer | GroupKind::Classic(_) => self.config.assignment_interval_ms,
        }
    }
}
