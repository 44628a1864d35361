//! Replay of committed log entries: the only code that changes a [`Group`].
//!
//! Every node replays every entry in log order, and the result is the same everywhere: replay reads
//! no clock, no metadata image and no configuration. The leader also applies each record to its
//! [`Draft`](crate::draft::Draft) with the same [`apply_record`], so the state that it checked is
//! the state that all nodes reach.
//!
//! The records of a batch apply together or not at all. A record that contradicts the state is a
//! [`Violation`]: the batch is undone and the group is quarantined (`safety.md` 25).

mod assignment;
mod classic;
mod keys;
mod membership;
mod record;
mod upcoming;
mod violation;

pub use record::apply_record;
pub use violation::Violation;

use crate::{
    records::*,
    types::{history::HistoryRecord, ids::*, state::*},
};
use std::{collections::BTreeSet, sync::Arc};

/// The outcome of one batch.
#[derive(Clone, Debug, PartialEq)]
pub enum BatchOutcome {
    Applied,
    /// Decided on another state of the shard or the group: a no-op.
    Skipped,
    /// A record broke an invariant: the batch was undone and the group is quarantined.
    Quarantined(String),
}

/// A change to a group's history. The caller of replay stores history records on disk, so that they
/// take no memory (`safety.md` 29). The records of one group are numbered.
#[derive(Clone, Debug, PartialEq)]
pub enum HistoryChange {
    Added {
        group: GroupId,
        number: u64,
        record: HistoryRecord,
    },
    /// The records in `first..next` were dropped.
    Dropped {
        group: GroupId,
        first: u64,
        next: u64,
    },
}

/// Applies one entry and returns the outcome of each batch. History changes are appended to
/// `history` in order.
pub fn apply_entry(
    state: &mut ShardState,
    entry: &LogEntry,
    history_max: usize,
    history: &mut Vec<HistoryChange>,
) -> Vec<BatchOutcome> {
    // Compare-and-append for the shard: an entry that an old leader proposed late was decided on
    // another sequence number.
    if entry.base_sequence != state.sequence {
        return vec![BatchOutcome::Skipped; entry.batches.len()];
    }
    state.sequence += 1;
    state.time_ms = state.time_ms.max(entry.time_ms);
    for (id, first) in &entry.trimmed {
        if let Some(group) = state.groups.get_mut(id) {
            drop_history_before(id, Arc::make_mut(group), *first, history);
        }
    }
    // The batches of an entry share one token counter and were decided in any order. So each batch
    // starts from the counter before the entry.
    let (floor, mut highest) = (state.last_token, state.last_token);
    let outcomes = entry
        .batches
        .iter()
        .map(|b| {
            state.last_token = floor;
            let outcome = apply_batch(state, b, history_max, history);
            highest = highest.max(state.last_token);
            outcome
        })
        .collect();
    state.last_token = highest;
    outcomes
}

fn apply_batch(
    state: &mut ShardState,
    batch: &Batch,
    history_max: usize,
    history: &mut Vec<HistoryChange>,
) -> BatchOutcome {
    let before = state.groups.get(&batch.group).cloned();
    if before.as_ref().map_or(0, |g| g.revision) != batch.base_revision {
        return BatchOutcome::Skipped;
    }
    let mut draft = before.clone();
    let mut last_token = state.last_token;
    for r in &batch.records {
        if let Err(v) = apply_record(&mut draft, r, &mut last_token) {
            // The group keeps its last valid state.
            state.revision += 1;
            let mut g = before.unwrap_or_default();
            let good = Arc::make_mut(&mut g);
            (good.revision, good.quarantined) = (state.revision, Some(v.to_string()));
            state.groups.insert(batch.group.clone(), g);
            return BatchOutcome::Quarantined(v.to_string());
        }
    }
    state.revision += 1;
    state.last_token = last_token;
    collect_history(
        batch,
        before.map_or(0..0, |g| g.history.first..g.history.next),
        state.revision,
        history,
    );
    match draft {
        None => {
            state.groups.remove(&batch.group);
        }
        Some(mut g) => {
            let changed = Arc::make_mut(&mut g);
            (changed.revision, changed.changed_at_ms) = (state.revision, state.time_ms);
            trim_history(&batch.group, changed, history_max as u64, history);
            state.groups.insert(batch.group.clone(), g);
        }
    }
    BatchOutcome::Applied
}

/// Appends the history records of an applied batch. `kept` are the numbers of the records before
/// it.
fn collect_history(
    batch: &Batch,
    mut kept: std::ops::Range<u64>,
    revision: u64,
    history: &mut Vec<HistoryChange>,
) {
    for r in &batch.records {
        match r {
            Record::Deleted => {
                history.push(HistoryChange::Dropped {
                    group: batch.group.clone(),
                    first: kept.start,
                    next: kept.end,
                });
                kept = 0..0;
            }
            Record::History(h) => {
                history.push(HistoryChange::Added {
                    group: batch.group.clone(),
                    number: kept.end,
                    record: HistoryRecord { revision, ..(**h).clone() },
                });
                kept.end += 1;
            }
            _ => {}
        }
    }
}

fn drop_history_before(
    group: &GroupId,
    stored_group: &mut Group,
    first: u64,
    history: &mut Vec<HistoryChange>,
) {
    let mark = &mut stored_group.history;
    let first = first.min(mark.next);
    if first > mark.first {
        history.push(HistoryChange::Dropped {
            group: group.clone(),
            first: mark.first,
            next: first,
        });
        mark.first = first;
    }
}

/// Drops the oldest records beyond `max`, and the times of members that are no longer in the group.
fn trim_history(
    group: &GroupId,
    stored_group: &mut Group,
    max: u64,
    history: &mut Vec<HistoryChange>,
) {
    drop_history_before(
        group,
        stored_group,
        stored_group.history.next.saturating_sub(max),
        history,
    );
    let mark = &mut stored_group.history;
    if mark.named.len() > 2 * (stored_group.members.len() + stored_group.holds.len()) + 16 {
        let holders: BTreeSet<&MemberId> = stored_group.holds.values().map(|h| &h.member).collect();
        mark.named.retain(|m, _| stored_group.members.contains_key(m) || holders.contains(m));
    }
}
