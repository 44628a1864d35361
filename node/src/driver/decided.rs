//! Responses that wait for the next lease check.
//!
//! Each response wakes a task, and its client soon sends the next request. If thousands left at
//! once, the requests of all other groups would queue behind those tasks. So a group with many
//! responses sends them over several lease checks.

use baton_coordinator::types::ids::GroupId;
use std::collections::{BTreeMap, VecDeque};

/// The responses that one lease check takes from a group's backlog.
const BATCH: usize = 64;

pub(super) struct Decided<T> {
    first: Vec<T>,
    /// What did not fit into `first`. No queue is empty.
    backlogs: BTreeMap<GroupId, VecDeque<T>>,
}

impl<T> Decided<T> {
    pub fn new() -> Self {
        Decided { first: Vec::new(), backlogs: BTreeMap::new() }
    }

    pub fn push(&mut self, group: &GroupId, response: T) {
        match self.backlogs.get_mut(group) {
            Some(backlog) => backlog.push_back(response),
            None if self.first.len() < BATCH => self.first.push(response),
            None => self.backlogs.entry(group.clone()).or_default().push_back(response),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.first.is_empty() && !self.has_backlog()
    }

    pub fn has_backlog(&self) -> bool {
        !self.backlogs.is_empty()
    }

    /// The oldest responses of every group.
    pub fn take_batch(&mut self) -> Vec<T> {
        let mut batch = std::mem::take(&mut self.first);
        self.backlogs.retain(|_, backlog| {
            batch.extend(backlog.drain(..backlog.len().min(BATCH)));
            !backlog.is_empty()
        });
        batch
    }

    pub fn take_all(&mut self) -> Vec<T> {
        let backlogs = std::mem::take(&mut self.backlogs).into_values().flatten();
        self.first.drain(..).chain(backlogs).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_group_overtakes_a_large_one_and_each_keeps_its_order() {
        let (mut decided, large, small) = (Decided::new(), "large".into(), "small".into());
        (0..1_000).for_each(|n| decided.push(&large, n));
        decided.push(&small, -1);
        let mut sent = decided.take_batch();
        assert_eq!((sent.len(), sent.pop()), (2 * BATCH + 1, Some(-1)));

        decided.push(&large, 1_000);
        sent.extend(decided.take_batch());
        assert_eq!(sent.len(), 3 * BATCH);
        sent.extend(decided.take_all());
        assert_eq!(sent, (0..=1_000).collect::<Vec<_>>());
        assert!(decided.is_empty());
    }
}
