//! The shard with its log, its metadata and its clock.

use baton_coordinator::{
    budget::Budget,
    command::*,
    decide::offload::Job,
    footprint,
    records::{LogEntry, Record},
    replay::HistoryChange,
    shard::{Action, Now, Shard},
    types::{
        config::{Limits, Setting},
        encoding::FeatureLevel,
        ids::*,
        state::{Group, Member},
        topics::{Layout, MetaCommand, Metadata},
    },
};
use std::{collections::BTreeMap, sync::Arc};

/// The group of all methods that name none.
pub const GROUP: &str = "g";

/// A leading shard. By default [`run`](Self::run) commits each entry at once and runs each job. A
/// caller that delays, changes or measures entries takes them from [`next_entry`](Self::next_entry).
#[derive(Clone)]
pub struct ShardHarness {
    pub shard: Shard,
    pub metadata: Metadata,
    pub now: Now,
    last_ticket: u64,
    /// All entries that `run` has seen proposed, in order.
    pub log: Vec<LogEntry>,
    /// If false, proposed entries stay uncommitted until `commit`.
    pub auto_commit: bool,
    /// The number of committed entries in `log`.
    pub committed: usize,
    /// Jobs that have not run yet.
    pub jobs: Vec<Job>,
    /// If false, jobs do not run by themselves.
    pub auto_jobs: bool,
    /// Selects records that are removed from each entry, to get the state of a release without them.
    pub omits: fn(&Record) -> bool,
    /// The state budget in bytes.
    pub budget: u64,
    /// Responses that nobody has taken yet, in order.
    pub responses: Vec<(Ticket, Result<Response, GroupError>)>,
    /// The history records of all groups, as a node stores them.
    pub history: BTreeMap<(GroupId, u64), HistoryRecord>,
}

impl ShardHarness {
    /// A shard that knows these topics, each with its number of partitions.
    pub fn new(topics: &[(&str, i32)]) -> Self {
        Self::with_limits(topics, Limits::default())
    }
    pub fn with_limits(topics: &[(&str, i32)], limits: Limits) -> Self {
        let mut w = Self::starting_at(Now { mono_ms: 1_000, wall_us: 5_000_000 }, limits);
        for (name, n) in topics {
            w.declare(name, *n);
        }
        w
    }
    /// A shard without topics that node 1 leads in term 1, at the newest feature level.
    pub fn starting_at(now: Now, limits: Limits) -> Self {
        let mut shard = Shard::new(1, limits);
        shard.lead(1, 1, now);
        let mut w = ShardHarness {
            shard,
            metadata: Metadata { feature_level: FeatureLevel::NEWEST, ..Metadata::default() },
            now,
            last_ticket: 0,
            log: Vec::new(),
            auto_commit: true,
            committed: 0,
            jobs: Vec::new(),
            auto_jobs: true,
            omits: |_| false,
            budget: u64::MAX,
            responses: Vec::new(),
            history: BTreeMap::new(),
        };
        w.pass_metadata();
        w
    }
    pub fn change_metadata(&mut self, c: MetaCommand) {
        self.metadata.apply(&c).expect("valid metadata command");
        self.update_metadata();
    }
    /// Passes the current metadata to the shard, and runs what follows.
    pub fn update_metadata(&mut self) {
        self.pass_metadata();
        self.run();
    }
    /// Only passes the current metadata to the shard.
    pub fn pass_metadata(&mut self) {
        self.shard.update_metadata(Arc::new(self.metadata.clone()), self.now);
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
            group: GROUP.into(),
            settings: [(setting, value)].into(),
        });
    }

    /// Queues a command for the group. A Kafka heartbeat may wait as a long poll for `wait_ms`.
    pub fn submit(&mut self, command: Command, wait_ms: Millis) -> Ticket {
        self.last_ticket += 1;
        let (ticket, request) = (Ticket(self.last_ticket), Request::new(GROUP.into(), command));
        self.shard.handle_long_poll(ticket, request, wait_ms, self.now);
        ticket
    }
    /// Queues a command for any group, under a ticket of the caller's choice.
    pub fn queue(&mut self, ticket: u64, group: &str, command: Command) {
        self.shard.handle(Ticket(ticket), Request::new(group.into(), command), self.now)
    }

    /// Carries out all actions of the shard. It decides all queued commands together.
    pub fn run(&mut self) {
        loop {
            while let Some(entry) = self.next_entry() {
                let bytes = entry.encode(FeatureLevel::NEWEST);
                self.log.push(LogEntry::decode(&bytes).expect("entries survive encoding").1);
                if self.auto_commit {
                    self.commit();
                }
            }
            if !(self.auto_jobs && self.run_job()) {
                return;
            }
        }
    }
    /// Collects responses and jobs until the shard proposes an entry. None: it has nothing to do.
    pub fn next_entry(&mut self) -> Option<LogEntry> {
        loop {
            let free = self.budget.saturating_sub(self.shard.state_bytes());
            self.shard.set_budget(Budget { limit: self.budget, free });
            match self.shard.poll(self.now)? {
                Action::Propose(mut entry) => {
                    for batch in &mut entry.batches {
                        batch.records.retain(|record| !(self.omits)(record));
                    }
                    return Some(entry);
                }
                Action::RunJob(job) => self.jobs.push(job),
                Action::Reply { ticket, result } => self.responses.push((ticket, result)),
            }
        }
    }
    /// Runs the oldest job. Returns false if there is none.
    pub fn run_job(&mut self) -> bool {
        if self.jobs.is_empty() {
            return false;
        }
        let result = self.jobs.remove(0).run();
        self.shard.complete_job(result, self.now);
        true
    }
    /// Replays all uncommitted entries.
    pub fn commit(&mut self) {
        while let Some(entry) = self.log.get(self.committed).cloned() {
            self.committed += 1;
            self.replay(&entry);
        }
    }
    /// Commits the entries in flight and returns to automatic commits.
    pub fn commit_all(&mut self) {
        self.auto_commit = true;
        self.commit();
        self.run();
    }
    /// Replays one entry, and checks the shard's bookkeeping. Returns its history records.
    pub fn replay(&mut self, entry: &LogEntry) -> Vec<HistoryRecord> {
        self.shard.replay(entry);
        let bytes: u64 = self.shard.state().groups.values().map(|g| footprint::of_group(g)).sum();
        assert_eq!(self.shard.state_bytes(), bytes, "replay follows the size through {entry:?}");
        let removed = self.shard.state().groups.values().map(|g| g.removed_keys.total().bytes);
        assert_eq!(self.shard.removed_bytes(), removed.sum::<u64>(), "{entry:?}");
        let mut added = Vec::new();
        for change in self.shard.take_history() {
            match change {
                HistoryChange::Added { group, number, record } => {
                    added.push(record.clone());
                    let earlier = self.history.insert((group, number), record);
                    assert!(earlier.is_none(), "history numbers are unique");
                }
                HistoryChange::Dropped { group, first, next } => {
                    assert!(first <= next);
                    for n in first..next {
                        let dropped = self.history.remove(&(group.clone(), n));
                        assert!(dropped.is_some(), "a dropped history record exists");
                    }
                }
            }
        }
        added
    }

    /// Advances the clock. Timers fire at their deadlines.
    pub fn advance(&mut self, ms: u64) {
        let end = self.now.mono_ms + ms;
        while self.move_to_deadline(end).is_some() {
            self.shard.handle_timeout(self.now);
            self.run();
        }
        self.run();
    }
    /// Moves the clock to the shard's next deadline and returns it. If that is after `end`, moves it
    /// to `end` instead.
    pub fn move_to_deadline(&mut self, end: Millis) -> Option<Millis> {
        let deadline = self.shard.poll_timeout().filter(|at| *at <= end);
        self.move_to(deadline.unwrap_or(end));
        deadline
    }
    /// Moves both clocks forward. No timer fires.
    pub fn move_to(&mut self, mono_ms: Millis) {
        let passed = mono_ms.saturating_sub(self.now.mono_ms);
        self.now.mono_ms += passed;
        self.now.wall_us += passed * 1_000;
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

    pub fn group(&self) -> &Group {
        self.shard.group(&GROUP.into()).expect("the group exists")
    }
    pub fn member(&self, m: &str) -> &Member {
        &self.group().members[&MemberId::from(m)]
    }
    /// All records in the log from entry `from` on.
    pub fn records(&self, from: usize) -> impl Iterator<Item = &Record> {
        self.log[from..].iter().flat_map(|e| &e.batches).flat_map(|b| &b.records)
    }
}
