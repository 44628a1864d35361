//! When no quorum answered for a Raft group, as this node saw it. The groups themselves cannot store
//! it: without a quorum nothing is committed.

use crate::raft_group::RaftGroup;
use std::collections::{BTreeMap, VecDeque};

/// The newest ones that are kept for each Raft group.
const KEPT: usize = 20;
/// A failover takes less.
pub const SHORTEST_MS: u64 = 2_000;

/// A time without a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outage {
    /// Unix time in ms.
    pub from_ms: u64,
    /// None: it goes on.
    pub until_ms: Option<u64>,
}

/// The outages of all Raft groups since the start of this node, oldest first.
#[derive(Default)]
pub struct Outages(pub BTreeMap<RaftGroup, VecDeque<Outage>>);

impl Outages {
    /// Notes whether a quorum answers for a Raft group. If it has just stopped, that was at `since`.
    pub fn note(&mut self, group: RaftGroup, has_quorum: bool, since: u64, now: u64) {
        let outages = self.0.entry(group).or_default();
        let current = outages.back_mut().filter(|o| o.until_ms.is_none());
        match (has_quorum, current) {
            (true, Some(current)) if now.saturating_sub(current.from_ms) < SHORTEST_MS => {
                outages.pop_back();
            }
            (true, Some(current)) => current.until_ms = Some(now),
            (false, None) => {
                outages.push_back(Outage { from_ms: since, until_ms: None });
                if outages.len() > KEPT {
                    outages.pop_front();
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outages_are_kept_and_failovers_are_not() {
        let mut outages = Outages::default();
        let mut note = |has_quorum, now| {
            outages.note(RaftGroup(3), has_quorum, now - 1_000, now);
            outages.0[&RaftGroup(3)].iter().map(|o| (o.from_ms, o.until_ms)).collect::<Vec<_>>()
        };
        assert_eq!(note(true, 5_000), []);
        assert_eq!(note(false, 6_000), [(5_000, None)]);
        assert_eq!(note(false, 6_200), [(5_000, None)]);
        assert_eq!(note(true, 6_400), [], "a failover");
        note(false, 10_000);
        assert_eq!(note(true, 24_000), [(9_000, Some(24_000))]);
        assert_eq!(note(true, 25_000), [(9_000, Some(24_000))]);
        for n in 1..=30 {
            note(false, n * 100_000);
            note(true, n * 100_000 + 9_000);
        }
        assert_eq!(note(true, 3_100_000).len(), KEPT);
    }
}
