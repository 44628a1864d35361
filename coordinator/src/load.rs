//! What a leader remembers of a group's load. None of it is stored, and it only feeds the assignor
//! `load`: a report can make a target uneven, never unsafe (`safety.md` 45).
//!
//! Reports collect for one *slot* of 20 s. A job then adds the slot to the [`History`], from which
//! [`Shares`] are computed for the present partitions.

mod consumers;
mod history;
mod shares;

pub use consumers::{OffsetReading, PartitionReading};
pub use history::{History, RECENT_SLOTS, SLOT_MS, Slot};
pub use shares::{Row, Shares, WEIGHTS, dot};

use crate::types::{ids::*, load::*, shared::Shared, state::Member};
use std::{collections::BTreeMap, sync::Arc};

/// A member with more shares than this is overloaded, and so is any member of such a partition.
pub const OVERLOADED: f32 = 1.25;
/// The reports of a member that count in one slot. It sends two.
const REPORTS_MAX: usize = 4;
/// A partition does not return to the member that it left within this time, ms.
const NO_RETURN_MS: Millis = 600_000;

#[derive(Clone, Debug, Default)]
pub struct LoadMemory {
    pub measured: Measured,
    pub open_slot: OpenSlot,
    /// The moves by load that this leader has made.
    pub moves: u64,
}

/// The input of the assignor. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Measured {
    pub history: Arc<History>,
    /// The member that each partition has left lately, and when, on the leader's clock.
    pub left: Shared<BTreeMap<LoadId, (MemberId, Millis)>>,
}

/// A report with the member as it was then: it is about the partitions that the member had.
type Received = (Shared<Member>, Shared<LoadReport>);

/// What has arrived since the last slot was closed.
#[derive(Clone, Debug, Default)]
pub struct OpenSlot {
    reports: BTreeMap<MemberId, Vec<Received>>,
    /// The newest offsets of a Kafka group.
    pub offsets: Option<Arc<OffsetReading>>,
}

impl OpenSlot {
    pub fn add(&mut self, id: &MemberId, member: &Shared<Member>, report: &Shared<LoadReport>) {
        let reports = self.reports.entry(id.clone()).or_default();
        reports.truncate(REPORTS_MAX - 1);
        reports.insert(0, (member.clone(), report.clone()));
    }
}

impl Measured {
    pub fn forget_old_moves(&mut self, now: Millis) {
        if self.left.values().any(|(_, at)| at + NO_RETURN_MS < now) {
            self.left.retain(|_, (_, at)| *at + NO_RETURN_MS >= now);
        }
    }
}
