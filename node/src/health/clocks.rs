//! Compares the wall clock of this node with those of its peers (`safety.md` 16).

use crate::{
    locks::lock,
    state::inner::Inner,
    wall_clock::{TOLERANCE_US, offset},
};
use baton_coordinator::{shard::Now, types::ids::Millis};
use baton_raft::NodeId;
use std::{sync::atomic::Ordering::Relaxed, time::Duration};

/// How long a node waits for the clocks of its peers before it serves a shard by its own.
const WAIT_MS: Millis = 3_000;

impl Inner {
    /// Lets this node serve no shard until it has compared its clock.
    pub fn await_peer_clocks(&self) {
        if self.other_nodes().count() >= 2 {
            self.config.clock.peers.wait_until.store(self.now() + WAIT_MS, Relaxed);
        }
    }

    /// The corrected time, once two peers have answered or the wait is over.
    pub async fn agreed_wall_us(&self) -> u64 {
        let (end, wanted) = (self.now() + WAIT_MS, self.other_nodes().count().min(2));
        while lock(&self.config.clock.peers.offsets).len() < wanted && self.now() < end {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        self.config.clock.now().wall_us
    }

    /// Takes the clock in a peer's answer to a request that was sent at `sent`.
    pub fn compare_clock(&self, peer: NodeId, wall_us: Option<u64>, sent: Millis) {
        let now = self.now();
        // This process may have been suspended in between.
        if now - sent > TOLERANCE_US as Millis / 1_000 {
            return;
        }
        let offset = wall_us.map(|wall_us| offset(Now { mono_ms: sent.midpoint(now), wall_us }));
        self.config.clock.peers.note(peer, offset, &self.other_nodes().collect::<Vec<_>>());
    }

    /// How far the wall clock of a node is ahead of the median, in ms.
    pub fn clock_offset_ms(&self, node: NodeId) -> Option<i64> {
        let (clocks, own) = (&self.config.clock.peers, offset(self.config.clock.own()));
        let median = own.saturating_sub(clocks.error_us(own));
        let other = || lock(&clocks.offsets).get(&node).copied().flatten();
        let offset = if node == self.config.node { own } else { other()? };
        Some(offset.saturating_sub(median) / 1_000)
    }
}
