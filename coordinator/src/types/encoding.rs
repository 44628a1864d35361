//! Encoding of everything that nodes store or send to each other.
//!
//! Each encoded value starts with its [`FeatureLevel`]. A node reads every earlier level and writes
//! the level that the cluster has agreed on, so nodes of two releases work together during an
//! upgrade (`safety.md` 27).

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{cell::Cell, fmt, io::Read};

/// A version of record kinds, replay rules and encoding. A cluster raises it once every node
/// supports the next one, and never lowers it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FeatureLevel(pub u16);

impl FeatureLevel {
    /// The oldest level that this version reads and writes: fixed-width integers (bincode).
    pub const OLDEST: FeatureLevel = FeatureLevel(1);
    /// From this level on, only its members have the data of a shard. Level 2 introduced MessagePack
    /// with names of fields. A new field has `#[serde(default)]`: older values have none, and older
    /// nodes ignore it.
    pub const DATA_ON_MEMBERS: FeatureLevel = FeatureLevel(3);
    /// The level of Baton 0.2.
    pub const V0_2: FeatureLevel = FeatureLevel(4);
    /// The level of Baton 0.3.
    pub const V0_3: FeatureLevel = FeatureLevel(5);
    /// The level of Baton 0.4.
    pub const V0_4: FeatureLevel = FeatureLevel(6);
    /// The level of Baton 0.5.
    pub const V0_5: FeatureLevel = FeatureLevel(7);
    /// The level of Baton 0.6 and 0.7.
    pub const V0_6: FeatureLevel = FeatureLevel(8);
    /// The level of Baton 0.8. It changes no format, but the rules that place shards on nodes.
    pub const V0_8: FeatureLevel = FeatureLevel(9);
    /// The level of Baton 0.9. Leaders issue tickets for administrative changes.
    pub const V0_9: FeatureLevel = FeatureLevel(10);
    /// The level of Baton 0.10.
    pub const V0_10: FeatureLevel = FeatureLevel(11);
    /// The oldest level at which this version serves requests: that of the previous release. A
    /// cluster with older data raises its level first.
    pub const OLDEST_SERVED: FeatureLevel = Self::V0_9;
    /// The newest level that this version supports.
    pub const NEWEST: FeatureLevel = Self::V0_10;

    /// Whether this version reads and writes the level.
    pub fn is_supported(self) -> bool {
        (Self::OLDEST..=Self::NEWEST).contains(&self)
    }

    /// Encodes a value without its level, for a place that stores the level once for many values.
    pub fn encode_body<T: Serialize>(self, value: &T) -> Vec<u8> {
        let mut out = Vec::new();
        self.encode_into(value, &mut out);
        out
    }

    /// Decodes what [`encode_body`](Self::encode_body) wrote at this level.
    pub fn decode_body<T: DeserializeOwned>(self, bytes: &[u8]) -> Result<T, String> {
        CURRENT.set(self);
        match self {
            FeatureLevel(1) => decode_level_1(bytes),
            _ if self.is_supported() => rmp_serde::from_slice(bytes).map_err(|e| e.to_string()),
            _ => Err(format!(
                "it has feature level {self}, this version supports {} to {}: install a version \
                 that supports it",
                Self::OLDEST,
                Self::NEWEST
            )),
        }
    }

    fn encode_into<T: Serialize>(self, value: &T, out: &mut Vec<u8>) {
        CURRENT.set(self);
        let written = match self {
            FeatureLevel(1) => bincode::serialize_into(out, value).map_err(|e| e.to_string()),
            _ => rmp_serde::encode::write_named(out, value).map_err(|e| e.to_string()),
        };
        written.expect("a Vec takes every write and every type can be serialized");
    }
}

impl Default for FeatureLevel {
    fn default() -> Self {
        Self::OLDEST
    }
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Encodes a value: its level as two big-endian bytes, then its body.
pub fn encode<T: Serialize>(level: FeatureLevel, value: &T) -> Vec<u8> {
    let mut out = level.0.to_be_bytes().to_vec();
    level.encode_into(value, &mut out);
    out
}

/// Decodes what [`encode`] wrote, at any supported level. The error for an unknown level says what
/// to install: a node never skips a value that it cannot read.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<(FeatureLevel, T), String> {
    let (level, body) =
        bytes.split_first_chunk::<2>().ok_or("it is shorter than its feature level")?;
    let level = FeatureLevel(u16::from_be_bytes(*level));
    Ok((level, level.decode_body(body)?))
}

/// Decodes a body at feature level 1, without compiling the decoder of the other levels.
pub fn decode_level_1<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    CURRENT.set(FeatureLevel::OLDEST);
    bincode::deserialize(bytes).map_err(|e| e.to_string())
}

/// Like [`decode`], for bytes that need not all stay in memory. It cannot read level 1.
pub fn decode_from<T: DeserializeOwned>(mut source: impl Read) -> Option<T> {
    let mut level = [0; 2];
    source.read_exact(&mut level).ok()?;
    let level = FeatureLevel(u16::from_be_bytes(level));
    if level == FeatureLevel(1) || !level.is_supported() {
        return None;
    }
    CURRENT.set(level);
    rmp_serde::from_read(source).ok()
}

thread_local! {
    /// The level of the value that this thread encodes or decodes.
    static CURRENT: Cell<FeatureLevel> = const { Cell::new(FeatureLevel::OLDEST) };
}

/// The feature level at which this thread encodes or decodes a value.
pub fn current_level() -> FeatureLevel {
    CURRENT.get()
}

/// Whether this thread encodes or decodes a value at feature level 1.
pub fn is_level_1() -> bool {
    CURRENT.get() == FeatureLevel(1)
}

/// For a field that feature level 1 does not have: `#[serde(default, with = "since_level_2")]`.
/// Level 1 has neither names nor lengths, so the field must not write or read a byte there.
pub mod since_level_2 {
    use super::*;
    use serde::{Deserializer, Serializer};

    pub fn serialize<T: Serialize, S: Serializer>(value: &T, s: S) -> Result<S::Ok, S::Error> {
        if is_level_1() { s.serialize_unit() } else { value.serialize(s) }
    }

    pub fn deserialize<'de, T: Deserialize<'de> + Default, D: Deserializer<'de>>(
        d: D,
    ) -> Result<T, D::Error> {
        if is_level_1() { <()>::deserialize(d).map(|()| T::default()) } else { T::deserialize(d) }
    }
}

/// Defines a module for fields that exist from a level on. Older levels neither write nor read them.
macro_rules! fields_since {
    ($(#[$doc:meta])* $module:ident, $level:expr) => {
        $(#[$doc])*
        pub mod $module {
            use super::*;
            use serde::{Deserializer, Serializer};

            pub fn serialize<T: Serialize, S: Serializer>(v: &T, s: S) -> Result<S::Ok, S::Error> {
                if CURRENT.get() < $level { s.serialize_unit() } else { v.serialize(s) }
            }

            pub fn deserialize<'de, T: Deserialize<'de> + Default, D: Deserializer<'de>>(
                d: D,
            ) -> Result<T, D::Error> {
                if CURRENT.get() < $level {
                    <()>::deserialize(d).map(|()| T::default())
                } else {
                    T::deserialize(d)
                }
            }
        }
    };
}

fields_since!(
    /// For a field that levels before 4 do not have: `#[serde(default, with = "since_v0_2",
    /// skip_serializing_if = "Option::is_none")]`, or another test for its default.
    since_v0_2,
    FeatureLevel::V0_2
);
fields_since!(
    /// Like [`since_v0_2`], for a field that levels before 5 do not have.
    since_v0_3,
    FeatureLevel::V0_3
);
fields_since!(
    /// Like [`since_v0_2`], for a field that levels before 6 do not have.
    since_v0_4,
    FeatureLevel::V0_4
);
fields_since!(
    /// Like [`since_v0_2`], for a field that levels before 7 do not have.
    since_v0_5,
    FeatureLevel::V0_5
);
fields_since!(
    /// Like [`since_v0_2`], for a field that levels before 8 do not have.
    since_v0_6,
    FeatureLevel::V0_6
);
fields_since!(
    /// Like [`since_v0_2`], for a field that levels before 10 do not have.
    since_v0_9,
    FeatureLevel::V0_9
);
fields_since!(
    /// Like [`since_v0_2`], for a field that levels before 11 do not have.
    since_v0_10,
    FeatureLevel::V0_10
);

/// For `skip_serializing_if`.
pub fn is_zero(number: &u64) -> bool {
    *number == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Before {
        first: u64,
        last: String,
    }
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct After {
        first: u64,
        #[serde(default, with = "since_level_2")]
        new: Option<u32>,
        last: String,
    }

    #[test]
    fn versions_with_and_without_a_new_field_read_each_other() {
        let (before, after) = (
            Before { first: 1, last: "x".into() },
            After { first: 1, new: None, last: "x".into() },
        );
        for level in [FeatureLevel::OLDEST, FeatureLevel::NEWEST] {
            assert_eq!(decode(&encode(level, &before)), Ok((level, after.clone())));
            assert_eq!(decode(&encode(level, &after)), Ok((level, before.clone())));
        }
        let set = After { new: Some(5), ..after };
        let bytes = encode(FeatureLevel::NEWEST, &set);
        assert_eq!(decode(&bytes), Ok((FeatureLevel::NEWEST, set)));
    }
}
