//! The state that only the leader of a shard has: queue, timers, long polls, the entry in flight.
//! [`Shard::lead`] creates it from the replicated state, and [`Shard::step_down`] drops it.

use super::{group_timers::GroupTimers, long_polls::LongPoll, timers::*, *};
use crate::{
    classic::VolatileState,
    decide::{LeaderTimes, TimerCommand},
    types::streams::StreamsMemory,
};

/// A command that waits for its decision.
#[derive(Clone, Debug)]
pub(super) struct QueuedCommand {
    /// None for timers and jobs: nothing waits for a response.
    pub(super) ticket: Option<Ticket>,
    pub(super) group: GroupId,
    pub(super) source: CommandSource,
    /// On the leader's clock.
    pub(super) arrived: Millis,
    /// A request is refused if it is not decided within this time after its arrival.
    pub(super) budget_ms: Option<u64>,
    pub(super) min_meta_revision: u64,
    pub(super) principal: Option<String>,
    /// How long the response to the heartbeat of a Kafka member may be held, ms. HTTP members state
    /// it in the heartbeat.
    pub(super) wait_ms: Millis,
    /// The heartbeat of a long poll that is decided again.
    pub(super) is_repeated: bool,
}

#[derive(Clone, Debug)]
pub(super) enum CommandSource {
    Request(Command),
    Timer(TimerCommand),
    JobOutput(JobOutput),
}

impl CommandSource {
    /// Whether the command may create its group.
    pub(super) fn creates_group(&self) -> bool {
        matches!(
            self,
            CommandSource::Request(
                Command::Heartbeat(_)
                    | Command::ConsumerGroupHeartbeat(_)
                    | Command::Commit(_)
                    | Command::KafkaCommit(_)
                    | Command::Classic(ClassicCommand::Join(_) | ClassicCommand::Commit(_))
            )
        )
    }
    /// Whether a member joins by one of Kafka's protocols.
    pub(super) fn is_kafka_join(&self) -> bool {
        match self {
            CommandSource::Request(Command::ConsumerGroupHeartbeat(h)) => h.epoch == 0,
            CommandSource::Request(Command::Classic(ClassicCommand::Join(_))) => true,
            _ => false,
        }
    }
    /// The member that sends a heartbeat.
    pub(super) fn heartbeat_member(&self) -> Option<&MemberId> {
        let CommandSource::Request(command) = self else { return None };
        command.heartbeat_member()
    }
    /// Whether the decision compares the group with the metadata image.
    pub(super) fn compares_metadata(&self) -> bool {
        match self {
            CommandSource::Request(Command::ConsumerGroupHeartbeat(h)) => h.epoch >= 0,
            CommandSource::Request(Command::Classic(ClassicCommand::Join(_))) => true,
            _ => false,
        }
    }
}

/// A response that waits until its entry is applied.
#[derive(Clone)]
pub(super) struct PendingResponse {
    pub(super) ticket: Ticket,
    pub(super) group: GroupId,
    /// The heartbeat, and until when its response may be held as a long poll.
    pub(super) hold: Option<(Arc<QueuedCommand>, Millis)>,
    pub(super) result: Result<Response, GroupError>,
}

/// The entry that this leader has proposed and not replayed yet.
#[derive(Clone)]
pub(super) struct InFlight {
    pub(super) base_sequence: u64,
    pub(super) groups: BTreeSet<GroupId>,
    pub(super) replies: Vec<PendingResponse>,
    pub(super) decided_at: Millis,
    /// Timers of classic members that start when the entry is applied.
    pub(super) armed: Vec<(Timer, Millis)>,
    /// The bytes that the entry adds to the state.
    pub(super) growth: u64,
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

/// A new leader starts a retention sweep after this time, because topics may have been deleted
/// before.
const FIRST_SWEEP_MS: Millis = 1_000;

#[derive(Clone)]
pub(super) struct LeaderState {
    pub(super) node: u64,
    pub(super) term: Term,
    pub(super) timers: Timers,
    /// When all timers were last started at full length.
    pub(super) rearmed_at: Millis,
    /// When the queue was last polled. A driver that runs polls all the time.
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
    pub(super) queue: VecDeque<Arc<QueuedCommand>>,
    /// The number of commands at the front of the queue that wait for the entry in flight, and
    /// their groups.
    pub(super) deferred: (usize, BTreeSet<GroupId>),
    pub(super) in_flight: Option<InFlight>,
    /// Requests in the queue that have taken their first steps in earlier entries.
    pub(super) continuing: BTreeSet<Ticket>,
    pub(super) long_polls: BTreeMap<(GroupId, MemberId), LongPoll>,
    /// When the last long poll of each member got its response. Until then no other heartbeat of the
    /// member was due.
    pub(super) answered_polls: BTreeMap<(GroupId, MemberId), Millis>,
    /// Members whose clients have sent another request before their heartbeat was decided, so that
    /// its response must not be held.
    pub(super) released: BTreeSet<(GroupId, MemberId)>,
    /// When the target of each group was last computed.
    pub(super) assigned_at: BTreeMap<GroupId, Millis>,
    /// The metadata revision that each group was last compared with.
    pub(super) checked_revisions: BTreeMap<GroupId, u64>,
    /// Groups that had a batch in flight when newer metadata arrived.
    pub(super) metadata_pending: BTreeSet<GroupId>,
    /// For each group, one member that had not reached the target.
    pub(super) behind: BTreeMap<GroupId, MemberId>,
    pub(super) running_jobs: BTreeMap<(GroupId, JobKind), RunningJob>,
    /// Requests that a job responds to, by the number of the job.
    pub(super) job_requests: BTreeMap<u64, Ticket>,
    /// The number of the last job.
    pub(super) runs: u64,
    /// When the regular expressions of each group were last resolved.
    pub(super) regexes_at: BTreeMap<GroupId, Millis>,
    /// For each group, the number of batches refused in a row.
    pub(super) refused: BTreeMap<GroupId, u32>,
    /// Groups that replay changed since the last poll, with the members named by the batch.
    pub(super) changed: Vec<(GroupId, BTreeSet<MemberId>)>,
    /// The volatile state of each classic group.
    pub(super) classic: BTreeMap<GroupId, VolatileState>,
    /// What is remembered of streams groups.
    pub(super) streams: BTreeMap<GroupId, StreamsMemory>,
    /// Timers that an applied entry starts: the timer, its deadline, and when it was decided.
    pub(super) armed: Vec<(Timer, Millis, Millis)>,
    /// Groups whose batch in flight was not applied.
    pub(super) rejected: BTreeSet<GroupId>,
    /// By how many bytes groups have grown since the state budget became tight.
    pub(super) grown: BTreeMap<GroupId, i64>,
}

impl LeaderState {
    pub(super) fn new(node: u64, term: Term, time_ms: u64, now: Now) -> Self {
        Self {
            node,
            term,
            timers: Timers::default(),
            rearmed_at: now.mono_ms,
            polled_at: now.mono_ms,
            time_from: (time_ms, now.mono_ms),
            sweep_at: now.mono_ms + FIRST_SWEEP_MS,
            swept: None,
            persist_time: false,
            queue: VecDeque::new(),
            deferred: Default::default(),
            in_flight: None,
            continuing: BTreeSet::new(),
            long_polls: BTreeMap::new(),
            answered_polls: BTreeMap::new(),
            released: BTreeSet::new(),
            assigned_at: BTreeMap::new(),
            checked_revisions: BTreeMap::new(),
            metadata_pending: BTreeSet::new(),
            behind: BTreeMap::new(),
            running_jobs: BTreeMap::new(),
            job_requests: BTreeMap::new(),
            runs: term << 32,
            regexes_at: BTreeMap::new(),
            refused: BTreeMap::new(),
            changed: Vec::new(),
            classic: BTreeMap::new(),
            streams: BTreeMap::new(),
            armed: Vec::new(),
            rejected: BTreeSet::new(),
            grown: BTreeMap::new(),
        }
    }
    /// Drops the running jobs of a group, and their results in the queue. The group was deleted or
    /// its draft was lost, so the same epoch can come again with another meaning.
    pub(super) fn forget_jobs(&mut self, group: &GroupId) {
        self.running_jobs.retain(|(g, _), _| g != group);
        self.deferred = Default::default();
        self.queue
            .retain(|w| w.group != *group || !matches!(w.source, CommandSource::JobOutput(_)));
    }
    pub(super) fn enqueue(&mut self, w: QueuedCommand) {
        self.queue.push_back(Arc::new(w));
    }
    /// Queues a timer's command or the result of a job.
    pub(super) fn enqueue_internal(&mut self, group: &GroupId, source: CommandSource, now: Now) {
        self.enqueue(QueuedCommand {
            ticket: None,
            group: group.clone(),
            source,
            arrived: now.mono_ms,
            budget_ms: None,
            min_meta_revision: 0,
            principal: None,
            wait_ms: 0,
            is_repeated: false,
        });
    }
    pub(super) fn timing<'a>(&'a self, group: &'a GroupId, now_ms: Millis) -> GroupTimers<'a> {
        GroupTimers {
            group,
            timers: &self.timers,
            long_polls: &self.long_polls,
            answered_polls: &self.answered_polls,
            streams: self.streams.get(group),
            now_ms,
        }
    }
    pub(super) fn queue_timer(&mut self, group: &GroupId, command: TimerCommand, now: Now) {
        self.enqueue_internal(group, CommandSource::Timer(command), now);
    }
    /// Restarts the timers that belong to the entry in flight: its members and phases are not part
    /// of the replicated state yet. Returns the timers with their new deadlines.
    ///
    /// Expired timers whose commands still wait in the queue have not expired after all. Their
    /// commands are dropped, and they restart too (`safety.md` 19).
    pub(super) fn restart_timers_in_flight(&mut self, now: Now) -> Vec<(Timer, Millis)> {
        let mut expired = Vec::new();
        self.deferred = Default::default();
        self.queue.retain(|w| {
            let CommandSource::Timer(t) = &w.source else { return true };
            expired.push(Timer::Command(w.group.clone(), t.clone()));
            false
        });
        let Some(f) = &mut self.in_flight else { return Vec::new() };
        let decided_at = std::mem::replace(&mut f.decided_at, now.mono_ms);
        f.armed.retain_mut(|(t, at)| {
            let is_valid = self.timers.deadline(t) == Some(*at) || expired.contains(t);
            *at = now.mono_ms + at.saturating_sub(decided_at);
            is_valid
        });
        f.armed.clone()
    }
    /// Whether the command has taken its first steps in earlier entries.
    pub(super) fn continues(&self, w: &QueuedCommand) -> bool {
        w.ticket.is_some_and(|ticket| self.continuing.contains(&ticket))
    }
    /// Whether the command comes from a timer that was started again since it expired.
    pub(super) fn timer_was_renewed(&self, w: &QueuedCommand) -> bool {
        let CommandSource::Timer(t) = &w.source else { return false };
        if let TimerCommand::Disconnected { member, session, .. } = t {
            return self.session(&w.group, member) != Some(*session);
        }
        matches!(t, TimerCommand::ExpireSession { .. } | TimerCommand::Classic(_))
            && self.timers.deadline(&Timer::Command(w.group.clone(), t.clone())).is_some()
    }
    pub(super) fn is_in_flight(&self, group: &GroupId) -> bool {
        self.in_flight.as_ref().is_some_and(|f| f.groups.contains(group))
    }
    /// The shard's time now, ms (`safety.md` 18).
    pub(super) fn shard_time(&self, now: Now) -> u64 {
        self.time_from.0 + now.mono_ms.saturating_sub(self.time_from.1)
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
    pub(super) copies: &'a mut HeartbeatCopies,
    pub(super) stats: &'a mut ShardStats,
}

impl LeaderView<'_> {
    /// Lets a job respond to a request.
    pub(super) fn respond_in_job(&mut self, ticket: Ticket, group: &GroupId, task: Task) {
        let l = &mut *self.leader;
        l.runs += 1;
        l.job_requests.insert(l.runs, ticket);
        self.out.push_back(Action::RunJob(Job { group: group.clone(), run: l.runs, task }));
    }
    /// The description of a large group, as a job.
    pub(super) fn description(&self, id: &GroupId, g: &Arc<Group>, now: Now) -> Task {
        let l = &*self.leader;
        let times = LeaderTimes::of(g, now.wall_us, &l.timing(id, now.mono_ms));
        Task::Describe {
            group: g.clone(),
            default_assignor: self.limits.default_assignor().into(),
            times: Box::new(times),
            image: self.metadata.clone(),
        }
    }
    /// Starts a job. The caller has checked that no job of this kind runs for the group.
    pub(super) fn start_job(&mut self, group: &GroupId, task: Task, now_ms: Millis) {
        self.leader.runs += 1;
        let run = self.leader.runs;
        let job = RunningJob { run, since: now_ms };
        self.leader.running_jobs.insert((group.clone(), task.kind()), job);
        self.out.push_back(Action::RunJob(Job { group: group.clone(), run, task }));
    }
}
