//! What a leader remembers about one group. A new leader starts without it, and it is dropped with
//! the group. The group's timers are in `timers`, which orders those of all groups.

use super::{bursts::Burst, last_heard::LastHeard, queued::QueuedCommand};
use crate::{
    command::*,
    decide::{classic::VolatileState, offload::JobKind},
    health::Health,
    load::LoadMemory,
    types::{
        ids::*,
        state::{Group, Member},
        streams::StreamsMemory,
        tombstones::Tombstones,
    },
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

#[derive(Clone)]
pub(super) struct LeaderGroup {
    /// The heartbeats whose responses wait for a change. Each has the timer `EndLongPoll`.
    pub(super) long_polls: BTreeMap<MemberId, LongPoll>,
    /// When the last long poll of each member got its response. Until then no other heartbeat of the
    /// member was due.
    pub(super) answered_polls: BTreeMap<MemberId, Millis>,
    /// Members whose clients have sent another request before their heartbeat was decided, so that
    /// it must not become a long poll.
    pub(super) released: BTreeSet<MemberId>,
    /// The group rebalances only because members have left.
    pub(super) is_shrinking: bool,
    pub(super) contacts: Contacts,
    pub(super) last_heard: LastHeard,
    /// When the target was last computed.
    pub(super) assigned_at: Option<Millis>,
    pub(super) burst: Burst,
    /// The metadata revision that the group was last compared with.
    pub(super) checked_revision: Option<u64>,
    /// Newer metadata arrived while a batch of the group was in flight.
    pub(super) has_pending_metadata: bool,
    /// One member that had not reached the target.
    pub(super) behind: Option<MemberId>,
    pub(super) jobs: BTreeMap<JobKind, RunningJob>,
    /// When the regular expressions were last resolved.
    pub(super) regexes_at: Option<Millis>,
    /// The number of batches refused in a row.
    pub(super) refused: u32,
    /// By how many bytes the group has grown since the state budget became tight.
    pub(super) grown: i64,
    /// What the applied target leaves out. Kept here so that heartbeats do not search the group.
    pub(super) withheld: Option<Withheld>,
    /// The tombstones that expire next, and since when this leader has known them.
    pub(super) tombstones: Option<(Millis, Box<Tombstones>)>,
    /// The waiting members of a classic group. Set while the applied or drafted group is one.
    pub(super) classic: Option<Box<VolatileState>>,
    /// What the members of a streams group have reported.
    pub(super) streams: Option<Box<StreamsMemory>>,
    /// Set while the group is balanced by load.
    pub(super) load: Option<Box<LoadMemory>>,
    pub(super) health: Option<Box<Health>>,
}

impl LeaderGroup {
    /// A group of which nothing is remembered.
    pub(super) const NEW: LeaderGroup = LeaderGroup {
        long_polls: BTreeMap::new(),
        answered_polls: BTreeMap::new(),
        released: BTreeSet::new(),
        is_shrinking: false,
        contacts: Contacts::NEW,
        last_heard: LastHeard::NEW,
        assigned_at: None,
        burst: Burst::NONE,
        checked_revision: None,
        has_pending_metadata: false,
        behind: None,
        jobs: BTreeMap::new(),
        regexes_at: None,
        refused: 0,
        grown: 0,
        withheld: None,
        tombstones: None,
        classic: None,
        streams: None,
        load: None,
        health: None,
    };

    pub(super) fn forget_member(&mut self, member: &MemberId) {
        self.answered_polls.remove(member);
        self.released.remove(member);
        self.contacts.forget(member);
    }

    /// Forgets all members except those for which `stays` is true.
    pub(super) fn retain_members(&mut self, stays: impl Fn(&MemberId) -> bool) {
        self.answered_polls.retain(|member, _| stays(member));
        self.released.retain(stays);
    }
}

#[derive(Clone, Copy)]
pub(super) struct RunningJob {
    pub(super) run: u64,
    pub(super) since: Millis,
}

/// A job without a result after this time is considered lost. It is started again, and the result
/// of the first run is dropped.
const JOB_TIMEOUT_MS: Millis = 30_000;

impl RunningJob {
    pub(super) fn lost_at(&self) -> Millis {
        self.since + JOB_TIMEOUT_MS
    }
}

/// A heartbeat whose response waits.
#[derive(Clone)]
pub(super) struct LongPoll {
    pub(super) ticket: Ticket,
    pub(super) command: Arc<QueuedCommand>,
    pub(super) until: Millis,
    pub(super) response: Response,
    /// The group has changed since the response was decided, but the target of this epoch gives the
    /// member nothing to do yet. The heartbeat is decided again when the wait ends.
    pub(super) passed_over: Option<Epoch>,
    /// Only another target can change that, or a batch that names the member.
    pub(super) has_its_target: bool,
}

/// What a leader knows about the connections of a group's members.
#[derive(Clone)]
pub(super) struct Contacts {
    pub(super) newest: BTreeMap<MemberId, NewestHeartbeat>,
    /// The members whose newest heartbeat was aborted.
    pub(super) suspects: BTreeSet<MemberId>,
    /// No member is removed early until then.
    pub(super) trusted_from: Millis,
}

#[derive(Clone)]
pub(super) struct NewestHeartbeat {
    pub(super) incarnation: Incarnation,
    pub(super) poll: Option<PollId>,
    /// The member uses long polls, even if this heartbeat is not one.
    pub(super) uses_polls: bool,
    pub(super) arrived: Millis,
    pub(super) wait_ms: Millis,
    /// Until this time, the member itself has no reason to abort the heartbeat.
    pub(super) conclusive_until: Millis,
}

impl Contacts {
    pub(super) const NEW: Contacts =
        Contacts { newest: BTreeMap::new(), suspects: BTreeSet::new(), trusted_from: 0 };

    pub(super) fn forget(&mut self, member: &MemberId) {
        self.newest.remove(member);
        self.suspects.remove(member);
    }

    pub(super) fn forget_all(&mut self) {
        self.newest.clear();
        self.suspects.clear();
    }
}

/// Whether every member has reached the target.
///
/// `behind` is one member that had not. It is checked first, so that a large group
/// is not searched after every change.
pub(super) fn all_reached_target(behind: &mut Option<MemberId>, group: &Group) -> bool {
    if group.rebalancing_since.is_none() || group.epoch != group.target_epoch {
        return false;
    }
    let is_behind = |m: &Member| !m.has_reached(group.target_epoch);
    // The search starts at the last known member, because most members before it have reached the
    // target.
    let from = behind.take().unwrap_or_default();
    let before = group.members.iter().take_while(|(m, _)| **m < from);
    let mut members = group.members.iter_from(&from).chain(before);
    *behind = members.find(|(_, m)| is_behind(m)).map(|(id, _)| id.clone());
    behind.is_none()
}
