//! Reads one group's history records, from memory and from disk.

use super::stored::{LEVEL_1, RECORD, decode, record_key};
use baton_coordinator::{
    command::HistoryRecord,
    types::{
        history::READ_MAX,
        ids::{GroupId, KeyName},
    },
};
use baton_raft::CheckpointReader;
use std::{collections::BTreeMap, io, ops::Range, sync::Arc};

/// A read that has seen the layers but not the disk.
pub struct HistoryRead {
    pub(super) group: GroupId,
    pub(super) numbers: Range<u64>,
    pub(super) found: BTreeMap<u64, Option<Arc<[u8]>>>,
    pub(super) stored: Option<CheckpointReader>,
}

/// Which records a read returns: those with a revision from `since` up to and including `until`.
#[derive(Default)]
pub struct Selection {
    pub since: u64,
    pub until: Option<u64>,
    /// Records that do not name this key come without their lists, which then do not count.
    pub key: Option<KeyName>,
}

pub struct Selected {
    /// The oldest first.
    pub records: Vec<HistoryRecord>,
    /// Records that are no longer kept may belong to the selection.
    pub is_truncated: bool,
}

impl HistoryRead {
    /// Whether some records are not in memory.
    pub fn needs_disk(&self) -> bool {
        self.numbers.clone().any(|number| !self.found.contains_key(&number))
    }

    /// Returns the records with a revision of at least `since`.
    pub fn read(self, since: u64) -> io::Result<Vec<HistoryRecord>> {
        Ok(self.select(&Selection { since, ..Selection::default() })?.records)
    }

    /// Reads the disk if it has to. Beyond [`READ_MAX`], older revisions come without their lists.
    pub fn select(self, selection: &Selection) -> io::Result<Selected> {
        let (mut records, mut is_truncated) = (Vec::new(), self.numbers.start > 0);
        let (mut listed, mut oldest_listed) = (0, 0);
        for number in self.numbers.clone().rev() {
            let Some(mut record) = self.get(number)? else {
                is_truncated = true;
                continue;
            };
            if record.revision < selection.since {
                is_truncated = false;
                break;
            }
            if selection.until.is_some_and(|until| record.revision > until) {
                continue;
            }
            let is_wanted = selection.key.as_ref().is_none_or(|key| record.names_key(key));
            // A revision is never split, so that a read until it returns all of its lists.
            if is_wanted && (listed < READ_MAX || record.revision == oldest_listed) {
                (listed, oldest_listed) = (listed + record.count_listed(), record.revision);
            } else {
                record.is_shortened = is_wanted && record.count_listed() > 0;
                (record.moved, record.planned, record.keys) = Default::default();
            }
            records.push(record);
        }
        records.reverse();
        Ok(Selected { records, is_truncated })
    }

    fn get(&self, number: u64) -> io::Result<Option<HistoryRecord>> {
        let decode = |kind, value: &[u8]| {
            decode(kind, value).map_err(|e| {
                let error = format!("cannot read history record {number}: {e}");
                io::Error::new(io::ErrorKind::InvalidData, error)
            })
        };
        if let Some(found) = self.found.get(&number) {
            return found.as_deref().map(|value| decode(RECORD, value)).transpose();
        }
        let Some(stored) = &self.stored else { return Ok(None) };
        // Level 1 first, so that a record is found even if it is written again in the meantime.
        for kind in [LEVEL_1, RECORD] {
            if let Some(value) = stored.get(&record_key(kind, &self.group, number))? {
                return decode(kind, &value).map(Some);
            }
        }
        Ok(None)
    }
}
