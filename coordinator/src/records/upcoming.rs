//! Records about the partitions that a member prepares.

use crate::types::{ids::*, partition_list};
use serde::{Deserialize, Serialize};

/// See [`Record::Upcoming`](super::Record::Upcoming). A partition that the member prepares already
/// keeps its preparation, unless it is also in `dropped`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct UpcomingChanged {
    pub member: MemberId,
    /// The member's new assignment revision, and the id of the new preparations.
    pub revision: AssignmentRevision,
    #[serde(with = "partition_list")]
    pub dropped: Vec<Partition>,
    #[serde(with = "partition_list")]
    pub moves: Vec<Partition>,
    #[serde(with = "partition_list")]
    pub standbys: Vec<Partition>,
}

/// See [`Record::Prepared`](super::Record::Prepared).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PreparationsEnded {
    pub member: MemberId,
    #[serde(with = "partition_list")]
    pub prepared: Vec<Partition>,
    #[serde(with = "partition_list")]
    pub failed: Vec<Partition>,
}
