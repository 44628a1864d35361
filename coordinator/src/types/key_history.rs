//! The limit on history records about key changes (`safety.md` 29).
//!
//! Keys can change all day, and their records would displace those of crashes and deployments. So a
//! group lists [`DAILY_MAX`] of them in any 24 hours, and only summarizes the rest.

use super::{
    history::HistoryRecord,
    history_kind::HistoryKind,
    ids::*,
    state::{Group, OwnerState},
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub const DAILY_MAX: usize = 300;
/// This many suspensions and resumptions a day count as operators' actions, which are always listed.
/// Further ones come from a program, and count as key changes.
pub const DAILY_SUSPENSIONS_MAX: usize = 50;
/// The least time between two summaries.
pub const SUMMARY_MS: u64 = 300_000;
const HOUR_MS: u64 = 3_600_000;
const TOO_OFTEN: &str = "keys change too often to list every move";
/// How many keys a summary names.
const NAMED_MAX: usize = 3;
/// If each key change is a rebalance, the group may never come to rest. After this many epochs,
/// moves no longer count as the effect of an earlier cause.
const CAUSE_EPOCHS: Epoch = 20;

/// The leader decides all of this, and replay only stores it. Times are the shard's.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct KeyHistory {
    listed: DailyCount,
    suspensions: DailyCount,
    /// None if only key changes move partitions.
    other_cause: Option<OtherCause>,
    /// What the next summary covers.
    omitted: Option<Omitted>,
    next_summary_ms: u64,
}

/// A count for each recent hour.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct DailyCount(BTreeMap<u64, usize>);

impl DailyCount {
    /// Adds `count`, unless the last 24 hours would then have more than `max`.
    fn try_add(&mut self, count: usize, max: usize, time_ms: u64) -> bool {
        let hour = time_ms / HOUR_MS;
        self.0.retain(|earlier, _| earlier + 24 >= hour);
        let fits = self.0.values().sum::<usize>() + count <= max;
        if fits {
            *self.0.entry(hour).or_default() += count;
        }
        fits
    }
}

/// The last event other than a key change, such as a crash. Its moves are always listed.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct OtherCause {
    epoch: Epoch,
    /// Keys from this number on were added afterwards.
    first_new_key: i32,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Omitted {
    counts: KeyCounts,
    names: Vec<KeyName>,
}

/// How many keys a change has affected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct KeyCounts {
    pub added: u64,
    pub removed: u64,
    pub changed: u64,
    /// Removed keys that had to make room for live state.
    pub forgotten: u64,
}

impl KeyHistory {
    /// The state before the group's first key change, when anything may be in progress.
    pub fn first(group: &Group) -> Self {
        let mut history = Self::default();
        history.note_other_cause(group);
        history
    }

    pub fn note_other_cause(&mut self, group: &Group) {
        let first_new_key = group.keys.as_ref().map_or(0, |table| table.next_number());
        self.other_cause = Some(OtherCause { epoch: group.epoch, first_new_key });
    }

    /// Before a key change: forgets the other cause if its moves are over.
    pub fn forget_finished_cause(&mut self, group: &Group) {
        let is_at_rest = || {
            group.rebalancing_since.is_none()
                && group.holds.is_empty()
                && !group.has_planned_moves()
                && !group.target_inputs.moves_left
                && !group.target_inputs.is_provisional()
        };
        self.other_cause.take_if(|cause| group.epoch - cause.epoch > CAUSE_EPOCHS || is_at_rest());
    }

    pub fn has_other_cause(&self) -> bool {
        self.other_cause.is_some()
    }

    /// Whether the partition starts or stops only because it is a new, removed or changed key.
    pub fn explains(&self, group: &Group, partition: &Partition) -> bool {
        let Some(cause) = self.other_cause else { return true };
        let owner =
            group.owners.get(partition).filter(|o| o.state == OwnerState::PendingRevocation);
        let pending = owner.and_then(|o| group.members.get(&o.member)?.pending.get(partition));
        partition.topic.is_keys()
            && (partition.partition >= cause.first_new_key
                || group.is_removed_key(partition)
                || pending.is_some_and(|x| x.is_outdated))
    }

    /// Counts a client's suspension or resumption, if it can still be an operator's action.
    pub fn admit_suspension(&mut self, time_ms: u64) -> bool {
        self.suspensions.try_add(1, DAILY_SUSPENSIONS_MAX, time_ms)
    }

    /// Counts these records if there is room for them. Otherwise the next summary covers them.
    pub fn admit(&mut self, records: &[HistoryRecord], counts: KeyCounts, time_ms: u64) -> bool {
        if self.omitted.is_none() && self.listed.try_add(records.len(), DAILY_MAX, time_ms) {
            return true;
        }
        let Omitted { counts: total, names } = self.omitted.get_or_insert_default();
        total.added += counts.added;
        total.removed += counts.removed;
        total.changed += counts.changed;
        total.forgotten += counts.forgotten;
        for name in records.iter().flat_map(|record| &record.keys) {
            if names.len() < NAMED_MAX && !names.contains(name) {
                names.push(name.clone());
            }
        }
        false
    }

    /// When the next summary is due. None if nothing has been omitted since the last one.
    pub fn summary_due_ms(&self) -> Option<u64> {
        self.omitted.as_ref().map(|_| self.next_summary_ms)
    }

    /// The record for what has been omitted since the last summary.
    pub fn summary(&self, at_ms: u64) -> Option<HistoryRecord> {
        let Omitted { counts, names } = self.omitted.as_ref()?;
        let KeyCounts { added, removed, changed, forgotten } = counts;
        let mut cause = TOO_OFTEN.to_string();
        if added + removed + changed > 0 {
            cause += &format!(": {added} added, {removed} removed, {changed} changed");
        }
        if *forgotten > 0 {
            cause += &format!(", {forgotten} removed keys forgotten");
        }
        if !names.is_empty() {
            let names = Vec::from_iter(names.iter().map(KeyName::as_str));
            cause += &format!(", including {}", names.join(", "));
        }
        Some(summary_record(cause, at_ms))
    }

    /// Tells a reader that the last record is not the last change. It has no counts, because the
    /// reader would get them again with the summary.
    pub fn announcement(&self, at_ms: u64) -> Option<HistoryRecord> {
        let cause = format!("{TOO_OFTEN}: the next summary counts the latest changes");
        self.omitted.as_ref().map(|_| summary_record(cause, at_ms))
    }

    pub fn note_summary(&mut self, time_ms: u64) {
        (self.omitted, self.next_summary_ms) = (None, time_ms + SUMMARY_MS);
    }
}

fn summary_record(cause: String, at_ms: u64) -> HistoryRecord {
    HistoryRecord { at_ms, kind: HistoryKind::KeysSummary, cause, ..Default::default() }
}
