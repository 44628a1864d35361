//! The numbers of Raft groups, which differ by one from those of shards.

use baton_raft::GroupNo;
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RaftGroup(pub GroupNo);

/// Stores topics and settings.
pub const META: RaftGroup = RaftGroup(0);

impl RaftGroup {
    pub fn of(shard: u16) -> Self {
        Self(shard.saturating_add(1))
    }

    /// For [`META`], a number that no shard has.
    pub fn shard(self) -> u16 {
        self.0.wrapping_sub(1)
    }
}

impl fmt::Display for RaftGroup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            META => f.write_str("the topics and settings"),
            group => write!(f, "shard {}", group.shard()),
        }
    }
}
