//! The state that only the leader of a shard has: queue, timers, long polls, the entry in flight.
//! [`Shard::lead`] creates it from the replicated state, and [`Shard::step_down`] drops it.

use super::{
    actions::{Action, Now, ShardStats},
    group_timers::GroupTimers,
    leader_group::{LeaderGroup, RunningJob},
    queued::{CommandSource, QueuedCommand},
    timers::Timers,
    topic_index::TopicIndex,
};
use crate::{
    budget::Room,
    command::*,
    decide::{
        LeaderTimes,
        offload::{Job, Task},
    },
    draft::Context,
    health::Checkup,
    timer::{NoTimers, Timer},
    types::{config::Limits, ids::*, state::*, topics::Metadata},
};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

/// A response that waits until its entry is applied.
#[derive(Clone)]
pub(super) struct PendingResponse {
    pub(super) ticket: Ticket,
    pub(super) group: GroupId,
    /// The heartbeat, and until when it may wait as a long poll.
    pub(super) long_poll: Option<(Arc<QueuedCommand>, Millis)>,
    pub(super) result: Result<Response, GroupError>,
}

/// A timer that a decision has started, with its deadline.
#[derive(Clone)]
pub(super) struct ArmedTimer {
    pub(super) group: GroupId,
    pub(super) timer: Timer,
    pub(super) at: Millis,
}

/// The entry that this leader has proposed and not replayed yet.
#[derive(Clone)]
pub(super) struct InFlight {
    pub(super) base_sequence: u64,
    pub(super) groups: BTreeSet<GroupId>,
    pub(super) replies: Vec<PendingResponse>,
    pub(super) decided_at: Millis,
    /// Timers that start again when the entry is applied.
    pub(super) armed: Vec<ArmedTimer>,
    pub(super) senders: Senders,
    /// The bytes that the entry adds to the state.
    pub(super) growth: u64,
}

/// The members whose own requests wait for an entry, by group.
pub(super) type Senders = BTreeMap<GroupId, BTreeSet<MemberId>>;

/// A batch whose effects on timers and long polls follow at the next poll.
#[derive(Clone)]
pub(super) struct ReplayedBatch {
    pub(super) group: GroupId,
    /// The members that its records name.
    pub(super) members: BTreeSet<MemberId>,
    /// Those of them whose sessions restart.
    pub(super) renewed: BTreeSet<MemberId>,
    /// It changes only keys and the assignments of the members that it names.
    pub(super) is_local: bool,
}

/// A new leader starts a retention sweep after this time, because topics may have been deleted
/// before.
const FIRST_SWEEP_MS: Millis = 1_000;

#[derive(Clone)]
pub(super) struct LeaderState {
    pub(super) node: u64,
    pub(super) term: Term,
    pub(super) timers: Timers,
    /// The newest clock reading that a caller has passed in.
    clock_ms: Millis,
    /// When this node started serving in this term, or resumed after its last lapse.
    pub(super) rearmed_at: Millis,
    /// The sum of this leader's short lapses.
    pub(super) lapsed_ms: Millis,
    /// When the timers were last started in full, on the clock of [`Self::lease_time`].
    pub(super) serving_since: Millis,
    /// When the queue was last polled. A healthy driver polls it all the time.
    pub(super) polled_at: Millis,
    /// The shard's time and this node's clock when it became leader. The shard's time continues
    /// from there at the rate of this clock.
    pub(super) time_from: (u64, Millis),
    /// When the next step of the retention sweep is due.
    pub(super) sweep_at: Millis,
    /// The last group of the previous step. None: the sweep starts again.
    pub(super) swept: Option<GroupId>,
    /// The shard's time must be written, even without other records.
    pub(super) persist_time: bool,
    /// For [`trimmed`](crate::records::LogEntry::trimmed) of the next entry.
    pub(super) trimmed: BTreeMap<GroupId, u64>,
    pub(super) queue: VecDeque<Arc<QueuedCommand>>,
    /// The number of commands at the front of the queue that wait for the entry in flight, and
    /// their groups.
    pub(super) deferred: (usize, BTreeSet<GroupId>),
    pub(super) in_flight: Option<InFlight>,
    /// Requests in the queue that have taken their first steps in earlier entries.
    pub(super) continuing: BTreeSet<Ticket>,
    /// What is remembered of each group. Read it with [`group`](Self::group).
    pub(super) groups: BTreeMap<GroupId, LeaderGroup>,
    pub(super) topic_index: TopicIndex,
    /// Requests that a job responds to, by the number of the job.
    pub(super) job_requests: BTreeMap<u64, Ticket>,
    /// The number of the last job.
    pub(super) runs: u64,
    /// The batches that were replayed since the last poll.
    pub(super) changed: Vec<ReplayedBatch>,
    /// Timers that an applied entry starts, each with the time of its decision.
    pub(super) armed: Vec<(ArmedTimer, Millis)>,
    /// Groups whose batch in flight was not applied, until the next poll.
    pub(super) rejected: BTreeSet<GroupId>,
    /// A group has grown since the state budget became tight.
    pub(super) counts_growth: bool,
}

impl LeaderState {
    pub(super) fn new(node: u64, term: Term, time_ms: u64, now: Now) -> Self {
        Self {
            node,
            term,
            timers: Timers::default(),
            clock_ms: now.mono_ms,
            rearmed_at: now.mono_ms,
            lapsed_ms: 0,
            serving_since: now.mono_ms,
            polled_at: now.mono_ms,
            time_from: (time_ms, now.mono_ms),
            sweep_at: now.mono_ms + FIRST_SWEEP_MS,
            swept: None,
            persist_time: false,
            trimmed: BTreeMap::new(),
            queue: VecDeque::new(),
            deferred: Default::default(),
            in_flight: None,
            continuing: BTreeSet::new(),
            groups: BTreeMap::new(),
            topic_index: TopicIndex::default(),
            job_requests: BTreeMap::new(),
            runs: term << 32,
            changed: Vec::new(),
            armed: Vec::new(),
            rejected: BTreeSet::new(),
            counts_growth: false,
        }
    }
    /// Returns `now`, or a newer reading that an earlier call has passed in. A thread can stall
    /// between reading the clock and locking the shard, and must not start timers in the past
    /// (`safety.md` 10).
    pub(super) fn advance_clock(&mut self, now: Now) -> Now {
        self.clock_ms = self.clock_ms.max(now.mono_ms);
        Now { mono_ms: self.clock_ms, ..now }
    }
    /// Notes that requests are served from now on, and returns the advanced clock.
    pub(super) fn start_serving(&mut self, now: Now) -> Now {
        let now = self.advance_clock(now);
        (self.rearmed_at, self.polled_at) = (now.mono_ms, now.mono_ms);
        // Heartbeats that were refused during a lapse are newer than those that this leader knows.
        self.groups.values_mut().for_each(|g| g.contacts.forget_all());
        now
    }
    /// A clock that stands still during short lapses, when members cannot be heard.
    pub(super) fn lease_time(&self, mono_ms: Millis) -> Millis {
        mono_ms.saturating_sub(self.lapsed_ms)
    }
    /// Lets every long poll end when its member expects it.
    pub(super) fn arm_long_polls(&mut self, now: Now) {
        for (id, g) in &self.groups {
            for (member, long_poll) in &g.long_polls {
                // A deadline in the past would mean that the driver was late, and move all timers.
                let timer = Timer::EndLongPoll { member: member.clone() };
                self.timers.arm(id, timer, long_poll.until.max(now.mono_ms));
            }
        }
    }
    pub(super) fn group(&self, id: &GroupId) -> &LeaderGroup {
        static NEW: LeaderGroup = LeaderGroup::NEW;
        self.groups.get(id).unwrap_or(&NEW)
    }
    /// Call this only for a group that exists, or that an entry creates. Otherwise nothing would
    /// drop the new value.
    pub(super) fn group_mut(&mut self, id: &GroupId) -> &mut LeaderGroup {
        self.groups.entry(id.clone()).or_insert_with(|| LeaderGroup::NEW)
    }
    /// Drops the running jobs of a group, and their results in the queue. The group was deleted or
    /// its draft was lost, so the same epoch can come again with another meaning.
    pub(super) fn forget_jobs(&mut self, group: &GroupId) {
        if let Some(g) = self.groups.get_mut(group) {
            g.jobs.clear();
        }
        self.deferred = Default::default();
        self.queue
            .retain(|w| w.group != *group || !matches!(w.source, CommandSource::JobOutput(_)));
    }
    pub(super) fn enqueue(&mut self, queued: QueuedCommand) {
        self.queue.push_back(Arc::new(queued));
    }
    /// Queues a timer's command or the result of a job.
    pub(super) fn enqueue_internal(&mut self, group: &GroupId, source: CommandSource, now: Now) {
        self.enqueue(QueuedCommand {
            ticket: None,
            group: group.clone(),
            source,
            arrived: now.mono_ms,
            budget_ms: None,
            principal: None,
            wait_ms: 0,
            is_repeated: false,
        });
    }
    pub(super) fn timing<'a>(&'a self, id: &'a GroupId, now_ms: Millis) -> GroupTimers<'a> {
        GroupTimers {
            id,
            group: self.group(id),
            timers: &self.timers,
            now_ms,
            lease_time: self.lease_time(now_ms),
            serving_since: self.serving_since,
        }
    }
    pub(super) fn queue_timer(&mut self, group: &GroupId, timer: Timer, now: Now) {
        self.enqueue_internal(group, CommandSource::Timer(timer), now);
    }
    /// Moves all timers by `ms`. An entry that is in flight or has just been applied recognizes its
    /// timers by their deadlines, so its copies move too.
    pub(super) fn postpone_timers(&mut self, ms: Millis) {
        self.timers.postpone(ms);
        if let Some(f) = &mut self.in_flight {
            f.decided_at += ms;
            f.armed.iter_mut().for_each(|timer| timer.at += ms);
        }
        for (timer, decided_at) in &mut self.armed {
            timer.at += ms;
            *decided_at += ms;
        }
    }
    /// Restarts the timers that belong to the entry in flight: its members and phases are not part
    /// of the replicated state yet. Returns the timers with their new deadlines.
    ///
    /// Timers whose expiry still waits in the queue restart too, and that expiry is dropped
    /// (`safety.md` 19).
    pub(super) fn restart_timers_in_flight(&mut self, now: Now) -> Vec<ArmedTimer> {
        let mut expired = Vec::new();
        self.deferred = Default::default();
        self.queue.retain(|w| {
            let CommandSource::Timer(t) = &w.source else { return true };
            expired.push((w.group.clone(), t.clone()));
            false
        });
        let Some(f) = &mut self.in_flight else { return Vec::new() };
        let decided_at = std::mem::replace(&mut f.decided_at, now.mono_ms);
        f.armed.retain_mut(|ArmedTimer { group, timer, at }| {
            let is_valid = self.timers.deadline(group, timer) == Some(*at)
                || expired.iter().any(|(g, t)| g == group && t == timer);
            *at = now.mono_ms + at.saturating_sub(decided_at);
            is_valid
        });
        f.armed.clone()
    }
    /// Whether the command has taken its first steps in earlier entries.
    pub(super) fn continues(&self, queued: &QueuedCommand) -> bool {
        queued.ticket.is_some_and(|ticket| self.continuing.contains(&ticket))
    }
    /// Whether the command comes from a timer that was started again since it expired.
    pub(super) fn timer_was_renewed(&self, queued: &QueuedCommand) -> bool {
        let CommandSource::Timer(t) = &queued.source else { return false };
        if let Timer::Disconnected { member, session, .. } = t {
            return self.timers.session(&queued.group, member) != Some(*session);
        }
        t.can_be_renewed() && self.timers.deadline(&queued.group, t).is_some()
    }
    pub(super) fn is_in_flight(&self, group: &GroupId) -> bool {
        self.in_flight.as_ref().is_some_and(|f| f.groups.contains(group))
    }
    /// The shard's time now, ms (`safety.md` 18).
    pub(super) fn shard_time(&self, now: Now) -> u64 {
        self.time_from.0 + now.mono_ms.saturating_sub(self.time_from.1)
    }
}

/// The context of a decision that computes no target and reads no timers. The metadata counts as
/// checked.
pub(super) fn plain_context<'a>(
    metadata: &'a Metadata,
    limits: &'a Limits,
    now: Now,
    time_ms: u64,
) -> Context<'a> {
    Context {
        metadata,
        limits,
        principal: None,
        wall_us: now.wall_us,
        time_ms,
        may_assign: false,
        metadata_checked: true,
        now_ms: now.mono_ms,
        regexes_at: None,
        resolving: false,
        assigning: false,
        step_max: limits.step_partitions,
        continues: false,
        timing: &NoTimers,
        streams: None,
        load: None,
        health: None,
        room: Room::UNLIMITED,
        withheld: None,
    }
}

/// The parts of a leading [`Shard`] that decisions use. The replicated state is read-only: only
/// replay changes it.
pub(super) struct LeaderView<'a> {
    pub(super) leader: &'a mut LeaderState,
    pub(super) state: &'a ShardState,
    pub(super) metadata: &'a Arc<Metadata>,
    pub(super) limits: &'a Limits,
    pub(super) out: &'a mut VecDeque<Action>,
    pub(super) stats: &'a mut ShardStats,
}

impl LeaderView<'_> {
    /// Lets a job respond to a request.
    pub(super) fn respond_in_job(&mut self, ticket: Ticket, group: &GroupId, task: Task) {
        let leader = &mut *self.leader;
        leader.runs += 1;
        leader.job_requests.insert(leader.runs, ticket);
        self.out.push_back(Action::RunJob(Job { group: group.clone(), run: leader.runs, task }));
    }
    pub(super) fn checkup(&self, id: &GroupId, now: Now) -> Checkup {
        Checkup {
            health: self.leader.group(id).health.as_deref().cloned().unwrap_or_default(),
            now: now.mono_ms,
            time_ms: self.leader.shard_time(now),
        }
    }
    /// The description of a large group, as a job.
    pub(super) fn description(
        &self,
        id: &GroupId,
        group: &Arc<Group>,
        key: Option<KeyName>,
        now: Now,
    ) -> Task {
        let leader = &*self.leader;
        let times = LeaderTimes::of(
            group,
            now.wall_us,
            leader.shard_time(now),
            &leader.timing(id, now.mono_ms),
            self.checkup(id, now),
        );
        Task::Describe {
            group: group.clone(),
            default_assignor: self.limits.default_assignor().into(),
            times: Box::new(times),
            key,
            image: self.metadata.clone(),
        }
    }
    /// Starts a job. The caller has checked that no job of this kind runs for the group.
    pub(super) fn start_job(&mut self, group: &GroupId, task: Task, now_ms: Millis) {
        self.leader.runs += 1;
        let run = self.leader.runs;
        let job = RunningJob { run, since: now_ms };
        self.leader.group_mut(group).jobs.insert(task.kind(), job);
        self.out.push_back(Action::RunJob(Job { group: group.clone(), run, task }));
    }
}
