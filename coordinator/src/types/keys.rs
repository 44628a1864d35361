//! The named keys of a group.
//!
//! A key is a partition with a name: key number *n* is partition *n* of the topic `@keys`, which no
//! other topic can be called. So keys have owners, tokens, holds and offsets like all partitions. A
//! removed key keeps its number until its last owner has released it, and gets that number again if
//! it returns before. Therefore a name never has two owners (`safety.md` 42).

use super::{
    encoding::{since_v0_4, since_v0_9},
    ids::*,
    pools::default_pool,
    shared::Shared,
    shared_map::SharedMap,
    sizes::{ENTRY_BYTES, KEY_BYTES, of_text},
    state::{CommittedOffset, Group},
    topics::{Metadata, TopicMetadata},
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::LazyLock};

/// The name of the topic whose partitions are the keys.
pub const KEYS_TOPIC: &str = "@keys";
/// Its id in every group.
pub const KEYS_TOPIC_ID: u128 = 1;
/// Maximum number of keys of a group, without removed ones.
pub const KEYS_MAX: usize = 100_000;
/// Maximum size of a key's value, bytes.
pub const VALUE_MAX: usize = 1 << 10;
/// Maximum size of all values of a group, bytes. One log entry and one response may have them all.
pub const VALUES_MAX: usize = 16 << 20;
/// How long a removed key can be restored.
pub const REMOVED_KEY_MS: u64 = 24 * 3_600_000;

/// [`KEYS_TOPIC`] as a name.
pub fn keys_topic() -> &'static TopicName {
    static NAME: LazyLock<TopicName> = LazyLock::new(|| KEYS_TOPIC.into());
    &NAME
}

/// The partition of the key with this number.
pub fn key_partition(number: i32) -> Partition {
    Partition::new(keys_topic().clone(), number)
}

impl TopicName {
    pub fn is_keys(&self) -> bool {
        self.as_str() == KEYS_TOPIC
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct Key {
    pub name: KeyName,
    pub weight: u32,
    /// The key waits until its last owner has released it.
    pub is_removed: bool,
}

/// Why a key is given to no member (`safety.md` 47).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Suspension {
    /// The principal that asked for it, if the cluster authenticates.
    pub by: Option<String>,
    pub reason: String,
    /// Wall-clock time.
    pub at_ms: u64,
    /// Set if Baton has suspended the key after crashes.
    pub until_ms: Option<u64>,
    /// The key is one of several suspects, and the next crash resumes it.
    pub is_trial: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct RemovalTime {
    /// Only for display.
    pub wall_ms: u64,
    /// The shard's time, which retention uses.
    pub time_ms: u64,
}

/// What a removed key gets back when it is restored.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RemovedKey {
    pub at: RemovalTime,
    pub weight: u32,
    /// Set once the last owner has released the key, because it can commit until then.
    pub offset: Option<CommittedOffset>,
    /// Only a suspension that a client has asked for.
    pub suspension: Option<Shared<Suspension>>,
    #[serde(default, with = "since_v0_9", skip_serializing_if = "Option::is_none")]
    pub value: Option<KeyValue>,
    /// None for the default pool.
    #[serde(default, with = "since_v0_9", skip_serializing_if = "Option::is_none")]
    pub pool: Option<PoolName>,
}

/// The keys of a group. Never empty in a group.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "StoredKeys", into = "StoredKeys")]
pub struct KeyTable {
    by_number: SharedMap<i32, Key>,
    by_name: SharedMap<KeyName, i32>,
    removed: usize,
    name_bytes: usize,
    /// The search for a free number starts here, so that numbers are reused as late as possible.
    next: i32,
    /// The only key is that of a singleton job. Each further one would run the job once more.
    pub is_singleton: bool,
    /// By number. A removed key is not suspended.
    pub suspended: SharedMap<i32, Shared<Suspension>>,
    /// By number, without the empty ones.
    values: SharedMap<i32, KeyValue>,
    value_bytes: usize,
    /// By number, without the default pool.
    pools: SharedMap<i32, PoolName>,
    /// The number of entries in `pools` for each pool.
    pool_sizes: SharedMap<PoolName, usize>,
    pool_bytes: u64,
}

impl KeyTable {
    /// The number of keys that are not removed.
    pub fn count(&self) -> usize {
        self.by_number.len() - self.removed
    }
    /// All keys by number, including removed ones.
    pub fn all(&self) -> &SharedMap<i32, Key> {
        &self.by_number
    }
    /// The key with this number, unless it is removed.
    pub fn live(&self, number: i32) -> Option<&Key> {
        self.by_number.get(&number).filter(|key| !key.is_removed)
    }
    /// The numbers of the keys that are not removed, in order.
    pub fn live_numbers(&self) -> impl Iterator<Item = i32> + '_ {
        self.by_number.iter().filter(|(_, key)| !key.is_removed).map(|(number, _)| *number)
    }
    /// The numbers of the keys that are neither removed nor suspended, in order.
    pub fn assignable_numbers(&self) -> impl Iterator<Item = i32> + '_ {
        self.live_numbers().filter(|number| !self.suspended.contains_key(number))
    }
    /// The key with this name, which may be removed.
    pub fn find(&self, name: &KeyName) -> Option<(i32, &Key)> {
        let number = *self.by_name.get(name)?;
        Some((number, self.by_number.get(&number)?))
    }
    /// The keys that are not removed, ordered by name, from `first` on.
    pub fn live_from(&self, first: &KeyName) -> impl Iterator<Item = (i32, &Key)> + use<'_> {
        self.by_name.iter_from(first).filter_map(|(_, number)| Some((*number, self.live(*number)?)))
    }
    pub fn value(&self, number: i32) -> Option<&KeyValue> {
        self.values.get(&number)
    }
    /// The values by number, including those of removed keys.
    pub fn values(&self) -> &SharedMap<i32, KeyValue> {
        &self.values
    }
    /// The size of [`values`](Self::values).
    pub fn value_bytes(&self) -> usize {
        self.value_bytes
    }
    pub fn pool(&self, number: i32) -> &PoolName {
        self.pools.get(&number).unwrap_or(default_pool())
    }
    /// The pools other than the default one by number, including those of removed keys.
    pub fn pools(&self) -> &SharedMap<i32, PoolName> {
        &self.pools
    }
    /// The number of keys in each pool of [`pools`](Self::pools).
    pub fn pool_sizes(&self) -> &SharedMap<PoolName, usize> {
        &self.pool_sizes
    }
    /// The estimated size in memory, without the suspensions.
    pub fn bytes(&self) -> u64 {
        self.by_number.len() as u64 * KEY_BYTES
            + self.values.len() as u64 * ENTRY_BYTES
            + (self.name_bytes + self.value_bytes) as u64
            + self.pool_bytes
    }
    /// Keys that are added from now on get this number or a later one.
    pub fn next_number(&self) -> i32 {
        self.next
    }
    /// The numbers for new keys, in the order of their use.
    pub fn free_numbers(&self) -> impl Iterator<Item = i32> + '_ {
        (self.next..i32::MAX).chain(0..self.next).filter(|n| !self.by_number.contains_key(n))
    }

    /// Adds a key, or replaces the one with the same name and number.
    pub fn put(&mut self, number: i32, key: Key) {
        self.removed += usize::from(key.is_removed);
        let name = key.name.clone();
        match self.by_number.insert(number, key) {
            Some(old) => self.removed -= usize::from(old.is_removed),
            None => {
                self.name_bytes += name.as_str().len();
                self.by_name.insert(name, number);
                self.next = number.saturating_add(1);
            }
        }
    }
    /// An empty value removes the key's value.
    pub fn set_value(&mut self, number: i32, value: KeyValue) {
        self.value_bytes += value.as_str().len();
        let old = match value.as_str() {
            "" => self.values.remove(&number),
            _ => self.values.insert(number, value),
        };
        self.value_bytes -= old.map_or(0, |old| old.as_str().len());
    }
    pub fn set_pool(&mut self, number: i32, pool: PoolName) {
        if let Some(old) = self.pools.remove(&number) {
            self.pool_bytes -= of_text(old.as_str());
            match self.pool_sizes[&old] {
                1 => self.pool_sizes.remove(&old),
                size => self.pool_sizes.insert(old, size - 1),
            };
        }
        if !pool.is_default() {
            self.pool_bytes += of_text(pool.as_str());
            self.pool_sizes.insert(pool.clone(), self.pool_sizes.get(&pool).map_or(1, |n| n + 1));
            self.pools.insert(number, pool);
        }
    }
    /// Frees the number of a removed key. Returns false for all other numbers.
    pub fn free(&mut self, number: i32) -> bool {
        let Some(key) = self.by_number.get(&number).filter(|key| key.is_removed) else {
            return false;
        };
        self.name_bytes -= key.name.as_str().len();
        self.by_name.remove(&key.name);
        self.by_number.remove(&number);
        self.removed -= 1;
        self.value_bytes -= self.values.remove(&number).map_or(0, |old| old.as_str().len());
        self.set_pool(number, default_pool().clone());
        true
    }
}

/// Each key is its number, name, weight and whether it is removed.
#[derive(Serialize, Deserialize)]
struct StoredKeys {
    keys: Vec<(i32, KeyName, u32, bool)>,
    next: i32,
    is_singleton: bool,
    #[serde(default, with = "since_v0_4", skip_serializing_if = "SharedMap::is_empty")]
    suspended: SharedMap<i32, Shared<Suspension>>,
    #[serde(default, with = "since_v0_9", skip_serializing_if = "SharedMap::is_empty")]
    values: SharedMap<i32, KeyValue>,
    #[serde(default, with = "since_v0_9", skip_serializing_if = "SharedMap::is_empty")]
    pools: SharedMap<i32, PoolName>,
}

impl From<KeyTable> for StoredKeys {
    fn from(table: KeyTable) -> Self {
        let keys =
            table.by_number.iter().map(|(n, k)| (*n, k.name.clone(), k.weight, k.is_removed));
        Self {
            keys: keys.collect(),
            next: table.next,
            is_singleton: table.is_singleton,
            suspended: table.suspended,
            values: table.values,
            pools: table.pools,
        }
    }
}

impl From<StoredKeys> for KeyTable {
    fn from(stored: StoredKeys) -> Self {
        let mut table = KeyTable::default();
        for (number, name, weight, is_removed) in stored.keys {
            table.put(number, Key { name, weight, is_removed });
        }
        for (number, pool) in stored.pools {
            table.set_pool(number, pool);
        }
        KeyTable {
            next: stored.next,
            is_singleton: stored.is_singleton,
            suspended: stored.suspended,
            value_bytes: stored.values.values().map(|value| value.as_str().len()).sum(),
            values: stored.values,
            ..table
        }
    }
}

impl Group {
    /// The number of keys that are not removed.
    pub fn keys_count(&self) -> usize {
        self.keys.as_ref().map_or(0, |table| table.count())
    }
    /// The name of a partition that is a key, even if the key is removed.
    pub fn key_of(&self, partition: &Partition) -> Option<&KeyName> {
        let table = self.keys.as_ref().filter(|_| partition.topic.is_keys())?;
        table.all().get(&partition.partition).map(|key| &key.name)
    }
    /// The number of the key with this name, unless it is removed.
    pub fn number_of(&self, name: &KeyName) -> Option<i32> {
        let (number, key) = self.keys.as_ref()?.find(name)?;
        (!key.is_removed).then_some(number)
    }
    /// The names of those partitions that are keys, by number.
    pub fn key_names<'a>(
        &self,
        partitions: impl Iterator<Item = &'a Partition>,
    ) -> BTreeMap<i32, KeyName> {
        if self.keys.is_none() {
            return BTreeMap::new();
        }
        partitions.filter_map(|p| Some((p.partition, self.key_of(p)?.clone()))).collect()
    }
    /// What a user calls the partition.
    pub fn label(&self, partition: &Partition) -> String {
        self.key_of(partition).map_or_else(|| partition.to_string(), KeyName::to_string)
    }
    /// Lists partitions in the cause of a history record. Names at most ten of them.
    pub fn labels(&self, partitions: &[Partition]) -> String {
        const NAMED_MAX: usize = 10;
        let named: Vec<String> = partitions.iter().take(NAMED_MAX).map(|p| self.label(p)).collect();
        match partitions.len() - named.len() {
            0 => named.join(", "),
            more => format!("{} and {more} more", named.join(", ")),
        }
    }
    /// Whether the partition belongs to the group's topics, or is a key that is not removed.
    pub fn has_partition(&self, partition: &Partition) -> bool {
        match &self.keys {
            Some(table) if partition.topic.is_keys() => table.live(partition.partition).is_some(),
            _ => self
                .topics
                .get(&partition.topic)
                .is_some_and(|t| partition.partition < t.partitions),
        }
    }
    /// Whether the partition exists and is not suspended.
    pub fn is_assignable(&self, partition: &Partition) -> bool {
        self.has_partition(partition) && self.suspension(partition).is_none()
    }
    /// Whether the partition is a key that was removed.
    pub fn is_removed_key(&self, partition: &Partition) -> bool {
        partition.topic.is_keys() && !self.has_partition(partition)
    }
    pub fn suspension(&self, partition: &Partition) -> Option<&Suspension> {
        let table = self.keys.as_ref().filter(|_| partition.topic.is_keys())?;
        table.suspended.get(&partition.partition).map(|s| &**s)
    }
    /// The suspended keys by number.
    pub fn suspensions(&self) -> impl Iterator<Item = (i32, &Suspension)> {
        self.keys.iter().flat_map(|table| &table.suspended).map(|(number, s)| (*number, &**s))
    }
    /// The assignable partitions of these topics in order. The numbers of keys have gaps.
    pub fn partitions_in<'a>(
        &'a self,
        topics: &'a BTreeMap<TopicName, TopicMetadata>,
    ) -> impl Iterator<Item = Partition> + 'a {
        topics.iter().flat_map(|(name, topic)| {
            let table = self.keys.as_ref().filter(|_| name.is_keys());
            let dense = 0..if table.is_some() { 0 } else { topic.partitions };
            let numbers =
                table.into_iter().flat_map(|table| table.assignable_numbers()).chain(dense);
            numbers.map(|number| Partition::new(name.clone(), number))
        })
    }
    /// A topic as it is now: the image has all except the keys.
    pub fn current_topic<'a>(
        &'a self,
        image: &'a Metadata,
        name: &TopicName,
    ) -> Option<&'a TopicMetadata> {
        if name.is_keys() { self.topics.get(name) } else { image.topics.get(name) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &str, is_removed: bool) -> Key {
        Key { name: name.into(), weight: 1, is_removed }
    }

    #[test]
    fn numbers_wrap_around_and_skip_those_in_use() {
        let mut table = KeyTable::default();
        table.put(0, key("first", true));
        table.put(i32::MAX - 2, key("last", false));
        assert_eq!(table.free_numbers().take(3).collect::<Vec<_>>(), [i32::MAX - 1, 1, 2]);
        assert!(table.free(0) && !table.free(i32::MAX - 2));
        assert_eq!(table.free_numbers().nth(1), Some(0));
        assert_eq!((table.count(), table.find(&"first".into())), (1, None));
    }
}
