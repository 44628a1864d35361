//! The names and numbers of the protocol, each with its own type.

use super::names::NAME_MAX;
use serde::{Deserialize, Serialize};
use std::{cell::RefCell, cmp::Ordering, fmt, sync::Arc};

/// Milliseconds on a monotonic clock of the caller. The core never reads a clock.
pub type Millis = u64;
/// The epoch of a group, a target or a member (KIP-848). In requests of a member, 0 joins, -1
/// leaves, and -2 leaves temporarily as a static member.
pub type Epoch = i32;

macro_rules! name {
    ($(#[$doc:meta])* $t:ident) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, Hash)]
        pub struct $t(pub Arc<str>);
        // Not by way of a `String`, because a snapshot contains many names.
        impl Serialize for $t {
            fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok,
            S::Error> { s.serialize_str(&self.0) }
        }
        // A name that is read several times in a row is allocated once.
        impl<'de> Deserialize<'de> for $t {
            fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
                thread_local! { static LAST: RefCell<$t> = RefCell::new("".into()); }
                struct Name;
                impl serde::de::Visitor<'_> for Name {
                    type Value = $t;
                    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                        f.write_str("a name")
                    }
                    fn visit_str<E: serde::de::Error>(self, name: &str) -> Result<$t, E> {
                        LAST.with_borrow_mut(|last| {
                            if &*last.0 != name {
                                *last = name.into();
                            }
                            Ok(last.clone())
                        })
                    }
                }
                d.deserialize_str(Name)
            }
        }
        // Most comparisons are between clones of the same name. `Arc` has this shortcut only for
        // `==`.
        impl Ord for $t {
            fn cmp(&self, other: &Self) -> Ordering {
                if Arc::ptr_eq(&self.0, &other.0) { Ordering::Equal } else { self.0.cmp(&other.0) }
            }
        }
        impl PartialOrd for $t {
            fn partial_cmp(&self, other: &Self) -> Option<Ordering> { Some(self.cmp(other)) }
        }
        impl From<String> for $t { fn from(s: String) -> Self { Self(s.into()) } }
        impl From<&str> for $t { fn from(s: &str) -> Self { Self(s.into()) } }
        impl From<$t> for String { fn from(n: $t) -> String { n.0.to_string() } }
        impl fmt::Display for $t {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result { f.write_str(&self.0) }
        }
        impl fmt::Debug for $t {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result { f.write_str(&self.0) }
        }
        impl $t {
            /// The name as text.
            pub fn as_str(&self) -> &str { &self.0 }
        }
    };
}
name!(
    /// A consumer group's id.
    GroupId
);
name!(
    /// A member's id, unique in its group.
    MemberId
);
name!(
    /// The id a static member keeps across restarts (KIP-345).
    InstanceId
);
name!(
    /// A topic's name. Ownership is keyed by it, never by the topic id.
    TopicName
);
name!(
    /// The name of a key, unique in its group.
    KeyName
);
name!(
    /// A key's configuration for its owner. Empty if the key has none.
    KeyValue
);
name!(
    /// The name of a pool of keys, unique in its group.
    PoolName
);
name!(
    /// The text that a client commits with an offset. Clones share it, so reads copy nothing.
    OffsetMetadata
);

/// 128 random bits that an HTTP member draws at every process start. They distinguish two processes
/// with the same member id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Incarnation(pub u128);
impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}
impl fmt::Debug for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}…", self.0 >> 96)
    }
}
impl std::str::FromStr for Incarnation {
    type Err = std::num::ParseIntError;
    /// 1 to 32 hexadecimal digits.
    fn from_str(s: &str) -> Result<Self, Self::Err> {
        u128::from_str_radix(s, 16).map(Incarnation)
    }
}

/// A fencing token: greater than every earlier token of its shard. Below 2^53 until the year 2255.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Debug, Default,
)]
pub struct FencingToken(pub u64);

/// The number of one state of a member's assignment. It comes from the counter for tokens, so it is
/// never reused.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Debug, Default,
)]
pub struct AssignmentRevision(pub u64);

/// The Raft term of the deciding leader.
pub type Term = u64;

/// One partition of a topic.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Partition {
    pub topic: TopicName,
    /// From 0 to the topic's number of partitions - 1.
    pub partition: i32,
}
impl Partition {
    pub fn new(topic: impl Into<TopicName>, partition: i32) -> Self {
        Self { topic: topic.into(), partition }
    }
}
impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.topic, self.partition)
    }
}
impl fmt::Debug for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.topic, self.partition)
    }
}

const UUID_LENGTH: usize = 36;

impl Default for MemberId {
    fn default() -> Self {
        MemberId("".into())
    }
}
impl MemberId {
    /// The id of a new member: `prefix` and a UUID made of `random`. What would make the id an
    /// invalid name is left out of the prefix.
    pub fn generate(prefix: &str, random: u128) -> MemberId {
        let room = NAME_MAX - "-".len() - UUID_LENGTH;
        let mut length = 0;
        let fits = |c: &char| {
            length += c.len_utf8();
            length <= room
        };
        let prefix: String = prefix.chars().filter(|c| !c.is_control()).take_while(fits).collect();
        let hex = format!("{random:032x}");
        MemberId::from(format!(
            "{prefix}-{}-{}-{}-{}-{}",
            &hex[..8],
            &hex[8..12],
            &hex[12..16],
            &hex[16..20],
            &hex[20..]
        ))
    }
}

/// Identifies a long poll whose connection a node watches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PollId {
    pub node: u64,
    pub number: u64,
}
