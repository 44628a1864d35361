//! Kafka Streams members that are killed, that pause and lose messages, while leaders, topics and
//! settings change. No task has two users, and the group settles when the faults end.

use crate::{common::*, streams::heartbeat};

const PARTITIONS: i32 = 4;
const CHANGELOG: &str = "g-count-changelog";
const MEMBERS_MAX: usize = 6;

/// A thread of an instance. It stops tasks some time after it was told to, and only then starts
/// others, as Kafka's client does.
struct Thread {
    id: MemberId,
    process: String,
    epoch: Epoch,
    running: Tasks,
    target: Tasks,
    /// The next heartbeat names the tasks.
    reports: bool,
    sends_at: u64,
}

impl Thread {
    fn new(number: usize, now: u64) -> Self {
        Self {
            id: format!("m{number}").into(),
            // Two threads in each process.
            process: format!("p{}", number / 2),
            epoch: 0,
            running: Tasks::default(),
            target: Tasks::default(),
            reports: true,
            sends_at: now,
        }
    }

    fn heartbeat(&self) -> StreamsHeartbeat {
        let running = (self.epoch == 0 || self.reports).then_some(&self.running);
        heartbeat(&self.id, self.epoch, &self.process, running)
    }

    fn handle(&mut self, response: Result<ConsumerView, GroupError>, now: u64) {
        match response {
            Ok(view) => {
                let streams = view.streams.expect("a response for a Streams member");
                self.epoch = view.epoch;
                self.reports = false;
                if let Some(tasks) = streams.tasks {
                    self.target = tasks;
                }
                self.sends_at = now + view.heartbeat_interval_ms;
            }
            Err(GroupError::UnknownMember { .. } | GroupError::FencedMemberEpoch { .. }) => {
                let number = self.id.as_str()[1..].parse().expect("a number");
                *self = Thread::new(number, now);
            }
            Err(GroupError::Loading { .. } | GroupError::Unavailable { .. }) => {
                (self.reports, self.sends_at) = (true, now + 100);
            }
            Err(e) => panic!("{} would end: {e}", self.id),
        }
    }
}

struct Run {
    w: ShardHarness,
    r: Rng,
    threads: Vec<Thread>,
    started: usize,
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut w = ShardHarness::new(&[("t", PARTITIONS), (CHANGELOG, PARTITIONS)]);
        w.set_config(Setting::StreamsStandbys, Some(1));
        Self { w, r: Rng(seed), threads: Vec::new(), started: 0 }
    }

    fn faults(&mut self) {
        if self.threads.len() < MEMBERS_MAX && self.r.pct(5) {
            self.threads.push(Thread::new(self.started, self.w.now.mono_ms));
            self.started += 1;
        }
        if !self.threads.is_empty() && self.r.pct(3) {
            let at = self.r.below(self.threads.len() as u64) as usize;
            let thread = self.threads.remove(at);
            if self.r.pct(50) {
                // Refused if the member was removed meanwhile.
                let leave = StreamsHeartbeat { epoch: -1, ..thread.heartbeat() };
                let _ = self.w.streams_heartbeat(leave);
            }
        }
        if !self.threads.is_empty() && self.r.pct(2) {
            let at = self.r.below(self.threads.len() as u64) as usize;
            self.threads[at].sends_at += self.r.below(60_000);
        }
        if self.r.pct(2) {
            let metadata = self.w.metadata.clone();
            self.w.lead_with_older_metadata(metadata);
        }
        if self.r.pct(1) {
            self.w.set_config(Setting::StreamsStandbys, Some(self.r.below(3)));
        }
        match self.w.metadata.topics.contains_key(&CHANGELOG.into()) {
            true if self.r.pct(1) => self.w.delete_topic(CHANGELOG),
            false if self.r.pct(20) => self.w.declare(CHANGELOG, PARTITIONS),
            _ => {}
        }
    }

    /// `loses`: percentage of requests and responses that are lost.
    fn step(&mut self, loses: u64) {
        self.w.advance(1 + self.r.below(1_500));
        let now = self.w.now.mono_ms;
        for i in 0..self.threads.len() {
            let thread = &mut self.threads[i];
            if thread.running != thread.target && self.r.pct(40) {
                (thread.running, thread.reports) = (thread.target.clone(), true);
                thread.sends_at = thread.sends_at.min(now);
            }
            if now >= thread.sends_at && !self.r.pct(loses) {
                let response = self.w.streams_heartbeat(thread.heartbeat());
                match self.r.pct(loses) {
                    true => (thread.reports, thread.sends_at) = (true, now + 1_000),
                    false => thread.handle(response, now),
                }
            }
            self.check();
        }
    }

    /// What a removed member still runs is not protected: its session has ended.
    fn check(&self) {
        let Some(g) = self.w.shard.group(&"g".into()) else { return };
        let mut users: BTreeMap<&Partition, &MemberId> = BTreeMap::new();
        for t in self.threads.iter().filter(|t| t.epoch > 0) {
            if g.members.get(&t.id).is_none_or(|m| m.epoch == 0) {
                continue;
            }
            for task in &t.running.active {
                if let Some(other) = users.insert(task, &t.id) {
                    panic!("{other} and {} run {task:?}", t.id);
                }
            }
        }
        let mut roles: BTreeSet<(&str, &Partition)> = BTreeSet::new();
        for m in g.members.values() {
            let standby = m.streams.iter().flat_map(|s| &s.standby);
            for task in m.assigned.keys().chain(standby) {
                let process = m.process().expect("a Streams member");
                assert!(roles.insert((process, task)), "{process} has {task:?} twice");
            }
        }
    }

    fn settle(&mut self) {
        if !self.w.metadata.topics.contains_key(&CHANGELOG.into()) {
            self.w.declare(CHANGELOG, PARTITIONS);
        }
        if self.threads.is_empty() {
            self.threads.push(Thread::new(self.started, self.w.now.mono_ms));
        }
        let now = self.w.now.mono_ms;
        self.threads.iter_mut().for_each(|t| t.sends_at = now);
        // Longer than the sessions of those that were killed.
        for _ in 0..300 {
            self.step(0);
        }
        let g = self.w.group();
        assert_eq!(g.state(), GroupState::Stable);
        assert_eq!(g.members.len(), self.threads.len());
        let active: BTreeSet<Partition> =
            self.threads.iter().flat_map(|t| t.running.active.clone()).collect();
        assert_eq!(active.len(), PARTITIONS as usize);
        let processes: BTreeSet<&str> = self.threads.iter().map(|t| &*t.process).collect();
        let replicas = (g.config.streams.standbys as usize).min(processes.len() - 1);
        let standbys: usize = self.threads.iter().map(|t| t.running.standby.len()).sum();
        assert_eq!(standbys, replicas * PARTITIONS as usize);
    }
}

#[test]
fn a_task_never_has_two_users() {
    for seed in 0..30 {
        let run = std::panic::catch_unwind(|| {
            let mut run = Run::new(seed);
            for _ in 0..300 {
                run.faults();
                run.step(10);
            }
            run.settle();
        });
        assert!(run.is_ok(), "seed {seed} failed: its message is above");
    }
}
