//! Runs seeds of the cluster and of the core for hours. A state file records the progress, so that
//! the command can be stopped and repeated. For each failing seed it contains the steps that are
//! enough to break the invariant; the log and the page are in a folder beside it.

use super::{ClusterRunResult, Plan, PlannedStep, run_plan, run_seeds};
use anyhow::{Context, Result, bail};
use baton_core_sim::{plan::EventCounts, timeline::About};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    io::{IsTerminal, Write},
    ops::Range,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

/// The maximum number of runs to reduce a failing one.
const MAX_RUNS: usize = 60;
/// After this many failures of the same invariant, further ones are not reduced.
const MAX_REDUCED: usize = 5;
/// Runs of the core simulation for each run of the cluster. Both take about the same time.
const CORE_RUNS: u64 = 10;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct State {
    first_seed: u64,
    next_seed: u64,
    next_core_seed: u64,
    simulated_ms: u64,
    worked_ms: u64,
    events: BTreeMap<String, u64>,
    failed: Vec<Failed>,
}
#[derive(Serialize, Deserialize)]
struct Failed {
    layer: String,
    seed: u64,
    invariant: String,
    details: String,
    steps: Vec<String>,
}

/// Runs for `hours` on `jobs` threads. It starts at `first_seed`, unless `file` has a state.
pub fn soak(hours: f64, file: &str, first_seed: u64, jobs: usize, bug: u8) -> Result<()> {
    let mut state: State = match std::fs::read(file) {
        Ok(bytes) => serde_json::from_slice(&bytes).with_context(|| {
            format!("{file} is not the state of a soak run; choose another --state")
        })?,
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => State {
            first_seed,
            next_seed: first_seed,
            next_core_seed: first_seed,
            ..State::default()
        },
        Err(e) => return Err(e).with_context(|| format!("cannot read {file}")),
    };
    let folder = Path::new(file).with_extension("failed");
    println!(
        "starting at cluster seed {} and core seed {}, for {hours} h on {jobs} threads; {file} \
         keeps the state, so the command can be stopped and repeated",
        state.next_seed, state.next_core_seed
    );
    let mut progress = Progress { begin: Instant::now(), hours, printed: Instant::now() };
    while progress.begin.elapsed().as_secs_f64() < hours * 3_600.0 {
        let (at, chunk) = (Instant::now(), 2 * jobs.max(1) as u64);
        let mut outcomes = Vec::new();
        run_seeds(state.next_seed..state.next_seed + chunk, jobs, bug, |o| outcomes.push(o));
        outcomes.sort_by_key(|o| o.seed);
        for o in outcomes {
            state.simulated_ms += o.simulated_ms;
            let EventCounts(events) = &o.event_counts;
            for (what, n) in events {
                *state.events.entry(what.to_string()).or_default() += n;
            }
            if o.broken.is_some() {
                state.failed.push(cluster_failed(&o, &folder, &state.failed, bug)?);
            }
        }
        state.next_seed += chunk;
        let core_seeds = state.next_core_seed..state.next_core_seed + chunk * CORE_RUNS;
        for seed in failing_core_seeds(core_seeds, jobs.max(1), bug) {
            state.failed.push(core_failed(seed, &folder, bug)?);
        }
        state.next_core_seed += chunk * CORE_RUNS;
        state.worked_ms += at.elapsed().as_millis() as u64;
        save(&state, Path::new(file))?;
        progress.print(&state);
    }
    println!(
        "\ncluster seeds {:?}, core seeds {:?}: {} simulated s of the cluster, {} failed",
        state.first_seed..state.next_seed,
        state.first_seed..state.next_core_seed,
        state.simulated_ms / 1_000,
        state.failed.len()
    );
    if state.failed.is_empty() {
        Ok(())
    } else {
        bail!(
            "failing seeds: {:?}; see {} and {file}",
            state.failed.iter().map(|f| (&f.layer, f.seed)).collect::<Vec<_>>(),
            folder.display()
        )
    }
}

/// Runs the core simulation on `jobs` threads, and returns the seeds that fail.
fn failing_core_seeds(seeds: Range<u64>, jobs: usize, bug: u8) -> Vec<u64> {
    let fails = |seed: &u64| baton_core_sim::run(*seed, bug, false).broken.is_some();
    std::thread::scope(|scope| {
        let shares = (0..jobs).map(|job| seeds.clone().skip(job).step_by(jobs));
        let threads: Vec<_> =
            shares.map(|share| scope.spawn(move || Vec::from_iter(share.filter(fails)))).collect();
        threads.into_iter().flat_map(|t| t.join().expect("a run catches panics")).collect()
    })
}

/// Shows the progress: continuously on a terminal, otherwise once a minute.
struct Progress {
    begin: Instant,
    hours: f64,
    printed: Instant,
}
impl Progress {
    fn print(&mut self, s: &State) {
        let part = (self.begin.elapsed().as_secs_f64() / (self.hours * 3_600.0)).min(1.0);
        let full = (part * 30.0) as usize;
        let line = format!(
            "[{}{}] {:>3.0} %  {} cluster and {} core runs, {} simulated hours, {} failed",
            "#".repeat(full),
            ".".repeat(30 - full),
            part * 100.0,
            s.next_seed - s.first_seed,
            s.next_core_seed - s.first_seed,
            s.simulated_ms / 3_600_000,
            s.failed.len()
        );
        let terminal = std::io::stderr().is_terminal();
        if terminal || self.printed.elapsed() > PROGRESS_INTERVAL {
            self.printed = Instant::now();
            let mut err = std::io::stderr();
            // A closed stderr must not end the run.
            let _ = if terminal { write!(err, "\r{line} ") } else { writeln!(err, "{line}") };
        }
    }
}

fn bug_option(bug: u8) -> String {
    if bug > 0 { format!(" --bug {bug}") } else { String::new() }
}
fn bug_text(bug: u8) -> Option<String> {
    baton_seeded_bugs::find(bug).map(|b| b.what.to_string())
}
fn write(path: PathBuf, text: String) -> Result<()> {
    if let Some(folder) = path.parent() {
        std::fs::create_dir_all(folder)
            .with_context(|| format!("cannot create {}", folder.display()))?;
    }
    std::fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))
}

/// Stores a failing run of the core simulation. It runs again to record its events.
fn core_failed(seed: u64, folder: &Path, bug: u8) -> Result<Failed> {
    let o = baton_core_sim::run(seed, bug, true);
    let Some((ms, why)) = &o.broken else {
        bail!(
            "core seed {seed} failed, but the second run did not: the simulation is not \
             deterministic"
        )
    };
    let replay = baton_core_sim::batch::replay_command(seed, bug);
    println!(
        "\ncore seed {seed}: {} at {ms} ms: {}\n  replay: {replay}",
        why.invariant, why.details
    );
    write(
        folder.join(format!("core-{seed}.txt")),
        format!(
            "{}: {}\n\n{:#?}\n\n{}\n\n{}\n",
            why.invariant,
            why.details,
            o.plan,
            o.log.join("\n"),
            o.state
        ),
    )?;
    let about = About {
        title: format!("Core simulation, seed {seed}"),
        replay,
        bug: bug_text(bug),
        log: &o.log,
    };
    write(folder.join(format!("core-{seed}.html")), o.timeline.html(&about))?;
    Ok(Failed {
        layer: "core".into(),
        seed,
        invariant: why.invariant.into(),
        details: why.details.clone(),
        steps: Vec::new(),
    })
}

/// Stores a failing run of the cluster with the steps that are enough to break the invariant.
fn cluster_failed(
    o: &ClusterRunResult,
    folder: &Path,
    before: &[Failed],
    bug: u8,
) -> Result<Failed> {
    let Some((ms, why)) = &o.broken else { bail!("seed {} did not fail", o.seed) };
    let replay = format!("cargo xtask sim cluster replay {}{}", o.seed, bug_option(bug));
    println!(
        "\ncluster seed {}: {} at {ms} ms: {}\n  replay: {replay}",
        o.seed, why.invariant, why.details
    );
    let name = |ext: &str| folder.join(format!("cluster-{}.{ext}", o.seed));
    let about = About {
        title: format!("Simulated cluster, seed {}", o.seed),
        replay,
        bug: bug_text(bug),
        log: &o.log,
    };
    write(name("html"), o.timeline.html(&about))?;
    let similar =
        before.iter().filter(|f| f.layer == "cluster" && f.invariant == why.invariant).count()
            >= MAX_REDUCED;
    let steps: Vec<String> = if similar {
        Vec::new()
    } else {
        reduce(o, |plan| run_plan(o.seed, plan, bug))
            .iter()
            .map(|step| format!("{step:?}"))
            .collect()
    };
    let reduced = if similar {
        "not reduced, because similar runs have failed".into()
    } else {
        steps.join("\n")
    };
    write(
        name("txt"),
        format!(
            "{}: {}\n\nof its {} steps these are enough:\n{reduced}\n\n{:#?}\n\n{}\n",
            why.invariant,
            why.details,
            o.plan.steps.len(),
            o.plan,
            o.log.join("\n")
        ),
    )?;
    Ok(Failed {
        layer: "cluster".into(),
        seed: o.seed,
        invariant: why.invariant.into(),
        details: why.details.clone(),
        steps,
    })
}

/// Replaces the file atomically, so that an interruption does not lose the state.
fn save(state: &State, file: &Path) -> Result<()> {
    let new = file.with_extension("new");
    std::fs::write(&new, serde_json::to_vec_pretty(state)?)
        .and_then(|()| std::fs::rename(&new, file))
        .with_context(|| format!("cannot write {}", file.display()))
}

/// Removes steps as long as the same invariant breaks: first half of them, then smaller parts.
pub fn reduce(
    o: &ClusterRunResult,
    mut run_plan: impl FnMut(Plan) -> ClusterRunResult,
) -> Vec<PlannedStep> {
    let Some((_, why)) = &o.broken else { return o.plan.steps.clone() };
    let mut steps = o.plan.steps.clone();
    let (mut length, mut runs) = (steps.len().div_ceil(2), 0);
    while length > 0 && !steps.is_empty() {
        let mut at = 0;
        while at < steps.len() && runs < MAX_RUNS {
            let mut fewer = steps.clone();
            fewer.drain(at..(at + length).min(steps.len()));
            runs += 1;
            let repeated = run_plan(Plan { steps: fewer.clone(), ..o.plan.clone() });
            if repeated.broken.is_some_and(|(_, b)| b.invariant == why.invariant) {
                steps = fewer
            } else {
                at += length
            }
        }
        length /= 2;
    }
    steps
}
