//! The entry that is being built: drafts of groups, and the records that lead to them.
//!
//! All queued commands are decided on drafts before one entry is proposed. Commands of one group
//! build on each other: they share a draft and a [`Batch`]. To save work a draft is changed in
//! place and checked once, before the entry is closed.

use super::{
    actions::Now,
    leader_state::{ArmedTimer, InFlight, LeaderState, LeaderView, PendingResponse, Senders},
    queued::{CommandSource, QueuedCommand},
    responses::reply,
};
use crate::{
    budget::Budget,
    command::*,
    decide,
    draft::FinishedDraft,
    invariants,
    records::{ClassicRecord, *},
    replay,
    timer::Timer,
    types::{classic::Opaque, config::Limits, ids::*, state::*},
};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

pub(super) struct EntryBuilder {
    pub(super) now: Now,
    /// The shard's time, ms.
    pub(super) time_ms: u64,
    pub(super) last_token: u64,
    /// The groups as drafted. None: deleted.
    pub(super) drafts: BTreeMap<GroupId, Option<Arc<Group>>>,
    pub(super) batches: BTreeMap<GroupId, Batch>,
    /// Responses that must wait until the entry is applied.
    pub(super) replies: Vec<PendingResponse>,
    /// Timers that start again when the entry is applied.
    pub(super) armed: Vec<ArmedTimer>,
    senders: Senders,
    /// Timers that these decisions have cancelled. Their expiries may already be in the queue.
    pub(super) cancelled: BTreeSet<(GroupId, Timer)>,
    /// Groups whose further commands wait for the next entry.
    pub(super) blocked: BTreeSet<GroupId>,
    /// Commands that continue in the next entry.
    pub(super) unfinished: VecDeque<Arc<QueuedCommand>>,
    /// Groups in which a request waits for an unfinished command.
    held_back: BTreeSet<GroupId>,
    /// The size of all records, in records of average size.
    pub(super) weight: usize,
    /// The budget after the commands of this entry, and the bytes that they add to each group.
    pub(super) budget: Budget,
    pub(super) grown: BTreeMap<GroupId, u64>,
    /// Groups whose draft has not been checked since these commands changed it.
    unchecked: BTreeMap<GroupId, Unchecked>,
    /// Set once a draft broke an invariant. Every further command is then checked by itself.
    check_each_command: bool,
}

/// The commands to decide again if the draft breaks an invariant.
pub(super) struct Unchecked {
    /// The commands whose responses wait for the batch, in order.
    pub(super) commands: Vec<Arc<QueuedCommand>>,
    /// A record contradicted the draft.
    pub(super) broken: bool,
    pub(super) saved: SavedValues,
}

/// The leader's values for a group before the first command of this entry, to be restored if the
/// commands are decided again.
#[derive(Clone, Copy)]
pub(super) struct SavedValues {
    pub(super) assigned_at: Option<Millis>,
    pub(super) checked_revision: Option<u64>,
}

impl SavedValues {
    pub(super) fn of(leader: &LeaderState, group: &GroupId) -> Self {
        let g = leader.group(group);
        Self { assigned_at: g.assigned_at, checked_revision: g.checked_revision }
    }
    pub(super) fn restore(self, leader: &mut LeaderState, group: &GroupId) {
        let g = leader.group_mut(group);
        (g.assigned_at, g.checked_revision) = (self.assigned_at, self.checked_revision);
    }
}

impl EntryBuilder {
    pub(super) fn new(state: &ShardState, time_ms: u64, budget: Budget, now: Now) -> Self {
        Self {
            now,
            time_ms,
            last_token: state.last_token,
            drafts: BTreeMap::new(),
            batches: BTreeMap::new(),
            replies: Vec::new(),
            armed: Vec::new(),
            senders: Senders::new(),
            cancelled: BTreeSet::new(),
            blocked: BTreeSet::new(),
            unfinished: VecDeque::new(),
            held_back: BTreeSet::new(),
            weight: 0,
            budget,
            grown: BTreeMap::new(),
            unchecked: BTreeMap::new(),
            check_each_command: false,
        }
    }
    /// The group as drafted, or as applied if no command of this entry has changed it.
    pub(super) fn group_ref<'a>(
        &'a self,
        state: &'a ShardState,
        id: &GroupId,
    ) -> Option<&'a Group> {
        let draft = self.drafts.get(id).map(Option::as_deref);
        draft.unwrap_or_else(|| state.groups.get(id).map(|g| &**g))
    }
    /// The same group, shared.
    pub(super) fn group(&self, state: &ShardState, id: &GroupId) -> Option<Arc<Group>> {
        self.drafts.get(id).cloned().unwrap_or_else(|| state.groups.get(id).cloned())
    }
    /// Whether the draft of this group has changes that are not checked yet.
    pub(super) fn is_unchecked(&self, id: &GroupId) -> bool {
        self.unchecked.contains_key(id)
    }
    /// Whether a command may change the draft in place, to be checked when the entry is closed. Not
    /// after a classic transition, which cannot be decided again.
    pub(super) fn may_check_later(&self, id: &GroupId) -> bool {
        !self.check_each_command && (self.is_unchecked(id) || !self.batches.contains_key(id))
    }
    /// Whether the command is the expiry of a timer that an earlier command has cancelled.
    pub(super) fn timer_was_cancelled(&self, queued: &QueuedCommand) -> bool {
        let CommandSource::Timer(timer) = &queued.source else { return false };
        self.cancelled.contains(&(queued.group.clone(), timer.clone()))
    }
    /// Whether the command must wait for an unfinished one. Others may be decided between its steps,
    /// but not a request of the same member: what the first one reports would be outdated.
    ///
    /// Once a request waits, so do the expiries behind it, because it may restart or cancel their
    /// timers (`safety.md` 19). A member's rebalance timeout also waits for its unfinished request,
    /// whose remaining steps may confirm the revocation.
    pub(super) fn waits_for_unfinished(&mut self, queued: &QueuedCommand) -> bool {
        let mut senders = self.unfinished.iter().filter_map(|first| match &first.source {
            CommandSource::Request(c) if first.group == queued.group => Some(reporting_member(c)),
            _ => None,
        });
        let later = match &queued.source {
            CommandSource::Request(later) => later,
            CommandSource::Timer(_) if self.held_back.contains(&queued.group) => return true,
            CommandSource::Timer(Timer::ExpireRebalance { member, .. }) => {
                return senders.any(|sender| sender == Some(member));
            }
            CommandSource::Timer(_) | CommandSource::JobOutput(_) => return false,
        };
        let waits = senders.any(|sender| match reporting_member(later) {
            Some(member) => sender == Some(member),
            None => matches!(later, Command::Classic(_)),
        });
        if waits {
            self.held_back.insert(queued.group.clone());
        }
        waits
    }
    /// Remembers a command that must be decided again if the draft breaks an invariant.
    pub(super) fn remember(&mut self, queued: &Arc<QueuedCommand>, saved: SavedValues) {
        if self.may_check_later(&queued.group) {
            let new = || Unchecked { commands: Vec::new(), broken: false, saved };
            let u = self.unchecked.entry(queued.group.clone()).or_insert_with(new);
            u.commands.push(Arc::clone(queued));
        }
    }
    /// A record of this command, or of an earlier one, contradicts the draft. Checking the draft
    /// shows which command it was.
    pub(super) fn mark_broken(&mut self, queued: &Arc<QueuedCommand>, saved: SavedValues) {
        self.remember(queued, saved);
        if let Some(u) = self.unchecked.get_mut(&queued.group) {
            u.broken = true;
        }
        self.blocked.insert(queued.group.clone());
    }
    /// The groups whose drafts must be checked, with the commands that changed them.
    pub(super) fn take_unchecked(&mut self) -> BTreeMap<GroupId, Unchecked> {
        std::mem::take(&mut self.unchecked)
    }
    /// Drops everything that was decided for a group. From now on each command is checked by
    /// itself.
    pub(super) fn drop_decisions(&mut self, id: &GroupId) {
        self.check_each_command = true;
        self.batches.remove(id);
        self.drafts.remove(id);
        self.blocked.remove(id);
        self.replies.retain(|r| r.group != *id);
        self.unfinished.retain(|w| w.group != *id);
    }
    /// Removes the changes of a refused command: applies the records of this entry again.
    pub(super) fn rebuild_draft(&mut self, state: &ShardState, id: &GroupId) {
        let (mut slot, mut last_token) = (state.groups.get(id).cloned(), state.last_token);
        let records = self.batches.get(id).map_or(&[][..], |b| &b.records);
        let valid =
            records.iter().all(|r| replay::apply_record(&mut slot, r, &mut last_token).is_ok());
        if let Some(u) = self.unchecked.get_mut(id) {
            u.broken |= !valid;
        }
        self.drafts.insert(id.clone(), slot);
    }
    /// Adds records to the batch of a group.
    pub(super) fn add_records(&mut self, state: &ShardState, id: &GroupId, records: Vec<Record>) {
        self.weight += weight(&records);
        // The base is the applied revision, because all commands of this entry share the batch.
        let base_revision = state.groups.get(id).map_or(0, |g| g.revision);
        let batch = self.batches.entry(id.clone()).or_insert_with(|| Batch {
            group: id.clone(),
            base_revision,
            records: Vec::new(),
        });
        batch.records.extend(records);
    }
    /// Notes that a member's request has renewed its session. If the response waits for this entry,
    /// the member can send nothing else, so the session restarts when the entry is applied.
    pub(super) fn note_sender(&mut self, id: &GroupId, member: &MemberId) {
        if self.batches.contains_key(id) {
            self.senders.entry(id.clone()).or_default().insert(member.clone());
        }
    }
    /// Why a request cannot create its group, or cannot use it.
    pub(super) fn refusal(
        &self,
        state: &ShardState,
        limits: &Limits,
        queued: &QueuedCommand,
        group: Option<&Group>,
    ) -> Option<GroupError> {
        match group {
            None if queued.source.creates_group() && self.group_limit_reached(state, limits) => {
                let max = limits.groups_max as u64;
                Some(GroupError::LimitReached { limit: "groups".into(), max })
            }
            Some(g) if queued.source.is_kafka_join() => decide::check_kafka_join(limits, g).err(),
            _ => None,
        }
    }
    /// Whether the shard has as many groups as it may have, including those created by this entry.
    /// New groups are counted only near the limit, because most drafts are of existing groups.
    fn group_limit_reached(&self, state: &ShardState, limits: &Limits) -> bool {
        let created = || {
            let is_new =
                |id: &GroupId, g: &Option<_>| g.is_some() && !state.groups.contains_key(id);
            self.drafts.iter().filter(|(id, g)| is_new(id, g)).count()
        };
        state.groups.len() + self.drafts.len() >= limits.groups_max
            && state.groups.len() + created() >= limits.groups_max
    }
    /// Whether the entry has reached about its maximum size. A record has about 200 bytes.
    pub(super) fn is_full(&self, limits: &Limits) -> bool {
        self.weight * 200 >= limits.entry_bytes
    }
    /// The entry and everything that is waiting for it. None if there is nothing to write;
    /// `persist_time` writes an entry without records.
    pub(super) fn close(
        self,
        leader: &mut LeaderState,
        base_sequence: u64,
        persist_time: bool,
    ) -> Option<(LogEntry, InFlight)> {
        if self.batches.is_empty() && !persist_time {
            return None;
        }
        let in_flight = InFlight {
            base_sequence,
            groups: self.batches.keys().cloned().collect(),
            replies: self.replies,
            decided_at: self.now.mono_ms,
            armed: self.armed,
            senders: self.senders,
            growth: self.grown.values().sum(),
        };
        let entry = LogEntry {
            node: leader.node,
            term: leader.term,
            base_sequence,
            time_ms: self.time_ms,
            batches: self.batches.into_values().collect(),
            trimmed: std::mem::take(&mut leader.trimmed),
        };
        Some((entry, in_flight))
    }
}

/// The member that a request comes from and reports about.
fn reporting_member(command: &Command) -> Option<&MemberId> {
    match command {
        Command::Heartbeat(h) => Some(&h.member),
        Command::ConsumerGroupHeartbeat(h) if h.member.as_str().is_empty() => Some(&h.made_id),
        Command::ConsumerGroupHeartbeat(h) => Some(&h.member),
        Command::StreamsHeartbeat(h) => Some(&h.member),
        Command::Leave(l) => Some(&l.member),
        _ => None,
    }
}

/// Returns the first broken invariant of a draft as an error. Nothing that breaks an invariant
/// enters the log.
pub(super) fn check_invariants(draft: FinishedDraft) -> Result<FinishedDraft, String> {
    match draft.group.as_deref().map(invariants::check_group).unwrap_or_default().first() {
        None => Ok(draft),
        Some(broken) => Err(broken.clone()),
    }
}

/// A group is quarantined after this number of refused batches in a row.
const REFUSED_MAX: u32 = 3;

/// Refuses a command whose draft breaks an invariant. This is always a bug in the coordinator.
/// `group` is the applied group.
pub(super) fn refuse_broken(
    view: &mut LeaderView,
    builder: &mut EntryBuilder,
    queued: &QueuedCommand,
    group: Option<&Arc<Group>>,
    why: String,
) {
    view.stats.refused_batches += 1;
    let times = &mut view.leader.group_mut(&queued.group).refused;
    *times += 1;
    let quarantine = *times >= REFUSED_MAX && !builder.batches.contains_key(&queued.group);
    if let (true, Some(g)) = (quarantine, group) {
        let records = vec![Record::Quarantined { reason: why.clone() }];
        let batch = Batch { group: queued.group.clone(), base_revision: g.revision, records };
        builder.batches.insert(queued.group.clone(), batch);
        builder.blocked.insert(queued.group.clone());
    } else if let CommandSource::Timer(t) = &queued.source {
        // Try the timer's command again later.
        view.leader.timers.arm(&queued.group, t.clone(), builder.now.mono_ms + 1_000);
    }
    let reason = format!("the change was refused because it would break an invariant ({why})");
    reply(view.out, queued.ticket, Err(GroupError::Unavailable { reason }));
}

/// The size of records in units of an average record, which has about 200 bytes. Metadata and
/// assignments of classic members can be much larger.
fn weight(records: &[Record]) -> usize {
    use ClassicRecord as C;
    let size = |protocols: &[(String, Opaque)]| -> usize {
        protocols.iter().map(|(_, m)| m.0.len()).sum()
    };
    let bytes = |r: &Record| match r {
        Record::Classic(c) => match &**c {
            C::Joined { state, .. } => size(&state.protocols),
            C::Assigned { assignments, .. } => assignments.values().map(|a| a.0.len() + 64).sum(),
            C::Upgraded { members, .. } => {
                members.iter().map(|m| 256 + size(&m.classic_metadata.protocols)).sum()
            }
            C::Downgraded(new) => new.members.values().map(|m| 256 + size(&m.protocols)).sum(),
            C::Opened { .. }
            | C::Closed
            | C::MemberProtocolChanged { .. }
            | C::Replaced { .. }
            | C::Removed { .. }
            | C::Preparing
            | C::Generation { .. } => 0,
        },
        // A partition in a list takes few bytes, but as much time as a small record.
        Record::Reconciled(r) => 50 * (r.released.len() + r.revoked.len() + r.granted.len()),
        Record::Removed { freed, .. } => 50 * freed.len(),
        Record::Replaced(r) => 50 * r.tokens.len(),
        Record::Suspended { numbers, .. } => 50 * numbers.len(),
        Record::Claimants { fingerprints } => 5 * fingerprints.len(),
        Record::TombstonesExpired(t) => 5 * (t.fenced.len() + t.departed.len()),
        Record::Keys(k) => 50 * (k.put.len() + k.removed.len()),
        _ => 0,
    };
    records.len() + records.iter().map(bytes).sum::<usize>() / 200
}
