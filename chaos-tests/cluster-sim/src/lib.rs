//! A simulated cluster in one thread: three nodes with the real Raft, log, HTTP server and Rust
//! client on a simulated network, clocks and disks. A seed determines everything that happens.
//! Requires `--cfg madsim`.
//!
//! `plan` draws sizes and a schedule of [`Step`]s: faults and workload. `runner` starts the
//! cluster, runs the steps, ends all faults and checks that every group settles. `harness` contains
//! the nodes and the observations. `node_faults`, `disks`, `workload` and `scenarios` implement the
//! steps; `baton_raft::faults` injects faults below the nodes. `kafka` is a simulation of its own:
//! Kafka members whose offsets an upstream cluster stores. So is `node_commands`: every command of
//! an operator about nodes, `rewinds`: disks that lose acknowledged writes, and `copies`: a second
//! process of a running node.
#![cfg(madsim)]

mod checkers;
mod copies;
mod coverage;
mod disks;
mod events;
mod harness;
mod history;
mod kafka;
mod keys;
mod leases;
mod members;
mod node_commands;
mod node_faults;
mod plan;
mod rewinds;
mod runner;
mod scenarios;
mod settled;
mod sickness;
pub mod soak;
mod step;
mod timers;
mod warm;
mod workload;
mod writes;

pub use baton_checkers::{InvariantViolation, linear::Report};
pub use copies::{CopyCase, Survivor};
pub use coverage::{cover_events, fault_events, required_events};
pub use events::BATCH;
pub use history::ClientHistory;
pub use kafka::{KafkaRun, run_kafka_seed};
pub use node_commands::{NodeCase, NodeCommand};
pub use plan::{DRIFT_PPM, FAULTS, Fault, Mixing, Plan, PlannedStep, Target, is_mixed};
pub use rewinds::{RewindOutcome, run_rewind};
pub use sickness::Sickness;
pub use step::{Damage, Exit, Step, Traffic};

use baton_checkers::state::Waiver;
use baton_core_sim::{plan::EventCounts, timeline::Timeline, totals::RunCounts};
use baton_raft::faults;
use harness::Observed;
use madsim::runtime::Runtime;
use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering::Relaxed},
        mpsc,
    },
    time::Duration,
};

/// The result of a run.
pub struct ClusterRunResult {
    pub seed: u64,
    pub plan: Plan,
    /// The simulated time in ms and the description of the broken invariant.
    pub broken: Option<(u64, InvariantViolation)>,
    pub event_counts: EventCounts,
    /// Different faults have overlapped, and each has taken effect. See [`is_mixed`].
    pub is_mixed: bool,
    /// The cause of each overlap that was waived.
    pub waived: Vec<Waiver>,
    /// Equal for two runs of the same seed.
    pub digest: u64,
    pub events: u64,
    /// All events in order.
    pub log: Vec<String>,
    pub simulated_ms: u64,
    pub work: Work,
    /// The extent of the linearizability check.
    pub linearizability: Report,
    /// Owners and steps over time.
    pub timeline: Timeline,
}

impl ClusterRunResult {
    pub fn counts(&self) -> RunCounts<'_> {
        RunCounts {
            strict: self.plan.strict,
            events: &self.event_counts,
            grants: self.work.grants,
            waived: &self.waived,
            broken: self.broken.as_ref().map(|(_, why)| why),
        }
    }
}

/// The amount of work in a run. A run without work tests nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct Work {
    pub grants: u64,
    pub uses: u64,
    pub commits: u64,
    pub fetches: u64,
    pub leases: u64,
    pub responses: u64,
}

/// Runs seeds on `jobs` threads and passes the results to `each`, in any order.
pub fn run_seeds(
    seeds: impl IntoIterator<Item = u64>,
    jobs: usize,
    bug: u8,
    mut each: impl FnMut(ClusterRunResult),
) {
    let seeds: Vec<u64> = seeds.into_iter().collect();
    let (seeds, next, (sender, receiver)) = (&seeds, AtomicUsize::new(0), mpsc::channel());
    std::thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            let (next, sender) = (&next, sender.clone());
            scope.spawn(move || {
                loop {
                    let Some(seed) = seeds.get(next.fetch_add(1, Relaxed)) else { return };
                    // The receiver is gone: no more results are needed.
                    if sender.send(run_seed(*seed, bug)).is_err() {
                        return;
                    }
                }
            });
        }
        drop(sender);
        for o in receiver {
            each(o);
        }
    });
}
/// The CPU time of this process.
pub fn cpu_seconds() -> f64 {
    let mut t = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: `t` is a valid, writable timespec for the whole call. An error leaves zero, which is
    // printed as such.
    let _ = unsafe { libc::clock_gettime(libc::CLOCK_PROCESS_CPUTIME_ID, &mut t) };
    t.tv_sec as f64 + t.tv_nsec as f64 / 1e9
}

/// Runs a seed with a seeded bug (0 for none).
pub fn run_seed(seed: u64, bug: u8) -> ClusterRunResult {
    let mut plan = Plan::draw(seed);
    if bug == 30 {
        plan.guard_ms = 0;
    }
    run_plan(seed, plan, bug)
}

/// Runs a plan. It needs a thread of its own, because the simulator seeds the hash maps of a thread
/// only once.
pub fn run_plan(seed: u64, plan: Plan, bug: u8) -> ClusterRunResult {
    let observed = Arc::new(Mutex::new(Observed::default()));
    let (inside, drawn) = (observed.clone(), plan.clone());
    let run = std::thread::spawn(move || {
        baton_seeded_bugs::set(bug);
        faults::reset();
        let mut runtime = Runtime::with_seed_and_config(seed, madsim::Config::default());
        runtime.set_time_limit(Duration::from_secs(600));
        runtime.block_on(runner::run_cluster(drawn, inside));
    });
    let ended = run.join();
    let mut observed = observed.lock().unwrap_or_else(PoisonError::into_inner);
    if let Err(panic) = &ended {
        let text = panic
            .downcast_ref::<String>()
            .cloned()
            .or(panic.downcast_ref::<&str>().map(|s| s.to_string()))
            .unwrap_or_default();
        let now = observed.now_ms;
        observed
            .broken
            .get_or_insert((now, InvariantViolation { invariant: "panic", details: text }));
    }
    let mut timeline = std::mem::take(&mut observed.timeline);
    timeline.broken =
        observed.broken.as_ref().map(|(at, b)| (*at, format!("{}: {}", b.invariant, b.details)));
    ClusterRunResult {
        seed,
        plan,
        timeline,
        broken: observed.broken.take(),
        event_counts: std::mem::take(&mut observed.event_counts),
        waived: observed.waived_grants.values().copied().collect(),
        is_mixed: is_mixed(&observed.effective_steps),
        digest: observed.digest,
        events: observed.events,
        log: std::mem::take(&mut observed.log),
        simulated_ms: observed.now_ms,
        work: observed.work,
        linearizability: std::mem::take(&mut observed.linearizability),
    }
}
