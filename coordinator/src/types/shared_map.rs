//! A sorted map whose clones share what did not change. Drafts and replay copy whole groups, so a
//! copy, a change and a comparison with the copy must not cost time in proportion to the entries.

mod tree;

pub use tree::Iter;

use serde::{Deserialize, Deserializer, Serialize, Serializer, ser::SerializeMap};
use std::{fmt, marker::PhantomData, ops::Index, sync::Arc, vec};
use tree::Node;

/// A sorted map that is cloned in constant time. Serialized as a map.
pub struct SharedMap<K, V> {
    root: Option<Arc<Node<K, V>>>,
    len: usize,
}

impl<K: Ord, V> SharedMap<K, V> {
    pub fn new() -> Self {
        Self { root: None, len: 0 }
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
        self.root.as_ref()?.get(key)
    }
    pub fn iter(&self) -> Iter<'_, K, V> {
        Iter::new(self.root.as_deref(), None)
    }
    /// The entries from `key` on.
    pub fn iter_from(&self, key: &K) -> Iter<'_, K, V> {
        Iter::new(self.root.as_deref(), Some(key))
    }
    pub fn keys(&self) -> Keys<'_, K, V> {
        Keys(self.iter())
    }
    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, v)| v)
    }
    /// The entries that may differ from those of `old`: all that are in leaves of their own.
    pub fn changed_since<'a>(&'a self, old: &'a Self) -> impl Iterator<Item = (&'a K, &'a V)> {
        let mut leaves = Vec::new();
        if let Some(root) = &self.root {
            root.collect_own_leaves(old.root.as_deref(), &mut leaves);
        }
        leaves.into_iter().flatten().map(|(k, v)| (k, v))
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
}

impl<K: Ord + Clone, V: Clone> SharedMap<K, V> {
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.root.as_mut().filter(|root| root.get(key).is_some())?.get_mut(key)
    }
    /// Returns the previous value.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        let root = self.root.get_or_insert_with(|| Arc::new(Node::Leaf(Vec::new())));
        let old = root.insert(key, value);
        self.len += usize::from(old.is_none());
        old
    }
    pub fn remove(&mut self, key: &K) -> Option<V> {
        let old = self.root.as_mut().filter(|root| root.get(key).is_some())?.remove(key);
        self.len -= 1;
        self.root.take_if(|_| self.len == 0);
        old
    }
    /// Keeps the entries for which `keep` is true. Leaves that keep all of theirs stay shared.
    pub fn retain(&mut self, mut keep: impl FnMut(&K, &V) -> bool) {
        let dropped = self.iter().filter(|(k, v)| !keep(k, v)).map(|(k, _)| k.clone());
        for key in Vec::from_iter(dropped) {
            self.remove(&key);
        }
    }
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&K, &mut V)> {
        let mut leaves = Vec::new();
        if let Some(root) = &mut self.root {
            root.collect_leaves_mut(&mut leaves);
        }
        leaves.into_iter().flatten().map(|(k, v)| (&*k, v))
    }
}

impl<K, V> Clone for SharedMap<K, V> {
    fn clone(&self) -> Self {
        Self { root: self.root.clone(), len: self.len }
    }
}
impl<K: Ord, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        Self::new()
    }
}
impl<K: Ord, V: PartialEq> PartialEq for SharedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other.iter())
    }
}
impl<K: Ord, V: Eq> Eq for SharedMap<K, V> {}
impl<K: Ord + fmt::Debug, V: fmt::Debug> fmt::Debug for SharedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}
impl<K: Ord + fmt::Debug, V> Index<&K> for SharedMap<K, V> {
    type Output = V;
    fn index(&self, key: &K) -> &V {
        self.get(key).unwrap_or_else(|| panic!("{key:?} is not in the map"))
    }
}
impl<K: Ord + Clone, V: Clone> FromIterator<(K, V)> for SharedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let entries = Vec::from_iter(entries);
        if entries.is_sorted_by(|(a, _), (b, _)| a < b) {
            return Self { len: entries.len(), root: Node::build(entries) };
        }
        let mut map = Self::new();
        map.extend(entries);
        map
    }
}
impl<K: Ord + Clone, V: Clone> Extend<(K, V)> for SharedMap<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        entries.into_iter().for_each(|(k, v)| {
            self.insert(k, v);
        });
    }
}

/// The keys of a [`SharedMap`] in order.
pub struct Keys<'a, K, V>(Iter<'a, K, V>);
impl<'a, K: Ord, V> Iterator for Keys<'a, K, V> {
    type Item = &'a K;
    fn next(&mut self) -> Option<&'a K> {
        self.0.next().map(|(key, _)| key)
    }
}
impl<'a, K: Ord, V> IntoIterator for &'a SharedMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V>;
    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}
impl<K: Ord + Clone, V: Clone> IntoIterator for SharedMap<K, V> {
    type Item = (K, V);
    type IntoIter = vec::IntoIter<(K, V)>;
    fn into_iter(self) -> Self::IntoIter {
        Vec::from_iter(self.iter().map(|(k, v)| (k.clone(), v.clone()))).into_iter()
    }
}

impl<K: Ord + Serialize, V: Serialize> Serialize for SharedMap<K, V> {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        let mut map = s.serialize_map(Some(self.len))?;
        self.iter().try_for_each(|(k, v)| map.serialize_entry(k, v))?;
        map.end()
    }
}
impl<'de, K, V> Deserialize<'de> for SharedMap<K, V>
where
    K: Ord + Clone + Deserialize<'de>,
    V: Clone + Deserialize<'de>,
{
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        struct Entries<K, V>(PhantomData<(K, V)>);
        impl<'de, K, V> serde::de::Visitor<'de> for Entries<K, V>
        where
            K: Ord + Clone + Deserialize<'de>,
            V: Clone + Deserialize<'de>,
        {
            type Value = SharedMap<K, V>;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a map")
            }
            fn visit_map<A: serde::de::MapAccess<'de>>(
                self,
                mut a: A,
            ) -> Result<Self::Value, A::Error> {
                std::iter::from_fn(|| a.next_entry().transpose()).collect()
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
    fn a_change_copies_one_leaf() {
        let old = of(100_000);
        let mut new = old.clone();
        assert_eq!(new.changed_since(&old).count(), 0);
        new.insert(500, 0);
        new.remove(&70_000);
        *new.get_mut(&501).expect("an entry") = 0;
        assert_eq!(new.changed_since(&old).count(), 2 * tree::WIDTH - 1);
        assert_eq!((old.len(), old[&500], old[&70_000]), (100_000, 500, 70_000));
    }

    #[test]
    fn small_nodes_are_merged() {
        let mut map = of(100_000);
        (0..100_000).filter(|k| k % 100 != 0).for_each(|k| {
            map.remove(&k);
        });
        assert_eq!((map.len(), map.iter().count()), (1_000, 1_000));
        let (root, mut leaves) = (map.root.expect("entries are left"), Vec::new());
        root.collect_own_leaves(None, &mut leaves);
        assert!(leaves.len() < 100 && root.height() <= 2, "{} leaves", leaves.len());
    }

    #[test]
    fn comparison_skips_shared_leaves_while_a_deep_tree_grows_and_shrinks() {
        let (mut map, mut model) = (SharedMap::new(), BTreeMap::new());
        for step in 0..24_000u32 {
            let (old, key) = (map.clone(), step % 12_000 * 7_919 % 12_000);
            match step < 12_000 {
                true => assert_eq!(map.insert(key, step), model.insert(key, step)),
                false => assert_eq!(map.remove(&key), model.remove(&key)),
            }
            assert_eq!(Vec::from_iter(map.changed_keys(&old)), [&key]);
            assert!(map.changed_since(&old).count() <= 2 * tree::WIDTH);
            assert!(map.iter_from(&key).take(3).eq(model.range(key..).take(3)));
            assert!(step % 1_000 != 0 || map.iter().eq(&model));
        }
        assert!(map.root.is_none());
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
