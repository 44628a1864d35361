//! Asserts that the writes of each group complete in order (`safety.md` 48).

use std::collections::BTreeMap;

use super::Write;
use crate::ids::GroupNo;

/// Counts the writes with records. A write's place is the number of its group's earlier ones.
#[derive(Default)]
pub(super) struct WriteOrder {
    received: BTreeMap<GroupNo, u64>,
    completed: BTreeMap<GroupNo, u64>,
}

impl WriteOrder {
    pub fn note_received(&mut self, write: &mut Write) {
        let received = self.received.entry(write.group).or_default();
        write.place = *received;
        *received += u64::from(!write.records.is_empty());
    }

    /// Panics if an earlier write is not complete: openraft would take it for durable. A barrier may
    /// complete late, because it stores nothing.
    pub fn note_completed(&mut self, write: &Write) {
        let completed = self.completed.entry(write.group).or_default();
        assert!(
            *completed >= write.place,
            "group {}: a write to the log has overtaken an earlier one",
            write.group
        );
        *completed += u64::from(!write.records.is_empty());
    }
}
