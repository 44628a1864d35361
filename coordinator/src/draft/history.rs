//! Writes the history records of a draft, and keeps those about key changes within their limit.

use super::{Draft, Effect, moves::Moves};
use crate::{
    command::NAMED_KEYS_MAX,
    records::Record,
    timer::Timer,
    types::{
        encoding::FeatureLevel,
        history::{HistoryRecord, MOVED_MAX, Moved, partly_listed},
        history_kind::HistoryKind,
        ids::*,
        key_history::{KeyCounts, KeyHistory},
        state::{Group, GroupState},
    },
};

impl Draft<'_> {
    /// Records the end of the rebalance, if every member has reached the target of the group epoch.
    pub fn finish_rebalance(&mut self) {
        let Some(group) = self
            .group()
            .filter(|g| g.rebalancing_since.is_some() && g.state() == GroupState::Stable)
        else {
            return;
        };
        let took_ms = self
            .context
            .time_ms
            .saturating_sub(group.rebalancing_since.unwrap_or(self.context.time_ms));
        let cause = format!("every member has reached the target of epoch {}", group.epoch);
        self.add_record(Record::RebalanceCompleted);
        self.write(HistoryRecord {
            took_ms: Some(took_ms),
            ..self.history_record(HistoryKind::Stable, cause)
        });
    }

    pub fn add_history(&mut self, kind: HistoryKind, cause: String, member: Option<&MemberId>) {
        self.write(HistoryRecord { member: member.cloned(), ..self.history_record(kind, cause) });
    }

    /// Attaches these keys to the history record that was just added.
    pub fn name_keys(&mut self, keys: impl Iterator<Item = KeyName>) {
        if let Some(Record::History(h)) = self.records.last_mut() {
            h.keys = keys.take(NAMED_KEYS_MAX).collect();
        }
    }

    /// Attaches these planned moves to the history record that was just added.
    pub fn name_planned(&mut self, moves: Vec<Moved>) {
        if let Some(Record::History(h)) = self.records.last_mut() {
            h.planned = moves;
        }
    }

    /// The key history as the next key change finds it. None if the feature level has no limit.
    pub fn key_history(&self) -> Option<KeyHistory> {
        let group = self.group().filter(|_| self.has_level(FeatureLevel::V0_10))?;
        let stored = group.history.keys.as_deref().cloned();
        let mut history = stored.unwrap_or_else(|| KeyHistory::first(group));
        history.forget_finished_cause(group);
        Some(history)
    }

    /// Records a key change or its review, if the limit allows it. `before` is the
    /// [`key_history`](Self::key_history) from before the change.
    pub fn add_key_history(
        &mut self,
        before: Option<KeyHistory>,
        record: HistoryRecord,
        counts: KeyCounts,
    ) {
        let records = self.with_moves(record);
        match before {
            Some(history) => self.write_limited(history, records, counts),
            None => self.write_all(records),
        }
    }

    /// Records that a client has suspended or resumed `count` keys. `before` is as for a key change.
    pub fn add_suspension_history(
        &mut self,
        before: Option<KeyHistory>,
        record: HistoryRecord,
        count: u64,
    ) {
        let Some(mut history) = before else { return self.write(record) };
        if history.admit_suspension(self.context.time_ms) {
            self.store_key_history(history);
            return self.write(record);
        }
        let counts = KeyCounts { changed: count, ..KeyCounts::default() };
        self.add_key_history(Some(history), record, counts);
    }

    /// Writes the summary of the omitted key changes, if it is due.
    pub fn summarize_keys(&mut self) {
        let Some(mut history) = self.group().and_then(stored_key_history).cloned() else { return };
        let Some(summary) = history.summary(self.context.wall_us / 1_000) else { return };
        match history.summary_due_ms().and_then(|at| at.checked_sub(self.context.time_ms)) {
            Some(ms @ 1..) => self.effects.push(Effect::Arm(Timer::SummarizeKeys, ms)),
            _ => {
                history.note_summary(self.context.time_ms);
                self.store_key_history(history);
                self.write_all(vec![summary]);
            }
        }
    }

    pub fn history_record(&self, kind: HistoryKind, cause: String) -> HistoryRecord {
        HistoryRecord { at_ms: self.context.wall_us / 1000, kind, cause, ..Default::default() }
    }

    fn write(&mut self, record: HistoryRecord) {
        use HistoryKind::*;
        let (kind, has_other_moves) = (record.kind.clone(), self.moves.has_other_cause);
        let records = self.with_moves(record);
        let Some(group) = self.group() else { return self.write_all(records) };
        let Some(mut history) = stored_key_history(group).cloned() else {
            return self.write_all(records);
        };
        let follows_key_change = match kind {
            Revoking | Moved => !has_other_moves,
            Balancing | Prepared | Preparing | Stable | Withheld => !history.has_other_cause(),
            _ => {
                history.note_other_cause(group);
                self.store_key_history(history);
                return self.write_all(records);
            }
        };
        match follows_key_change {
            true => self.write_limited(history, records, KeyCounts::default()),
            false => self.write_all(records),
        }
    }

    /// The record with the moves since the last one. Excess moves go into further records.
    fn with_moves(&mut self, mut record: HistoryRecord) -> Vec<HistoryRecord> {
        // A revocation moves nothing yet.
        let is_cause = record.kind != HistoryKind::Revoking;
        let moves = if is_cause { std::mem::take(&mut self.moves) } else { Moves::default() };
        let (member, mut parts) = (record.member.clone(), moves.listed.chunks(MOVED_MAX));
        record.moved = parts.next().unwrap_or_default().to_vec();
        let rest: Vec<_> =
            parts.map(|part| (format!("{} (continued)", record.cause), part.to_vec())).collect();
        let listed = moves.listed.len();
        let gap = (listed < moves.count).then(|| (partly_listed(moves.count, listed), Vec::new()));
        let further = rest.into_iter().chain(gap).map(|(cause, moved)| HistoryRecord {
            member: member.clone(),
            moved,
            ..self.history_record(HistoryKind::Moved, cause)
        });
        [record].into_iter().chain(further).collect()
    }

    fn write_limited(
        &mut self,
        mut history: KeyHistory,
        records: Vec<HistoryRecord>,
        counts: KeyCounts,
    ) {
        let is_listed = history.admit(&records, counts, self.context.time_ms);
        self.store_key_history(history);
        if is_listed {
            self.write_all(records);
        }
    }

    fn write_all(&mut self, records: Vec<HistoryRecord>) {
        records.into_iter().for_each(|record| self.add_record(Record::History(Box::new(record))));
    }

    fn store_key_history(&mut self, history: KeyHistory) {
        if self.group().and_then(stored_key_history) != Some(&history) {
            self.add_record(Record::KeyHistory(history.into()));
        }
    }
}

fn stored_key_history(group: &Group) -> Option<&KeyHistory> {
    group.history.keys.as_deref()
}
