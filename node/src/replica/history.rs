//! The history records of the groups of one shard (`safety.md` 29).
//!
//! The replicated state contains only the numbers of the records. The records are stored with the
//! checkpoints. Changes since the last checkpoint are in memory, in layers: replay writes to the
//! newest one, and the others are being written to disk. A layer is dropped only after it has been
//! written. A reader therefore finds every record if it reads the layers first and the disk second.

mod read;
mod sizes;
mod stored;

pub use read::{HistoryRead, Selected, Selection};
pub use sizes::Sizes;
pub use stored::is_record_key;

use baton_coordinator::{
    replay::HistoryChange,
    types::{encoding::FeatureLevel, ids::GroupId},
};
use baton_raft::{Changes, CheckpointReader};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};
use stored::{LEVEL_1, RECORD, decode, encode, record_key};

/// Records by group and number. They are encoded, so they take no more memory than in the log. None:
/// the record was deleted.
type Layer = BTreeMap<(GroupId, u64), Option<Arc<[u8]>>>;

#[derive(Default)]
pub struct History {
    newest: Layer,
    /// Layers that are being written, the oldest first.
    frozen: VecDeque<Arc<Layer>>,
    stored: Option<CheckpointReader>,
    sizes: Sizes,
    /// The size of all records when the last checkpoint ended.
    checkpoint_bytes: u64,
}

impl History {
    /// Applies the changes of a log entry of this feature level.
    pub fn apply_changes(&mut self, level: FeatureLevel, changes: Vec<HistoryChange>) {
        for change in changes {
            match change {
                HistoryChange::Added { group, number, record } => {
                    let value = encode(level, &record);
                    self.sizes.add(group.clone(), number, value.len());
                    self.newest.insert((group, number), Some(value.into()));
                }
                HistoryChange::Dropped { group, first, next } => {
                    self.sizes.drop_before(&group, next);
                    self.newest.extend((first..next).map(|n| ((group.clone(), n), None)));
                }
            }
        }
    }

    /// The size of all records, as the budget counts it.
    pub fn bytes(&self) -> u64 {
        self.sizes.bytes()
    }

    /// The size of one group's records.
    pub fn bytes_of(&self, group: &GroupId) -> u64 {
        self.sizes.bytes_of(group)
    }

    /// The first record that groups keep in the next step towards `budget`. Deletions take memory
    /// until they are written, so the history shrinks by at most one budget for each checkpoint.
    pub fn next_trim(&self, budget: u64) -> BTreeMap<GroupId, u64> {
        self.sizes.trim_to(budget.max(self.checkpoint_bytes.saturating_sub(budget)))
    }

    /// Starts a new layer and returns the previous one, to be written at `level`. `raised`: the
    /// stored records have a lower level.
    pub fn freeze(&mut self, level: FeatureLevel, raised: bool) -> FrozenLayer {
        let layer = Arc::new(std::mem::take(&mut self.newest));
        self.frozen.push_back(layer.clone());
        FrozenLayer { layer, level, rewrite: self.stored.clone().filter(|_| raised) }
    }

    /// Drops the oldest frozen layer, which is on disk now.
    pub fn drop_persisted_layer(&mut self) {
        self.frozen.pop_front();
        self.checkpoint_bytes = self.bytes();
    }

    /// Drops all layers, because a checkpoint with records of these sizes has replaced the state.
    pub fn reset(&mut self, sizes: Sizes) {
        self.newest.clear();
        self.frozen.clear();
        (self.checkpoint_bytes, self.sizes) = (sizes.bytes(), sizes);
    }

    /// Sets the checkpoints that contain the older records.
    pub fn attach(&mut self, stored: CheckpointReader) {
        self.stored = Some(stored);
    }

    /// The number of changes that are not on disk yet.
    pub fn in_memory(&self) -> usize {
        self.newest.len() + self.frozen.iter().map(|l| l.len()).sum::<usize>()
    }

    /// Starts to read the records of a group from number `first` to below `next`. The caller
    /// finishes with [`HistoryRead::read`], without a lock on the history.
    pub fn begin_read(&self, group: &GroupId, first: u64, next: u64) -> HistoryRead {
        let mut found = BTreeMap::new();
        for layer in self.frozen.iter().map(|l| &**l).chain([&self.newest]) {
            let records = layer.range((group.clone(), first)..(group.clone(), next.max(first)));
            found.extend(records.map(|((_, number), record)| (*number, record.clone())));
        }
        HistoryRead {
            group: group.clone(),
            numbers: first..next,
            found,
            stored: self.stored.clone(),
        }
    }
}

/// A layer that a checkpoint writes to disk.
pub struct FrozenLayer {
    layer: Arc<Layer>,
    level: FeatureLevel,
    /// Stored records of feature level 1 that must be written again.
    rewrite: Option<CheckpointReader>,
}

impl FrozenLayer {
    /// The key-value pairs to write. After the feature level was raised, this reads the disk.
    pub fn changes(&self) -> Changes {
        let mut changes = BTreeMap::new();
        if let Some(stored) = &self.rewrite {
            // A record that cannot be read stays as it is. A read of the history reports it.
            let _ = stored.visit(LEVEL_1, LEVEL_1, &mut |key, value| {
                if let Ok(record) = decode(LEVEL_1, value) {
                    let new_key = [RECORD, &key[LEVEL_1.len()..]].concat();
                    changes.insert(new_key, Some(encode(self.level, &record)));
                    changes.insert(key.to_vec(), None);
                }
                Ok(())
            });
        }
        for ((group, number), value) in &*self.layer {
            let (kind, value) = if self.level == FeatureLevel::OLDEST {
                let record =
                    value.as_ref().map(|v| decode(RECORD, v).expect("this process wrote it"));
                (LEVEL_1, record.map(|record| self.level.encode_body(&record)))
            } else {
                (RECORD, value.as_deref().map(<[u8]>::to_vec))
            };
            changes.insert(record_key(kind, group, *number), value);
        }
        // Deletions come last, so that a rewritten record can be read at all times.
        let mut changes: Changes = changes.into_iter().collect();
        changes.sort_by_key(|(_, value)| value.is_none());
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use baton_coordinator::{
        command::HistoryRecord,
        types::{history::READ_MAX, history_kind::HistoryKind},
    };

    /// 150 records of the group "g", three in each revision. 100 of them fill a read.
    fn history() -> History {
        let mut history = History::default();
        for number in 0..150u64 {
            let keys = vec![number.to_string().into(); READ_MAX / 100];
            let (revision, kind) = (number / 3, HistoryKind::Moved);
            let record = HistoryRecord { revision, kind, keys, ..HistoryRecord::default() };
            let level = if number < 75 { FeatureLevel::V0_4 } else { FeatureLevel::V0_5 };
            history.apply_changes(
                level,
                vec![HistoryChange::Added { group: "g".into(), number, record }],
            );
        }
        history
    }

    #[test]
    fn a_read_returns_every_record_and_marks_emptied_lists() {
        let history = history();
        let count = |since, until, key| {
            let read = history.begin_read(&"g".into(), 0, 150);
            let records = read.select(&Selection { since, until, key }).unwrap().records;
            let shortened = records.iter().take_while(|r| r.is_incomplete()).count();
            (records.len(), shortened, records.iter().filter(|r| !r.keys.is_empty()).count())
        };
        assert_eq!(count(0, None, None), (150, 48, 102));
        assert_eq!(count(0, Some(15), None), (48, 0, 48));
        assert_eq!(count(49, None, None), (3, 0, 3));
        assert_eq!(count(0, None, Some("3".into())), (150, 0, 1));
    }

    #[test]
    fn a_read_is_truncated_if_it_may_reach_dropped_records() {
        let mut history = history();
        let is_truncated = |history: &History, first, since| {
            let read = history.begin_read(&"g".into(), first, 9);
            read.select(&Selection { since, ..Selection::default() }).unwrap().is_truncated
        };
        assert!(!is_truncated(&history, 0, 0));
        let dropped = HistoryChange::Dropped { group: "g".into(), first: 0, next: 4 };
        history.apply_changes(FeatureLevel::NEWEST, vec![dropped]);
        assert!(is_truncated(&history, 0, 0), "dropped during the read");
        assert!(is_truncated(&history, 4, 1) && is_truncated(&history, 9, 0));
        assert!(!is_truncated(&history, 4, 2));
    }
}
