//! Keeps the history of each shard within its share of the history budget (`safety.md` 29).

use crate::{config::history_budget, locks::lock, state::inner::Inner};
use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

const TRIM_INTERVAL: Duration = Duration::from_secs(1);
const WARNING_INTERVAL_MS: u64 = 3_600_000;

impl Inner {
    /// Followers store what their leaders keep, so the node with the least memory sets the budget.
    pub fn history_budget(&self) -> u64 {
        let memories =
            self.other_nodes().filter_map(|node| self.peer(node).status.details.profile.memory);
        memories.map(|m| history_budget(m.total_bytes)).fold(self.config.history_budget, u64::min)
    }

    /// The size of each shard's history on this node.
    pub fn history_bytes(&self) -> impl Iterator<Item = u64> {
        self.shards.iter().map(|shard| lock(&shard.history).bytes())
    }
}

/// Trims the shards that this node leads. History from a version without a budget gets a
/// warning first.
pub async fn trim_history(inner: Arc<Inner>) {
    let mut warn_at = 0;
    loop {
        baton_raft::tick::sleep(TRIM_INTERVAL).await;
        for (shard, bytes) in inner.shards.iter().zip(inner.history_bytes()) {
            shard.history_bytes.store(bytes, Relaxed);
        }
        let share = inner.history_budget() / u64::from(inner.config.shards);
        if inner.config.clock.now().wall_us / 1_000 < inner.config.keeps_history_until_ms {
            if inner.now() >= warn_at && inner.history_bytes().any(|bytes| bytes > share) {
                warn_at = inner.now() + WARNING_INTERVAL_MS;
                announce_trimming(&inner, share);
            }
            continue;
        }
        for shared in inner.shards.iter().filter(|shared| lock(&shared.history).bytes() > share) {
            // Replay changes the history under this lock, so the numbers match the state.
            let mut shard = shared.shard();
            if shard.leading_term().is_some() {
                shard.trim_history(lock(&shared.history).next_trim(share));
                shared.wake.notify_one();
            }
        }
    }
}

fn announce_trimming(inner: &Inner, share: u64) {
    const MIB: u64 = 1 << 20;
    let excess: u64 = inner.history_bytes().map(|bytes| bytes.saturating_sub(share)).sum();
    let needed = inner.history_bytes().max().unwrap_or(0) * u64::from(inner.config.shards);
    tracing::warn!(
        history_mib = inner.history_bytes().sum::<u64>().div_ceil(MIB),
        to_delete_mib = excess.div_ceil(MIB),
        memory_mib_to_keep = needed.div_ceil(history_budget(MIB)),
        "the history exceeds its budget, so the largest groups lose their oldest records three \
         days after the upgrade; export them with `baton group history GROUP --full -o json`, or \
         give every node more memory"
    );
}
