//! Runs many seeds on several threads and prints a summary.

use crate::{
    plan::{BATCH, EventCounts, FAULTS, REQUIRED_EVENTS},
    run,
    simulation::streams,
};
use anyhow::{Result, anyhow, bail};
use baton_checkers::{linear::Report, names::TestLayer};
use baton_testkit::{SIMULATED_FAULTS, WAIVED_OVERLAPS};
use std::{
    ops::Range,
    sync::atomic::{AtomicU64, Ordering},
    time::Instant,
};

/// Every n-th seed runs twice to verify that runs are deterministic.
const REPEAT_INTERVAL: u64 = 100;

/// The sum of several runs.
#[derive(Default)]
struct Summary {
    events: EventCounts,
    linearizability: Report,
    failed: Vec<u64>,
    slowest_ms: u64,
    simulated_ms: u64,
    repeated: u64,
    digest: u64,
}

impl Summary {
    fn add(mut self, other: Summary) -> Summary {
        self.events.add(&other.events);
        self.linearizability += other.linearizability;
        self.failed.extend(other.failed);
        self.slowest_ms = self.slowest_ms.max(other.slowest_ms);
        self.simulated_ms += other.simulated_ms;
        self.repeated += other.repeated;
        self.digest = self.digest.wrapping_add(other.digest);
        self
    }
}

/// Takes seeds from a shared counter until it reaches `end`.
fn run_seeds(next: &AtomicU64, end: u64, bug: u8) -> Summary {
    let mut sum = Summary::default();
    loop {
        let seed = next.fetch_add(1, Ordering::Relaxed);
        if seed >= end {
            return sum;
        }
        let o = run(seed, bug, false);
        let repeat = seed.is_multiple_of(REPEAT_INTERVAL);
        let mut failed = Vec::new();
        if repeat && run(seed, bug, false).digest != o.digest {
            println!("seed {seed}: the second run differs from the first");
            failed.push(seed);
        }
        if let Some((at, why)) = o.broken {
            let replay = replay_command(seed, bug);
            println!("seed {seed}: {why} (at {at} ms)\n  replay: {replay}");
            failed.push(seed);
        }
        sum = sum.add(Summary {
            events: o.event_counts,
            linearizability: o.linearizability,
            failed,
            slowest_ms: o.settled_after,
            simulated_ms: o.simulated_ms,
            repeated: u64::from(repeat),
            digest: o.digest,
        });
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

/// Runs all seeds and prints a summary. Returns the extent of the linearizability check.
///
/// Fails if an invariant was broken, if a repeated run differed, or if a required event did not
/// occur.
pub fn run_batch(seeds: Range<u64>, bug: u8, jobs: usize) -> Result<Report> {
    let (next, begin) = (AtomicU64::new(seeds.start), Instant::now());
    let parts: Vec<_> = std::thread::scope(|scope| {
        let work = || run_seeds(&next, seeds.end, bug);
        let threads: Vec<_> = (0..jobs.max(1)).map(|_| scope.spawn(work)).collect();
        threads.into_iter().map(|t| t.join()).collect()
    });
    let mut sum = Summary::default();
    for part in parts {
        sum = sum.add(part.map_err(|_| anyhow!("a thread of the simulation panicked"))?);
    }
    println!("\nevents in seeds {}..{}:", seeds.start, seeds.end);
    for (event, n) in &sum.events.0 {
        println!("  {n:>8}  {event}");
    }
    let missing = sum.events.missing(&[FAULTS, REQUIRED_EVENTS, &streams::REQUIRED_EVENTS]);
    if !missing.is_empty() {
        println!("events that did not occur: {}", missing.join(", "));
    }
    let runs = seeds.end - seeds.start;
    if !missing.is_empty() && runs >= BATCH && bug == 0 {
        bail!("required events did not occur: {missing:?}");
    }
    println!("{SIMULATED_FAULTS}{}", sum.events.total(FAULTS));
    println!("{WAIVED_OVERLAPS}{}", sum.events.total(&[crate::plan::OVERLAP_WAIVED]));
    println!("invariants checked: {}", TestLayer::Core.checks().join(", "));
    println!("linearizability: {}", sum.linearizability);
    let simulated = sum.simulated_ms as f64 / 1_000.0;
    print!("{:.1} simulated hours in {} s", simulated / 3_600.0, begin.elapsed().as_secs());
    if let Some(cpu) = cpu_seconds() {
        print!(" ({:.0} simulated seconds per CPU second)", simulated / cpu.max(0.01));
    }
    println!("; the slowest run settled {} ms after the faults", sum.slowest_ms);
    println!("digest of all runs: {:016x} ({} runs repeated)", sum.digest, sum.repeated);
    if sum.failed.is_empty() {
        println!("{runs} runs, no invariant broken");
        return Ok(sum.linearizability);
    }
    sum.failed.sort_unstable();
    bail!("{} of {runs} runs failed: {:?}", sum.failed.len(), sum.failed)
}
