//! Type configuration of openraft, and the encoding of stored data and messages.

use std::fmt;
use std::io;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// When followers learn that an entry is committed, and so when their readers see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitNotice {
    Immediate,
    /// Up to 15 ms later, which saves messages if more entries follow.
    Deferred,
}

/// Opaque bytes of a proposal or a reply. Cheap to clone, because the log cache shares them.
#[derive(Clone, PartialEq, Eq)]
pub struct Payload {
    pub bytes: Arc<[u8]>,
    /// Neither stored nor sent, so only the proposing node knows it.
    pub notice: CommitNotice,
}

impl Payload {
    pub fn new(bytes: Arc<[u8]>) -> Self {
        Self { bytes, notice: CommitNotice::Immediate }
    }
}

impl fmt::Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.bytes.len())
    }
}

impl fmt::Display for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.bytes.len())
    }
}

// Written explicitly, because the derived code serializes a slice byte by byte.
impl Serialize for Payload {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.serialize_bytes(&self.bytes)
    }
}

impl<'de> Deserialize<'de> for Payload {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        struct Bytes;
        impl de::Visitor<'_> for Bytes {
            type Value = Payload;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("bytes")
            }
            fn visit_bytes<E: de::Error>(self, v: &[u8]) -> Result<Payload, E> {
                Ok(Payload::new(v.into()))
            }
            fn visit_byte_buf<E: de::Error>(self, v: Vec<u8>) -> Result<Payload, E> {
                Ok(Payload::new(v.into()))
            }
        }
        d.deserialize_bytes(Bytes)
    }
}

openraft::declare_raft_types!(
    pub TypeConfig:
        D = Payload,
        R = Payload,
        NodeId = u64,
        Node = openraft::BasicNode,
        // At most one leader for each term (`safety.md` 20).
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>,
        AsyncRuntime = crate::runtime::Rt,
);

pub type Entry = openraft::alias::EntryOf<TypeConfig>;
pub type LogId = openraft::alias::LogIdOf<TypeConfig>;
pub type Vote = openraft::alias::VoteOf<TypeConfig>;
pub type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
pub type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;

pub fn encode<T: Serialize>(value: &T) -> io::Result<Vec<u8>> {
    bincode::serialize(value).map_err(invalid)
}

pub fn decode<T: de::DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    bincode::deserialize(bytes).map_err(invalid)
}

fn invalid(e: bincode::Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, e.to_string())
}
