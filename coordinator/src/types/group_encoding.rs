//! Encoding of the groups of a shard.

use super::{
    ids::*,
    shared::Shared,
    shared_map::SharedMap,
    state::{Group, Member},
};
use serde::{Deserialize, Deserializer, Serializer};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Serializes an `Arc` as its content.
pub fn serialize<S: Serializer>(
    map: &BTreeMap<GroupId, Arc<Group>>,
    s: S,
) -> Result<S::Ok, S::Error> {
    s.collect_map(map.iter().map(|(k, v)| (k, &**v)))
}

pub fn deserialize<'de, D: Deserializer<'de>>(
    d: D,
) -> Result<BTreeMap<GroupId, Arc<Group>>, D::Error> {
    Ok(BTreeMap::<GroupId, Group>::deserialize(d)?
        .into_iter()
        .map(|(k, v)| (k, Arc::new(v)))
        .collect())
}

/// Reads the members of a snapshot. Consecutive members with the same subscription share it again.
pub fn members<'de, D: Deserializer<'de>>(
    d: D,
) -> Result<SharedMap<MemberId, Shared<Member>>, D::Error> {
    let mut before = Shared::<BTreeSet<TopicName>>::default();
    let all = BTreeMap::<MemberId, Member>::deserialize(d)?;
    Ok(all
        .into_iter()
        .map(|(id, mut m)| {
            if m.subscribed == before {
                m.subscribed = before.clone();
            } else {
                before = m.subscribed.clone();
            }
            (id, m.into())
        })
        .collect())
}
