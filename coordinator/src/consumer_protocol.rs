//! The consumer protocol that classic clients embed in JoinGroup and SyncGroup: their subscriptions
//! and assignments. Versions 0 to 3.
//!
//! The coordinator decodes these bytes only if classic and consumer members share a group. They
//! come from clients, so decoding never panics and never reserves more memory than the input
//! justifies. A newer version is decoded like version 3, because new fields are only added at the
//! end.

mod reader;
mod writer;

use crate::types::ids::*;
pub use reader::Malformed;
use reader::Reader;
pub use writer::TooLong;
use writer::Writer;

/// The protocol type of clients that embed this protocol.
pub const CONSUMER_PROTOCOL_TYPE: &str = "consumer";
/// The name of the clients' built-in cooperative assignor.
pub const COOPERATIVE_STRATEGY: &str = "cooperative-sticky";
/// The newest supported version.
pub const VERSION_MAX: i16 = 3;
/// The generation of a member without an earlier assignment.
pub const NO_GENERATION: i32 = -1;

/// The metadata in a JoinGroup request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerProtocolSubscription {
    pub topics: Vec<TopicName>,
    /// Data of the client's assignor.
    pub user_data: Option<Vec<u8>>,
    /// The partitions that the member keeps while it joins (cooperative rebalancing). From version
    /// 1 on.
    pub owned: Vec<Partition>,
    /// The generation that `owned` was assigned in, or [`NO_GENERATION`]. From version 2 on.
    pub generation: i32,
    /// From version 3 on.
    pub rack: Option<String>,
}
impl Default for ConsumerProtocolSubscription {
    fn default() -> Self {
        Self {
            topics: Vec::new(),
            user_data: None,
            owned: Vec::new(),
            generation: NO_GENERATION,
            rack: None,
        }
    }
}
impl ConsumerProtocolSubscription {
    /// Fields that the version does not have keep their defaults. An empty rack becomes None.
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut r = Reader::new("subscription", bytes);
        let version = version(&mut r)?;
        let mut s = Self {
            topics: r.array("topics", 2, |r| r.string("topic").map(TopicName::from))?,
            user_data: r.bytes("user data")?,
            ..Self::default()
        };
        if version >= 1 {
            s.owned = partitions(&mut r, "owned partitions")?;
        }
        if version >= 2 {
            s.generation = r.i32("generation")?;
        }
        if version >= 3 {
            s.rack = r.nullable_string("rack")?.filter(|rack| !rack.is_empty());
        }
        Ok(s)
    }

    /// Omits fields that the version does not have. Topics and partitions are sorted, as in Kafka's
    /// client.
    pub fn encode(&self, version: i16) -> Result<Vec<u8>, TooLong> {
        let mut w = Writer::default();
        let version = version.clamp(0, VERSION_MAX);
        w.i16(version);
        let mut topics: Vec<&TopicName> = self.topics.iter().collect();
        topics.sort_unstable();
        w.array("topics", &topics, |w, t| w.string("topic", t.as_str()))?;
        w.bytes("user data", self.user_data.as_deref())?;
        if version >= 1 {
            write_partitions(&mut w, &self.owned)?;
        }
        if version >= 2 {
            w.i32(self.generation);
        }
        if version >= 3 {
            w.nullable_string("rack", self.rack.as_deref())?;
        }
        Ok(w.done())
    }
}

/// The assignment in a SyncGroup response. Equal in all versions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsumerProtocolAssignment {
    pub partitions: Vec<Partition>,
    /// Data of the client's assignor.
    pub user_data: Option<Vec<u8>>,
}
impl ConsumerProtocolAssignment {
    /// Empty input is an empty assignment.
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        if bytes.is_empty() {
            return Ok(Self::default());
        }
        let mut r = Reader::new("assignment", bytes);
        version(&mut r)?;
        Ok(Self {
            partitions: partitions(&mut r, "assigned partitions")?,
            user_data: r.bytes("user data")?,
        })
    }

    pub fn encode(&self, version: i16) -> Result<Vec<u8>, TooLong> {
        let mut w = Writer::default();
        w.i16(version.clamp(0, VERSION_MAX));
        write_partitions(&mut w, &self.partitions)?;
        w.bytes("user data", self.user_data.as_deref())?;
        Ok(w.done())
    }
}

fn version(reader: &mut Reader<'_>) -> Result<i16, Malformed> {
    let version = reader.i16("version")?;
    if version < 0 { Err(reader.refuse("version", "is negative")) } else { Ok(version) }
}

/// Reads a list of topics with their partitions. Keeps order and duplicates.
fn partitions(reader: &mut Reader<'_>, field: &'static str) -> Result<Vec<Partition>, Malformed> {
    let by_topic = reader.array(field, 6, |r| {
        let topic = TopicName::from(r.string("topic")?);
        Ok((topic, r.array("partitions", 4, |r| r.i32("partition"))?))
    })?;
    Ok(by_topic
        .into_iter()
        .flat_map(|(topic, ps)| {
            ps.into_iter().map(move |partition| Partition { topic: topic.clone(), partition })
        })
        .collect())
}

/// Writes the partitions in ascending order, grouped by topic.
fn write_partitions(writer: &mut Writer, partitions: &[Partition]) -> Result<(), TooLong> {
    let mut sorted: Vec<&Partition> = partitions.iter().collect();
    sorted.sort_unstable();
    let by_topic: Vec<&[&Partition]> = sorted.chunk_by(|a, b| a.topic == b.topic).collect();
    writer.array("topics with partitions", &by_topic, |w, ps| {
        w.string("topic", ps[0].topic.as_str())?;
        w.array("partitions", ps, |w, p| {
            w.i32(p.partition);
            Ok(())
        })
    })
}
