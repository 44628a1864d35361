//! Lets removed keys give way to live state (`safety.md` 39).
//!
//! The state budget admits requests as if no removed key were kept. Removed keys must then fit into
//! what is left. Each node finds the same oldest removals, and forgets those in the shards it leads.

use crate::state::inner::Inner;
use baton_coordinator::types::encoding::FeatureLevel;
use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub async fn forget_removed_keys(inner: Arc<Inner>) {
    loop {
        baton_raft::tick::sleep(CHECK_INTERVAL).await;
        let Some(until_ms) = find_cutoff(&inner) else { continue };
        for shared in &inner.shards {
            shared.shard().forget_removed_keys(until_ms, inner.config.clock.now());
            shared.wake.notify_one();
        }
    }
}

/// The wall-clock time of the last removal that has to be forgotten. None if all of them fit.
fn find_cutoff(inner: &Inner) -> Option<u64> {
    // A node of 0.9 reports less room, because it counts its removed keys.
    let is_upgraded = inner.shards.iter().any(|s| s.feature_level() >= FeatureLevel::V0_10);
    let free = if is_upgraded { inner.budget.get().free } else { inner.budget.own_free() };
    let kept: u64 = inner.shards.iter().map(|shared| shared.removed_bytes.load(Relaxed)).sum();
    let wanted = kept.checked_sub(free).filter(|bytes| *bytes > 0)?;
    // Another leader may forget keys meanwhile, so each shard's size is read with its removals.
    let (mut removals, mut kept) = (BTreeMap::<u64, u64>::new(), 0);
    for shared in &inner.shards {
        let shard = shared.shard();
        kept += shard.removed_bytes();
        for (at, bytes) in shard.oldest_removals(wanted) {
            *removals.entry(at).or_default() += bytes;
        }
    }
    let forgotten = removals.into_iter().take_while(|(_, bytes)| {
        let is_excess = kept > free;
        kept -= bytes;
        is_excess
    });
    forgotten.last().map(|(at, _)| at)
}
