//! Presents each pool of keys as a topic, so that assignors treat pools as subscriptions.
//!
//! For example, the keys of the pool `eu` are the partitions of `@keys/eu`. The default pool is
//! `@keys` itself. These names never leave the assignor's input.

use super::AssignmentInput;
use crate::types::{
    ids::*,
    keys::{KEYS_TOPIC, KEYS_TOPIC_ID, keys_topic},
    state::{Group, Member},
};
use std::collections::{BTreeMap, BTreeSet};

fn pool_topic(pool: &PoolName) -> TopicName {
    if pool.is_default() { keys_topic().clone() } else { format!("{KEYS_TOPIC}/{pool}").into() }
}

/// The member's topics, with those of its pools instead of the keys.
pub(super) fn subscription_of(group: &Group, member: &Member) -> BTreeSet<TopicName> {
    let mut topics = group.subscription_of(member);
    if !member.profile.pools.is_empty() && topics.remove(keys_topic()) {
        topics.extend(member.profile.pools.iter().map(pool_topic));
    }
    topics
}

impl AssignmentInput {
    /// Divides the keys among the topics of their pools. Pools without members are left out.
    pub(super) fn split_keys(&mut self, group: &Group) {
        let Some(table) = &group.keys else { return };
        let mut topics: BTreeMap<&PoolName, TopicName> = BTreeMap::new();
        for (number, pool) in table.pools() {
            let topic = topics.entry(pool).or_insert_with(|| pool_topic(pool));
            self.key_topics.insert(*number, topic.clone());
        }
        let served = group.served_pools();
        let (numbers, unserved): (Vec<i32>, Vec<i32>) = table
            .assignable_numbers()
            .partition(|number| served.is_empty() || served.contains(table.pool(*number)));
        self.unserved = unserved.len() as u64;
        // The state budget may leave room for fewer keys than the table has.
        let Some(room) = self.topics.get_mut(keys_topic()).map(std::mem::take) else { return };
        for number in numbers.into_iter().take(room as usize) {
            let topic = self.key_topics.get(&number).unwrap_or(keys_topic());
            self.key_numbers.entry(topic.clone()).or_default().push(number);
        }
        for (topic, numbers) in &self.key_numbers {
            self.topics.insert(topic.clone(), numbers.len() as i32);
            self.ids.insert(topic.clone(), KEYS_TOPIC_ID);
        }
    }

    /// The topic under which assignors see the partition.
    pub(super) fn topic_of<'a>(&'a self, partition: &'a Partition) -> &'a TopicName {
        let of_pool = self.key_topics.get(&partition.partition);
        of_pool.filter(|_| partition.topic.is_keys()).unwrap_or(&partition.topic)
    }

    /// Keeps only the keys and the members of one pool. Returns whether it has both.
    pub fn restrict_to(&mut self, pool: &PoolName) -> bool {
        let topic = pool_topic(pool);
        self.topics.retain(|name, _| *name == topic);
        self.subscriptions.retain(|_, topics| topics.contains(&topic));
        self.key_numbers.contains_key(&topic) && !self.subscriptions.is_empty()
    }
}
