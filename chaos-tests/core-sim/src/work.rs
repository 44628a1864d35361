//! Runs in which workers and their keys fail, and a checker asks whether keys are worked on.
//!
//! The log is reliable here, and a lost message is retried soon, so that the coordinator's decisions
//! account for nearly all idle time. Half of the runs lose 3 % of the requests and responses, but
//! never for a whole session. Workers report no load, so `load` behaves like `weighted`.

mod checks;
pub mod crashes;
mod plan;
mod process;
mod repairs;

use baton_checkers::{
    CheckResult,
    state::check_no_refused_batches,
    violation,
    work::{KeySample, WorkChecker},
};
use baton_coordinator::{
    command::*,
    types::{config::Setting, ids::*},
};
use baton_shard_harness::ShardHarness;
use plan::{Event, Plan, RESTART_MS, TOPIC, Trouble};
use process::Process;
use std::collections::BTreeSet;

const TICK_MS: u64 = 100;
/// After the trouble, the group must be even within this time. The longest suspension is shorter.
const RECOVERY_MS: u64 = 1_200_000;
/// The worker that an operator drains, and the key that an operator suspends.
const DRAINED: usize = 1;
const SUSPENDED: usize = 0;

/// What runs have measured, by name.
pub type Figures = Vec<(&'static str, u64)>;

/// Runs both plans of a seed. With `is_verbose`, prints them and the group's history.
pub fn run(seed: u64, is_verbose: bool, figures: &mut Figures) -> CheckResult {
    for plan in [Plan::draw(seed), Plan::draw_repair(seed)] {
        let mut run = Run::new(plan);
        let result = if run.plan.backoff_max_ms.is_some() { run.repair() } else { run.complete() };
        if is_verbose {
            println!("seed {seed}: {:?}", run.plan);
            run.log.iter().for_each(|line| println!("{line}"));
        }
        result?;
        figures.append(&mut run.figures);
    }
    Ok(())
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
    /// While nothing can start: the keys of the restarted worker, and other units that have stopped.
    orphans: BTreeSet<usize>,
    risked: BTreeSet<usize>,
    leaders: usize,
    is_draining: bool,
    /// The cold start is over.
    was_even: bool,
    /// The group's epoch, and the number of consecutive ticks that have raised it.
    epoch: (Epoch, u64),
    log: Vec<String>,
    figures: Figures,
}

fn key_name(n: usize) -> KeyName {
    format!("k{n:03}").into()
}

/// A library does not leave while a grant is on its way to it.
fn has_grants(w: &ShardHarness, p: &Process) -> bool {
    w.group().members.get(&p.member.id).is_some_and(|m| !m.assigned.is_empty())
}

impl Run {
    fn new(plan: Plan) -> Run {
        let topic = plan.has_topic.then_some((TOPIC, plan.keys as i32));
        let mut w = ShardHarness::new(topic.as_slice());
        w.set_config(Setting::Assignor, Some(plan.assignor));
        w.set_config(Setting::StandbyReplicas, Some(plan.has_standbys.into()));
        w.set_config(Setting::TakeoverTimeout, plan.has_takeover.then_some(250));
        w.set_config(Setting::SuspendAfter, Some(plan.suspend_after));
        let add = (0..plan.keys).map(|n| (key_name(n), plan.weights.get(n).copied())).collect();
        w.send(Command::Keys(KeysCommand::Change(KeysChange { add, ..KeysChange::default() })));
        let machine =
            |n| Machine { starts_at: w.now.mono_ms + n as u64 * 2 * TICK_MS, ..Machine::default() };
        Run {
            machines: (0..plan.workers).map(machine).collect(),
            checker: WorkChecker::new(plan.size(), plan.idle_max_ms),
            samples: vec![KeySample::default(); plan.size()],
            crashes: 0,
            isolated_after: None,
            isolated: BTreeSet::new(),
            innocent: BTreeSet::new(),
            orphans: BTreeSet::new(),
            risked: BTreeSet::new(),
            leaders: 1,
            is_draining: false,
            was_even: false,
            epoch: (0, 0),
            log: Vec::new(),
            figures: Figures::new(),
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

    /// The group recovers from the trouble, and again when the keys of the background are repaired.
    fn complete(&mut self) -> CheckResult {
        self.until(self.plan.during.end)?;
        self.recover()?;
        self.figures.extend([
            ("ms from a trouble until all is well", self.w.now.mono_ms - self.plan.during.end),
            (
                "idle time of healthy keys, in 1/10,000",
                (100.0 * self.checker.idle_percent()) as u64,
            ),
            ("rebalances", self.w.group().epoch as u64),
        ]);
        let healthy = self.samples.iter().filter(|s| s.is_healthy).count();
        self.checker.check_mean(healthy, self.plan.mean_idle_max_ms)?;
        self.plan.background_during.end = self.w.now.mono_ms;
        self.recover()
    }

    fn recover(&mut self) -> CheckResult {
        let now = self.w.now.mono_ms;
        let failing = (0..self.plan.size()).filter(|n| self.plan.fails(*n, now)).count();
        let is_shown = |run: &Run| run.reported() == (failing > 0).then_some(failing);
        while self.w.now.mono_ms < now + RECOVERY_MS {
            self.until(self.w.now.mono_ms + 10_000)?;
            let idle = self.samples.iter().filter(|s| !s.is_worked_on).count();
            if self.is_even() && self.has_whole_units() && idle == failing && is_shown(self) {
                return Ok(());
            }
        }
        let invariant = if is_shown(self) { "worked-on" } else { "reported" };
        violation(invariant, format!("the group has not recovered: {:?}", self.shares()))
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
        for p in self.machines.iter_mut().flat_map(|m| &mut m.process) {
            p.receive(&mut self.w, &self.plan);
        }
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
        self.leaders += 1;
        self.checker.note_new_leader();
        // It cannot know of a slow failure before the next attempt has failed.
        self.samples.iter_mut().for_each(|s| s.is_failing = false);
    }

    fn apply(&mut self, event: Event) {
        let command = match event {
            Event::AddWorker => return self.machines.push(Machine::default()),
            Event::NewLeader => return self.change_leader(0),
            Event::Stop(n) => {
                return self.machines[n].process.iter_mut().for_each(|p| p.hands_over = true);
            }
            Event::Pause => Command::Pause { for_ms: 30_000 },
            // A paused group refuses it, so the operator tries again.
            Event::Rebalance if self.w.group().pause.is_some() => {
                return self.plan.events.push((self.w.now.mono_ms + 10_000, event));
            }
            Event::Rebalance => Command::Rebalance,
            Event::Drain(draining) => {
                self.is_draining = draining;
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
        let mut p = machine.process.take().unwrap_or_else(|| Process::start(n, plan, now));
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
        } else if n == 0 && is_turn && matches!(plan.trouble, Trouble::NoStarts { .. }) {
            self.orphans.extend(p.keys.keys());
            machine.starts_at = now + RESTART_MS;
            self.w.send(p.member.leave_request());
        } else if p.hands_over && p.keys.is_empty() && !has_grants(&self.w, &p) {
            self.w.send(p.member.leave_request());
            // Failures end when a rollback has stopped every worker.
            if self.w.group().members.is_empty() {
                self.samples.iter_mut().for_each(|s| s.is_failing = false);
            }
        } else {
            p.send(&mut self.w, plan);
            machine.process = Some(p);
        }
    }
}
