//! The partitions that wait for one member, and how to describe them.

use crate::output::{add_partition, count, partition_names, partition_noun};
use baton_api_types::{GroupView, MemberView, StuckView};
use std::collections::{BTreeMap, BTreeSet};

/// Partitions that one member delays.
#[derive(Default)]
pub struct Delay<'a> {
    /// By topic: the numbers, with the names of keys.
    pub partitions: BTreeMap<&'a str, BTreeMap<i32, Option<&'a str>>>,
    pub since_ms: u64,
    pub at_most_ms: u64,
}

impl<'a> Delay<'a> {
    pub fn add(&mut self, topic: &'a str, number: i32, key: Option<&'a str>) {
        self.partitions.entry(topic).or_default().insert(number, key);
    }

    /// For example `3 partitions (orders 0-2)`.
    pub fn describe(&self) -> String {
        let total = self.partitions.values().map(BTreeMap::len).sum();
        let mut all = Vec::new();
        for (topic, numbers) in &self.partitions {
            numbers.iter().for_each(|(n, key)| add_partition(&mut all, topic, *n, *key));
        }
        let noun = partition_noun(self.partitions.keys().copied());
        format!("{} ({})", count(total, noun), partition_names(&all))
    }

    /// For example `3 partitions (orders 0-2) are stalled`.
    pub fn describe_stalled(&self) -> String {
        let one = self.partitions.values().map(BTreeMap::len).sum::<usize>() == 1;
        format!("{} {} stalled", self.describe(), if one { "is" } else { "are" })
    }

    /// The members that wait for these partitions.
    pub fn next_owners(&self, g: &GroupView, except: &str) -> String {
        let waits = |m: &&MemberView| {
            m.member_id != except
                && m.target.iter().any(|t| {
                    self.partitions
                        .get(t.topic.as_str())
                        .is_some_and(|ps| t.partitions.iter().any(|p| ps.contains_key(p)))
                })
        };
        let names: BTreeSet<&str> =
            g.members.iter().filter(waits).map(|m| m.member_id.as_str()).collect();
        match names.len() {
            0 => String::new(),
            1..=3 => {
                format!(" for {}", names.into_iter().collect::<Vec<_>>().join(", "))
            }
            n => format!(" for {n} members"),
        }
    }
}

pub fn delays<'a>(stuck: impl Iterator<Item = &'a StuckView>) -> BTreeMap<&'a str, Delay<'a>> {
    let mut by_member: BTreeMap<&str, Delay> = BTreeMap::new();
    for s in stuck {
        let delay = by_member.entry(&s.member_id).or_default();
        delay.add(&s.topic, s.partition, s.key.as_deref());
        delay.since_ms = delay.since_ms.max(s.since_ms);
        delay.at_most_ms = delay.at_most_ms.max(s.at_most_ms);
    }
    by_member
}
