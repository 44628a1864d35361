//! One shard with a log that commits immediately and HTTP members that follow the protocol.
//! Measures a group without network, disk and JSON, and what the time is spent on.

use baton_coordinator::{
    command::{Command, GroupState, Heartbeat, HeartbeatView, Leave, Response},
    records::LogEntry,
    shard::{Now, Ticket},
    types::{config::Limits, encoding::FeatureLevel, ids::*, state::Group},
};
use baton_shard_harness::ShardHarness;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

const TOPIC: &str = "work";

/// The time and log volume of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct TimeBreakdown {
    pub decide: Duration,
    pub replay: Duration,
    pub target: Duration,
    /// The longest call of the shard, encoding or decoding of an entry.
    pub longest: Duration,
    pub entries: u64,
    pub entry_bytes: u64,
}

/// The CPU time of this thread. Other programs do not disturb it.
fn cpu_time() -> Duration {
    let mut t = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: `t` is a valid place for the result.
    unsafe { libc::clock_gettime(libc::CLOCK_THREAD_CPUTIME_ID, &mut t) };
    Duration::new(t.tv_sec as u64, t.tv_nsec as u32)
}

impl TimeBreakdown {
    fn step<T>(&mut self, run: impl FnOnce() -> T) -> (T, Duration) {
        let start = cpu_time();
        let result = run();
        let took = cpu_time() - start;
        self.longest = self.longest.max(took);
        (result, took)
    }
}

/// The state of a member.
struct Member {
    id: MemberId,
    incarnation: Incarnation,
    epoch: Epoch,
    revision: AssignmentRevision,
    owned: BTreeSet<Partition>,
    behind: bool,
}

/// A leading shard with its members. `joined` is the time in which the last `grow` got responses to
/// all joins.
pub struct BenchShard {
    pub harness: ShardHarness,
    pub spent: TimeBreakdown,
    pub joined: Duration,
    members: Vec<Member>,
    /// The number of members that have joined so far.
    started: usize,
    waiting: BTreeMap<Ticket, usize>,
}

impl BenchShard {
    /// A leading shard with one topic.
    pub fn new(partitions: i32) -> BenchShard {
        let now = Now { mono_ms: 1_000, wall_us: 1_700_000_000_000_000 };
        let mut harness = ShardHarness::starting_at(now, Limits::default());
        harness.declare(TOPIC, partitions);
        BenchShard {
            harness,
            spent: TimeBreakdown::default(),
            joined: Duration::ZERO,
            members: Vec::new(),
            started: 0,
            waiting: BTreeMap::new(),
        }
    }
    pub fn group(&self) -> &Group {
        self.harness.group()
    }

    /// `count` members join, `at_once` of them in one entry. All members then send heartbeats until
    /// the group is stable.
    pub fn grow(&mut self, count: usize, at_once: usize) {
        let (first, started) = (self.members.len(), self.started);
        self.started += count;
        self.members.extend((first..first + count).map(|n| Member {
            id: format!("member-{n:06}").into(),
            incarnation: Incarnation((started + n) as u128 + 1),
            epoch: 0,
            revision: AssignmentRevision(0),
            owned: BTreeSet::new(),
            behind: true,
        }));
        let all: Vec<usize> = (first..first + count).collect();
        let start = Instant::now();
        for some in all.chunks(at_once) {
            self.beat(some, at_once);
        }
        self.joined = start.elapsed();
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
            if self.group().state() == GroupState::Stable && self.members.iter().all(|m| !m.behind)
            {
                return;
            }
        }
    }
    /// The last member leaves by itself, or an administrator removes it.
    pub fn lose_last(&mut self, by_itself: bool) {
        let Some(m) = self.members.pop() else { return };
        let command = if by_itself {
            Command::Leave(Leave {
                incarnation: m.incarnation,
                assignment_revision: m.revision,
                member: m.id,
                is_static: false,
            })
        } else {
            Command::RemoveMember { member: m.id }
        };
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
    /// Sends `count` unchanged heartbeats one after another, in a scattered order of members.
    /// Returns the average time of one.
    pub fn steady(&mut self, count: usize) -> Duration {
        let n = self.members.len();
        // The requests are built first, so that only the shard is measured.
        let requests: Vec<(usize, Heartbeat)> = (0..count)
            .map(|i| {
                let m = i.wrapping_mul(7_919) % n;
                (m, Heartbeat { owned: None, ..self.heartbeat(m) }) // there is nothing to confirm
            })
            .collect();
        let (before, entries) = (self.harness.shard.stats().heartbeats, self.spent.entries);
        let start = Instant::now();
        for (m, request) in requests {
            self.send(m, request);
            self.run();
        }
        let took = start.elapsed();
        assert_eq!(
            (self.harness.shard.stats().heartbeats - before, self.spent.entries),
            (count as u64, entries),
            "every heartbeat was accepted without an entry"
        );
        took / count as u32
    }
    /// Advances the clock and fires the timers.
    pub fn pass(&mut self, ms: u64) {
        self.harness.move_to(self.harness.now.mono_ms + ms);
        let (_, took) = self.spent.step(|| self.harness.shard.handle_timeout(self.harness.now));
        self.spent.decide += took;
        self.run();
    }

    fn heartbeat(&self, n: usize) -> Heartbeat {
        let m = &self.members[n];
        let joins = m.epoch == 0;
        Heartbeat {
            member: m.id.clone(),
            incarnation: m.incarnation,
            epoch: m.epoch,
            subscribed_topics: joins.then(|| [TopicName::from(TOPIC)].into()),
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
            let (entry, took) = self.spent.step(|| self.harness.next_entry());
            self.spent.decide += took;
            while let Some((ticket, result)) = self.harness.responses.pop() {
                match result {
                    Ok(Response::Heartbeat(v)) => self.take(ticket, &v),
                    Ok(Response::Left | Response::Removed) => {}
                    other => panic!("unexpected response to a heartbeat: {other:?}"),
                }
            }
            if let Some(entry) = entry {
                self.commit(&entry);
                continue;
            }
            let start = Instant::now();
            if !self.harness.run_job() {
                return;
            }
            self.spent.target += start.elapsed();
        }
    }
    /// Does with an entry what a node does, without the checks of the harness.
    fn commit(&mut self, entry: &LogEntry) {
        let shard = &mut self.harness.shard;
        let (bytes, _) = self.spent.step(|| entry.encode(FeatureLevel::NEWEST));
        self.spent.entries += 1;
        self.spent.entry_bytes += bytes.len() as u64;
        let decode = || LogEntry::decode(&bytes).expect("an entry is read as written").1;
        let (entry, _) = self.spent.step(decode);
        let (_, took) = self.spent.step(|| shard.replay(&entry));
        self.spent.replay += took;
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
