//! Three replicas with a simplified consensus: one committed log, terms, and one leader with a
//! lease. Proposals commit late, pass to the next leader, or are lost.
//!
//! It guarantees what Raft guarantees and nothing more: committed entries stay, and two leases
//! never overlap.

use crate::{member::DriftingClock, plan::*};
use baton_checkers::{CheckResult, state::StateChecker, violation};
use baton_coordinator::{
    records::LogEntry, shard::*, types::config::Limits, types::ids::Term, types::state::ShardState,
    types::topics::Metadata,
};
use baton_testkit::Rng;
use std::{collections::VecDeque, sync::Arc};

/// One replica.
pub struct Replica {
    pub shard: Shard,
    pub clock: DriftingClock,
    pub up: bool,
    pub restart_at: Ms,
    pub applied: usize,
    /// (log index, state). It is serialized only when needed, because most snapshots are replaced
    /// first.
    snapshot: (usize, ShardState),
    pub image: Arc<Metadata>,
    /// The error of the wall clock. It only raises the lower limit of tokens and must not matter
    /// otherwise.
    wall_ahead_us: u64,
    /// The replica does nothing until this time; requests queue.
    pub paused: Ms,
    slow_pct: u64,
    /// When it began to lead, or its last lapse ended.
    pub led_at: Ms,
    /// When it last had to start all timers at full length.
    pub armed_at: Ms,
    /// The short lapses in its term.
    short_lapses: Vec<std::ops::Range<Ms>>,
}

impl Replica {
    /// How long short lapses have postponed a timer that started at `since`.
    pub fn postponed_since(&self, since: Ms) -> Ms {
        let later = self.short_lapses.iter().filter(|lapse| lapse.start >= since);
        later.map(|lapse| lapse.end - lapse.start).sum()
    }

    /// The snapshot as another node receives it.
    fn serialized_snapshot(&self) -> (usize, Vec<u8>) {
        let mut shard = Shard::new(1, limits());
        shard.replace_state(self.snapshot.1.clone());
        (self.snapshot.0, shard.snapshot())
    }
}

/// How a leader loses its leadership.
#[derive(Clone, Copy)]
pub enum LeaderChange {
    Crash,
    Disconnect,
    Transfer,
}

/// A replaced leader that does not know it yet.
#[derive(Clone, Copy, Debug)]
pub struct Deposed {
    pub node: usize,
    pub term: Term,
    pub lease_until: Ms,
    pub heal_at: Ms,
    late_step: bool,
}

/// The replicas and their log.
pub struct Replicas {
    pub nodes: Vec<Replica>,
    /// `None` is the first entry of a new leader.
    pub log: Vec<Option<LogEntry>>,
    pub term: Term,
    /// The elected leader. It serves requests once `ready` is true.
    pub leader: Option<usize>,
    pub ready: bool,
    elect_at: Ms,
    pub deposed: Option<Deposed>,
    pending: VecDeque<(Ms, LogEntry)>,
    /// (from, until): the leader has no contact with a majority, but no election takes place.
    lapse: Option<(Ms, Ms)>,
    /// Proposals commit no earlier than this.
    pub slow_until: Ms,
    pub force_deleted: bool,
    pub image: Arc<Metadata>,
    limits: Limits,
}

pub fn limits() -> Limits {
    // With the usual silence, a short session would expire before a process can be declared dead.
    Limits { history_max: 20, dead_silence_ms: 1_000, ..Limits::default() }
}
/// With `slow_work` every target is computed outside the shard.
fn limits_of(plan: &FaultPlan) -> Limits {
    let mut limits = limits();
    if plan.small_steps {
        (limits.step_heartbeats, limits.burst_joins) = (2, 2);
    }
    if plan.old_age {
        limits.tombstone_ms = 300;
    }
    if plan.slow_work {
        limits.offload_from = 1;
    } else if plan.small_steps && plan.commit_ms <= 50 {
        // With slower commits, a response with all partitions takes longer than a lease.
        limits.step_partitions = 1;
    }
    limits
}
const DAY_US: u64 = 86_400_000_000;
fn wall(now: Ms) -> u64 {
    1_000_000 + now * 1000
}

impl Replicas {
    pub fn new(r: &mut Rng, plan: &FaultPlan) -> Replicas {
        let new_replica = |_| Replica {
            shard: Shard::new(1, limits()),
            clock: DriftingClock {
                offset: r.below(1_000_000),
                drift_per_mille: if plan.drift { r.range(0, 100) as i64 - 50 } else { 0 },
            },
            up: true,
            restart_at: 0,
            applied: 0,
            snapshot: (0, ShardState::default()),
            image: Arc::default(),
            paused: 0,
            wall_ahead_us: *r.pick(&[0, 0, 250_000, 60_000_000, 30 * DAY_US]).unwrap_or(&0),
            slow_pct: r.range(5, 60),
            led_at: 0,
            armed_at: 0,
            short_lapses: Vec::new(),
        };
        let mut nodes: Vec<Replica> = (0..3).map(new_replica).collect();
        let limits = limits_of(plan);
        nodes.iter_mut().for_each(|n| n.shard = Shard::new(1, limits.clone()));
        Replicas {
            nodes,
            log: Vec::new(),
            term: 0,
            leader: None,
            ready: false,
            elect_at: 0,
            deposed: None,
            pending: VecDeque::new(),
            lapse: None,
            slow_until: 0,
            force_deleted: false,
            image: Arc::default(),
            limits,
        }
    }
    /// The monotonic and the wall clock of a node.
    pub fn clocks(&self, n: usize, now: Ms) -> Now {
        Now {
            mono_ms: self.nodes[n].clock.at(now),
            wall_us: wall(now) + self.nodes[n].wall_ahead_us,
        }
    }
    /// Whether a lease check of this node in this term succeeds now.
    pub fn lease(&self, n: usize, term: Term, now: Ms) -> bool {
        if !self.nodes[n].up {
            return false;
        }
        if let Some(d) = self.deposed
            && d.node == n
        {
            return d.term == term && now < d.lease_until;
        }
        self.leader == Some(n)
            && self.term == term
            && self.lapse.is_none_or(|(from, _)| now < from + LEASE_AGE)
    }
    pub fn healthy(&self) -> bool {
        self.leader.is_some()
            && self.ready
            && self.deposed.is_none()
            && self.lapse.is_none()
            && self.nodes.iter().all(|n| n.up)
    }
    /// Whether the leader is ready and has applied everything that it has proposed.
    pub fn nothing_in_flight(&self) -> bool {
        self.ready
            && self.lapse.is_none()
            && self.pending.is_empty()
            && self
                .leader
                .is_some_and(|n| self.nodes[n].up && self.nodes[n].applied == self.log.len())
    }
    /// The replica with the highest applied index.
    pub fn newest(&self) -> &Replica {
        self.nodes.iter().filter(|n| n.up).max_by_key(|n| n.applied).unwrap_or(&self.nodes[0])
    }
    /// Accepts a proposal of the current leader.
    pub fn propose(&mut self, n: usize, entry: LogEntry, now: Ms, delay: Ms) {
        let current = self.leader == Some(n)
            && self.ready
            && entry.term == self.term
            && self.deposed.is_none_or(|d| d.node != n);
        if current {
            let at =
                self.pending.back().map_or(0, |(at, _)| *at).max(now + delay).max(self.slow_until);
            self.pending.push_back((at, entry));
        }
    }
    /// Removes the leader and schedules the next election.
    pub fn change_leader(&mut self, r: &mut Rng, now: Ms, change: LeaderChange) {
        let Some(n) = self.leader.take() else { return };
        self.ready = false;
        match change {
            LeaderChange::Crash => self.crash(n, now + r.range(500, 8_000)),
            LeaderChange::Disconnect => {
                let heal_at = now + r.range(500, 10_000);
                self.deposed = Some(Deposed {
                    node: n,
                    term: self.term,
                    lease_until: now + LEASE_AGE,
                    heal_at,
                    late_step: r.pct(50),
                });
            }
            LeaderChange::Transfer => self.nodes[n].shard.step_down(),
        }
        self.elect_at = now + 600 + r.below(2_000);
        // The log of the next leader contains a prefix of the pending entries. The others are lost.
        let keep = r.below(self.pending.len() as u64 + 1) as usize;
        self.pending.truncate(keep);
    }
    pub fn crash(&mut self, n: usize, restart_at: Ms) {
        let node = &mut self.nodes[n];
        (node.up, node.restart_at) = (false, restart_at);
        node.shard = Shard::new(1, self.limits.clone());
    }
    pub fn lapse(&mut self, now: Ms, until: Ms) {
        self.lapse = Some((now, until));
    }

    /// Runs restarts, elections, commits and applied entries.
    pub fn step(
        &mut self,
        now: Ms,
        r: &mut Rng,
        faults_over: bool,
        checker: &mut StateChecker,
        events: &mut EventCounts,
    ) -> CheckResult {
        for n in 0..self.nodes.len() {
            if !self.nodes[n].up && (now >= self.nodes[n].restart_at || faults_over) {
                self.restart(n, now)?;
            }
        }
        if let Some(d) = self.deposed.take_if(|d| now >= d.heal_at || faults_over) {
            if d.late_step {
                self.apply(d.node, usize::MAX, checker)?;
            }
            self.nodes[d.node].shard.step_down();
        }
        if let Some((from, _)) = self.lapse.take_if(|(_, until)| now >= *until || faults_over)
            && let (Some(n), true) = (self.leader, self.ready)
        {
            self.resume(n, now.min(from + LEASE_AGE), now, events);
        }
        if self.leader.is_none() && now >= self.elect_at {
            self.elect(r, events);
        }
        if self.lapse.is_none() && self.ready {
            while self.pending.front().is_some_and(|(at, _)| *at <= now) {
                self.log.extend(self.pending.pop_front().map(|(_, e)| Some(e)));
            }
        }
        for n in 0..self.nodes.len() {
            if self.nodes[n].up
                && now >= self.nodes[n].paused
                && self.deposed.is_none_or(|d| d.node != n)
            {
                self.run_node(n, now, r, faults_over, checker, events)?;
            }
        }
        Ok(())
    }

    fn restart(&mut self, n: usize, now: Ms) -> CheckResult {
        let (applied, bytes) = self.nodes[n].serialized_snapshot();
        let Ok(shard) = Shard::restore(1, self.limits.clone(), &bytes) else {
            return violation("replicas-agree", "a snapshot cannot be restored");
        };
        let (image, clocks) = (self.nodes[n].image.clone(), self.clocks(n, now));
        let node = &mut self.nodes[n];
        (node.shard, node.applied, node.up) = (shard, applied, true);
        node.shard.update_metadata(image, clocks);
        Ok(())
    }

    fn elect(&mut self, r: &mut Rng, events: &mut EventCounts) {
        let candidates: Vec<usize> = (0..self.nodes.len())
            .filter(|n| self.nodes[*n].up && self.deposed.is_none_or(|d| d.node != *n))
            .collect();
        if candidates.len() >= 2
            && let Some(n) = r.pick(&candidates)
        {
            self.term += 1;
            events.hit("elections");
            self.log.extend(self.pending.drain(..).map(|(_, e)| Some(e)));
            self.log.push(None);
            self.leader = Some(*n);
        }
    }

    fn lead(&mut self, n: usize, now: Ms) {
        let clocks = self.clocks(n, now);
        self.nodes[n].shard.lead(n as u64, self.term, clocks);
        (self.nodes[n].led_at, self.nodes[n].armed_at) = (now, now);
        self.nodes[n].short_lapses.clear();
    }

    /// Ends a lapse of the lease that began at `from`.
    fn resume(&mut self, n: usize, from: Ms, now: Ms, events: &mut EventCounts) {
        let clocks = self.clocks(n, now);
        let lapse_ms = clocks.mono_ms - self.clocks(n, from).mono_ms;
        let node = &mut self.nodes[n];
        node.shard.resume(lapse_ms, clocks);
        node.led_at = now;
        if lapse_ms > baton_coordinator::shard::SHORT_LAPSE_MS {
            node.armed_at = now;
        } else {
            events.hit("timers postponed by a short lapse");
            node.short_lapses.push(from..now);
        }
    }

    /// Applies entries, starts a new leader, and takes or installs snapshots.
    fn run_node(
        &mut self,
        n: usize,
        now: Ms,
        r: &mut Rng,
        faults_over: bool,
        checker: &mut StateChecker,
        events: &mut EventCounts,
    ) -> CheckResult {
        let leads = self.leader == Some(n);
        if r.pct(if leads { 60 } else { self.nodes[n].slow_pct }) || faults_over {
            let most = if faults_over { usize::MAX } else { r.range(1, 4) as usize };
            self.apply(n, most, checker)?;
        }
        if leads && !self.ready && self.nodes[n].applied == self.log.len() {
            self.lead(n, now);
            self.ready = true;
            if self.nodes[n].wall_ahead_us >= DAY_US {
                events.hit("leader with a wall clock 30 days ahead");
            }
        }
        if r.ppm(5_000) {
            let from = r.below(3) as usize;
            if !leads && from != n && self.nodes[from].snapshot.0 > self.nodes[n].applied {
                events.hit("snapshot of another node installed");
                self.install_snapshot(n, from, now)?;
            }
        }
        if r.ppm(8_000) {
            let node = &mut self.nodes[n];
            node.snapshot = (node.applied, node.shard.state().clone());
        }
        Ok(())
    }

    fn install_snapshot(&mut self, n: usize, from: usize, now: Ms) -> CheckResult {
        let (applied, bytes) = self.nodes[from].serialized_snapshot();
        let (image, clocks) = (self.nodes[n].image.clone(), self.clocks(n, now));
        let node = &mut self.nodes[n];
        if node.shard.install(&bytes).is_err() {
            return violation("replicas-agree", "a snapshot cannot be installed");
        }
        node.applied = applied;
        node.shard.update_metadata(image, clocks);
        Ok(())
    }

    fn apply(&mut self, n: usize, most: usize, checker: &mut StateChecker) -> CheckResult {
        let node = &mut self.nodes[n];
        let end = self.log.len().min(node.applied.saturating_add(most));
        while node.applied < end {
            let entry = &self.log[node.applied];
            let before = node.shard.state().sequence;
            if let Some(e) = entry {
                node.shard.replay(e);
            }
            let history = node.shard.take_history();
            let took_effect = node.shard.state().sequence != before;
            node.applied += 1;
            checker.check_history(node.applied, history)?;
            checker.check_entry(
                node.applied,
                entry.as_ref(),
                took_effect,
                self.force_deleted,
                &node.shard,
            )?;
        }
        Ok(())
    }
}
