//! Pools: each key belongs to one, and is granted only to a member that serves it (`safety.md` 51).

use super::{
    ids::*,
    keys::keys_topic,
    state::{Group, Member},
    upcoming::Profile,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::LazyLock,
};

/// Maximum number of pools of a group's keys.
pub const GROUP_POOLS_MAX: usize = 1_000;
/// Maximum number of pools that a member serves.
pub const MEMBER_POOLS_MAX: usize = 100;

/// The pool of keys and members that name none.
pub fn default_pool() -> &'static PoolName {
    static NAME: LazyLock<PoolName> = LazyLock::new(|| "default".into());
    &NAME
}

impl PoolName {
    pub fn is_default(&self) -> bool {
        self == default_pool()
    }
}

impl Profile {
    pub fn served_pools(&self) -> impl Iterator<Item = &PoolName> {
        self.pools.iter().chain(self.pools.is_empty().then(default_pool))
    }
    pub fn serves(&self, pool: &PoolName) -> bool {
        if self.pools.is_empty() { pool.is_default() } else { self.pools.contains(pool) }
    }
}

impl Group {
    /// The pool of a key. Failures of a topic's partitions count in the default pool.
    pub fn pool_of(&self, partition: &Partition) -> &PoolName {
        let table = self.keys.as_ref().filter(|_| partition.topic.is_keys());
        table.map_or(default_pool(), |table| table.pool(partition.partition))
    }
    /// Whether the partition is a key of a pool that the process does not serve.
    pub fn is_foreign(&self, profile: &Profile, partition: &Partition) -> bool {
        partition.topic.is_keys()
            && self.has_partition(partition)
            && !profile.serves(self.pool_of(partition))
    }
    /// Whether the member subscribes to the partition's topic, and serves its pool if it is a key.
    pub fn may_get(&self, member: &Member, partition: &Partition) -> bool {
        self.subscribes(member, &partition.topic) && !self.is_foreign(&member.profile, partition)
    }
    /// The pools of the members that stay and subscribe to the keys.
    pub fn served_pools(&self) -> BTreeSet<&PoolName> {
        let members = self.members.values();
        let serving = members.filter(|m| m.stays() && self.subscribes(m, keys_topic()));
        serving.flat_map(|member| member.profile.served_pools()).collect()
    }
    /// The number of assignable keys in each pool without members. Empty if no pool has any.
    pub fn unserved_pools(&self) -> BTreeMap<PoolName, u64> {
        let mut unserved = BTreeMap::new();
        let Some(table) = &self.keys else { return unserved };
        let served = self.served_pools();
        for pool in table.assignable_numbers().map(|number| table.pool(number)) {
            if !served.is_empty() && !served.contains(pool) {
                *unserved.entry(pool.clone()).or_default() += 1;
            }
        }
        unserved
    }
}
