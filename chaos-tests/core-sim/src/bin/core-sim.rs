//! Command line of the core simulation.

use anyhow::{Context, Result, bail};
use baton_checkers::names::checked_by;
use baton_core_sim::{
    batch::{replay_command, run_batch},
    run,
    timeline::About,
    work,
};
use baton_seeded_bugs::FoundBy;
use std::ops::Range;

/// A run allocates many small objects.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const USAGE: &str = "\
usage: core-sim COMMAND

  run [--seeds A..B] [--jobs N] [--bug N]   run seeds and print a summary
  replay SEED [--bug N] [--html FILE]       run one seed and print its events
  work [--seeds A..B]                       let workers and keys fail; one seed prints its events
  crashes                                   measure the automatic suspension of keys
  bugs [--seeds N] [--bug N]                check that the simulation finds the seeded bugs";

fn main() -> Result<()> {
    // A run catches panics and reports them as broken invariants.
    std::panic::set_hook(Box::new(|_| {}));
    let args: Vec<String> = std::env::args().skip(1).collect();
    let value =
        |name: &str| args.iter().position(|a| a == name).and_then(|i| args.get(i + 1)).cloned();
    let bug = value("--bug").map_or(Ok(0), |b| b.parse()).context("--bug needs a number")?;
    let seeds = || -> Result<Range<u64>> {
        let seeds = value("--seeds").unwrap_or("0..300".into());
        let (a, b) = seeds.split_once("..").context("--seeds needs a range A..B")?;
        Ok(a.parse()?..b.parse()?)
    };
    match args.first().map(String::as_str) {
        Some("work") => run_work(seeds()?),
        Some("crashes") => work::crashes::measure().or_else(|why| bail!("{why}")),
        Some("run") => {
            let jobs = value("--jobs").map_or(Ok(1), |j| j.parse());
            run_batch(seeds()?, bug, jobs.context("--jobs needs a number")?).check()
        }
        Some("replay") => {
            let seed = args.get(1).and_then(|s| s.parse().ok()).context(USAGE)?;
            replay(seed, bug, value("--html"))
        }
        Some("bugs") => bugs(value("--seeds").map_or(Ok(2_000), |b| b.parse())?, bug),
        _ => bail!(USAGE),
    }
}

fn run_work(seeds: Range<u64>) -> Result<()> {
    drop(std::panic::take_hook());
    let (count, mut failed) = (seeds.clone().count(), 0);
    let mut figures = work::Figures::new();
    for seed in seeds {
        if let Err(why) = work::run(seed, count == 1, &mut figures) {
            println!("seed {seed}: {why}");
            failed += 1;
        }
    }
    figures.sort();
    for same in figures.chunk_by(|a, b| a.0 == b.0) {
        let (name, all): (_, Vec<u64>) = (same[0].0, same.iter().map(|(_, n)| *n).collect());
        let mean = all.iter().sum::<u64>() / all.len() as u64;
        println!("{name}: mean {mean}, at most {}", all.iter().max().unwrap_or(&0));
    }
    println!("{} passed, {failed} failed", count - failed);
    anyhow::ensure!(failed == 0, "run a seed by itself to see its events");
    Ok(())
}

fn replay(seed: u64, bug: u8, html: Option<String>) -> Result<()> {
    let o = run(seed, bug, true);
    println!("seed {seed}: {:#?}", o.plan);
    for line in &o.log {
        println!("{line}");
    }
    println!("digest {:016x}", o.digest);
    if o.broken.is_some() {
        println!("{}", o.state);
    }
    if let Some(file) = html {
        let about = About {
            title: format!("Core simulation, seed {seed}"),
            replay: replay_command(seed, bug),
            bug: baton_seeded_bugs::find(bug).map(|b| b.what.to_string()),
            log: &o.log,
        };
        std::fs::write(&file, o.timeline.html(&about))
            .with_context(|| format!("cannot write {file}"))?;
        println!("wrote {file}");
    }
    match o.broken {
        Some((at, why)) => bail!("{why} (at {at} ms)"),
        None => {
            println!("no invariant broken; settled {} ms after the faults", o.settled_after);
            Ok(())
        }
    }
}

/// Runs seeds with each seeded bug until one breaks an invariant that is listed for the bug.
/// Looks for the bug with the number `only`, or for all bugs if that is 0.
fn bugs(seeds_max: u64, only: u8) -> Result<()> {
    let mut missed = Vec::from_iter((only != 0).then_some(only));
    for bug in baton_seeded_bugs::all().filter(|bug| only == 0 || bug.number == only) {
        let FoundBy::Core(invariants) = bug.found_by else { continue };
        missed.retain(|number| *number != bug.number);
        let broken = |seed| {
            if checked_by("work").contains(&invariants[0]) {
                baton_seeded_bugs::set(bug.number);
                return work::run(seed, false, &mut Vec::new()).err();
            }
            run(seed, bug.number, false).broken.map(|(_, why)| why)
        };
        let found = (0..seeds_max)
            .filter_map(|seed| Some((seed, broken(seed)?)))
            .find(|(_, why)| invariants.contains(&why.invariant));
        let by = found.as_ref().map_or("nothing", |(_, why)| why.invariant);
        let seeds = found.as_ref().map_or(seeds_max, |(seed, _)| seed + 1);
        println!("bug {}: {}: found by {by} after {seeds} seeds", bug.number, bug.what);
        if found.is_none() {
            missed.push(bug.number);
        }
    }
    if missed.is_empty() {
        Ok(())
    } else {
        bail!(
            "bugs not found by one of their own invariants: {missed:?}; check that the \
             patches are applied"
        )
    }
}
