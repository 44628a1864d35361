//! Corrects the wall clock of a node by those of its peers (`safety.md` 16).
//!
//! Fencing tokens, pauses and the time to roll back an upgrade depend on the wall clock. With three
//! or more nodes, a node uses the median of all clocks if its own differs from it. It remembers how
//! far each peer's wall clock is ahead of its own monotonic clock, so a jump of its own wall clock is
//! corrected at once.

use crate::locks::lock;
use baton_coordinator::{shard::Now, types::ids::Millis};
use baton_raft::NodeId;
use std::{
    collections::BTreeMap,
    sync::{
        Mutex,
        atomic::{AtomicI64, AtomicU64, Ordering::Relaxed},
    },
};

/// A clock that differs by less is not corrected. The answer of a peer may take as long.
pub const TOLERANCE_US: i64 = 1_000_000;

/// The wall clocks of the peers, each minus this node's monotonic clock, in µs.
pub struct PeerClocks {
    /// None: the peer runs a version that does not report its clock.
    pub offsets: Mutex<BTreeMap<NodeId, Option<i64>>>,
    /// The median is this node's own clock, limited to this range.
    low: AtomicI64,
    high: AtomicI64,
    pub wait_until: AtomicU64,
}

impl Default for PeerClocks {
    fn default() -> Self {
        let (offsets, wait_until) = Default::default();
        Self { offsets, low: i64::MIN.into(), high: i64::MAX.into(), wait_until }
    }
}

impl PeerClocks {
    pub fn correct(&self, own: Now) -> Now {
        let error = self.error_us(offset(own));
        let error = if error.saturating_abs() > TOLERANCE_US { error } else { 0 };
        Now { wall_us: own.wall_us.saturating_add_signed(error.saturating_neg()), ..own }
    }

    /// False for a short time after the start, until a peer has answered.
    pub fn are_compared(&self, now: Millis) -> bool {
        now >= self.wait_until.load(Relaxed)
    }

    /// How far this node's clock is ahead of the median.
    pub fn error_us(&self, own: i64) -> i64 {
        own.saturating_sub(own.max(self.low.load(Relaxed)).min(self.high.load(Relaxed)))
    }

    /// Notes the clock of a peer. `others` are all peers. One that is down keeps its last offset.
    pub fn note(&self, peer: NodeId, offset: Option<i64>, others: &[NodeId]) {
        let mut offsets = lock(&self.offsets);
        offsets.insert(peer, offset);
        offsets.retain(|node, _| others.contains(node));
        let mut known: Vec<i64> = offsets.values().flatten().copied().collect();
        known.sort_unstable();
        let (low, high) = match known.len() {
            // Of two nodes, either could be wrong.
            n if n == 0 || others.len() < 2 => (i64::MIN, i64::MAX),
            // Until a second peer answers, the earlier clock counts: tokens never fall again.
            1 => (i64::MIN, known[0]),
            n => (known[n / 2 - 1], known[n.div_ceil(2)]),
        };
        self.low.store(low, Relaxed);
        self.high.store(high, Relaxed);
        self.wait_until.store(0, Relaxed);
    }
}

pub fn offset(now: Now) -> i64 {
    i64::try_from(now.wall_us).unwrap_or(i64::MAX) - now.mono_ms as i64 * 1_000
}

#[cfg(test)]
mod tests {
    use super::*;

    const RIGHT: u64 = 1_800_000_000_000_000;
    const WRONG: [u64; 5] = [0, RIGHT - 5_000_000, RIGHT + 5_000_000, 2 * RIGHT, u64::MAX];

    /// The time of a node with the first clock, if the others are those of its peers.
    fn corrected(walls: &[u64], nodes: u64) -> u64 {
        let (clocks, others) = (PeerClocks::default(), Vec::from_iter(2..=nodes));
        for (peer, wall_us) in (2..).zip(&walls[1..]) {
            clocks.note(peer, Some(offset(Now { mono_ms: 7, wall_us: *wall_us })), &others);
        }
        clocks.correct(Now { mono_ms: 7, wall_us: walls[0].min(i64::MAX as u64) }).wall_us
    }

    #[test]
    fn one_wrong_clock_of_three_or_more_has_no_effect() {
        for (nodes, wrong) in (3..=7).flat_map(|nodes| WRONG.map(|wrong| (nodes, wrong))) {
            for at in 0..nodes {
                let mut walls = vec![RIGHT; nodes];
                walls[at] = wrong;
                assert_eq!(corrected(&walls, nodes as u64), RIGHT, "{walls:?}");
            }
        }
    }

    #[test]
    fn with_one_known_peer_no_clock_moves_the_time_ahead() {
        assert_eq!(corrected(&[2 * RIGHT, RIGHT], 3), RIGHT);
        assert_eq!(corrected(&[RIGHT, 2 * RIGHT], 3), RIGHT);
        assert_eq!(corrected(&[RIGHT, 0], 2), RIGHT, "a cluster of two trusts no peer");
        assert_eq!(corrected(&[RIGHT + 900_000, RIGHT, RIGHT], 3), RIGHT + 900_000);
    }
}
