//! The copies of shards to other nodes that make no progress.
//!
//! A target stays stuck after the placement has turned to another node, until it advances or a probe
//! gets through. Otherwise the placement would return to it at once.

use crate::{raft_group::RaftGroup, voters::Nodes};
use baton_coordinator::types::ids::Millis;
use baton_raft::NodeId;
use std::collections::{BTreeMap, BTreeSet};

/// A copy is stuck after this long without progress.
const STUCK_MS: Millis = 10_000;

/// A shard, and the node that receives it.
pub type Target = (RaftGroup, NodeId);

#[derive(Default)]
pub struct StuckCopies {
    waited_ms: BTreeMap<Target, Millis>,
    stuck: BTreeSet<Target>,
}

impl StuckCopies {
    /// Takes the copies that this node is sending, and whether each has waited for `elapsed_ms`.
    pub fn record(&mut self, copies: &BTreeMap<Target, bool>, elapsed_ms: Millis) {
        self.waited_ms.retain(|target, _| copies.get(target) == Some(&true));
        for (target, is_waiting) in copies {
            if !is_waiting {
                self.stuck.remove(target);
                continue;
            }
            let waited_ms = self.waited_ms.entry(*target).or_default();
            *waited_ms += elapsed_ms;
            if *waited_ms >= STUCK_MS && self.stuck.insert(*target) {
                let (group, node) = target;
                tracing::warn!(shard = group.shard(), node, "a replica cannot be copied to a node");
            }
        }
    }

    /// Forgets the stuck targets that `is_over`, except those whose copy is still waiting.
    pub fn forget(&mut self, is_over: impl Fn(Target) -> bool) {
        self.stuck.retain(|target| self.waited_ms.contains_key(target) || !is_over(*target));
    }

    pub fn targets(&self) -> BTreeMap<RaftGroup, Nodes> {
        let mut targets = BTreeMap::<RaftGroup, Nodes>::new();
        for (group, node) in &self.stuck {
            targets.entry(*group).or_default().insert(*node);
        }
        targets
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;

    const TARGET: Target = (RaftGroup(1), 5);

    /// Whether the target is stuck after `seconds` more. None: it is no member of the shard.
    fn is_stuck_after(copies: &mut StuckCopies, seconds: u64, is_waiting: Option<bool>) -> bool {
        for _ in 0..seconds {
            copies.record(&is_waiting.map(|is| (TARGET, is)).into_iter().collect(), 1_000);
        }
        !copies.targets().is_empty()
    }

    #[test]
    fn a_copy_that_advances_now_and_then_is_never_stuck() {
        let mut copies = StuckCopies::default();
        for _ in 0..20 {
            assert!(!is_stuck_after(&mut copies, 9, Some(true)));
            assert!(!is_stuck_after(&mut copies, 1, Some(false)));
        }
    }

    #[test]
    fn a_target_stays_stuck_until_it_advances_or_is_cleared() {
        let mut copies = StuckCopies::default();
        assert!(is_stuck_after(&mut copies, 10, Some(true)));
        assert!(!is_stuck_after(&mut copies, 1, Some(false)));

        assert!(is_stuck_after(&mut copies, 10, Some(true)));
        copies.forget(|_| true);
        assert!(is_stuck_after(&mut copies, 600, None), "its copy was still waiting");
        copies.forget(|_| true);
        assert!(!is_stuck_after(&mut copies, 9, Some(true)));
    }
}
