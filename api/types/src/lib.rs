//! The JSON types of Baton's HTTP API, shared by server, clients and command line.
//!
//! Requests reject unknown fields, so that a misspelled field is not ignored. Responses accept
//! them, so that an older client can read a newer server. An absent field means the same as null.
//! Ids of 128 bits (incarnations, topic ids, the cluster id) are strings of 32 hexadecimal digits.
//!
//! With the feature `schema`, the types derive the schemas of the server's `/openapi.json`. Their
//! doc comments are the descriptions there, so they are written for users of the HTTP API.
pub mod admin;
pub mod backup;
pub mod cluster;
pub mod code;
pub mod events;
pub mod health;
mod history;
pub mod keys;
pub mod lag;
mod limited;
pub mod load;
pub mod maintenance;
pub mod member;
pub mod offsets;
mod problem;
pub mod routes;
pub mod settings;
pub mod streams;
pub mod tickets;
pub mod upcoming;

pub use admin::*;
pub use backup::*;
pub use cluster::*;
pub use events::*;
pub use health::*;
pub use keys::*;
pub use lag::*;
pub use load::*;
pub use maintenance::*;
pub use member::*;
pub use offsets::*;
pub use problem::{InvalidField, LOAD_LIMIT, OutOfRange, PROBLEM_JSON, Problem};
pub use routes::*;
pub use settings::SESSION_TIMEOUT_SETTING;
pub use streams::{StreamsView, SubtopologyView};
pub use tickets::*;
pub use upcoming::*;

use serde::{Deserialize, Deserializer, Serialize};

/// Response header with the address (`host:port`) of the node that leads the group. Clients send
/// the next request there.
pub const LEADER_HEADER: &str = "x-baton-leader";

/// Header with the id of a cluster. A response names the node's cluster. A request may name the
/// cluster that it is meant for, and nodes of other clusters refuse it.
pub const CLUSTER_HEADER: &str = "x-baton-cluster";

/// Response header with the revision of topics and settings that contains a change, or that a topic
/// was read at.
pub const META_REVISION_HEADER: &str = "x-baton-meta-revision";

/// Response header of a read that a node has served without a quorum. Its value is `true`.
pub const OUTDATED_HEADER: &str = "x-baton-outdated";

/// Partitions of one topic, in a response.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TopicPartitions {
    /// Topic name.
    pub topic: String,
    /// Partition numbers.
    pub partitions: Vec<i32>,
    /// If the partitions are keys: their names, in the same order. A name is empty if its key is gone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<String>,
}

/// Formats a 128-bit id as 32 hexadecimal digits.
pub fn hex128(value: u128) -> String {
    format!("{value:032x}")
}

/// Parses exactly 32 hexadecimal digits; returns None for any other text.
pub fn parse_hex128(text: &str) -> Option<u128> {
    if text.len() != 32 || !text.bytes().all(|b| b.is_ascii_hexdigit()) {
        return None;
    }
    u128::from_str_radix(text, 16).ok()
}

/// Reads null as the default value, for fields that are not optional in Rust.
fn null_as_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    d: D,
) -> Result<T, D::Error> {
    Ok(Option::<T>::deserialize(d)?.unwrap_or_default())
}

/// Distinguishes null (`Some(None)`) from an absent field (`None`, set by `serde(default)`).
fn null_is_a_value<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    d: D,
) -> Result<Option<Option<T>>, D::Error> {
    Option::<T>::deserialize(d).map(Some)
}
