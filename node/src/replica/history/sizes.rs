//! The sizes of a shard's history records, and which of them exceed its budget (`safety.md` 29).

use super::stored::{LEVEL_1, RECORD, parse_key};
use baton_coordinator::types::ids::GroupId;
use baton_raft::CheckpointReader;
use std::{
    collections::{BTreeMap, BinaryHeap, VecDeque},
    io,
};

/// What a record takes besides its value and its group's name: the rest of its key, and its share of
/// sled's page table.
const RECORD_OVERHEAD: usize = 64;

#[derive(Debug, Default, PartialEq)]
pub struct Sizes {
    groups: BTreeMap<GroupId, GroupSizes>,
    bytes: u64,
}

#[derive(Debug, Default, PartialEq)]
struct GroupSizes {
    /// The number of the oldest record.
    first: u64,
    records: VecDeque<u32>,
    bytes: u64,
}

impl Sizes {
    pub fn read(stored: &CheckpointReader) -> io::Result<Sizes> {
        let mut sizes = Sizes::default();
        for kind in [LEVEL_1, RECORD] {
            stored.visit(kind, kind, &mut |key, value| {
                let (group, number) = parse_key(key).ok_or(io::ErrorKind::InvalidData)?;
                sizes.add(group, number, value.len());
                Ok(())
            })?;
        }
        Ok(sizes)
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn bytes_of(&self, group: &GroupId) -> u64 {
        self.groups.get(group).map_or(0, |g| g.bytes)
    }

    /// Counts the newest record of a group.
    pub fn add(&mut self, group: GroupId, number: u64, value_bytes: usize) {
        let bytes = (value_bytes + group.as_str().len() + RECORD_OVERHEAD) as u32;
        let g =
            self.groups.entry(group).or_insert(GroupSizes { first: number, ..Default::default() });
        g.records.push_back(bytes);
        g.bytes += u64::from(bytes);
        self.bytes += u64::from(bytes);
    }

    pub fn drop_before(&mut self, group: &GroupId, number: u64) {
        let Some(g) = self.groups.get_mut(group) else { return };
        while g.first < number
            && let Some(bytes) = g.records.pop_front()
        {
            g.first += 1;
            g.bytes -= u64::from(bytes);
            self.bytes -= u64::from(bytes);
        }
        if g.records.is_empty() {
            self.groups.remove(group);
        } else if g.records.capacity() > 4 * g.records.len() {
            g.records.shrink_to_fit();
        }
    }

    /// The first record that groups keep if all must fit into `limit`. The largest history always
    /// loses its oldest record next, so a group within an equal share of the limit loses nothing.
    pub fn trim_to(&self, limit: u64) -> BTreeMap<GroupId, u64> {
        let (mut trimmed, mut total) = (BTreeMap::new(), self.bytes);
        if total <= limit {
            return trimmed;
        }
        let mut largest: BinaryHeap<_> =
            self.groups.iter().map(|(id, g)| (g.bytes, id, 0)).collect();
        while total > limit
            && let Some((bytes, id, dropped)) = largest.pop()
        {
            let g = &self.groups[id];
            let oldest = u64::from(g.records[dropped]);
            total -= oldest;
            trimmed.insert(id.clone(), g.first + dropped as u64 + 1);
            largest.push((bytes - oldest, id, dropped + 1));
        }
        trimmed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn largest_histories_lose_only_what_exceeds_the_limit() {
        let mut sizes = Sizes::default();
        for (group, numbers, bytes) in [("a", 5..15, 1_000), ("b", 0..30, 200), ("c", 0..9, 100)] {
            numbers.for_each(|n| sizes.add(group.into(), n, bytes - 1 - RECORD_OVERHEAD));
        }
        assert_eq!(sizes.trim_to(16_900), [].into());
        assert_eq!(sizes.trim_to(16_899), [("a".into(), 6)].into());
        assert_eq!(sizes.trim_to(4_900), [("a".into(), 13), ("b".into(), 20)].into());
        for limit in [4_900, 0] {
            sizes.trim_to(limit).iter().for_each(|(group, first)| sizes.drop_before(group, *first));
            assert_eq!(sizes.bytes(), limit);
        }
        assert_eq!(sizes, Sizes::default());
    }
}
