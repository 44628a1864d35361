//! A sorted map whose clones share what did not change. Drafts and replay copy whole groups: with a
//! tree, each copy would cost time in proportion to the partitions of the group.

use serde::{Deserialize, Deserializer, Serialize, Serializer, ser::SerializeMap};
use std::{fmt, marker::PhantomData, ops::Index, slice, sync::Arc, vec};

type Chunk<K, V> = Arc<Vec<(K, V)>>;

/// A map for up to 100,000 entries that is cloned for every change. At that size, its list of chunks
/// is about as long as one chunk, which minimizes the sum of both copies.
pub type LargeMap<K, V> = SharedMap<K, V, 256>;

/// A sorted map in chunks of at most `CHUNK` entries. Serialized as a map.
///
/// A clone copies the list of chunks, and a change copies its chunk if another map shares it.
pub struct SharedMap<K, V, const CHUNK: usize = 64> {
    /// Sorted, like the entries of each chunk. No chunk is empty.
    chunks: Vec<Chunk<K, V>>,
    len: usize,
}

impl<K: Ord, V, const CHUNK: usize> SharedMap<K, V, CHUNK> {
    pub fn new() -> Self {
        Self { chunks: Vec::new(), len: 0 }
    }
    pub fn len(&self) -> usize {
        self.len
    }
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }
    pub fn clear(&mut self) {
        *self = Self::new();
    }
    pub fn contains_key(&self, key: &K) -> bool {
        self.get(key).is_some()
    }
    pub fn get(&self, key: &K) -> Option<&V> {
        let (chunk, at) = self.place(key);
        at.ok().map(|at| &self.chunks[chunk][at].1)
    }
    pub fn iter(&self) -> Iter<'_, K, V> {
        Iter { chunks: self.chunks.iter(), entries: [].iter() }
    }
    /// The entries from `key` on.
    pub fn iter_from(&self, key: &K) -> Iter<'_, K, V> {
        let (chunk, Ok(at) | Err(at)) = self.place(key);
        let entries = self.chunks.get(chunk).map_or([].iter(), |c| c[at..].iter());
        Iter { chunks: self.chunks.get(chunk + 1..).unwrap_or_default().iter(), entries }
    }
    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.iter().map(|(k, _)| k)
    }
    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, v)| v)
    }
    /// The entries that may differ from those of `old`: all that are in chunks of their own.
    pub fn changed_since<'a>(&'a self, old: &'a Self) -> impl Iterator<Item = (&'a K, &'a V)> {
        let mut shared = old.chunks.iter().peekable();
        let is_own = move |chunk: &&Chunk<K, V>| {
            let is_before = |old: &&Chunk<K, V>| !Arc::ptr_eq(old, chunk) && old[0].0 < chunk[0].0;
            while shared.next_if(is_before).is_some() {}
            shared.next_if(|old| Arc::ptr_eq(old, chunk)).is_none()
        };
        let chunks = if std::ptr::eq(self, old) { &[] } else { self.chunks.as_slice() };
        chunks.iter().filter(is_own).flat_map(|c| c.iter()).map(|(k, v)| (k, v))
    }
    /// The entries that `old` lacks, or has with a value that is not the same.
    pub fn differences<'a>(
        &'a self,
        old: &'a Self,
        is_same: impl Fn(&V, &V) -> bool,
    ) -> impl Iterator<Item = (&'a K, &'a V)> {
        let mut before = old.changed_since(self).peekable();
        self.changed_since(old).filter(move |(key, value)| {
            while before.next_if(|(k, _)| k < key).is_some() {}
            before.next_if(|(k, v)| k == key && is_same(v, value)).is_none()
        })
    }
    /// The keys that only one of the maps has, or whose values differ.
    pub fn changed_keys<'a>(&'a self, old: &'a Self) -> impl Iterator<Item = &'a K>
    where
        V: PartialEq,
    {
        let removed = old.differences(self, |_, _| true);
        self.differences(old, V::eq).chain(removed).map(|(key, _)| key)
    }

    /// The chunk that has the key or could take it, and the position there.
    fn place(&self, key: &K) -> (usize, Result<usize, usize>) {
        let chunk = self.chunks.partition_point(|c| c[0].0 <= *key).saturating_sub(1);
        let at = self.chunks.get(chunk).map_or(Err(0), |c| c.binary_search_by(|(k, _)| k.cmp(key)));
        (chunk, at)
    }
}

impl<K: Ord + Clone, V: Clone, const CHUNK: usize> SharedMap<K, V, CHUNK> {
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let (chunk, at) = self.place(key);
        at.ok().map(|at| &mut Arc::make_mut(&mut self.chunks[chunk])[at].1)
    }
    /// Returns the previous value.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        let (chunk, at) = match self.place(&key) {
            (chunk, Ok(at)) => {
                let entry = &mut Arc::make_mut(&mut self.chunks[chunk])[at];
                return Some(std::mem::replace(&mut entry.1, value));
            }
            (chunk, Err(at)) => (chunk, at),
        };
        self.len += 1;
        match self.chunks.get_mut(chunk) {
            Some(c) if c.len() < CHUNK => Arc::make_mut(c).insert(at, (key, value)),
            // Entries that arrive in order fill each chunk.
            Some(_) if at == CHUNK => {
                self.chunks.insert(chunk + 1, Arc::new(vec![(key, value)]));
            }
            Some(c) => {
                let left = Arc::make_mut(c);
                let mut right = left.split_off(CHUNK / 2);
                match at.checked_sub(CHUNK / 2) {
                    Some(at) => right.insert(at, (key, value)),
                    None => left.insert(at, (key, value)),
                }
                self.chunks.insert(chunk + 1, Arc::new(right));
            }
            None => self.chunks.push(Arc::new(vec![(key, value)])),
        }
        None
    }
    pub fn remove(&mut self, key: &K) -> Option<V> {
        let (chunk, Ok(at)) = self.place(key) else { return None };
        self.len -= 1;
        let entries = Arc::make_mut(&mut self.chunks[chunk]);
        let (_, value) = entries.remove(at);
        if entries.is_empty() {
            self.chunks.remove(chunk);
        } else if entries.len() < CHUNK / 8 {
            self.merge(chunk);
            if let Some(before) = chunk.checked_sub(1) {
                self.merge(before);
            }
        }
        Some(value)
    }
    /// Appends the next chunk to this one if both together are small.
    fn merge(&mut self, chunk: usize) {
        let size = self.chunks[chunk].len();
        if self.chunks.get(chunk + 1).is_some_and(|next| size + next.len() <= CHUNK / 2) {
            let next = Arc::unwrap_or_clone(self.chunks.remove(chunk + 1));
            Arc::make_mut(&mut self.chunks[chunk]).extend(next);
        }
    }
    /// Keeps the entries for which `keep` is true. Chunks that keep all of theirs stay shared.
    pub fn retain(&mut self, mut keep: impl FnMut(&K, &V) -> bool) {
        for chunk in &mut self.chunks {
            if !chunk.iter().all(|(k, v)| keep(k, v)) {
                Arc::make_mut(chunk).retain(|(k, v)| keep(k, v));
            }
        }
        self.chunks.retain(|c| !c.is_empty());
        self.len = self.chunks.iter().map(|c| c.len()).sum();
    }
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&K, &mut V)> {
        self.chunks.iter_mut().flat_map(Arc::make_mut).map(|(k, v)| (&*k, v))
    }
}

/// Clones share every chunk until one of them changes it.
impl<K, V, const CHUNK: usize> Clone for SharedMap<K, V, CHUNK> {
    fn clone(&self) -> Self {
        Self { chunks: self.chunks.clone(), len: self.len }
    }
}
impl<K: Ord, V, const CHUNK: usize> Default for SharedMap<K, V, CHUNK> {
    fn default() -> Self {
        Self::new()
    }
}
impl<K: Ord, V: PartialEq, const CHUNK: usize> PartialEq for SharedMap<K, V, CHUNK> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other.iter())
    }
}
impl<K: Ord + fmt::Debug, V: fmt::Debug, const CHUNK: usize> fmt::Debug for SharedMap<K, V, CHUNK> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}
impl<K: Ord + fmt::Debug, V, const CHUNK: usize> Index<&K> for SharedMap<K, V, CHUNK> {
    type Output = V;
    fn index(&self, key: &K) -> &V {
        self.get(key).unwrap_or_else(|| panic!("{key:?} is not in the map"))
    }
}
impl<K: Ord + Clone, V: Clone, const CHUNK: usize> FromIterator<(K, V)> for SharedMap<K, V, CHUNK> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::new();
        map.extend(entries);
        map
    }
}
impl<K: Ord + Clone, V: Clone, const CHUNK: usize> Extend<(K, V)> for SharedMap<K, V, CHUNK> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        entries.into_iter().for_each(|(k, v)| {
            self.insert(k, v);
        });
    }
}

/// The entries of a [`SharedMap`] in order.
pub struct Iter<'a, K, V> {
    chunks: slice::Iter<'a, Chunk<K, V>>,
    entries: slice::Iter<'a, (K, V)>,
}
impl<'a, K, V> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);
    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some((k, v)) = self.entries.next() {
                return Some((k, v));
            }
            self.entries = self.chunks.next()?.iter();
        }
    }
}
impl<'a, K: Ord, V, const CHUNK: usize> IntoIterator for &'a SharedMap<K, V, CHUNK> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V>;
    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}
impl<K: Clone, V: Clone, const CHUNK: usize> IntoIterator for SharedMap<K, V, CHUNK> {
    type Item = (K, V);
    type IntoIter =
        std::iter::FlatMap<vec::IntoIter<Chunk<K, V>>, Vec<(K, V)>, fn(Chunk<K, V>) -> Vec<(K, V)>>;
    fn into_iter(self) -> Self::IntoIter {
        self.chunks.into_iter().flat_map(Arc::unwrap_or_clone)
    }
}

impl<K: Ord + Serialize, V: Serialize, const CHUNK: usize> Serialize for SharedMap<K, V, CHUNK> {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        let mut map = s.serialize_map(Some(self.len))?;
        self.iter().try_for_each(|(k, v)| map.serialize_entry(k, v))?;
        map.end()
    }
}
impl<'de, K, V, const CHUNK: usize> Deserialize<'de> for SharedMap<K, V, CHUNK>
where
    K: Ord + Clone + Deserialize<'de>,
    V: Clone + Deserialize<'de>,
{
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        struct Entries<K, V, const CHUNK: usize>(PhantomData<(K, V)>);
        impl<'de, K, V, const CHUNK: usize> serde::de::Visitor<'de> for Entries<K, V, CHUNK>
        where
            K: Ord + Clone + Deserialize<'de>,
            V: Clone + Deserialize<'de>,
        {
            type Value = SharedMap<K, V, CHUNK>;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a map")
            }
            fn visit_map<A: serde::de::MapAccess<'de>>(
                self,
                mut a: A,
            ) -> Result<Self::Value, A::Error> {
                let mut map = SharedMap::new();
                while let Some((key, value)) = a.next_entry()? {
                    map.insert(key, value);
                }
                Ok(map)
            }
        }
        d.deserialize_map(Entries(PhantomData))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    fn of(n: u32) -> SharedMap<u32, u32> {
        (0..n).map(|k| (k, k)).collect()
    }

    #[test]
    fn a_change_copies_one_chunk() {
        let old = of(100_000);
        let mut new = old.clone();
        assert_eq!(new.changed_since(&old).count(), 0);
        new.insert(500, 0);
        new.remove(&70_000);
        *new.get_mut(&501).expect("an entry") = 0;
        assert_eq!(new.changed_since(&old).count(), 2 * 64 - 1);
        assert_eq!((old.len(), old[&500], old[&70_000]), (100_000, 500, 70_000));
    }

    #[test]
    fn small_chunks_are_merged() {
        let mut map = of(100_000);
        (0..100_000).filter(|k| k % 100 != 0).for_each(|k| {
            map.remove(&k);
        });
        assert_eq!((map.len(), map.iter().count()), (1_000, 1_000));
        assert!(map.chunks.len() < 200, "{} chunks", map.chunks.len());
    }

    proptest! {
        /// The map behaves like a `BTreeMap`, and `changed_since` finds every difference.
        #[test]
        fn behaves_like_a_tree_map(
            steps in proptest::collection::vec((0..4u8, 0..1_000u32, any::<u8>()), 0..2_000)
        ) {
            let (mut mine, mut tree) = (SharedMap::<u32, u8>::new(), BTreeMap::new());
            let mut old = mine.clone();
            for (step, key, value) in steps {
                match step {
                    0 | 1 => prop_assert_eq!(mine.insert(key, value), tree.insert(key, value)),
                    2 => prop_assert_eq!(mine.remove(&key), tree.remove(&key)),
                    _ if value == 0 => {
                        mine.retain(|k, _| k % 7 != 0);
                        tree.retain(|k, _| k % 7 != 0);
                        old = mine.clone();
                    }
                    _ => {
                        prop_assert_eq!(mine.get_mut(&key), tree.get_mut(&key));
                        prop_assert!(mine.iter_from(&key).eq(tree.range(key..)));
                    }
                }
                prop_assert_eq!(mine.len(), tree.len());
            }
            prop_assert!(mine.iter().eq(&tree));
            let changed: BTreeMap<_, _> = mine.changed_since(&old).collect();
            prop_assert!(mine.iter().all(|(k, v)| old.get(k) == Some(v) || changed.contains_key(k)));
            let different = mine.iter().filter(|(k, v)| old.get(k) != Some(v));
            prop_assert!(mine.differences(&old, u8::eq).eq(different));
            let mut keys: Vec<_> = mine.changed_keys(&old).copied().collect();
            keys.sort_unstable();
            prop_assert!(keys.into_iter().eq((0..1_000).filter(|k| mine.get(k) != old.get(k))));
            let bytes = bincode::serialize(&mine).unwrap();
            prop_assert_eq!(&bytes, &bincode::serialize(&tree).unwrap());
            prop_assert!(bincode::deserialize::<SharedMap<u32, u8>>(&bytes).unwrap() == mine);
            prop_assert!(mine.into_iter().eq(tree));
        }
    }
}
