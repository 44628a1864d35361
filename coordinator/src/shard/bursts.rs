//! Delays the next target until a burst of joins has ended.
//!
//! Otherwise each target would revoke partitions from members that have just received them, and the
//! next one would replace it before they have confirmed. Partitions keep their owners meanwhile.

use crate::{
    records::*,
    types::{history_kind::HistoryKind, ids::*, state::*},
};

/// This many joins since the last target are a burst.
const BURST_FROM: u64 = 50;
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
    /// The last epoch with another cause than a join. Its target never waits: partitions may be
    /// without an owner.
    urgent_epoch: Epoch,
}

impl Burst {
    pub(super) const NONE: Burst = Burst { joined_at: Some(0), urgent_epoch: 0 };

    /// Takes note of a batch that has led to `g`.
    pub(super) fn replay(&mut self, records: &[Record], g: &Group) {
        // The history record after an epoch names its cause.
        for pair in records.windows(2) {
            match pair {
                [Record::Epoch { .. }, Record::History(h)] if h.kind == HistoryKind::Joined => {
                    self.joined_at = None
                }
                [Record::Epoch { .. }, _] => self.urgent_epoch = g.epoch,
                _ => {}
            }
        }
    }

    /// Replay has no clock, so the next poll tells the time.
    pub(super) fn poll(&mut self, now: Millis) {
        self.joined_at.get_or_insert(now);
    }

    /// When to compute the target that is `due` by the assignment interval.
    pub(super) fn delay(&self, g: &Group, due: Millis) -> Millis {
        let joins = u64::try_from(g.epoch - g.target_epoch).unwrap_or(0);
        let waits = joins >= BURST_FROM
            && self.urgent_epoch <= g.target_epoch
            && g.assignment_interval_ms() > 0;
        let Some(joined_at) = self.joined_at.filter(|_| waits) else { return due };
        (joined_at + QUIET_MS.max(joins / JOINS_PER_QUIET_MS)).clamp(due, due + DELAY_MAX_MS)
    }
}
