//! A sorted set whose clones share what did not change.

use super::shared_map::SharedMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer, ser::SerializeSeq};

/// The keys of a [`SharedMap`]. Serialized as a list.
#[derive(Clone, Debug, PartialEq)]
pub struct SharedSet<T: Ord>(SharedMap<T, ()>);

impl<T: Ord + Clone> SharedSet<T> {
    pub fn contains(&self, item: &T) -> bool {
        self.0.contains_key(item)
    }
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.0.keys()
    }
    /// Returns whether the item is new.
    pub fn insert(&mut self, item: T) -> bool {
        self.0.insert(item, ()).is_none()
    }
    pub fn remove(&mut self, item: &T) {
        self.0.remove(item);
    }
}

impl<T: Ord> Default for SharedSet<T> {
    fn default() -> Self {
        Self(SharedMap::new())
    }
}
impl<T: Ord + Serialize> Serialize for SharedSet<T> {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        let mut list = s.serialize_seq(Some(self.0.len()))?;
        self.0.keys().try_for_each(|item| list.serialize_element(item))?;
        list.end()
    }
}
impl<'de, T: Ord + Clone + Deserialize<'de>> Deserialize<'de> for SharedSet<T> {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        Ok(Self(Vec::deserialize(d)?.into_iter().map(|item| (item, ())).collect()))
    }
}
