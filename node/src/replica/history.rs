//! The history records of the groups of one shard (`safety.md` 29).
//!
//! The replicated state contains only the numbers of the records. The records are stored with the
//! checkpoints. Changes since the last checkpoint are in memory, in layers: replay writes to the
//! newest one, and the others are being written to disk. A layer is dropped only after it has been
//! written. A reader therefore finds every record if it reads the layers first and the disk second.

use baton_coordinator::{
    command::HistoryRecord,
    replay::HistoryChange,
    types::{
        encoding::FeatureLevel,
        history::READ_MAX,
        ids::{GroupId, KeyName},
    },
};
use baton_raft::{Changes, CheckpointReader};
use std::{
    collections::{BTreeMap, VecDeque},
    io,
    ops::Range,
    sync::Arc,
};

/// Records by group and number. None: the record was deleted.
type Layer = BTreeMap<(GroupId, u64), Option<Arc<HistoryRecord>>>;

#[derive(Default)]
pub struct History {
    newest: Layer,
    /// Layers that are being written, the oldest first.
    frozen: VecDeque<Arc<Layer>>,
    stored: Option<CheckpointReader>,
}

impl History {
    /// Applies the changes of a log entry.
    pub fn apply_changes(&mut self, changes: Vec<HistoryChange>) {
        for change in changes {
            match change {
                HistoryChange::Added { group, number, record } => {
                    self.newest.insert((group, number), Some(record.into()));
                }
                HistoryChange::Dropped { group, first, next } => {
                    self.newest.extend((first..next).map(|n| ((group.clone(), n), None)));
                }
            }
        }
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
    }

    /// Drops all layers, because a checkpoint has replaced the state.
    pub fn reset(&mut self) {
        self.newest.clear();
        self.frozen.clear();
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
            key: None,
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
                if let Ok(record) = FeatureLevel::OLDEST.decode_body::<HistoryRecord>(value) {
                    let new_key = [RECORD, &key[LEVEL_1.len()..]].concat();
                    changes.insert(new_key, Some(self.level.encode_body(&record)));
                    changes.insert(key.to_vec(), None);
                }
                Ok(())
            });
        }
        for ((group, number), record) in &*self.layer {
            let value = record.as_deref().map(|r| self.level.encode_body(r));
            changes.insert(record_key(key_kind(self.level), group, *number), value);
        }
        changes.into_iter().collect()
    }
}

/// A read of one group's history. It has read the layers but not the disk.
pub struct HistoryRead {
    group: GroupId,
    numbers: Range<u64>,
    found: BTreeMap<u64, Option<Arc<HistoryRecord>>>,
    key: Option<KeyName>,
    stored: Option<CheckpointReader>,
}

impl HistoryRead {
    /// Whether some records are not in memory.
    pub fn needs_disk(&self) -> bool {
        self.numbers.clone().any(|number| !self.found.contains_key(&number))
    }

    /// Empties the lists of records that do not name the key, so that the read reaches further.
    pub fn for_key(self, key: Option<KeyName>) -> Self {
        Self { key, ..self }
    }

    /// Returns the newest records with a revision of at least `since`, up to [`READ_MAX`], in
    /// order. Reads the disk if it has to.
    pub fn read(mut self, since: u64) -> io::Result<Vec<HistoryRecord>> {
        let (mut records, mut listed) = (Vec::new(), 0);
        for number in self.numbers.clone().rev() {
            let record = match self.found.remove(&number) {
                Some(record) => record.map(Arc::unwrap_or_clone),
                None => self.read_stored(number)?,
            };
            let Some(mut record) = record else { continue };
            if record.revision < since || listed >= READ_MAX {
                break;
            }
            if self.key.as_ref().is_some_and(|key| !record.names_key(key)) {
                (record.moved, record.planned, record.keys) = Default::default();
            }
            listed += record.count_listed();
            records.push(record);
        }
        records.reverse();
        Ok(records)
    }

    fn read_stored(&self, number: u64) -> io::Result<Option<HistoryRecord>> {
        let (Some(stored), mut record) = (&self.stored, None) else { return Ok(None) };
        // Level 1 first: a record that is written again in the meantime is then found twice instead
        // of not at all.
        for (kind, level) in [(LEVEL_1, FeatureLevel::OLDEST), (RECORD, FeatureLevel::NEWEST)] {
            let key = record_key(kind, &self.group, number);
            stored.visit(&key, &key, &mut |_, value| {
                record = Some(level.decode_body(value).map_err(|e| {
                    let error = format!("cannot read history record {number}: {e}");
                    io::Error::new(io::ErrorKind::InvalidData, error)
                })?);
                Ok(())
            })?;
        }
        Ok(record)
    }
}

/// The first byte of the keys of records: of feature level 1, and of all later levels.
const LEVEL_1: &[u8] = b"h";
const RECORD: &[u8] = b"r";

pub fn is_record_key(key: &[u8]) -> bool {
    key.starts_with(LEVEL_1) || key.starts_with(RECORD)
}

fn key_kind(level: FeatureLevel) -> &'static [u8] {
    if level == FeatureLevel::OLDEST { LEVEL_1 } else { RECORD }
}

fn record_key(kind: &[u8], group: &GroupId, number: u64) -> Vec<u8> {
    let name = group.as_str().as_bytes();
    // The length separates the group from groups whose names start with its name.
    [kind, &(name.len() as u16).to_be_bytes(), name, &number.to_be_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_is_limited_to_the_newest_lists_that_it_needs() {
        let (mut history, group) = (History::default(), GroupId::from("g"));
        let added = |number: u64| {
            let keys = vec![number.to_string().into(); READ_MAX / 100];
            let record = HistoryRecord { revision: number, keys, ..HistoryRecord::default() };
            HistoryChange::Added { group: group.clone(), number, record }
        };
        history.apply_changes((0..150).map(added).collect());
        let read =
            |since, key| history.begin_read(&group, 0, 150).for_key(key).read(since).unwrap();
        assert!(read(0, None).iter().map(|r| r.revision).eq(50..150));
        assert!(read(148, None).iter().map(|r| r.revision).eq(148..150));
        let of_key = read(0, Some("3".into()));
        assert!(of_key.iter().filter(|r| !r.keys.is_empty()).map(|r| r.revision).eq([3]));
        assert_eq!(of_key.len(), 150);
    }
}
