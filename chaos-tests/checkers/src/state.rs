//! Checks of replicated state and of the records that produced it.
//!
//! [`StateChecker::check_entry`] checks every entry with its records.
//! [`StateChecker::check_replica`] checks the state of a node from time to time and cannot check
//! what only records show.

mod assignments;
mod commits;
mod group;
mod history;
mod incarnations;
mod inheritance;
mod key_options;
mod keys;
mod placements;
mod releases;
mod sinks;
mod upcoming;
mod waivers;

pub use assignments::KnownGrants;
pub use waivers::{Believer, Waiver};

pub use group::{
    check_complete, check_history_complete, check_no_refused_batches, check_rejoin,
    check_static_replacement, grants,
};

use crate::{
    CheckResult, GroupPartition, InvariantViolation,
    batches::{BatchChecker, check_deleted_topics_revoked},
    revocations::RevocationChecker,
    sink::SinkChecker,
    violation,
};
use baton_coordinator::{
    command::*,
    records::ClassicRecord,
    records::*,
    replay::{HistoryChange, apply_record},
    shard::Shard,
    types::ids::*,
    types::state::*,
};
use group::{check_last_join, check_members_have_no_holds, check_one_owner, check_stable_members};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// State that this checker keeps from entry to entry.
#[derive(Default)]
pub struct StateChecker {
    /// The log index at the last check, by (node, shard).
    checked_at: BTreeMap<(u64, u16), u64>,
    /// All groups seen so far.
    known_groups: BTreeSet<(u16, GroupId)>,
    /// The group that a test quarantines on purpose. No other group may be quarantined.
    pub poisoned: Option<GroupId>,
    /// The maximum number of history records of a group. `None` skips this check.
    history_max: Option<u64>,
    /// The digest of the first replica at each (shard, log index).
    digests: BTreeMap<(u16, u64), u64>,
    /// (sequence, last token) of the first replica at each log index.
    progress: BTreeMap<usize, (u64, u64)>,
    /// The history changes of the first replica at each log index.
    histories: BTreeMap<usize, Vec<HistoryChange>>,
    /// The greatest token granted so far. Deletions do not reset it.
    tokens: BTreeMap<GroupPartition, u64>,
    /// All committed grants, by token.
    granted: BTreeSet<(u64, GroupId, Partition)>,
    /// (log index, group epoch, target epoch). The index is needed because replicas are checked in
    /// any order.
    epochs: BTreeMap<GroupId, (u64, Epoch, Epoch)>,
    /// (log index, metadata revision).
    metadata_revisions: BTreeMap<GroupId, (u64, u64)>,
    /// The current incarnation of each member, and the incarnations that left or were replaced.
    incarnations: BTreeMap<(GroupId, MemberId), Incarnation>,
    fenced: BTreeSet<(GroupId, MemberId, Incarnation)>,
    /// All incarnations that were members since the group was created.
    ever_members: BTreeSet<(GroupId, Incarnation)>,
    /// The log index at which a sampled state did not contain the group. Epochs before and after it
    /// belong to different groups.
    absent_at: BTreeMap<(u16, GroupId), u64>,
    /// The partitions ever granted to each member. Responses must not name others.
    granted_to: BTreeSet<(GroupId, MemberId, Partition)>,
    /// Log indexes of entries that took effect. The caller removes them.
    pub newly_applied: Vec<usize>,
    /// (token, sequence number, offset) of the greatest acknowledged commit. The state must not go
    /// below it.
    acked: BTreeMap<GroupPartition, (u64, u64, i64)>,
    seen: BTreeMap<GroupPartition, (u64, u64)>,
    /// All applied commits. Each offset is committed at most once.
    log: BTreeSet<(GroupId, Partition, i64)>,
    /// The number of deletions of offsets in each group. A commit response that was on its way
    /// during one proves nothing.
    pub deletions: BTreeMap<GroupId, u64>,
    /// Each group after its last batch.
    groups: BTreeMap<GroupId, Option<Arc<Group>>>,
    waivers: waivers::Waivers,
    inheritance: inheritance::InheritanceChecker,
    sinks: SinkChecker<GroupPartition>,
    revocations: RevocationChecker,
    batches: BatchChecker,
    assignments: assignments::AssignmentChecker,
    history: history::HistoryChecker,
    keys: keys::KeyChecker,
    key_options: key_options::KeyOptionsChecker,
    releases: releases::ReleaseChecker,
    upcoming: upcoming::UpcomingChecker,
}

/// The whole state is checked after every n-th entry.
const FULL_CHECK_INTERVAL: usize = 8;

impl StateChecker {
    /// A checker that also limits the number of history records of a group.
    pub fn bounded(history_max: usize) -> StateChecker {
        StateChecker { history_max: Some(history_max as u64), ..StateChecker::default() }
    }

    /// Checks that replicas with the same log index have the same digest. Returns true for the
    /// first replica at this index.
    fn check_digest(
        &mut self,
        shard_id: u16,
        index: u64,
        shard: &Shard,
    ) -> Result<bool, InvariantViolation> {
        let digest = shard.digest();
        match self.digests.insert((shard_id, index), digest) {
            Some(d) if d == digest => Ok(false),
            Some(_) => violation(
                "replicas-agree",
                format!("shard {shard_id}: two replicas differ after entry {index}"),
            ),
            None => Ok(true),
        }
    }

    /// Checks the present state of a shard on a node.
    pub fn check_replica(&mut self, node: u64, shard_id: u16, shard: &Shard) -> CheckResult {
        if self.poisoned.is_none() {
            check_no_refused_batches(node, shard)?;
        }
        let index = shard.state().sequence;
        if self.checked_at.insert((node, shard_id), index) == Some(index) {
            return Ok(());
        }
        shard.state().groups.iter().try_for_each(|(id, g)| placements::check_unsettled(id, g))?;
        if !self.check_digest(shard_id, index, shard)? {
            return Ok(());
        }
        self.record_absent_groups(shard_id, index, shard);
        for (id, g) in &shard.state().groups {
            let fenced = self.absent_at.get(&(shard_id, id.clone())).copied().unwrap_or(0);
            if self.epochs.get(id).is_some_and(|seen| fenced > seen.0.min(index)) {
                // The states before and after a deletion belong to different groups.
                if self.epochs[id].0 > index {
                    continue;
                }
                self.epochs.remove(id);
                self.metadata_revisions.remove(id);
            }
            self.check_group(index, id, g)?;
        }
        Ok(())
    }

    fn record_absent_groups(&mut self, shard_id: u16, index: u64, shard: &Shard) {
        let fenced: Vec<GroupId> = self
            .known_groups
            .iter()
            .filter(|(n, id)| *n == shard_id && !shard.state().groups.contains_key(id))
            .map(|(_, id)| id.clone())
            .collect();
        for id in fenced {
            let at = self.absent_at.entry((shard_id, id)).or_default();
            *at = (*at).max(index);
        }
        self.known_groups.extend(shard.state().groups.keys().map(|id| (shard_id, id.clone())));
    }

    /// Checks a replica after an entry.
    ///
    /// The groups in the entry are checked every time, all groups and the digest after every eighth
    /// entry: a difference between replicas is still visible then.
    pub fn check_entry(
        &mut self,
        index: usize,
        entry: Option<&LogEntry>,
        took_effect: bool,
        force: bool,
        shard: &Shard,
    ) -> CheckResult {
        let full_check = index.is_multiple_of(FULL_CHECK_INTERVAL);
        if full_check {
            self.check_digest(0, index as u64, shard)?;
        }
        // No digest covers these sets, so every replica's are checked.
        for id in entry.iter().flat_map(|e| &e.batches).map(|b| &b.group) {
            shard.group(id).iter().try_for_each(|g| placements::check_unsettled(id, g))?;
        }
        if !self.check_progress(index, shard)? {
            return Ok(());
        }
        if took_effect {
            self.newly_applied.push(index);
        }
        self.releases.index = index;
        self.batches.check_time(index, shard.state().time_ms)?;
        for batch in entry.iter().filter(|_| took_effect).flat_map(|e| &e.batches) {
            self.check_batch(batch, force, shard.group(&batch.group))?;
        }
        let changed =
            |id: &GroupId| entry.is_some_and(|e| e.batches.iter().any(|b| b.group == *id));
        for (id, g) in shard.state().groups.iter().filter(|(id, _)| full_check || changed(id)) {
            self.check_group(index as u64, id, g)?;
            self.check_grants(id, g)?;
            self.check_offsets(id, g)?;
        }
        Ok(())
    }

    /// Checks that replicas agree on the sequence and the last token at a log index. Returns true
    /// for the first replica at this index.
    fn check_progress(&mut self, index: usize, shard: &Shard) -> Result<bool, InvariantViolation> {
        let progress = (shard.state().sequence, shard.state().last_token);
        match self.progress.insert(index, progress) {
            None => Ok(true),
            Some(other) if other == progress => Ok(false),
            Some(other) => violation(
                "replicas-agree",
                format!(
                    "after entry {index} one replica has (sequence, last token) {other:?}, another \
                     {progress:?}"
                ),
            ),
        }
    }

    /// Checks a batch and its records. `after` is the group after it.
    fn check_batch(&mut self, batch: &Batch, force: bool, after: Option<&Group>) -> CheckResult {
        if let Some(g) = after {
            check_last_join(batch, g)?;
        }
        self.revocations.check_batch(batch, after)?;
        self.batches.check_batch(batch, after, force)?;
        for record in &batch.records {
            self.check_incarnations(&batch.group, record)?;
            self.check_tokens(&batch.group, record)?;
            self.note_record(&batch.group, record);
        }
        self.check_steps(batch, force)?;
        self.check_keys(batch, after)?;
        self.history.check_batch(batch, after)
    }

    /// Replays a batch for the checks that need the group before or after each record.
    fn check_steps(&mut self, b: &Batch, force: bool) -> CheckResult {
        let mut slot = self.groups.remove(&b.group).flatten();
        for r in &b.records {
            if let Some(g) = &slot {
                self.waive(b, r, g, force);
                self.inheritance.check_record(&b.group, r, g)?;
                self.key_options.check_record(&b.group, r, g)?;
                self.releases.check_record(&b.group, r, g)?;
            }
            let places = matches!(r, Record::Keys(change) if !change.placed.is_empty());
            let before = slot.clone().filter(|_| r.is_target() || places);
            if let Err(broken) = apply_record(&mut slot, r, &mut 0) {
                return violation("replay", format!("{}: {broken}", b.group));
            }
            self.releases.follow_record(&b.group, r, slot.as_deref());
            slot.iter().for_each(|g| self.assignments.follow_record(g));
            if matches!(r, Record::Joined(_) | Record::Replaced(_)) {
                slot.iter().try_for_each(|g| check_members_have_no_holds(&b.group, g))?;
            }
            match (before, slot.as_deref()) {
                (Some(before), Some(g)) => self.upcoming.check_target(&b.group, &before, g)?,
                (None, Some(g)) => self.upcoming.check_record(&b.group, r, g)?,
                (_, None) => {}
            }
        }
        slot.iter().try_for_each(|g| self.inheritance.check_key_offsets(&b.group, g))?;
        slot.iter().try_for_each(|g| self.key_options.check_group(&b.group, g))?;
        slot.iter().try_for_each(|g| releases::check_maximums(&b.group, g))?;
        self.groups.insert(b.group.clone(), slot);
        Ok(())
    }

    /// Checks that a record grants partitions only under new tokens.
    fn check_tokens(&mut self, group: &GroupId, record: &Record) -> CheckResult {
        for (member, p, token) in grants(record) {
            self.granted_to.insert((group.clone(), member.clone(), p.clone()));
            let highest = self.tokens.entry((group.clone(), p.clone())).or_default();
            if token.0 <= *highest {
                return violation(
                    "fencing",
                    format!("{group} {p}: token {} was granted after {highest}", token.0),
                );
            }
            *highest = token.0;
            self.granted.insert((token.0, group.clone(), p.clone()));
        }
        Ok(())
    }

    fn note_record(&mut self, group: &GroupId, record: &Record) {
        match record {
            // A conversion of an empty group starts a new group.
            Record::Classic(c)
                if matches!(**c, ClassicRecord::Opened { .. } | ClassicRecord::Closed) =>
            {
                self.epochs.remove(group);
                // A response from before the conversion may still arrive.
                *self.deletions.entry(group.clone()).or_default() += 1;
            }
            Record::Deleted => {
                self.epochs.remove(group);
                self.metadata_revisions.remove(group);
                self.forget(group, None);
            }
            Record::Offset(o) => {
                self.log.insert((group.clone(), o.partition.clone(), o.committed.offset));
            }
            Record::OffsetsRemoved { topic } => self.forget(group, Some(topic)),
            Record::OffsetsExpired { partitions } => {
                partitions.iter().for_each(|p| self.forget(group, Some(&p.topic)))
            }
            _ => {}
        }
    }

    /// History is stored outside the state but is replicated too.
    pub fn check_history(&mut self, index: usize, changes: Vec<HistoryChange>) -> CheckResult {
        let first = self.histories.entry(index).or_insert_with(|| changes.clone());
        if *first == changes {
            Ok(())
        } else {
            violation(
                "replicas-agree",
                format!("two replicas have different histories after entry {index}"),
            )
        }
    }

    /// Checks a group without its records.
    fn check_group(&mut self, index: u64, id: &GroupId, g: &Group) -> CheckResult {
        if let Some(why) = g.quarantined.as_ref().filter(|_| self.poisoned.as_ref() != Some(id)) {
            return violation("replay", format!("{id} is quarantined: {why}"));
        }
        check_one_owner(id, g)?;
        check_members_have_no_holds(id, g)?;
        if self.history_max.is_some_and(|most| g.history.next - g.history.first > most) {
            return violation("bounded", format!("{id} has {:?}", g.history));
        }
        // The generation of a classic group continues as the epoch after a conversion.
        let (e, t) =
            g.classic.as_ref().map_or((g.epoch, g.target_epoch), |c| (c.generation, c.generation));
        let seen = self.epochs.entry(id.clone()).or_insert((index, e, t));
        let (older, newer) =
            if seen.0 <= index { ((seen.1, seen.2), (e, t)) } else { ((e, t), (seen.1, seen.2)) };
        if newer.0 < older.0 || newer.1 < older.1 || t > e {
            return violation(
                "epochs",
                format!("{id}: (group, target) epoch {older:?} → {newer:?}"),
            );
        }
        if seen.0 <= index {
            *seen = (index, e, t);
        }
        let seen =
            self.metadata_revisions.entry(id.clone()).or_insert((index, g.metadata_revision));
        let (older, newer) = if seen.0 <= index {
            (seen.1, g.metadata_revision)
        } else {
            (g.metadata_revision, seen.1)
        };
        if newer < older {
            return violation(
                "epochs",
                format!("{id}: the metadata revision went back from {older} to {newer}"),
            );
        }
        if seen.0 <= index {
            *seen = (index, g.metadata_revision);
        }
        for (m, x) in &g.members {
            if x.epoch > g.target_epoch || (x.epoch < 0 && x.epoch != STATIC_LEAVE_EPOCH) {
                return violation(
                    "epochs",
                    format!(
                        "{id}: the epoch {} of {m} is above the target epoch {}",
                        x.epoch, g.target_epoch
                    ),
                );
            }
        }
        check_stable_members(id, g)?;
        placements::check_keys_targeted(id, g)?;
        check_deleted_topics_revoked(id, g)?;
        for (p, o) in &g.offsets {
            if g.topics.get(&p.topic).is_some_and(|t| t.id != o.topic_id) {
                return violation(
                    "durable",
                    format!(
                        "{id} {p}: the offset of a deleted topic is used for a new topic with the \
                         same name"
                    ),
                );
            }
        }
        Ok(())
    }

    /// Checks that records granted all assigned partitions.
    fn check_grants(&self, id: &GroupId, g: &Group) -> CheckResult {
        for (p, grant) in g.members.values().flat_map(|x| x.assigned.iter()) {
            let token = grant.token.0;
            if !self.granted.contains(&(token, id.clone(), p.clone())) {
                return violation("fencing", format!("{id} {p}: no record granted token {token}"));
            }
        }
        Ok(())
    }

    /// The last known group and target epoch. For a classic group both are the generation.
    pub fn epochs_of(&self, group: &GroupId) -> Option<(Epoch, Epoch)> {
        self.epochs.get(group).map(|(_, e, t)| (*e, *t))
    }
    /// Checks the partitions in a response without tokens: some record granted each of them to the
    /// member.
    pub fn check_reported_partitions(
        &self,
        group: &GroupId,
        member: &MemberId,
        mut granted_to: impl Iterator<Item = Partition>,
    ) -> CheckResult {
        match granted_to
            .find(|p| !self.granted_to.contains(&(group.clone(), member.clone(), p.clone())))
        {
            Some(p) => violation(
                "answers-committed",
                format!(
                    "{group}: a response to {member} contains {p}, which was never granted to it"
                ),
            ),
            None => Ok(()),
        }
    }
    /// Checks that the grants in a heartbeat response are committed.
    pub fn check_heartbeat_response(&mut self, group: &GroupId, v: &HeartbeatView) -> CheckResult {
        match v.grants().find(|(p, t)| !self.granted.contains(&(t.0, group.clone(), (*p).clone())))
        {
            Some((p, t)) => violation(
                "answers-committed",
                format!(
                    "a response to {} contains {p} with token {}, which is not committed",
                    v.member, t.0
                ),
            ),
            None => self.keys.check_response(v).and(self.key_options.check_response(v)),
        }
    }

    /// The number of committed grants.
    pub fn grant_count(&self) -> u64 {
        self.granted.len() as u64
    }
}
