//! Runs in which workers and their keys fail, and a checker asks whether keys are worked on.
//!
//! The network and the log are reliable here, so that the coordinator's decisions account for all
//! idle time.

pub mod crashes;
mod plan;
mod process;

use baton_checkers::{
    CheckResult,
    state::check_no_refused_batches,
    violation,
    work::{KeySample, WorkChecker},
};
use baton_coordinator::{
    command::*,
    types::{config::Setting, encoding::FeatureLevel, ids::*, topics::MetaCommand},
};
use baton_shard_harness::ShardHarness;
use plan::{Event, LOAD_MS, Library, Plan, Trouble};
use process::{Process, State};
use std::collections::BTreeSet;

const TICK_MS: u64 = 100;
/// After the trouble, the group must be even within this time. The longest suspension is shorter.
const RECOVERY_MS: u64 = 1_200_000;
/// The worker that an operator drains, and the key that an operator suspends.
const DRAINED: usize = 1;
const SUSPENDED: usize = 0;

/// Runs one seed. With `is_verbose`, prints its plan and the group's history.
pub fn run(seed: u64, is_verbose: bool) -> CheckResult {
    let mut run = Run::new(Plan::draw(seed));
    let result = run.until(run.plan.during.end).and_then(|()| run.recover());
    if is_verbose {
        println!("seed {seed}: {:?}", run.plan);
        run.log.iter().for_each(|line| println!("{line}"));
    }
    result
}

#[derive(Default)]
struct Machine {
    process: Option<Process>,
    starts_at: u64,
    restart_delay_ms: u64,
}

struct Run {
    plan: Plan,
    w: ShardHarness,
    machines: Vec<Machine>,
    checker: WorkChecker,
    samples: Vec<KeySample>,
    crashes: usize,
    /// The number of crashes until each poison key had been suspended by itself.
    isolated_after: Option<usize>,
    isolated: BTreeSet<usize>,
    /// Healthy keys that Baton has suspended.
    innocent: BTreeSet<usize>,
    log: Vec<String>,
}

fn key_name(n: usize) -> KeyName {
    format!("k{n:03}").into()
}

impl Run {
    fn new(plan: Plan) -> Run {
        let mut w = ShardHarness::new(&[]);
        w.change_metadata(MetaCommand::RaiseFeatureLevel { level: FeatureLevel::NEWEST });
        w.set_config(Setting::Assignor, Some(plan.assignor));
        w.set_config(Setting::StandbyReplicas, Some(plan.has_standbys.into()));
        w.set_config(Setting::TakeoverTimeout, plan.has_takeover.then_some(250));
        w.set_config(Setting::SuspendAfter, Some(plan.suspend_after));
        let add = (0..plan.keys).map(|n| (key_name(n), None)).collect();
        w.send(Command::Keys(KeysCommand::Change(KeysChange { add, ..KeysChange::default() })));
        let machine =
            |n| Machine { starts_at: w.now.mono_ms + n as u64 * 2 * TICK_MS, ..Machine::default() };
        Run {
            machines: (0..plan.workers).map(machine).collect(),
            checker: WorkChecker::new(plan.keys, plan.idle_max_ms),
            samples: vec![KeySample::default(); plan.keys],
            crashes: 0,
            isolated_after: None,
            isolated: BTreeSet::new(),
            innocent: BTreeSet::new(),
            log: Vec::new(),
            plan,
            w,
        }
    }

    fn until(&mut self, end: u64) -> CheckResult {
        while self.w.now.mono_ms < end {
            self.tick()?;
        }
        check_no_refused_batches(1, &self.w.shard)
    }

    fn recover(&mut self) -> CheckResult {
        while self.w.now.mono_ms < self.plan.during.end + RECOVERY_MS {
            self.until(self.w.now.mono_ms + 10_000)?;
            if self.is_even() && self.samples.iter().all(|s| s.is_worked_on) && !self.is_reported()
            {
                return Ok(());
            }
        }
        let invariant = if self.is_reported() { "reported" } else { "worked-on" };
        violation(invariant, format!("the group has not recovered: {:?}", self.counts()))
    }

    fn counts(&self) -> Vec<usize> {
        self.machines.iter().map(|m| m.process.as_ref().map_or(0, |p| p.keys.len())).collect()
    }

    fn is_even(&self) -> bool {
        self.counts().iter().all(|n| n.abs_diff(self.plan.keys / self.machines.len()) <= 1)
    }

    fn is_reported(&self) -> bool {
        self.w.shard.stalled_groups(None, self.w.now).values().any(|x| x.problem.is_some())
    }

    fn tick(&mut self) -> CheckResult {
        let logged = self.w.history.last_key_value().map(|((_, n), _)| *n);
        self.w.advance(TICK_MS);
        if self.plan.trouble == Trouble::Outage && self.w.now.mono_ms == self.plan.during.start {
            self.change_leader(60_000);
        }
        let now = self.w.now.mono_ms;
        for (_, event) in self.plan.events.extract_if(.., |(at, _)| *at <= now).collect::<Vec<_>>()
        {
            self.log.push(format!("{now}: {event:?}"));
            self.apply(event);
        }
        self.machines.iter_mut().flat_map(|m| &mut m.process).for_each(|p| p.receive(&mut self.w));
        self.w.responses.clear();
        (0..self.machines.len()).for_each(|n| self.run_machine(n, now));
        self.w.run();
        let new: Vec<_> =
            self.w.history.iter().rev().take_while(|((_, n), _)| Some(*n) > logged).collect();
        self.log.extend(new.iter().rev().map(|(_, h)| format!("{now}: {}", h.cause)));
        self.check(now)
    }

    fn change_leader(&mut self, after_ms: u64) {
        let w = &mut self.w;
        let term = w.shard.leading_term().unwrap_or(0);
        w.shard.step_down();
        w.run();
        w.move_to(w.now.mono_ms + after_ms);
        w.shard.lead(1, term + 1, w.now);
        self.checker.note_new_leader();
    }

    fn apply(&mut self, event: Event) {
        let command = match event {
            Event::AddWorker => return self.machines.push(Machine::default()),
            Event::NewLeader => return self.change_leader(0),
            Event::Pause => Command::Pause { for_ms: 30_000 },
            Event::Drain(draining) => {
                let members = self.machines[DRAINED].process.iter().map(|p| p.member.id.clone());
                Command::Drain(Drain {
                    members: members.collect(),
                    racks: BTreeSet::new(),
                    draining,
                })
            }
            Event::Suspend(suspends) => {
                let mut change = KeysChange::default();
                let names = if suspends { &mut change.suspend } else { &mut change.resume };
                names.insert(key_name(SUSPENDED));
                Command::Keys(KeysCommand::Change(change))
            }
        };
        self.w.send(command);
    }

    fn run_machine(&mut self, n: usize, now: u64) {
        let (plan, machine) = (&self.plan, &mut self.machines[n]);
        if now < machine.starts_at {
            return;
        }
        let mut p = machine.process.take().unwrap_or_else(|| Process::start(n, now));
        let is_turn = now == plan.during.start + 30_000 * n as u64;
        p.hands_over |= is_turn && plan.trouble == Trouble::Deployment { kills: false };
        let is_killed = match plan.trouble {
            Trouble::CrashLoop(count) => {
                n < count && plan.during.contains(&now) && now >= p.started_at + 4_000
            }
            Trouble::Crash(count) => n < count && now == plan.during.start,
            Trouble::Deployment { kills } => kills && is_turn,
            _ => false,
        };
        if is_killed || !p.work(plan, now) {
            machine.restart_delay_ms = match plan.backs_off {
                false => 1_000,
                true if now >= p.started_at + 600_000 => 10_000,
                true => (2 * machine.restart_delay_ms).clamp(10_000, 300_000),
            };
            machine.starts_at = now + machine.restart_delay_ms;
            self.crashes += 1;
            self.log.push(format!("{now}: {} crashes with {:?}", p.member.id, p.keys.keys()));
            p.crash(&mut self.w);
        } else if p.hands_over && p.keys.is_empty() {
            self.w.send(p.member.leave_request());
        } else {
            p.send(&mut self.w, plan);
            machine.process = Some(p);
        }
    }

    fn check(&mut self, now: u64) -> CheckResult {
        let (plan, g) = (&self.plan, self.w.group());
        // The first worker has got all keys, and has not loaded any yet.
        if now == 1_000 + LOAD_MS && plan.library != Library::Old && !self.is_even() {
            return violation("worked-on", format!("after a cold start: {:?}", self.counts()));
        }
        for (n, s) in self.samples.iter_mut().enumerate() {
            s.is_healthy = now >= plan.during.start && !plan.is_bad(n) && g.pause.is_none();
            (s.is_worked_on, s.is_suspended) = (false, false);
        }
        for (n, key) in self.machines.iter().flat_map(|m| &m.process).flat_map(|p| &p.keys) {
            let s = &mut self.samples[*n as usize];
            if key.state == State::Working && std::mem::replace(&mut s.is_worked_on, true) {
                return violation("one-believer", format!("two processes work on key {n}"));
            }
            if key.state != State::Loading {
                s.is_failing = !s.is_worked_on;
            }
            // Such a worker has chosen to keep the key.
            let is_kept = plan.library == Library::RetriesForever
                && matches!(plan.trouble, Trouble::FailingWorker(_));
            s.is_healthy &= !(is_kept && s.is_failing);
        }
        for (n, suspension) in g.suspensions().map(|(n, s)| (n as usize, s)) {
            (self.samples[n].is_suspended, self.samples[n].is_failing) = (true, false);
            match suspension.until_ms {
                None => self.samples[n].is_healthy = false,
                Some(_) if !plan.is_bad(n) => _ = self.innocent.insert(n),
                Some(_) if !suspension.is_trial => _ = self.isolated.insert(n),
                Some(_) => {}
            }
        }
        if plan.trouble == Trouble::Poison(self.isolated.len()) {
            self.isolated_after.get_or_insert(self.crashes);
        }
        self.checker.check(&self.samples, self.is_reported(), TICK_MS)
    }
}
