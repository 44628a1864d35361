//! The replicated state of a classic group.

use super::ids::*;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt, sync::Arc};

/// Bytes that clients exchange through the group. The coordinator passes them on unread.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "Vec<u8>", into = "Vec<u8>")]
pub struct Opaque(pub Arc<[u8]>);
impl From<Vec<u8>> for Opaque {
    fn from(v: Vec<u8>) -> Self {
        Self(v.into())
    }
}
impl From<&[u8]> for Opaque {
    fn from(v: &[u8]) -> Self {
        Self(v.into())
    }
}
impl From<Opaque> for Vec<u8> {
    fn from(opaque: Opaque) -> Vec<u8> {
        opaque.0.to_vec()
    }
}
impl fmt::Debug for Opaque {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

/// The phase of a classic group's rebalance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ClassicPhase {
    #[default]
    Empty,
    /// The join phase: members must join again.
    Preparing,
    /// The sync phase: the generation has members but no assignment yet.
    Completing,
    Stable,
}

/// A classic group.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClassicGroup {
    pub phase: ClassicPhase,
    /// The shard's time when the last member left. Retention of offsets starts there.
    pub empty_since_ms: u64,
    /// Increases by one with each list of members. The list of a generation never changes, except
    /// that a static member may return under a new id.
    pub generation: i32,
    /// `consumer`, `connect` and so on. None before the first member.
    pub protocol_type: Option<String>,
    /// The assignment strategy of this generation.
    pub protocol: Option<String>,
    /// The member that computes the assignment. Kafka calls it the leader.
    pub assigning_member: Option<MemberId>,
    #[serde(with = "arcs")]
    pub members: BTreeMap<MemberId, Arc<ClassicMember>>,
    /// The member of each static instance id (KIP-345).
    pub static_members: BTreeMap<InstanceId, MemberId>,
    /// The number of members that support each strategy.
    pub offered: BTreeMap<String, usize>,
}

/// Serializes an `Arc` as its content.
mod arcs {
    use super::*;
    use serde::{Deserializer, Serializer};
    pub fn serialize<S: Serializer>(
        map: &BTreeMap<MemberId, Arc<ClassicMember>>,
        s: S,
    ) -> Result<S::Ok, S::Error> {
        s.collect_map(map.iter().map(|(k, v)| (k, &**v)))
    }
    pub fn deserialize<'de, D: Deserializer<'de>>(
        d: D,
    ) -> Result<BTreeMap<MemberId, Arc<ClassicMember>>, D::Error> {
        Ok(BTreeMap::<MemberId, ClassicMember>::deserialize(d)?
            .into_iter()
            .map(|(k, v)| (k, Arc::new(v)))
            .collect())
    }
}

/// A member of a classic group, with its last join and its last assignment.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClassicMember {
    pub instance_id: Option<InstanceId>,
    pub client_id: String,
    pub client_host: String,
    /// The session timeout that its timer uses. The member states it with each join.
    pub session_timeout_ms: u64,
    pub rebalance_timeout_ms: u64,
    /// The supported strategies with the member's metadata for each, in order of preference.
    pub protocols: Vec<(String, Opaque)>,
    pub assignment: Opaque,
}
/// The classic part of a member of a consumer group that uses the classic protocol.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClassicMemberMetadata {
    pub session_timeout_ms: u64,
    /// The supported strategies with the member's metadata for each, in order of preference.
    pub protocols: Vec<(String, Opaque)>,
}
impl ClassicMember {
    /// The member's metadata for a strategy.
    pub fn metadata(&self, protocol: &str) -> Option<&Opaque> {
        self.protocols.iter().find(|(name, _)| name == protocol).map(|(_, metadata)| metadata)
    }
}

impl ClassicGroup {
    /// Whether a member with these strategies can join: it has the group's protocol type, and every
    /// other member supports one of its strategies.
    pub fn supports(&self, protocol_type: &str, protocols: &[(String, Opaque)]) -> bool {
        if self.phase == ClassicPhase::Empty {
            return !protocol_type.is_empty() && !protocols.is_empty();
        }
        self.protocol_type.as_deref() == Some(protocol_type)
            && protocols
                .iter()
                .any(|(name, _)| self.offered.get(name).copied().unwrap_or(0) == self.members.len())
    }
    /// The strategy of the next generation. Each member votes for its first strategy that all
    /// members support. On a tie the smaller name wins.
    pub fn elect_protocol(&self) -> Option<String> {
        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        for m in self.members.values() {
            let vote = m
                .protocols
                .iter()
                .find(|(name, _)| self.offered.get(name).copied() == Some(self.members.len()));
            if let Some((name, _)) = vote {
                *votes.entry(name).or_default() += 1;
            }
        }
        votes
            .into_iter()
            .max_by(|a, b| a.1.cmp(&b.1).then(b.0.cmp(a.0)))
            .map(|(name, _)| name.to_string())
    }
    /// The time limit of a join or sync phase: the longest rebalance timeout of a member.
    pub fn rebalance_timeout_ms(&self) -> u64 {
        self.members.values().map(|m| m.rebalance_timeout_ms).max().unwrap_or(0)
    }
    pub fn is_assigning(&self, member: &MemberId) -> bool {
        self.assigning_member.as_ref() == Some(member)
    }
}
