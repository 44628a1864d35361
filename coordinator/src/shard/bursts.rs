//! Delays the next target until a burst of joins has ended.
//!
//! Otherwise each target would revoke partitions from members that have just received them, and the
//! next one would replace it before they have confirmed. Partitions keep their owners meanwhile.

use crate::{
    records::*,
    types::{config::Limits, ids::*, state::*},
};

/// A burst has ended when nobody has joined for this long, or for 1 ms per
/// [`JOINS_PER_QUIET_MS`] joins: a large burst has longer gaps, because nodes refuse some joins.
const QUIET_MS: Millis = 40;
const JOINS_PER_QUIET_MS: u64 = 20;
/// A burst delays a target by at most this time.
const DELAY_MAX_MS: Millis = 10_000;

/// What has raised the epoch of a group lately.
#[derive(Clone, Copy)]
pub(super) struct Burst {
    /// When the last join was applied. None until the poll after its replay.
    joined_at: Option<Millis>,
    /// The last epoch with a cause other than a join. Its target never waits: partitions may be
    /// without an owner.
    urgent_epoch: Epoch,
}

impl Burst {
    pub(super) const NONE: Burst = Burst { joined_at: Some(0), urgent_epoch: 0 };

    /// Takes note of a batch that has led to `group`.
    pub(super) fn replay(&mut self, records: &[Record], group: &Group) {
        let mut is_join = false;
        for record in records {
            match record {
                Record::Joined(_) => is_join = true,
                Record::Removed { .. } => is_join = false,
                Record::Epoch { .. } if is_join => (self.joined_at, is_join) = (None, false),
                Record::Epoch { .. } => self.urgent_epoch = group.epoch,
                _ => {}
            }
        }
    }

    /// Replay has no clock, so the next poll supplies the time.
    pub(super) fn poll(&mut self, now: Millis) {
        self.joined_at.get_or_insert(now);
    }

    /// When the next target may be computed, if the last one was computed at `assigned_at`.
    pub(super) fn next_target(
        &self,
        group: &Group,
        assigned_at: Option<Millis>,
        limits: &Limits,
    ) -> Millis {
        let interval_ms = group.assignment_interval_ms();
        let due = assigned_at.map_or(0, |at| at + interval_ms);
        let joins = u64::try_from(group.epoch - group.target_epoch).unwrap_or(0);
        let waits = joins >= limits.burst_joins
            && self.urgent_epoch <= group.target_epoch
            && interval_ms > 0;
        let Some(joined_at) = self.joined_at.filter(|_| waits) else { return due };
        (joined_at + QUIET_MS.max(joins / JOINS_PER_QUIET_MS)).clamp(due, due + DELAY_MAX_MS)
    }
}
