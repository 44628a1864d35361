//! Responses that wait for their turn.
//!
//! Each response wakes a task, and its client soon sends the next request. If thousands left at
//! once, the requests of all other groups would queue behind those tasks. So a group with many
//! responses sends them in batches, the most urgent first.
//!
//! Overdue responses bypass this pacing. A client that times out retries on a new connection, which
//! costs more than the response, so the backlog would grow until members lose their leases.

use baton_coordinator::types::ids::{GroupId, Millis};
use std::collections::BTreeMap;

/// A response is overdue this long after its client began to expect it. Libraries wait for 1.5 s.
pub(super) const OVERDUE_MS: Millis = 800;

pub(super) struct Decided<T> {
    batch: usize,
    first: Vec<T>,
    /// What did not fit into `first`, by the time that it is expected, and then in the order of the
    /// decisions. No backlog is empty.
    backlogs: BTreeMap<GroupId, BTreeMap<(Millis, u64), T>>,
    pushed: u64,
}

impl<T> Decided<T> {
    pub fn new(batch: usize) -> Self {
        Decided { batch, first: Vec::new(), backlogs: BTreeMap::new(), pushed: 0 }
    }

    /// The client expects the response at `expected`: at once, or at the end of its long poll.
    pub fn push(&mut self, group: &GroupId, expected: Millis, response: T) {
        if self.first.len() < self.batch && !self.backlogs.contains_key(group) {
            return self.first.push(response);
        }
        self.pushed += 1;
        self.backlogs.entry(group.clone()).or_default().insert((expected, self.pushed), response);
    }

    pub fn batch_size(&self) -> usize {
        self.batch
    }

    pub fn is_empty(&self) -> bool {
        self.first.is_empty() && !self.has_backlog()
    }

    pub fn has_backlog(&self) -> bool {
        !self.backlogs.is_empty()
    }

    /// The most urgent responses of every group.
    pub fn take_batch(&mut self, now: Millis) -> Vec<T> {
        let mut batch = std::mem::take(&mut self.first);
        self.backlogs.retain(|_, backlog| {
            let full = batch.len() + self.batch;
            while let Some(next) = backlog.first_entry()
                && (batch.len() < full || next.key().0.saturating_add(OVERDUE_MS) <= now)
            {
                batch.push(next.remove());
            }
            !backlog.is_empty()
        });
        batch
    }

    pub fn take_all(&mut self) -> Vec<T> {
        let backlogs = std::mem::take(&mut self.backlogs).into_values();
        self.first.drain(..).chain(backlogs.flat_map(BTreeMap::into_values)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BATCH: usize = 256;

    #[test]
    fn a_small_group_overtakes_a_large_one_and_each_keeps_its_order() {
        let (mut decided, large, small) = (Decided::new(BATCH), "large".into(), "small".into());
        (0..1_000).for_each(|n| decided.push(&large, 0, n));
        decided.push(&small, 0, -1);
        let mut sent = decided.take_batch(0);
        assert_eq!((sent.len(), sent.pop()), (2 * BATCH + 1, Some(-1)));

        decided.push(&large, 0, 1_000);
        sent.extend(decided.take_batch(0));
        assert_eq!(sent.len(), 3 * BATCH);
        sent.extend(decided.take_all());
        assert_eq!(sent, (0..=1_000).collect::<Vec<_>>());
        assert!(decided.is_empty());
    }

    #[test]
    fn heartbeats_overtake_long_polls_and_overdue_responses_all_leave() {
        let (mut decided, group) = (Decided::new(BATCH), "large".into());
        (0..1_000).for_each(|_| decided.push(&group, 2_500, "long poll"));
        decided.take_batch(0);
        (0..1_000).for_each(|_| decided.push(&group, 100, "heartbeat"));
        assert_eq!(decided.take_batch(99 + OVERDUE_MS), ["heartbeat"; BATCH]);
        assert_eq!(decided.take_batch(100 + OVERDUE_MS), ["heartbeat"; 1_000 - BATCH]);
        assert_eq!(decided.take_batch(100 + OVERDUE_MS), ["long poll"; BATCH]);
    }
}
