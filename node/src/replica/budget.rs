//! How much of its state budget a node has left (`safety.md` 39).
//!
//! The shards and the metadata of a node share one budget. Followers store what their leaders accept,
//! so the node with the least free memory limits all of them.

use crate::{
    locks::lock,
    replica::state_machine::{SharedMetadata, SharedShard},
};
use baton_coordinator::{
    budget::Budget,
    command::STATE_LIMIT,
    footprint,
    shard::Shard,
    types::topics::{MetaCommand, MetaError, Metadata},
};
use std::sync::{
    Arc, Mutex,
    atomic::{AtomicU64, Ordering::Relaxed},
};

pub struct NodeBudget {
    limit: u64,
    meta: Arc<SharedMetadata>,
    shards: Vec<Arc<SharedShard>>,
    /// The last image that was measured, and its size. The next one is measured by its differences.
    metadata_bytes: Mutex<(Arc<Metadata>, u64)>,
    /// How much less than this node the fullest peer has free.
    pub peer_shortfall: AtomicU64,
}

impl NodeBudget {
    pub fn new(limit: u64, meta: Arc<SharedMetadata>, shards: Vec<Arc<SharedShard>>) -> Arc<Self> {
        let (metadata_bytes, peer_shortfall) = Default::default();
        Arc::new(Self { limit, meta, shards, metadata_bytes, peer_shortfall })
    }

    /// The estimated size of the state on this node, without removed keys.
    pub fn used(&self) -> u64 {
        let shards = self.shards.iter().map(|shard| shard.bytes.load(Relaxed));
        self.used_by_metadata() + shards.sum::<u64>()
    }

    pub fn used_by_metadata(&self) -> u64 {
        let mut known = lock(&self.metadata_bytes);
        let image = self.meta.image();
        if !Arc::ptr_eq(&known.0, &image) {
            let change = footprint::metadata_change(&known.0, &image);
            *known = (image, known.1.saturating_add_signed(change));
        }
        known.1
    }

    pub fn own_free(&self) -> u64 {
        self.limit.saturating_sub(self.used())
    }

    /// The budget by which this node decides as a leader.
    pub fn get(&self) -> Budget {
        let free = self.own_free().saturating_sub(self.peer_shortfall.load(Relaxed));
        Budget { limit: self.limit, free }
    }

    /// Refuses a change of the metadata that does not fit. The restore of a backup is not limited.
    pub fn check_metadata(&self, command: &MetaCommand) -> Result<(), MetaError> {
        let image = self.meta.image();
        if image.cluster_id == 0 || footprint::metadata_growth(&image, command) <= self.get().free {
            return Ok(());
        }
        Err(MetaError::LimitReached { limit: STATE_LIMIT.into(), max: self.limit })
    }
}

impl SharedShard {
    /// Shows the size of the locked shard to the other shards.
    pub fn publish_bytes(&self, shard: &Shard) {
        self.bytes.store(shard.state_bytes(), Relaxed);
        self.removed_bytes.store(shard.removed_bytes(), Relaxed);
        self.groups.store(shard.state().groups.len() as u64, Relaxed);
    }
}
