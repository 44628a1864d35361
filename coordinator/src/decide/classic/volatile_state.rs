//! The leader's volatile state of a classic group, and the [`Transition`] that changes it.
//!
//! A transition handles one command. It adds records and effects to the draft: responses and
//! timers. It changes the volatile state at once and cannot be undone. So the shard starts one
//! only if its records can be proposed now. If the batch is lost, the volatile state is rebuilt as
//! by a new leader.

use super::returned::Returned;
use crate::{
    command::{classic::*, *},
    draft::{Draft, Effect},
    records::{ClassicRecord, Record},
    timer::Timer,
    types::{classic::*, history_kind::HistoryKind, ids::*},
};
use std::collections::{BTreeMap, BTreeSet};

/// The part of a classic group that only its leader knows.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct VolatileState {
    /// Members that wait for the end of the join phase.
    pub joining: BTreeMap<MemberId, Ticket>,
    /// Members that wait for the assignment.
    pub syncing: BTreeMap<MemberId, Ticket>,
    /// Members that have not received a response to their first join. They cannot send heartbeats
    /// yet.
    pub new_members: BTreeSet<MemberId>,
    /// Assigned member ids that were not used yet. Limited; the oldest are dropped first.
    pub pending_joins: BTreeMap<MemberId, PendingJoin>,
    /// The number of ids that this leader has assigned.
    pub assigned_ids: u64,
    /// Members of this generation that have not synced.
    pub pending_sync: BTreeSet<MemberId>,
    /// Set during the first join phase of an empty group.
    pub initial: Option<Initial>,
    /// A member joined during the delay of a first join phase, which extends it. As in Kafka, a
    /// join that is too late to extend one delay counts for the next.
    pub extend: bool,
    /// The first join phase ends early once this many members have joined, if the number is known.
    pub expected: Option<usize>,
    /// The assigning member has restarted in this generation, and sends assignments of its own.
    pub returned: Option<Returned>,
}
/// The maximum number of assigned ids that a group remembers. A client whose id was dropped gets a
/// new one.
const PENDING_JOINS_MAX: usize = 1_000;

/// An assigned member id that was not used yet.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct PendingJoin {
    /// Ids are numbered in the order in which they were assigned.
    pub number: u64,
    pub session_timeout_ms: u64,
}
/// The delay of a first join phase.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Initial {
    pub delay_ms: u64,
    /// The time by which the delay can still be extended.
    pub remaining_ms: u64,
}

/// One command for one classic group.
pub struct Transition<'t, 'd> {
    pub group: &'t GroupId,
    pub draft: &'t mut Draft<'d>,
    pub volatile: &'t mut VolatileState,
}

impl<'t, 'd> Transition<'t, 'd> {
    pub fn new(
        group: &'t GroupId,
        draft: &'t mut Draft<'d>,
        volatile: &'t mut VolatileState,
    ) -> Self {
        Self { group, draft, volatile }
    }
    /// The drafted classic group.
    pub fn classic(&self) -> Option<&ClassicGroup> {
        self.draft.group().and_then(|g| g.as_classic())
    }
    pub fn phase(&self) -> ClassicPhase {
        self.classic().map_or(ClassicPhase::Empty, |c| c.phase)
    }
    pub fn add_record(&mut self, record: ClassicRecord) {
        self.draft.add_record(Record::Classic(Box::new(record)));
    }
    pub fn add_history(&mut self, kind: HistoryKind, cause: String, member: Option<&MemberId>) {
        self.draft.add_history(kind, cause, member);
    }
    pub fn arm(&mut self, timer: Timer, after_ms: u64) {
        self.draft.effects.push(Effect::Arm(timer, after_ms));
    }
    pub fn cancel(&mut self, timer: Timer) {
        self.draft.effects.push(Effect::Cancel(timer));
    }
    pub fn respond(&mut self, ticket: Ticket, result: Result<Response, GroupError>) {
        self.draft.effects.push(Effect::Reply(ticket, result));
    }
    pub fn reply(&mut self, ticket: Ticket, response: ClassicResponse) {
        self.respond(ticket, Ok(Response::Classic(response)));
    }
    /// Refuses a request. `member` is the id that the response contains, if any.
    pub fn refuse(&mut self, ticket: Ticket, code: ClassicCode, member: Option<&MemberId>) {
        self.respond(ticket, Err(GroupError::Classic { code, member: member.cloned() }));
    }
    /// Refuses a waiting request, because the same member has sent a later one.
    pub fn superseded(&mut self, ticket: Option<Ticket>) {
        if let Some(ticket) = ticket {
            let reason = "replaced by a later request of the same member".into();
            self.respond(ticket, Err(GroupError::Unavailable { reason }));
        }
    }
    /// Whether all members have joined. Assigned ids that were never used do not count. Kafka waits
    /// for them (librdkafka#5569).
    pub fn all_joined(&self) -> bool {
        self.classic().is_some_and(|c| c.members.len() == self.volatile.joining.len())
    }
    /// Remembers an id that the coordinator has assigned to a client. It is dropped when the client
    /// joins with it, or after the session timeout.
    pub fn add_pending_join(&mut self, id: &MemberId, session_timeout_ms: u64) {
        if self.volatile.pending_joins.len() >= PENDING_JOINS_MAX {
            let oldest = self.volatile.pending_joins.iter().min_by_key(|(_, p)| p.number);
            if let Some(oldest) = oldest.map(|(id, _)| id.clone()) {
                self.volatile.pending_joins.remove(&oldest);
                self.cancel(Timer::ExpireClassicSession { member: oldest });
            }
        }
        self.volatile.assigned_ids += 1;
        let pending = PendingJoin { number: self.volatile.assigned_ids, session_timeout_ms };
        self.volatile.pending_joins.insert(id.clone(), pending);
        self.arm(Timer::ExpireClassicSession { member: id.clone() }, session_timeout_ms);
    }
    /// Restarts the session of a member.
    pub fn restart_session(&mut self, member: &MemberId) {
        if let Some(session) =
            self.classic().and_then(|c| c.members.get(member)).map(|m| m.session_timeout_ms)
        {
            self.arm(Timer::ExpireClassicSession { member: member.clone() }, session);
        }
    }
}

impl VolatileState {
    /// The volatile state of a new leader: no request waits, and in a sync phase all members must
    /// sync again.
    pub fn rebuild_from(classic: &ClassicGroup) -> VolatileState {
        let pending_sync = if classic.phase == ClassicPhase::Completing {
            classic.members.keys().cloned().collect()
        } else {
            BTreeSet::new()
        };
        VolatileState { pending_sync, ..VolatileState::default() }
    }
    /// Whether all members have synced.
    pub fn all_synced(&self) -> bool {
        self.pending_sync.is_empty()
    }
    /// All waiting requests.
    pub fn pending_tickets(&self) -> impl Iterator<Item = Ticket> {
        self.joining.values().chain(self.syncing.values()).copied()
    }
    /// All timers at full length, for a new leader or after a lapse of the lease.
    pub fn timers(&self, classic: &ClassicGroup, first_join_timeout_ms: u64) -> Vec<(Timer, u64)> {
        let session = |(id, m): (&MemberId, &std::sync::Arc<ClassicMember>)| {
            let after = if self.new_members.contains(id) {
                first_join_timeout_ms
            } else {
                m.session_timeout_ms
            };
            (Timer::ExpireClassicSession { member: id.clone() }, after)
        };
        let mut out: Vec<(Timer, u64)> = classic.members.iter().map(session).collect();
        out.extend(self.pending_joins.iter().map(|(id, pending)| {
            (Timer::ExpireClassicSession { member: id.clone() }, pending.session_timeout_ms)
        }));
        match classic.phase {
            ClassicPhase::Preparing => out.push((
                Timer::EndJoinPhase,
                self.initial.map_or(classic.rebalance_timeout_ms(), |i| i.delay_ms),
            )),
            ClassicPhase::Completing | ClassicPhase::Stable if !self.all_synced() => {
                out.push((Timer::EndSyncPhase, classic.rebalance_timeout_ms()))
            }
            ClassicPhase::Empty | ClassicPhase::Completing | ClassicPhase::Stable => {}
        }
        out
    }
}
