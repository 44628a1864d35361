//! One shard with a log that commits immediately and HTTP members that follow the protocol.
//! Measures a group without network, disk and JSON.

use baton_coordinator::{
    command::{
        Command, GroupState, Heartbeat, HeartbeatView, KeysChange, KeysCommand, Leave, Response,
    },
    records::LogEntry,
    shard::{Now, Ticket},
    types::{
        config::{Limits, Setting},
        encoding::FeatureLevel,
        ids::*,
        keys::KEYS_TOPIC,
        load::LoadReport,
        state::Group,
    },
};
use baton_shard_harness::ShardHarness;
use std::collections::{BTreeMap, BTreeSet};

const TOPIC: &str = "work";

/// The state of a member.
struct Member {
    id: MemberId,
    incarnation: Incarnation,
    epoch: Epoch,
    revision: AssignmentRevision,
    owned: BTreeSet<Partition>,
    behind: bool,
}

/// A leading shard with its members.
pub struct BenchShard {
    pub harness: ShardHarness,
    topic: &'static str,
    members: Vec<Member>,
    /// The number of members that have joined so far.
    started: usize,
    waiting: BTreeMap<Ticket, usize>,
}

impl BenchShard {
    /// A leading shard with one topic.
    pub fn new(partitions: i32) -> BenchShard {
        let mut shard = BenchShard::empty(TOPIC);
        shard.harness.declare(TOPIC, partitions);
        shard
    }
    /// A leading shard whose group has keys with the numbers from 0, and uses this assignor.
    pub fn with_keys(keys: usize, assignor: &str) -> BenchShard {
        let mut shard = BenchShard::empty(KEYS_TOPIC);
        let w = &mut shard.harness;
        let assignor = Setting::Assignor.parse(assignor).expect("the assignor exists");
        w.set_config(Setting::Assignor, Some(assignor));
        let add = (0..keys).map(|n| (format!("tenant-{n:07}").as_str().into(), None)).collect();
        let change = KeysCommand::Change(KeysChange { add, ..KeysChange::default() });
        w.request(Command::Keys(change)).expect("the keys are within the limits");
        w.log.clear();
        shard
    }
    fn empty(topic: &'static str) -> BenchShard {
        let now = Now { mono_ms: 1_000, wall_us: 1_700_000_000_000_000 };
        BenchShard {
            harness: ShardHarness::starting_at(now, Limits::default()),
            topic,
            members: Vec::new(),
            started: 0,
            waiting: BTreeMap::new(),
        }
    }
    pub fn group(&self) -> &Group {
        self.harness.group()
    }
    /// The partitions of each member, in the order in which they have joined.
    pub fn owned(&self) -> impl Iterator<Item = &BTreeSet<Partition>> {
        self.members.iter().map(|m| &m.owned)
    }

    /// `count` members join, `at_once` of them in one entry. All members then send heartbeats until
    /// the group is stable.
    pub fn grow(&mut self, count: usize, at_once: usize) {
        let (first, started) = (self.members.len(), self.started);
        self.started += count;
        self.members.extend((started..started + count).map(|n| Member {
            id: format!("member-{n:06}").into(),
            incarnation: Incarnation(n as u128 + 1),
            epoch: 0,
            revision: AssignmentRevision(0),
            owned: BTreeSet::new(),
            behind: true,
        }));
        let all: Vec<usize> = (first..first + count).collect();
        for some in all.chunks(at_once) {
            self.beat(some, at_once);
        }
        self.settle(at_once);
    }
    /// Drops the members, to measure the memory of the shard.
    pub fn forget_members(&mut self) {
        self.members = Vec::new();
        self.waiting = BTreeMap::new();
    }
    /// Sends heartbeats until the group is stable and every member knows its assignment.
    pub fn settle(&mut self, at_once: usize) {
        for round in 0.. {
            assert!(round < 200, "the group is not stable after 200 rounds");
            self.pass(150);
            let all: Vec<usize> = (0..self.members.len()).collect();
            for some in all.chunks(at_once) {
                self.beat(some, at_once);
            }
            let g = self.group();
            let knows = |m: &Member| !m.behind && m.owned.len() == g.members[&m.id].assigned.len();
            if g.state() == GroupState::Stable && self.members.iter().all(knows) {
                return;
            }
        }
    }
    /// A member leaves. Those after it move up.
    pub fn lose(&mut self, n: usize) {
        let m = self.members.remove(n);
        let command = Command::Leave(Leave {
            incarnation: m.incarnation,
            assignment_revision: m.revision,
            member: m.id,
            is_static: false,
        });
        self.harness.submit(command, 0);
        self.run();
    }
    /// Sends one heartbeat for each of these members, and a second one for those that have
    /// something to confirm.
    pub fn beat(&mut self, some: &[usize], at_once: usize) {
        for n in some {
            self.send(*n, self.heartbeat(*n));
        }
        self.run();
        let behind: Vec<usize> = some.iter().copied().filter(|n| self.members[*n].behind).collect();
        for again in behind.chunks(at_once) {
            for n in again {
                self.send(*n, self.heartbeat(*n));
            }
            self.run();
        }
    }
    /// Sends a heartbeat with a load report. The member has nothing to confirm.
    pub fn report(&mut self, n: usize, load: LoadReport) {
        self.send(n, Heartbeat { owned: None, load: Some(load.into()), ..self.heartbeat(n) });
        self.run();
    }
    /// Advances the clock and fires the timers.
    pub fn pass(&mut self, ms: u64) {
        self.harness.move_to(self.harness.now.mono_ms + ms);
        self.harness.shard.handle_timeout(self.harness.now);
        self.run();
    }

    fn heartbeat(&self, n: usize) -> Heartbeat {
        let m = &self.members[n];
        let joins = m.epoch == 0;
        Heartbeat {
            member: m.id.clone(),
            incarnation: m.incarnation,
            epoch: m.epoch,
            subscribed_topics: joins.then(|| [TopicName::from(self.topic)].into()),
            rebalance_timeout_ms: joins.then_some(60_000),
            owned: Some(m.owned.clone()),
            assignment_revision: m.revision,
            ..Heartbeat::default()
        }
    }
    fn send(&mut self, n: usize, heartbeat: Heartbeat) {
        let ticket = self.harness.submit(Command::Heartbeat(heartbeat), 0);
        self.waiting.insert(ticket, n);
    }
    fn run(&mut self) {
        loop {
            let entry = self.harness.next_entry();
            while let Some((ticket, result)) = self.harness.responses.pop() {
                match result {
                    Ok(Response::Heartbeat(v)) => self.take(ticket, &v),
                    Ok(Response::Left) => {}
                    other => panic!("unexpected response to a heartbeat: {other:?}"),
                }
            }
            if let Some(entry) = entry {
                self.commit(&entry);
                continue;
            }
            if self.harness.jobs.is_empty() {
                return;
            }
            let result = self.harness.jobs.remove(0).run();
            self.harness.shard.complete_job(result, self.harness.now);
        }
    }
    /// Does with an entry what a node does, without the checks of the harness.
    fn commit(&mut self, entry: &LogEntry) {
        let shard = &mut self.harness.shard;
        let bytes = entry.encode(FeatureLevel::NEWEST);
        shard.replay(&LogEntry::decode(&bytes).expect("an entry is read as written").1);
        shard.take_history();
        shard.take_changes();
    }
    fn take(&mut self, ticket: Ticket, v: &HeartbeatView) {
        let Some(n) = self.waiting.remove(&ticket) else { return };
        let m = &mut self.members[n];
        m.epoch = v.member_epoch;
        m.behind = v.assignment_revision > m.revision;
        if let (true, Some(a)) = (m.behind, &v.assignment) {
            m.owned = a.keys().cloned().collect();
            m.revision = v.assignment_revision;
        }
    }
}
