//! The recent changes of the groups of one shard, in the order of the log. Event streams read them.
//!
//! Every node derives the same positions from the log, so a stream can continue at another node.
//! History records are stored once, with the history: a change contains only their numbers.

use baton_coordinator::{
    records::{LogEntry, only_offsets},
    replay::HistoryChange,
    types::ids::GroupId,
};
use std::collections::{BTreeMap, VecDeque};
use tokio::sync::watch;

/// Maximum number of changes that a shard keeps.
const CHANGES_MAX: usize = 4_096;

/// A place in the changes of a shard: the number of the log entry, counted by
/// `ShardState::sequence`, and the index of a change in this entry.
pub type Position = (u64, u32);

/// The position after all changes of an entry.
pub fn end_of(sequence: u64) -> Position {
    (sequence, u32::MAX)
}

#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    pub position: Position,
    pub group: GroupId,
    pub kind: ChangeKind,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum ChangeKind {
    /// The state of the group changed, apart from its offsets.
    State,
    Deleted,
    /// The group's history got this record. The number alone does not identify it: the history of a
    /// group that was deleted and created again starts from 0.
    Record {
        number: u64,
        revision: u64,
    },
}

#[derive(Default)]
pub struct RecentChanges {
    changes: VecDeque<Change>,
    /// All changes after this position are kept.
    kept_after: Position,
    /// The number of the last applied entry.
    sequence: u64,
    /// Each is dropped at the next change of its group, which wakes its receivers.
    watched: BTreeMap<GroupId, watch::Sender<()>>,
}

impl RecentChanges {
    /// Adds the changes of an applied entry, which is number `sequence`. `exists` tells whether a
    /// group exists afterwards.
    pub fn add(
        &mut self,
        sequence: u64,
        entry: &LogEntry,
        history: &[HistoryChange],
        exists: impl Fn(&GroupId) -> bool,
    ) {
        let states = entry.batches.iter().filter(|b| !only_offsets(&b.records)).map(|b| {
            let kind = if exists(&b.group) { ChangeKind::State } else { ChangeKind::Deleted };
            (&b.group, kind)
        });
        let records = history.iter().filter_map(|change| match change {
            HistoryChange::Added { group, number, record } => {
                let (number, revision) = (*number, record.revision);
                Some((group, ChangeKind::Record { number, revision }))
            }
            HistoryChange::Dropped { .. } => None,
        });
        for (index, (group, kind)) in (0..).zip(states.chain(records)) {
            if self.changes.len() == CHANGES_MAX
                && let Some(oldest) = self.changes.pop_front()
            {
                self.kept_after = oldest.position;
            }
            self.watched.remove(group);
            let position = (sequence, index);
            self.changes.push_back(Change { position, group: group.clone(), kind });
        }
        self.sequence = sequence;
    }

    /// Starts again after entry `sequence`, because a checkpoint has replaced the state.
    pub fn reset(&mut self, sequence: u64) {
        *self = Self { kept_after: end_of(sequence), sequence, ..Self::default() };
    }

    /// A channel that closes at the next change of an existing group.
    pub fn watch(&mut self, group: &GroupId) -> watch::Receiver<()> {
        self.watched.entry(group.clone()).or_default().subscribe()
    }

    /// The position after all changes.
    pub fn end(&self) -> Position {
        end_of(self.sequence)
    }

    /// At least the next `max` changes after `position`, in whole entries, or all that there are.
    /// Returns the position after them too. None: some of these changes are no longer kept.
    pub fn after(&self, position: Position, max: usize) -> Option<(Vec<Change>, Position)> {
        if position < self.kept_after {
            return None;
        }
        let first = self.changes.partition_point(|c| c.position <= position);
        let mut next = self.changes.range(first..).peekable();
        let mut found: Vec<Change> = Vec::new();
        while let Some(change) = next.peek() {
            let last = found.last().map(|c| c.position.0);
            if found.len() >= max && last != Some(change.position.0) {
                return Some((found, end_of(last.unwrap_or_default())));
            }
            found.extend(next.next().cloned());
        }
        // A stream that comes from another node can be ahead of this one.
        Some((found, self.end().max(position)))
    }

    /// Whether the group was deleted by entry `sequence` or a later one.
    pub fn is_deleted_since(&self, group: &GroupId, sequence: u64) -> bool {
        let mut later = self.changes.iter().rev().take_while(|c| c.position.0 >= sequence);
        later.any(|c| c.kind == ChangeKind::Deleted && c.group == *group)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use baton_coordinator::{
        command::HistoryRecord,
        records::{Batch, Record},
    };

    /// Adds an entry that changes each of these groups, with one history record each.
    fn add(changes: &mut RecentChanges, sequence: u64, groups: &[&str], exist: bool) {
        let record = HistoryRecord {
            is_shortened: false,
            revision: sequence,
            at_ms: 0,
            kind: baton_coordinator::types::history_kind::HistoryKind::Joined,
            cause: String::new(),
            member: None,
            moved: vec![],
            took_ms: None,
            keys: vec![],
            planned: Default::default(),
        };
        let batch = |group: &&str| Batch {
            group: (*group).into(),
            base_revision: 0,
            records: vec![Record::Created],
        };
        let entry = LogEntry { batches: groups.iter().map(batch).collect(), ..LogEntry::default() };
        let history: Vec<HistoryChange> = groups
            .iter()
            .map(|group| HistoryChange::Added {
                group: (*group).into(),
                number: 0,
                record: record.clone(),
            })
            .collect();
        changes.add(sequence, &entry, &history, |_| exist);
    }

    #[test]
    fn changes_are_read_in_whole_entries() {
        let mut changes = RecentChanges::default();
        add(&mut changes, 1, &["a", "b"], true);
        add(&mut changes, 2, &["a"], true);
        let (first, after_first) = changes.after((0, 0), 1).unwrap();
        assert_eq!((first.len(), after_first), (4, end_of(1)));
        let (rest, end) = changes.after(first[2].position, 100).unwrap();
        assert_eq!((rest.len(), end), (3, end_of(2)), "from the middle of an entry");
        assert_eq!(changes.after((7, 0), 1), Some((vec![], (7, 0))), "another node is ahead");
    }

    #[test]
    fn positions_that_are_no_longer_kept_are_refused() {
        let mut changes = RecentChanges::default();
        for sequence in 1..=3_000 {
            add(&mut changes, sequence, &["a"], true);
        }
        assert_eq!(changes.changes.len(), CHANGES_MAX);
        assert_eq!(changes.after((1, 0), 1), None);
        assert!(changes.after(changes.kept_after, 1).is_some());
        changes.reset(9_000);
        assert_eq!(changes.after((8_999, 0), 1), None);
        assert_eq!(changes.after(changes.end(), 1), Some((vec![], end_of(9_000))));
    }

    /// The last offsets of a group expire with a history record, and the group is deleted at once.
    #[test]
    fn group_can_be_deleted_by_the_entry_of_its_last_record() {
        let mut changes = RecentChanges::default();
        add(&mut changes, 1, &["a"], false);
        add(&mut changes, 2, &["b"], true);
        assert!(changes.is_deleted_since(&"a".into(), 1));
        assert!(
            !changes.is_deleted_since(&"a".into(), 2) && !changes.is_deleted_since(&"b".into(), 1)
        );
    }
}
