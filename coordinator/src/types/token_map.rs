//! Compact encoding of large maps from partitions to values with a token, from feature level 5 on:
//! `#[serde(with = "token_map")]`.
//!
//! Most values differ only in their token. A checkpoint writes the whole group, so this decides what
//! a group with many partitions costs in memory and CPU time. Small maps are encoded as maps.

use super::{
    encoding::{FeatureLevel, current_level},
    ids::*,
    partition_map::PartitionMap,
    shared_map::SharedMap,
    state::{Grant, Hold, Owner, Pending},
};
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{MapAccess, SeqAccess, Visitor},
};
use std::{collections::BTreeMap, fmt, marker::PhantomData};

/// The smallest map that is encoded as a list of [`Column`]s.
const LARGE: usize = 64;

/// A topic, a value without its token, and the partitions that have this value, with their tokens.
type Column<V> = (TopicName, V, Vec<(i32, FencingToken)>);

pub trait HasToken: Clone + Ord {
    fn token_mut(&mut self) -> &mut FencingToken;
}

impl HasToken for Owner {
    fn token_mut(&mut self) -> &mut FencingToken {
        &mut self.token
    }
}

impl HasToken for Hold {
    fn token_mut(&mut self) -> &mut FencingToken {
        &mut self.token
    }
}

impl HasToken for Grant {
    fn token_mut(&mut self) -> &mut FencingToken {
        &mut self.token
    }
}

impl HasToken for Pending {
    fn token_mut(&mut self) -> &mut FencingToken {
        &mut self.grant.token
    }
}

pub trait TokenMap: Serialize + FromIterator<(Partition, Self::Value)> {
    type Value: HasToken;
    fn entries(&self) -> impl Iterator<Item = (&Partition, &Self::Value)>;
}

impl<V: HasToken + Serialize> TokenMap for SharedMap<Partition, V> {
    type Value = V;
    fn entries(&self) -> impl Iterator<Item = (&Partition, &V)> {
        self.iter()
    }
}

impl<V: HasToken + Serialize> TokenMap for PartitionMap<V> {
    type Value = V;
    fn entries(&self) -> impl Iterator<Item = (&Partition, &V)> {
        self.iter()
    }
}

pub fn serialize<M: TokenMap<Value: Serialize>, S: Serializer>(
    map: &M,
    s: S,
) -> Result<S::Ok, S::Error> {
    if current_level() < FeatureLevel::V0_3 || map.entries().take(LARGE).count() < LARGE {
        return map.serialize(s);
    }
    let mut columns: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (p, value) in map.entries() {
        let mut value = value.clone();
        let token = std::mem::replace(value.token_mut(), FencingToken(0));
        columns.entry((&p.topic, value)).or_default().push((p.partition, token));
    }
    s.collect_seq(columns.iter().map(|((topic, value), tokens)| (topic, value, tokens)))
}

pub fn deserialize<'de, M: TokenMap<Value: Deserialize<'de>>, D: Deserializer<'de>>(
    d: D,
) -> Result<M, D::Error> {
    // MessagePack describes itself, so the visitor gets a list if there is one.
    Ok(d.deserialize_map(Entries(PhantomData))?.into_iter().collect())
}

/// Reads both encodings, and returns the entries in order.
struct Entries<V>(PhantomData<V>);

impl<'de, V: HasToken + Deserialize<'de>> Visitor<'de> for Entries<V> {
    type Value = Vec<(Partition, V)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map or a list of columns")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect()
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut columns: A) -> Result<Self::Value, A::Error> {
        let mut entries = Vec::new();
        while let Some((topic, mut value, tokens)) = columns.next_element::<Column<V>>()? {
            for (partition, token) in tokens {
                *value.token_mut() = token;
                entries.push((Partition { topic: topic.clone(), partition }, value.clone()));
            }
        }
        entries.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        Ok(entries)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::state::OwnerState;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Owners(#[serde(with = "super")] SharedMap<Partition, Owner>);

    fn owners(count: i32) -> Owners {
        let entry = |n: i32| {
            let owner = Owner {
                member: format!("member-{}", n % 3).into(),
                incarnation: Incarnation(n as u128 % 3),
                token: FencingToken(1_000_000 - n as u64),
                state: if n % 7 == 0 { OwnerState::Held } else { OwnerState::Assigned },
            };
            (Partition::new(["a", "b"][n as usize % 2], n / 2), owner)
        };
        Owners((0..count).map(entry).collect())
    }

    #[test]
    fn maps_of_every_size_are_read_back_at_every_level() {
        for level in (FeatureLevel::OLDEST.0..=FeatureLevel::NEWEST.0).map(FeatureLevel) {
            for count in [0, 1, 63, 64, 1_000] {
                let bytes = level.encode_body(&owners(count));
                assert_eq!(level.decode_body(&bytes), Ok(owners(count)), "{count} at {level}");
            }
        }
    }

    #[test]
    fn only_large_maps_at_level_5_have_columns() {
        let is_plain = |level: FeatureLevel, count| {
            level.encode_body(&owners(count)) == level.encode_body(&owners(count).0)
        };
        assert!(is_plain(FeatureLevel::V0_2, 1_000) && is_plain(FeatureLevel::V0_3, 63));
        let plain = FeatureLevel::V0_3.encode_body(&owners(1_000).0);
        assert_eq!(FeatureLevel::V0_3.decode_body(&plain), Ok(owners(1_000)));
        assert!(FeatureLevel::V0_3.encode_body(&owners(1_000)).len() < plain.len() / 10);
    }

    #[test]
    fn columns_have_their_pinned_bytes() {
        let bytes = FeatureLevel::V0_3.encode_body(&owners(64));
        assert_eq!((bytes.len(), crc32c::crc32c(&bytes)), (1_301, 4_282_655_769));
    }
}
