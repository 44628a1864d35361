//! A map from partitions to values. Most members have few partitions, so small maps are a sorted
//! vector of exactly their size. This takes less memory than a [`SharedMap`].

use crate::types::{ids::Partition, shared_map::SharedMap};
use serde::{Deserialize, Deserializer, Serialize, Serializer, ser::SerializeMap};
use std::{fmt, ops::Index};

/// The maximum size of the vector.
const FEW: usize = 16;

/// A sorted map. Serialized as a map.
#[derive(Clone)]
pub struct PartitionMap<V> {
    /// Sorted. Empty once the map has had more than `FEW` entries.
    few: Vec<(Partition, V)>,
    many: SharedMap<Partition, V>,
}

impl<V: Clone> PartitionMap<V> {
    pub fn len(&self) -> usize {
        self.few.len() + self.many.len()
    }
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
    pub fn contains_key(&self, partition: &Partition) -> bool {
        self.get(partition).is_some()
    }
    pub fn get(&self, partition: &Partition) -> Option<&V> {
        match self.place(partition) {
            Ok(at) => Some(&self.few[at].1),
            Err(_) => self.many.get(partition),
        }
    }
    pub fn get_mut(&mut self, partition: &Partition) -> Option<&mut V> {
        match self.place(partition) {
            Ok(at) => Some(&mut self.few[at].1),
            Err(_) => self.many.get_mut(partition),
        }
    }
    /// Returns the previous value.
    pub fn insert(&mut self, partition: Partition, value: V) -> Option<V> {
        match self.place(&partition) {
            Ok(at) => Some(std::mem::replace(&mut self.few[at].1, value)),
            Err(at) if self.many.is_empty() && self.few.len() < FEW => {
                self.few.reserve_exact(1);
                self.few.insert(at, (partition, value));
                None
            }
            Err(_) => {
                self.many.extend(std::mem::take(&mut self.few));
                self.many.insert(partition, value)
            }
        }
    }
    pub fn remove(&mut self, partition: &Partition) -> Option<V> {
        match self.place(partition) {
            Ok(at) => Some(self.few.remove(at).1),
            Err(_) => self.many.remove(partition),
        }
    }
    // One of the two parts is always empty.
    pub fn iter(&self) -> impl Iterator<Item = (&Partition, &V)> {
        self.few.iter().map(|(p, v)| (p, v)).chain(&self.many)
    }
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&Partition, &mut V)> {
        self.few.iter_mut().map(|(p, v)| (&*p, v)).chain(self.many.iter_mut())
    }
    pub fn keys(&self) -> impl Iterator<Item = &Partition> {
        self.iter().map(|(p, _)| p)
    }
    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, v)| v)
    }
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.iter_mut().map(|(_, v)| v)
    }
    /// The entries that may differ from those of `old`.
    pub fn changed_since<'a>(
        &'a self,
        old: &'a Self,
    ) -> impl Iterator<Item = (&'a Partition, &'a V)> {
        self.few.iter().map(|(p, v)| (p, v)).chain(self.many.changed_since(&old.many))
    }

    fn place(&self, partition: &Partition) -> Result<usize, usize> {
        self.few.binary_search_by(|(x, _)| x.cmp(partition))
    }
}

impl<V> Default for PartitionMap<V> {
    fn default() -> Self {
        Self { few: Vec::new(), many: SharedMap::new() }
    }
}
impl<V: Clone + PartialEq> PartialEq for PartitionMap<V> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}
impl<V: Clone + fmt::Debug> fmt::Debug for PartitionMap<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}
impl<V: Clone> Index<&Partition> for PartitionMap<V> {
    type Output = V;
    fn index(&self, partition: &Partition) -> &V {
        self.get(partition).unwrap_or_else(|| panic!("{partition} is not among them"))
    }
}
impl<V: Clone> FromIterator<(Partition, V)> for PartitionMap<V> {
    fn from_iter<I: IntoIterator<Item = (Partition, V)>>(i: I) -> Self {
        let many = SharedMap::from_iter(i);
        match many.len() > FEW {
            true => Self { few: Vec::new(), many },
            false => Self { few: many.into_iter().collect::<Box<_>>().into(), ..Self::default() },
        }
    }
}
impl<V: Clone> IntoIterator for PartitionMap<V> {
    type Item = (Partition, V);
    type IntoIter = std::iter::Chain<
        std::vec::IntoIter<(Partition, V)>,
        <SharedMap<Partition, V> as IntoIterator>::IntoIter,
    >;
    fn into_iter(self) -> Self::IntoIter {
        self.few.into_iter().chain(self.many)
    }
}
impl<V: Clone + Serialize> Serialize for PartitionMap<V> {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        let mut map = s.serialize_map(Some(self.len()))?;
        self.iter().try_for_each(|(p, v)| map.serialize_entry(p, v))?;
        map.end()
    }
}
impl<'de, V: Clone + Deserialize<'de>> Deserialize<'de> for PartitionMap<V> {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        SharedMap::<_, _>::deserialize(d).map(Self::from_iter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    fn of(n: usize, value: u8) -> PartitionMap<u8> {
        (0..n as i32).map(|p| (Partition::new("t", p), value)).collect()
    }

    #[test]
    fn small_maps_are_vectors_and_large_ones_trees() {
        for (n, few, many) in
            [(1, 1, 0), (FEW, FEW, 0), (FEW + 1, 0, FEW + 1), (FEW + 9, 0, FEW + 9)]
        {
            let map = of(n, 1);
            assert_eq!(
                (map.few.len(), map.many.len(), map.few.capacity()),
                (few, many, few),
                "of {n}"
            );
        }
        let mut shrunk = of(FEW + 1, 1);
        shrunk.remove(&Partition::new("t", 0));
        shrunk.insert(Partition::new("u", 0), 2);
        assert_eq!((shrunk.few.len(), shrunk.many.len()), (0, FEW + 1), "many stay many");
    }
    #[test]
    fn equality_and_debug_output_depend_on_the_entries() {
        assert!(of(3, 1) == of(3, 1) && of(3, 1) != of(3, 2) && of(3, 1) != of(4, 1));
        assert_eq!(
            format!("{:?}", of(1, 7)),
            format!("{:?}", BTreeMap::from([(Partition::new("t", 0), 7)]))
        );
    }

    proptest! {
        /// The map behaves like a `BTreeMap`, whatever its size.
        #[test]
        fn behaves_like_a_tree_map(
            steps in proptest::collection::vec((any::<bool>(), 0..40i32, any::<u8>()), 0..200)
        ) {
            let (mut mine, mut tree) = (PartitionMap::default(), BTreeMap::new());
            for (add, n, value) in steps {
                let p = Partition::new("t", n);
                if add {
                    prop_assert_eq!(mine.insert(p.clone(), value), tree.insert(p, value));
                } else {
                    prop_assert_eq!(
                        (mine.get_mut(&p).copied(), mine.remove(&p)),
                        (tree.get(&p).copied(), tree.remove(&p))
                    );
                }
                prop_assert!(mine.iter().eq(&tree) && mine.len() == tree.len());
            }
            prop_assert!(
                tree.keys().all(
                    |p| mine.contains_key(p) && mine.get(p) == tree.get(p)
                ) && !mine.contains_key(&Partition::new("u", 0))
            );
            let bytes = bincode::serialize(&mine).unwrap();
            prop_assert_eq!(&bytes, &bincode::serialize(&tree).unwrap());
            prop_assert!(bincode::deserialize::<PartitionMap<u8>>(&bytes).unwrap() == mine);
            prop_assert!(mine.into_iter().eq(tree));
        }
    }
}
