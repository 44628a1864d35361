//! Parts of the state that clones share. Drafts and replay copy whole groups; the parts that they
//! do not change cost only a reference count.

use crate::types::{
    ids::Partition,
    partition_list,
    shared_map::{Keys, SharedMap},
};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::{
    fmt,
    ops::{Deref, DerefMut},
    sync::Arc,
};

/// A value that clones share until one of them changes it. Serialized as the value itself.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Shared<T>(Arc<T>);

impl<T> Shared<T> {
    /// Returns the value. Copies it only if another clone exists.
    pub fn take(self) -> T
    where
        T: Clone,
    {
        Arc::unwrap_or_clone(self.0)
    }
    /// Whether both are the same clone, which is faster than to compare the values.
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}
impl<T> From<T> for Shared<T> {
    fn from(v: T) -> Self {
        Self(Arc::new(v))
    }
}
impl<T> Deref for Shared<T> {
    type Target = T;
    fn deref(&self) -> &T {
        &self.0
    }
}
impl<T: Clone> DerefMut for Shared<T> {
    fn deref_mut(&mut self) -> &mut T {
        Arc::make_mut(&mut self.0)
    }
}
impl<T: fmt::Debug> fmt::Debug for Shared<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
impl<T: Serialize> Serialize for Shared<T> {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        (**self).serialize(s)
    }
}
impl<'de, T: Deserialize<'de>> Deserialize<'de> for Shared<T> {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        T::deserialize(d).map(Self::from)
    }
}

/// A sorted set of partitions whose clones share what did not change.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct PartitionSet(SharedMap<Partition, ()>);

impl PartitionSet {
    pub fn contains(&self, partition: &Partition) -> bool {
        self.0.contains_key(partition)
    }
    pub fn iter(&self) -> Keys<'_, Partition, ()> {
        self.0.keys()
    }
    /// Adds the partition or removes it.
    pub fn set(&mut self, partition: &Partition, is_contained: bool) {
        match is_contained {
            true => self.0.insert(partition.clone(), ()),
            false => self.0.remove(partition),
        };
    }
    pub fn len(&self) -> usize {
        self.0.len()
    }
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
    /// The partitions that are in exactly one of the two sets.
    pub fn symmetric_difference(&self, other: &Self) -> Self {
        if 16 * other.len() > self.len() {
            return Self::between(self.iter(), other.iter());
        }
        let mut result = self.clone();
        other.iter().for_each(|p| result.set(p, !self.contains(p)));
        result
    }
    /// The partitions that are in exactly one of two sorted sequences.
    pub fn between<'a>(
        ones: impl Iterator<Item = &'a Partition>,
        others: impl Iterator<Item = &'a Partition>,
    ) -> Self {
        let (mut result, mut others) = (Vec::new(), others.peekable());
        for p in ones {
            while let Some(smaller) = others.next_if(|o| *o < p) {
                result.push(smaller);
            }
            if others.next_if_eq(&p).is_none() {
                result.push(p);
            }
        }
        result.into_iter().chain(others).cloned().collect()
    }
}
impl FromIterator<Partition> for PartitionSet {
    fn from_iter<I: IntoIterator<Item = Partition>>(i: I) -> Self {
        Self(i.into_iter().map(|p| (p, ())).collect())
    }
}
impl<'a> IntoIterator for &'a PartitionSet {
    type Item = &'a Partition;
    type IntoIter = Keys<'a, Partition, ()>;
    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}
impl fmt::Debug for PartitionSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}
impl Serialize for PartitionSet {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        partition_list::serialize(&Vec::from_iter(self), s)
    }
}
impl<'de> Deserialize<'de> for PartitionSet {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        partition_list::deserialize(d)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clone_goes_its_own_way_once_it_is_changed() {
        let a = Shared::from(vec![1]);
        let mut b = a.clone();
        assert!(std::ptr::eq(&*a, &*b), "shared");
        b.push(2);
        assert_eq!((&*a, &*b), (&vec![1], &vec![1, 2]));
    }

    #[test]
    fn a_set_has_each_partition_once_and_in_order_and_is_written_as_a_list() {
        let p = |n| Partition::new("t", n);
        let set = PartitionSet::from_iter([p(3), p(1), p(3)]);
        assert_eq!(set.iter().cloned().collect::<Vec<_>>(), [p(1), p(3)]);
        assert!(set.contains(&p(3)) && !set.contains(&p(2)));
        let bytes = bincode::serialize(&set).unwrap();
        assert_eq!(
            bytes,
            bincode::serialize(&std::collections::BTreeSet::from([p(1), p(3)])).unwrap()
        );
        assert_eq!(bincode::deserialize::<PartitionSet>(&bytes).unwrap(), set);
    }
}
