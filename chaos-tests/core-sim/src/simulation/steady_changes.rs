//! A phase after the faults, in which one group's keys, values and pools keep changing while its
//! handlers are slow to stop.
//!
//! A group at rest cannot show that one change waits for another. So a join, a drain, an aborted
//! rollout and a crash happen during the changes here, and each has a time limit. The checkers of
//! the other phases continue, among them those of `prompt` and `maximum`.

mod workload;

use super::*;
use baton_coordinator::{
    load::SLOT_MS,
    types::{
        config::{ASSIGNOR_NAMES, Setting},
        keys::keys_topic,
        state::{Group, Member},
        upcoming::Profile,
    },
};
use workload::{KEYS, OWN_POOL, SHARED_POOL, Workload};

const GROUP: &str = "busy";
/// The share of runs with this phase.
const RUNS_PCT: u64 = 25;
/// The protocol's part of a move: one heartbeat interval, and four requests that each wait for an
/// entry in flight and then for their own.
const PROTOCOL_MS: Ms = 4_000;
/// The same for a preparation, with the time that it takes.
const PREPARATION_MS: Ms = 5_000;
/// How long `load` keeps a new member waiting, and how long it needs for a first measurement.
const LOAD_WAIT_MS: Ms = 45_000;
/// What the fourth member must get: an even share, less one for the rounding in each pool.
const SHARE: usize = KEYS / 4 - 1;

pub const REQUIRED_EVENTS: [&str; 10] = [
    "key placed",
    "key placed while a target is due",
    "response with a difference",
    "join during steady changes",
    "join during steady changes, by load",
    "join during steady changes, with a limit on moves",
    "member at its maximum while it releases",
    "key returns during its release",
    "commit during a release",
    "value changed at a dead member",
];

/// How a run sets the phase up.
#[derive(Debug)]
struct Setup {
    assignor: &'static str,
    /// 0: no limit.
    moves_max: u64,
    prepares: bool,
    /// The longest time that an ordinary handler takes to stop.
    stop_ms: Ms,
    /// The time between two changes. Rare ones matter too, because each causes a new target.
    interval_ms: Ms,
}

impl Setup {
    fn draw(r: &mut Rng, is_strict: bool) -> Setup {
        let assignor = ASSIGNOR_NAMES[r.below(ASSIGNOR_NAMES.len() as u64) as usize];
        let has_limit = !is_strict && r.pct(60);
        Setup {
            assignor: if has_limit && assignor != "load" { "weighted" } else { assignor },
            moves_max: u64::from(has_limit),
            prepares: r.pct(20),
            stop_ms: [2_000, 6_000][r.below(2) as usize],
            interval_ms: [300, 1_000, 5_000, 20_000][r.below(4) as usize],
        }
    }

    /// The time limit for the moves of one target.
    fn round_ms(&self) -> Ms {
        PROTOCOL_MS + self.stop_ms + if self.prepares { PREPARATION_MS } else { 0 }
    }

    /// The time in which a new member gets its share. Moves that have already begun cost a round.
    fn join_ms(&self) -> Ms {
        let rounds = 1 + if self.moves_max > 0 { SHARE as u64 } else { 1 };
        match self.assignor {
            "load" => LOAD_WAIT_MS + rounds * SLOT_MS + self.round_ms(),
            _ => rounds * self.round_ms(),
        }
    }
}

struct Phase {
    setup: Setup,
    workload: Workload,
}

impl Simulation {
    pub(super) fn run_steady_changes(&mut self, seed: u64) -> CheckResult {
        let mut r = Rng(seed ^ 0xb05e);
        if !r.pct(RUNS_PCT) {
            return Ok(());
        }
        let setup = Setup::draw(&mut r, self.plan.strict);
        self.log_event(|_| format!("steady changes begin: {setup:?}"));
        // Short request timeouts are a fault, and the rare fields would make the group a singleton.
        self.plan.timeout_ms = 5_000;
        self.plan.rare_fields = false;
        self.plan.by_load = setup.assignor == "load";
        if setup.moves_max > 0 {
            let settings = [(Setting::MovesMax, Some(setup.moves_max))].into();
            self.change_metadata(MetaCommand::SetGroupConfig { group: GROUP.into(), settings });
        }
        let workload = Workload::start(self, r, setup.interval_ms);
        let mut phase = Phase { setup, workload };
        self.start_first_workers(&mut phase)?;
        self.check_join_finishes(&mut phase)?;
        self.check_drain_finishes(&mut phase)?;
        self.abort_rollout(&mut phase)?;
        self.check_dead_member_expires(&mut phase)?;
        self.log_event(|_| "steady changes end".into());
        self.settle(self.now + SETTLE, |w| w.check_group_settled(&GROUP.into()))
    }

    fn start_first_workers(&mut self, phase: &mut Phase) -> CheckResult {
        // This worker alone has the slowest keys, so these never move.
        self.start_worker(phase, "stays", &[SHARED_POOL, OWN_POOL]);
        self.start_worker(phase, "drained", &[SHARED_POOL]);
        let capped = self.start_worker(phase, "capped", &[]);
        self.processes[capped].upcoming.profile.max_partitions = Some(SHARE as u32);
        let measured_ms = if self.plan.by_load { LOAD_WAIT_MS } else { 0 };
        self.change_keys_for(phase, phase.setup.round_ms() + measured_ms)
    }

    fn check_join_finishes(&mut self, phase: &mut Phase) -> CheckResult {
        self.event_counts.hit(match phase.setup {
            Setup { assignor: "load", .. } => "join during steady changes, by load",
            Setup { moves_max: 1.., .. } => "join during steady changes, with a limit on moves",
            _ => "join during steady changes",
        });
        let joined = self.start_worker(phase, "joined", &[SHARED_POOL]);
        // Some of its keys are always stopping, so all that it has started count.
        let mut started = BTreeSet::new();
        let limit_ms = phase.setup.join_ms();
        let has_share = self.change_keys_until(phase, limit_ms, |w| {
            started.extend(w.processes[joined].owned.keys().cloned());
            started.len() >= SHARE
        })?;
        if !has_share {
            let text = format!("{GROUP}: a new member has got only {started:?} in {limit_ms} ms");
            return violation("live", text);
        }
        Ok(())
    }

    fn check_drain_finishes(&mut self, phase: &mut Phase) -> CheckResult {
        let drain = Drain { members: ["drained".into()].into(), racks: [].into(), draining: true };
        self.send_admin_call(&GROUP.into(), Command::Drain(drain));
        let limit_ms = phase.setup.round_ms();
        let is_drained = |m: &Member| m.draining && m.grants().next().is_none();
        if !self
            .change_keys_until(phase, limit_ms, |w| w.worker("drained").is_some_and(is_drained))?
        {
            return violation("live", format!("{GROUP}: a drain takes more than {limit_ms} ms"));
        }
        Ok(())
    }

    /// A worker leaves while the others are still releasing keys for it. One without statements
    /// replaces it, as a program that uses plain HTTP would.
    fn abort_rollout(&mut self, phase: &mut Phase) -> CheckResult {
        let aborted = self.start_worker(phase, "aborted", &[SHARED_POOL]);
        self.change_keys_for(phase, 1_500)?;
        self.leave(aborted, false);
        self.change_keys_for(phase, phase.setup.stop_ms)?;
        let plain = self.start_worker(phase, "plain", &[SHARED_POOL]);
        self.processes[plain].statements.known = false;
        self.processes[plain].upcoming.profile.max_partitions = Some(SHARE as u32);
        Ok(())
    }

    fn check_dead_member_expires(&mut self, phase: &mut Phase) -> CheckResult {
        let is_joined = |p: &HttpMember| p.group.as_str() == GROUP && p.id.as_str() == "joined";
        let dead = self.processes.iter().position(is_joined).expect("the worker has started");
        self.kill(dead);
        phase.workload.dead = Some("joined".into());
        // The leader's clock may be 5 % slow. The last heartbeat and the removal each take an entry.
        let limit_ms = GroupConfig::default().session_timeout_ms * 100 / 95 + PROTOCOL_MS / 2;
        if !self.change_keys_until(phase, limit_ms, |w| w.worker("joined").is_none())? {
            let text = format!("{GROUP}: a worker is still a member {limit_ms} ms after its death");
            return violation("timers", text);
        }
        Ok(())
    }

    /// A handler that has not returned can commit, even if its key has come back meanwhile.
    pub(super) fn check_last_commit(
        &self,
        call: &Call,
        offset: &CommitOffset,
        why: CommitError,
    ) -> CheckResult {
        let Some(process) = call.process.map(|i| &self.processes[i]) else { return Ok(()) };
        let is_in_use = process.beliefs(self.now).any(|(_, token)| token == offset.token.0);
        if call.group.as_str() == GROUP && is_in_use && why != CommitError::StaleCommit {
            let (name, p) = (&process.name, &offset.partition);
            return violation("last-commit", format!("{name} cannot commit for {p}: {why:?}"));
        }
        Ok(())
    }

    /// Starts a worker that serves the default pool besides `pools`, and returns its index.
    fn start_worker(&mut self, phase: &Phase, id: &str, pools: &[&str]) -> usize {
        self.incarnations += 1;
        let name = format!("{GROUP}/{id}#{}", self.incarnations);
        self.log_event(|_| format!("{name} starts"));
        let (incarnation, clock) = (self.incarnations << 96 | 7, DriftingClock::default());
        let topics = [keys_topic().clone()].into();
        let mut p = HttpMember::new(id, name, incarnation, GROUP.into(), clock, topics, self.now);
        p.slow_pct = 100;
        p.slow_ms = phase.setup.stop_ms;
        p.hang_pct = 0;
        // No time limit can hold for a worker that withholds its confirmations.
        p.omit_owned_pct = 0;
        p.wait_ms = if self.rng.pct(50) { 800 } else { 0 };
        p.statements.known = true;
        p.preferences.assignor = Some(phase.setup.assignor.into());
        let pools = pools.iter().chain(&["default"]).map(|pool| PoolName::from(*pool)).collect();
        p.upcoming.profile =
            Profile { prepares: phase.setup.prepares, max_partitions: None, pools };
        p.upcoming.is_reliable = true;
        self.processes.push(p);
        self.processes.len() - 1
    }

    fn busy_group(&self) -> Option<&Group> {
        self.replicas.newest().shard.group(&GROUP.into())
    }

    fn worker(&self, id: &str) -> Option<&Member> {
        self.busy_group()?.members.get(&MemberId::from(id)).map(|member| &**member)
    }

    fn change_keys_for(&mut self, phase: &mut Phase, ms: Ms) -> CheckResult {
        self.change_keys_until(phase, ms, |_| false).map(drop)
    }

    /// Returns whether `is_done` became true within the limit.
    fn change_keys_until(
        &mut self,
        phase: &mut Phase,
        limit_ms: Ms,
        mut is_done: impl FnMut(&Simulation) -> bool,
    ) -> Result<bool, InvariantViolation> {
        let deadline = self.now + limit_ms;
        while self.now < deadline {
            phase.workload.step(self);
            self.step()?;
            if is_done(self) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
