//! What every replica of a shard does: apply committed entries, write and read snapshots.

use super::{
    actions::{Action, ChangedGroup},
    fields::{EntryId, Shard},
    leader_state::{InFlight, ReplayedBatch},
    long_polls::{is_local, respond_or_wait},
    sessions::restarts_session,
    timer_updates::members_of,
};
use crate::{
    command::*,
    footprint,
    records::*,
    replay::{self, BatchOutcome, HistoryChange},
    types::{
        config::Limits,
        encoding::{self, FeatureLevel},
        history_kind::HistoryKind,
        ids::*,
        state::*,
    },
};
use std::{collections::BTreeSet, sync::Arc};

impl Shard {
    /// Applies a committed entry. Every node calls this for every entry, in log order. The leader
    /// must call [`poll`](Shard::poll) afterwards.
    pub fn replay(&mut self, entry: &LogEntry) {
        let group = |b: &Batch| self.state.groups.get(&b.group).cloned();
        let before: Vec<Option<Arc<Group>>> = entry.batches.iter().map(group).collect();
        let outcomes =
            replay::apply_entry(&mut self.state, entry, self.limits.history_max, &mut self.history);
        for (b, before) in entry.batches.iter().zip(&before) {
            self.count_bytes(b, before.as_deref());
            if let Some(leader) = &mut self.leader_state {
                let after = self.state.groups.get(&b.group).map(|g| &**g);
                leader.topic_index.follow_batch(b, before.as_deref(), after);
            }
        }
        let batches: Vec<(&Batch, BatchOutcome)> = entry.batches.iter().zip(outcomes).collect();
        let changed = batches.iter().filter(|(_, outcome)| *outcome != BatchOutcome::Skipped);
        self.changed.extend(changed.map(|(b, _)| b.group.clone()));
        self.changed.extend(entry.trimmed.keys().cloned());
        if self.proposed.take_if(|id| *id == EntryId::of(entry)).is_some() {
            for (b, outcome) in &batches {
                self.count_batch(b, outcome);
            }
        }
        if self.leader_state.is_some() {
            self.note_changed_groups(&batches, &before);
            self.finish_entry_in_flight(entry, &batches);
        }
    }

    fn count_batch(&mut self, batch: &Batch, outcome: &BatchOutcome) {
        let count = |is_counted: fn(&Record) -> bool| {
            batch.records.iter().filter(|r| is_counted(r)).count() as u64
        };
        match outcome {
            BatchOutcome::Applied => {
                self.stats.commits += count(|r| matches!(r, Record::Offset { .. }));
                let mut follows_keys = false;
                for record in &batch.records {
                    match record {
                        Record::Keys(k) => {
                            self.stats.key_changes += (k.put.len() + k.removed.len()) as u64
                        }
                        Record::Epoch { .. } if !follows_keys => self.stats.rebalances += 1,
                        _ => {}
                    }
                    follows_keys = matches!(record, Record::Keys(_));
                }
                self.stats.expired +=
                    count(|r| matches!(r, Record::History(h) if h.kind == HistoryKind::Expired));
            }
            BatchOutcome::Skipped => self.stats.skipped += 1,
            BatchOutcome::Quarantined(_) => self.stats.refused_batches += 1,
        }
    }

    /// Remembers which groups and members changed. The next poll updates their timers and long
    /// polls. `before` has the group of each batch before the entry.
    fn note_changed_groups(
        &mut self,
        batches: &[(&Batch, BatchOutcome)],
        before: &[Option<Arc<Group>>],
    ) {
        let Some(leader) = &mut self.leader_state else { return };
        for ((b, outcome), before) in batches.iter().zip(before) {
            if *outcome != BatchOutcome::Applied {
                leader.forget_jobs(&b.group);
            }
            // Commits are frequent and change nothing that members receive.
            if only_offsets(&b.records) {
                continue;
            }
            let group = self.state.groups.get(&b.group).map(|g| &**g);
            if let Some(g) = group {
                leader.group_mut(&b.group).burst.replay(&b.records, g);
                leader.group_mut(&b.group).follow_leaves(&b.records, g);
            }
            let is_repaired = b.records.contains(&Record::Repaired);
            let members: BTreeSet<MemberId> = if is_repaired {
                group.map(|g| g.members.keys().cloned().collect()).unwrap_or_default()
            } else {
                members_of(&b.records)
            };
            // No expiry takes effect during a quarantine, or in a batch that is not applied.
            let has_lost_timers = is_repaired || *outcome != BatchOutcome::Applied;
            let senders = leader.in_flight.as_ref().and_then(|f| f.senders.get(&b.group));
            let is_renewed = |id: &&MemberId| {
                has_lost_timers
                    || senders.is_some_and(|senders| senders.contains(*id))
                    || restarts_session(id, before.as_deref(), group)
            };
            let renewed = members.iter().filter(is_renewed).cloned().collect();
            let is_local = *outcome == BatchOutcome::Applied && b.records.iter().all(is_local);
            let group = b.group.clone();
            leader.changed.push(ReplayedBatch { group, members, renewed, is_local });
        }
    }

    /// Sends the responses that wait for this entry. An entry in flight ends only here or when its
    /// leader steps down, never by a timeout (`safety.md` 4).
    fn finish_entry_in_flight(&mut self, entry: &LogEntry, batches: &[(&Batch, BatchOutcome)]) {
        let Some(leader) = &mut self.leader_state else { return };
        let is_own = |f: &mut InFlight| {
            entry.node == leader.node
                && entry.term == leader.term
                && f.base_sequence == entry.base_sequence
        };
        let Some(f) = leader.in_flight.take_if(is_own) else { return };
        leader.armed.extend(f.armed.into_iter().map(|timer| (timer, f.decided_at)));
        let rejected: BTreeSet<&GroupId> = batches
            .iter()
            .filter(|(_, outcome)| *outcome != BatchOutcome::Applied)
            .map(|(b, _)| &b.group)
            .collect();
        for pending in f.replies {
            if rejected.contains(&pending.group) {
                let reason = "the group changed before the command was applied".into();
                let result = Err(GroupError::Unavailable { reason });
                self.out.push_back(Action::Reply { ticket: pending.ticket, result });
            } else {
                respond_or_wait(leader, &mut self.out, pending);
            }
        }
        // Restart whatever the lost batch had begun.
        for w in leader.queue.iter().filter(|w| rejected.contains(&w.group)) {
            w.ticket.map(|ticket| leader.continuing.remove(&ticket));
        }
        leader.rejected.extend(rejected.into_iter().cloned());
    }

    /// A shard from the snapshot of any replica. Fails if the snapshot has another feature level or
    /// cannot be read.
    #[inline]
    pub fn restore(id: u16, limits: Limits, snapshot: &[u8]) -> Result<Shard, String> {
        let mut s = Shard::new(id, limits);
        s.install(snapshot)?;
        Ok(s)
    }
    /// The replicated state as bytes: the feature level, then the content.
    #[inline]
    pub fn snapshot(&self) -> Vec<u8> {
        encoding::encode(FeatureLevel::NEWEST, &self.state)
    }
    /// Replaces the state with a snapshot, with the errors of [`restore`](Shard::restore). A leader
    /// steps down.
    // A node has its own checkpoints. `inline` keeps the codec of the whole state out of its build.
    #[inline]
    pub fn install(&mut self, snapshot: &[u8]) -> Result<(), String> {
        let (_, state) =
            encoding::decode(snapshot).map_err(|e| format!("the snapshot cannot be read: {e}"))?;
        self.replace_state(state);
        Ok(())
    }
    /// Replaces the state with one that was read from a checkpoint. A leader steps down.
    pub fn replace_state(&mut self, state: ShardState) {
        self.step_down();
        self.group_bytes =
            state.groups.iter().map(|(id, g)| (id.clone(), footprint::of_group(g))).collect();
        self.bytes = self.group_bytes.values().sum();
        self.removed_bytes = state.groups.values().map(|g| g.removed_keys.total().bytes).sum();
        (self.state, self.changed, self.history) = (state, BTreeSet::new(), Vec::new());
    }
    /// The groups that changed since the last call, and the state without groups. Cheap, because
    /// groups are shared and not copied.
    pub fn take_changes(&mut self) -> (ShardState, Vec<ChangedGroup>) {
        let groups = std::mem::take(&mut self.changed)
            .into_iter()
            .map(|id| (id.clone(), self.state.groups.get(&id).cloned()))
            .collect();
        (self.state.head(), groups)
    }
    /// Marks every group as changed, so that the next checkpoint writes all of them.
    pub fn mark_all_changed(&mut self) {
        self.changed.extend(self.state.groups.keys().cloned());
    }
    /// The history changes since the last call, in order. The caller stores the records.
    pub fn take_history(&mut self) -> Vec<HistoryChange> {
        std::mem::take(&mut self.history)
    }
    /// A checksum of the replicated state. Equal on replicas that have applied the same entries.
    #[inline]
    pub fn digest(&self) -> u64 {
        let bytes = self.snapshot();
        u64::from(crc32c::crc32c(&bytes)) << 32 | (bytes.len() as u64 & 0xffff_ffff)
    }
}
