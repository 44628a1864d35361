//! Runs many seeds on several threads and prints a summary.

use crate::{
    RunResult,
    plan::{BATCH, CLIENT_FAULTS, FAULTS, REQUIRED_EVENTS},
    request_fields, run,
    simulation::{steady_changes, streams},
    totals::{RunCounts, Totals},
};
use anyhow::{Result, bail};
use baton_checkers::{linear::Report, names::checked_by};
use std::{
    ops::Range,
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Instant,
};

/// Every n-th seed runs twice to verify that runs are deterministic. The number is odd, so that both
/// kinds of runs are repeated.
const REPEAT_INTERVAL: u64 = 99;

/// The sum of several runs.
#[derive(Default)]
pub struct Summary {
    pub totals: Totals,
    pub linearizability: Report,
    seeds: Range<u64>,
    bug: u8,
    failed: Vec<u64>,
    slowest_ms: u64,
    simulated_ms: u64,
    repeated: u64,
    digest: u64,
}

impl Summary {
    /// `repeated` is the digest of a second run, if there was one.
    fn add(&mut self, o: RunResult, repeated: Option<u64>) {
        let seed = o.seed;
        if repeated.is_some_and(|digest| digest != o.digest) {
            println!("seed {seed}: the second run differs from the first");
            self.failed.push(seed);
        }
        if let Some((at, why)) = &o.broken {
            let replay = replay_command(seed, self.bug);
            println!("seed {seed}: {why} (at {at} ms)\n  replay: {replay}");
            self.failed.push(seed);
        }
        let counts = RunCounts {
            strict: o.plan.strict,
            events: &o.event_counts,
            grants: o.grants,
            waived: &o.waived,
            broken: o.broken.as_ref().map(|(_, why)| why),
        };
        self.totals.add(counts, &[FAULTS, CLIENT_FAULTS].concat());
        self.linearizability += o.linearizability;
        self.slowest_ms = self.slowest_ms.max(o.settled_after);
        self.simulated_ms += o.simulated_ms;
        self.repeated += u64::from(repeated.is_some());
        self.digest = self.digest.wrapping_add(o.digest);
    }

    /// The events that should have occurred.
    fn missing(&self) -> Vec<&'static str> {
        let fields = request_fields::required_events();
        let required = [
            CLIENT_FAULTS,
            REQUIRED_EVENTS,
            &streams::REQUIRED_EVENTS,
            &steady_changes::REQUIRED_EVENTS,
            &fields,
        ];
        [self.totals.strict_events.missing(&[FAULTS]), self.totals.events.missing(&required)]
            .concat()
    }

    /// Fails if an invariant was broken, if a repeated run differed, or if a required event did not
    /// occur.
    pub fn check(&self) -> Result<()> {
        let runs = self.seeds.end - self.seeds.start;
        if !self.failed.is_empty() {
            bail!("{} of {runs} runs failed: {:?}", self.failed.len(), self.failed);
        }
        let missing = self.missing();
        if !missing.is_empty() && runs >= BATCH && self.bug == 0 {
            bail!("required events did not occur: {missing:?}");
        }
        println!("{runs} runs, no invariant broken");
        Ok(())
    }
}

/// Takes seeds from a shared counter until it reaches `end`.
fn run_seeds(next: &AtomicU64, end: u64, bug: u8, sum: &Mutex<Summary>) {
    loop {
        let seed = next.fetch_add(1, Ordering::Relaxed);
        if seed >= end {
            return;
        }
        let result = run(seed, bug, false);
        let repeated = seed.is_multiple_of(REPEAT_INTERVAL).then(|| run(seed, bug, false).digest);
        sum.lock().expect("no holder panics").add(result, repeated);
    }
}

/// The seeds of a test: `BATON_SEEDS` of them, or else `count`, starting at `BATON_FIRST`.
pub fn seeds_of_test(count: u64) -> Range<u64> {
    let number = |name| std::env::var(name).ok().map(|n| n.parse().expect(name));
    let first = number("BATON_FIRST").unwrap_or(0);
    first..first + number("BATON_SEEDS").unwrap_or(count)
}

/// The command that repeats a run.
pub fn replay_command(seed: u64, bug: u8) -> String {
    let bug = if bug > 0 { format!(" --bug {bug}") } else { String::new() };
    format!("cargo xtask sim replay {seed}{bug}")
}

/// The CPU time of this process in seconds, if the system reports it.
fn cpu_seconds() -> Option<f64> {
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    let fields = stat.rsplit(')').next()?.split_whitespace();
    let ticks: u64 = fields.skip(11).take(2).filter_map(|n| n.parse::<u64>().ok()).sum();
    Some(ticks as f64 / 100.0)
}

/// Runs all seeds and prints a summary. [`Summary::check`] says whether they have passed.
pub fn run_batch(seeds: Range<u64>, bug: u8, jobs: usize) -> Summary {
    let (next, begin) = (AtomicU64::new(seeds.start), Instant::now());
    let sum = Mutex::new(Summary { seeds: seeds.clone(), bug, ..Summary::default() });
    std::thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            scope.spawn(|| run_seeds(&next, seeds.end, bug, &sum));
        }
    });
    let mut sum = sum.into_inner().expect("no holder panics");
    sum.failed.sort_unstable();
    println!("\nevents in seeds {}..{}:", seeds.start, seeds.end);
    sum.totals.print();
    let missing = sum.missing();
    if !missing.is_empty() {
        println!("events that did not occur: {}", missing.join(", "));
    }
    println!("invariants checked: {}", checked_by("core").join(", "));
    println!("linearizability: {}", sum.linearizability);
    let simulated = sum.simulated_ms as f64 / 1_000.0;
    print!("{:.1} simulated hours in {} s", simulated / 3_600.0, begin.elapsed().as_secs());
    if let Some(cpu) = cpu_seconds() {
        print!(" ({:.0} simulated seconds per CPU second)", simulated / cpu.max(0.01));
    }
    println!("; the slowest run settled {} ms after the faults", sum.slowest_ms);
    println!("digest of all runs: {:016x} ({} runs repeated)", sum.digest, sum.repeated);
    sum
}
