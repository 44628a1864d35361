//! Requests and responses for routes, which say where to send the requests for a key.

use serde::{Deserialize, Serialize};

/// Query of `GET /v1/groups/{group}/routes`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RoutesQuery {
    /// Routes for the partitions of this topic instead of the keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// Only the route of this key. With `topic`: of the partition that the key's hash selects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hash: Option<KeyHash>,
    /// The `revision` of the previous response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_ms: Option<u64>,
}

/// How a key selects a partition of a topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum KeyHash {
    /// Matches the Java, kafka-python, kafkajs and franz-go producers.
    #[default]
    Murmur2,
    /// Matches librdkafka's producers.
    Crc32,
}

impl KeyHash {
    /// The partition of a key in a topic with `partitions` partitions, 1 or more.
    pub fn partition(self, key: &[u8], partitions: i32) -> i32 {
        let hash = match self {
            KeyHash::Murmur2 => murmur2(key) & 0x7fff_ffff,
            KeyHash::Crc32 => crc32fast::hash(key),
        };
        (hash % partitions.max(1).unsigned_abs()) as i32
    }
}

/// MurmurHash2 with the seed that Kafka uses.
fn murmur2(bytes: &[u8]) -> u32 {
    const M: u32 = 0x5bd1_e995;
    let (words, tail) = bytes.as_chunks::<4>();
    let mut hash = 0x9747_b28c ^ bytes.len() as u32;
    for word in words {
        let k = u32::from_le_bytes(*word).wrapping_mul(M);
        hash = hash.wrapping_mul(M) ^ (k ^ k >> 24).wrapping_mul(M);
    }
    if !tail.is_empty() {
        let rest = tail.iter().rev().fold(0, |rest, byte| rest << 8 | u32::from(*byte));
        hash = (hash ^ rest).wrapping_mul(M);
    }
    hash = (hash ^ hash >> 13).wrapping_mul(M);
    hash ^ hash >> 15
}

/// Where requests for keys or partitions go. A route can be stale, so the member that receives a
/// request must check whether it is the owner.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RoutesResponse {
    /// Value of `since` for the next request.
    pub revision: u64,
    /// True if `routes` replaces all earlier routes, which can happen at any request. False if it
    /// has only the changes after `since`.
    pub complete: bool,
    /// A complete list has every key, or the partitions of the topic that have an owner.
    pub routes: Vec<Route>,
    /// Keys that were removed after `since`.
    pub removed: Vec<String>,
    /// Number of partitions of the topic; null for keys.
    pub partitions: Option<i32>,
}

/// The member that works on a key or a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Route {
    /// Name of the key; absent for a partition of a topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Number of the partition or the key.
    pub partition: i32,
    /// Null while no member works on it.
    pub member_id: Option<String>,
    /// The `address` that the member advertised; null if there is none.
    pub address: Option<String>,
    /// True while the key is suspended; absent otherwise.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub suspended: bool,
}
