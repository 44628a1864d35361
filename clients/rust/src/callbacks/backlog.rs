//! The calls that wait while a callback runs.
//!
//! Keys can change more often than callbacks return. With one callback per change, the backlog
//! would then grow until revocations miss the rebalance timeout. So all waiting grants share a
//! callback, and so do all waiting revocations.

use super::ListenerCall;
use crate::partition::Partition;
use std::collections::{BTreeSet, VecDeque};

#[derive(Default)]
pub(super) struct Backlog(VecDeque<ListenerCall>);

impl Backlog {
    pub fn push(&mut self, call: ListenerCall) {
        self.0.push_back(call);
    }

    /// Returns the oldest call, together with the later calls of its kind.
    ///
    /// No partition overtakes an earlier call of its own. Nothing overtakes a loss, because the lost
    /// key may have been granted again as another partition.
    pub fn pop_merged(&mut self) -> Option<ListenerCall> {
        use ListenerCall::{Assigned, Revoked};
        let mut merged = self.0.pop_front()?;
        let mut waiting: BTreeSet<Partition> = BTreeSet::new();
        let mut kept = Vec::new();
        while let Some(mut call) = self.0.pop_front_if(|call| can_merge(call) && can_merge(&merged))
        {
            match (&mut merged, &mut call) {
                (Assigned(all), Assigned(more)) => {
                    all.extend(more.extract_if(.., |guard| !waiting.contains(guard.partition())));
                }
                (Revoked(all), Revoked(more)) => {
                    all.extend(more.extract_if(.., |(partition, _)| !waiting.contains(partition)));
                }
                _ => {}
            }
            let rest = partitions_of(&call);
            if !rest.is_empty() {
                waiting.extend(rest);
                kept.push(call);
            }
        }
        for call in kept.into_iter().rev() {
            self.0.push_front(call);
        }
        Some(merged)
    }
}

fn can_merge(call: &ListenerCall) -> bool {
    matches!(call, ListenerCall::Assigned(_) | ListenerCall::Revoked(_))
}

/// The partitions of a grant or a revocation.
fn partitions_of(call: &ListenerCall) -> Vec<Partition> {
    match call {
        ListenerCall::Assigned(guards) => guards.iter().map(|g| g.partition().clone()).collect(),
        ListenerCall::Revoked(granted) => granted.iter().map(|(p, _)| p.clone()).collect(),
        _ => Vec::new(),
    }
}
