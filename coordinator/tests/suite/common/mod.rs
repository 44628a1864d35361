//! The test harness: one leading shard, a log, and a reference member of each protocol.
//!
//! All names of the coordinator that the tests use are exported from here.
#![allow(dead_code)]

mod classic_client;
mod http_member;
mod kafka_member;

pub use baton_coordinator::{
    assign::AssignmentInput,
    classic::*,
    command::*,
    consumer_protocol::*,
    decide::TimerCommand,
    decide::offload::*,
    decide::regexes,
    invariants,
    records::*,
    replay::{self, BatchOutcome, HistoryChange},
    shard::*,
    types::config::*,
    types::encoding::FeatureLevel,
    types::ids::*,
    types::shared::{PartitionSet, Shared},
    types::state::{ClientInfo, Group, Member, Owner, STATIC_LEAVE_EPOCH, ShardState},
    types::topics::*,
};
pub use classic_client::{ClassicClient, opaque};
pub use http_member::HttpMember;
pub use kafka_member::{KafkaMember, kafka_code};
pub use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

pub use baton_testkit::Rng;

/// A leading shard of group `g` with its log, its metadata and a clock.
pub struct ShardHarness {
    pub shard: Shard,
    pub metadata: Metadata,
    pub now: Now,
    next: u64,
    /// All proposed entries, in order.
    pub log: Vec<LogEntry>,
    /// If false, proposed entries stay uncommitted until `commit`.
    pub auto_commit: bool,
    /// Number of committed entries in `log`.
    pub committed: usize,
    /// Jobs that have not run yet.
    pub jobs: Vec<Job>,
    /// If false, jobs do not run by themselves.
    pub auto_jobs: bool,
    /// The state budget in bytes.
    pub budget: u64,
    pub responses: Vec<(Ticket, Result<Response, GroupError>)>,
    /// The history records of all groups, as a node stores them.
    pub history: BTreeMap<(GroupId, u64), HistoryRecord>,
}

pub fn partition_set(parts: &[(&str, i32)]) -> BTreeSet<Partition> {
    parts.iter().map(|(t, p)| Partition::new(*t, *p)).collect()
}
pub fn topics(names: &[&str]) -> BTreeSet<TopicName> {
    names.iter().map(|t| TopicName::from(*t)).collect()
}
/// An offset without a token.
pub fn commit_offset(topic: &str, partition: i32, offset: i64) -> CommitOffset {
    CommitOffset {
        partition: Partition::new(topic, partition),
        token: FencingToken(0),
        offset,
        metadata: String::new(),
        leader_epoch: None,
    }
}

/// The commit of an administrator.
pub fn admin_commit(topic: &str, partition: i32, offset: i64) -> Command {
    Command::Commit(Commit { member: None, offsets: vec![commit_offset(topic, partition, offset)] })
}
/// Limits with which every target is computed by a job.
pub fn offload_all() -> Limits {
    Limits { offload_from: 0, ..Limits::default() }
}

/// A layout. Each string of `zones` lists the zones of one partition, separated by commas.
pub fn layout(zones: &[&str], weights: &[u32]) -> Layout {
    Layout {
        zones: zones
            .iter()
            .map(|z| z.split(',').filter(|z| !z.is_empty()).map(String::from).collect())
            .collect(),
        weights: weights.to_vec(),
    }
}

/// The field that is invalid.
pub fn invalid_field<T: std::fmt::Debug>(r: Result<T, GroupError>) -> Option<String> {
    match r {
        Err(GroupError::Invalid { field, .. }) => Some(field),
        _ => None,
    }
}

/// The timers of a leading shard with their deadlines, without those of long polls.
pub fn timers(shard: &Shard) -> Vec<(u64, TimerCommand)> {
    shard
        .due_timers(u64::MAX)
        .into_iter()
        .filter_map(|(at, t)| if let Timer::Command(_, c) = t { Some((at, c)) } else { None })
        .collect()
}

/// Members a and b share the partitions of topic t, and the group is stable.
pub fn two_stable_members(partitions: i32) -> (ShardHarness, HttpMember, HttpMember) {
    let mut w = ShardHarness::new(&[("t", partitions)]);
    let (mut a, mut b) = (HttpMember::new("a", &["t"]), HttpMember::new("b", &["t"]));
    w.join(&mut a);
    w.join(&mut b);
    w.settle(&mut [&mut a, &mut b]);
    (w, a, b)
}

/// Member a owns four partitions and has to release two of them, for which b waits.
pub fn rebalance_in_progress() -> (ShardHarness, HttpMember, HttpMember) {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let (mut a, mut b) = (HttpMember::new("a", &["t"]), HttpMember::new("b", &["t"]));
    w.join(&mut a);
    w.advance(200);
    w.join(&mut b);
    let v = w.renew(&mut a);
    assert_eq!(v.pending_revocation.len(), 2);
    (w, a, b)
}

impl ShardHarness {
    pub fn new(topics: &[(&str, i32)]) -> Self {
        Self::with_limits(topics, Limits::default())
    }
    pub fn with_limits(topics: &[(&str, i32)], limits: Limits) -> Self {
        let mut w = ShardHarness {
            shard: Shard::new(1, limits),
            metadata: Metadata::default(),
            now: Now { mono_ms: 1_000, wall_us: 5_000_000 },
            next: 0,
            log: Vec::new(),
            auto_commit: true,
            committed: 0,
            jobs: Vec::new(),
            auto_jobs: true,
            budget: u64::MAX,
            responses: Vec::new(),
            history: BTreeMap::new(),
        };
        w.shard.lead(1, 1, w.now);
        for (name, n) in topics {
            w.declare(name, *n);
        }
        w
    }
    pub fn change_metadata(&mut self, c: MetaCommand) {
        self.metadata.apply(&c).expect("valid metadata command");
        self.update_metadata();
    }
    /// Passes the current metadata to the shard.
    pub fn update_metadata(&mut self) {
        self.shard.update_metadata(Arc::new(self.metadata.clone()), self.now);
        self.run();
    }
    pub fn declare(&mut self, name: &str, partitions: i32) {
        let id_if_new = u128::from(self.metadata.revision) + 1000;
        self.change_metadata(MetaCommand::DeclareTopic {
            name: name.into(),
            partitions,
            id_if_new,
        });
    }
    pub fn set_layout(&mut self, topic: &str, layout: Layout) {
        self.change_metadata(MetaCommand::SetLayout { name: topic.into(), layout });
    }
    pub fn delete_topic(&mut self, name: &str) {
        self.change_metadata(MetaCommand::DeleteTopic { name: name.into() });
    }
    /// Changes one setting of the group.
    pub fn set_config(&mut self, setting: Setting, value: Option<u64>) {
        self.change_metadata(MetaCommand::SetGroupConfig {
            group: "g".into(),
            settings: [(setting, value)].into(),
        });
    }
    /// Carries out all actions of the shard.
    pub fn run(&mut self) {
        self.poll_actions();
        while self.auto_jobs && !self.jobs.is_empty() {
            let output = self.jobs.remove(0).run();
            self.shard.complete_job(output, self.now);
            self.poll_actions();
        }
    }
    fn poll(&mut self) -> Option<Action> {
        let free = self.budget.saturating_sub(self.shard.state_bytes());
        self.shard.set_budget(baton_coordinator::budget::Budget { limit: self.budget, free });
        self.shard.poll(self.now)
    }
    fn poll_actions(&mut self) {
        while let Some(a) = self.poll() {
            match a {
                Action::Propose(e) => {
                    let bytes = e.encode(FeatureLevel::NEWEST);
                    let (_, e) = LogEntry::decode(&bytes).expect("entries survive encoding");
                    self.log.push(e);
                    if self.auto_commit {
                        self.commit();
                    }
                }
                Action::RunJob(job) => self.jobs.push(job),
                Action::Reply { ticket, result } => self.responses.push((ticket, result)),
            }
        }
    }
    /// Replays all uncommitted entries.
    pub fn commit(&mut self) {
        while self.committed < self.log.len() {
            let e = self.log[self.committed].clone();
            self.committed += 1;
            self.shard.replay(&e);
            let groups = self.shard.state().groups.values();
            let bytes: u64 = groups.map(|g| baton_coordinator::footprint::of_group(g)).sum();
            assert_eq!(self.shard.state_bytes(), bytes, "replay follows the size through {e:?}");
            for c in self.shard.take_history() {
                match c {
                    HistoryChange::Added { group, number, record } => assert!(
                        self.history.insert((group, number), record).is_none(),
                        "history numbers are unique"
                    ),
                    HistoryChange::Dropped { group, first, next } => {
                        assert!(first <= next);
                        (first..next).for_each(|n| {
                            assert!(
                                self.history.remove(&(group.clone(), n)).is_some(),
                                "a dropped history record exists"
                            )
                        })
                    }
                }
            }
        }
    }
    /// Commits the entries in flight and returns to automatic commits.
    pub fn commit_all(&mut self) {
        self.auto_commit = true;
        self.commit();
        self.run();
    }
    /// Sends a command to group `g`. `response` returns its response.
    pub fn send(&mut self, command: Command) -> Ticket {
        self.next += 1;
        let t = Ticket(self.next);
        let before = self.shard.clone();
        let request = Request {
            group: "g".into(),
            command: command.clone(),
            budget_ms: None,
            min_meta_revision: 0,
            principal: None,
        };
        let (log, jobs) = (self.log.len(), self.jobs.len());
        self.queue(t.0, "g", command);
        self.run();
        self.check_fast_path(before, &request, t, (log, jobs));
        t
    }
    /// If the fast path takes a request, it must respond and renew the session like the normal
    /// path, which must not have written anything.
    fn check_fast_path(
        &self,
        mut before: Shard,
        request: &Request,
        t: Ticket,
        (log, jobs): (usize, usize),
    ) {
        let Some(response) = before.try_fast_heartbeat(request, self.now) else { return };
        let h = &request.command;
        let id = match h {
            Command::Heartbeat(h) => &h.member,
            Command::ConsumerGroupHeartbeat(h) => &h.member,
            _ => panic!("the fast path takes only heartbeats: {request:?}"),
        };
        assert_eq!(
            self.responses.iter().find(|(x, _)| *x == t).map(|(_, r)| r.clone()),
            Some(Ok(response)),
            "{h:?}"
        );
        assert_eq!((self.log.len(), self.jobs.len()), (log, jobs), "{h:?} wrote an entry");
        let session = |s: &Shard| {
            timers(s)
                .into_iter()
                .find(|(_, c)| matches!(c, TimerCommand::ExpireSession { member } if member == id))
        };
        assert_eq!(session(&before), session(&self.shard), "{h:?}");
        assert_eq!(before.stats().heartbeats, self.shard.stats().heartbeats, "{h:?}");
    }
    /// Removes and returns the response to a ticket, if there is one.
    pub fn response(&mut self, t: Ticket) -> Option<Result<Response, GroupError>> {
        let at = self.responses.iter().position(|(x, _)| *x == t)?;
        Some(self.responses.remove(at).1)
    }
    /// Sends a command and returns its immediate response.
    pub fn request(&mut self, command: Command) -> Result<Response, GroupError> {
        let t = self.send(command);
        self.response(t).expect("an immediate response")
    }
    pub fn heartbeat(&mut self, h: Heartbeat) -> Result<HeartbeatView, GroupError> {
        self.request(Command::Heartbeat(h)).map(|r| match r {
            Response::Heartbeat(v) => v,
            other => panic!("unexpected response to a heartbeat: {other:?}"),
        })
    }
    /// Advances the clock. Timers fire at their deadlines.
    pub fn advance(&mut self, ms: u64) {
        let end = self.now.mono_ms + ms;
        loop {
            let due = self.shard.poll_timeout().filter(|d| *d <= end);
            let at = due.unwrap_or(end).max(self.now.mono_ms);
            self.now.wall_us += (at - self.now.mono_ms) * 1000;
            self.now.mono_ms = at;
            if due.is_none() {
                return self.run();
            }
            self.shard.handle_timeout(self.now);
            self.run();
        }
    }
    /// Another node becomes the leader. Its metadata is older than the group's.
    pub fn lead_with_older_metadata(&mut self, old: Metadata) {
        let mut behind = Shard::new(1, Limits::default());
        self.log.iter().for_each(|e| behind.replay(e));
        behind.update_metadata(Arc::new(old), self.now);
        behind.lead(2, 2, self.now);
        drop(behind.take_history()); // `history` has it already
        self.shard = behind;
        self.run();
    }
    /// Queues a command for any group. The next `run` decides all queued commands together.
    pub fn queue(&mut self, ticket: u64, group: &str, command: Command) {
        self.shard.handle(
            Ticket(ticket),
            Request {
                group: group.into(),
                command,
                budget_ms: None,
                min_meta_revision: 0,
                principal: None,
            },
            self.now,
        )
    }
    pub fn group(&self) -> &Group {
        self.shard.group(&"g".into()).expect("the group exists")
    }
    pub fn member(&self, m: &str) -> &Member {
        &self.group().members[&MemberId::from(m)]
    }
    /// All records in the log from entry `from` on.
    pub fn records(&self, from: usize) -> impl Iterator<Item = &Record> {
        self.log[from..].iter().flat_map(|e| &e.batches).flat_map(|b| &b.records)
    }
}
