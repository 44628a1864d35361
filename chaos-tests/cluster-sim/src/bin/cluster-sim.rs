//! Command line of the simulated cluster. It needs a build with `--cfg madsim`, which `cargo xtask
//! sim cluster` makes.

#[cfg(not(madsim))]
fn main() {
    eprintln!("built without the simulator; use `cargo xtask sim cluster`");
    std::process::exit(2);
}

#[cfg(madsim)]
fn main() -> std::process::ExitCode {
    match cli::main() {
        Ok(()) => std::process::ExitCode::SUCCESS,
        Err(e) => {
            eprintln!("{e:#}");
            std::process::ExitCode::FAILURE
        }
    }
}

#[cfg(madsim)]
mod cli {
    use anyhow::{Context, Result, bail};
    use baton_cluster_sim::{
        BATCH, ClusterRunResult, Plan, Report, cover_events, cpu_seconds, fault_events, is_mixed,
        required_events, run_plan, run_rewind, run_seed, run_seeds, soak,
    };
    use baton_core_sim::{timeline::About, totals::Totals};
    use baton_seeded_bugs::FoundBy;
    use std::{collections::BTreeMap, ops::Range, time::Instant};

    const USAGE: &str = "\
usage: cluster-sim COMMAND

  run [--seeds A..B] [--step STEP] [--jobs N] [--bug N] [--html FILE]
                                  run seeds, with --step only those that have this step
  replay SEED [--bug N] [--html FILE]
                                  run one seed, print its events, and reduce it if it fails
  rewinds A..B [--bug N]          run seeds in which a disk loses acknowledged writes
  bugs [--seeds N] [--jobs N]     check that the simulation finds the seeded bugs
  soak --hours H [--state FILE] [--first SEED] [--jobs N] [--bug N]
                                  run for a long time and reduce what fails";

    /// The search for a seeded bug covers this many seeds. Any change to the code's timing changes
    /// which of them show the bug.
    const BUG_SEEDS: u64 = 10_000;
    /// The fault that exposes each seeded bug. The search runs only the seeds that repeat this
    /// fault, which are about one in a hundred. For a bug without a row, it runs all seeds.
    const EXPOSED_BY: [(u8, &str); 13] = [
        (7, "leader disconnected after a transfer"),
        (11, "voter loses power after its vote"),
        (12, "power loss while the disks of followers lag"),
        (30, "follower restarted under a lease"),
        (81, "power loss between the steps of a checkpoint"),
        (85, "member disconnected at the clock bound"),
        (254, "member checkpointed"),
        (94, "forwarded request without a response"),
        (134, "leader removed from the voters under load"),
        (241, "sick node: slow links"),
        (242, "sick node: recurring crashes"),
        (243, "sick node: recurring lapses"),
        (244, "sick node: refused connections"),
    ];

    pub fn main() -> Result<()> {
        // A run catches panics and reports them as broken invariants.
        std::panic::set_hook(Box::new(|_| {}));
        let args: Vec<String> = std::env::args().skip(1).collect();
        let value =
            |name: &str| args.iter().position(|a| a == name).and_then(|i| args.get(i + 1)).cloned();
        let jobs = value("--jobs").map_or(Ok(1), |j| j.parse()).context("--jobs needs a number")?;
        let bug = value("--bug").map_or(Ok(0), |b| b.parse()).context("--bug needs a number")?;
        match args.first().map(String::as_str) {
            Some("run") => {
                let seeds = value("--seeds").unwrap_or("0..40".into());
                let (a, b) = seeds.split_once("..").context("--seeds needs a range A..B")?;
                let step = value("--step");
                run(a.parse()?..b.parse()?, step.as_deref(), jobs, bug, value("--html"))
            }
            Some("replay") => {
                let seed = args.get(1).and_then(|s| s.parse().ok()).context(USAGE)?;
                replay(seed, bug, value("--html"))
            }
            Some("rewinds") => {
                let (a, b) = args.get(1).and_then(|s| s.split_once("..")).context(USAGE)?;
                rewinds(a.parse()?..b.parse()?, bug)
            }
            Some("bugs") => bugs(value("--seeds").map_or(Ok(BUG_SEEDS), |b| b.parse())?, jobs),
            Some("soak") => soak::soak(
                value("--hours").context(USAGE)?.parse()?,
                &value("--state").unwrap_or("target/sim-soak.json".into()),
                value("--first").map_or(Ok(0), |s| s.parse()).context("--first needs a number")?,
                jobs,
                bug,
            ),
            _ => bail!(USAGE),
        }
    }

    fn replay_command(seed: u64, bug: u8) -> String {
        let bug = if bug > 0 { format!(" --bug {bug}") } else { String::new() };
        format!("cargo xtask sim cluster replay {seed}{bug}")
    }
    fn violation(o: &ClusterRunResult, bug: u8) -> Option<String> {
        let (at, why) = o.broken.as_ref()?;
        let replay = replay_command(o.seed, bug);
        Some(format!("seed {}: {why} (at {at} ms)\n  replay: {replay}", o.seed))
    }
    fn write_page(o: &ClusterRunResult, bug: u8, file: Option<&String>) -> Result<()> {
        let Some(file) = file else { return Ok(()) };
        let about = About {
            title: format!("Simulated cluster, seed {}", o.seed),
            replay: replay_command(o.seed, bug),
            bug: baton_seeded_bugs::find(bug).map(|b| b.what.to_string()),
            log: &o.log,
        };
        std::fs::write(file, o.timeline.html(&about))
            .with_context(|| format!("cannot write {file}"))?;
        println!("  wrote {file}");
        Ok(())
    }

    /// Whether a run has a step of this kind.
    fn has_step(seed: u64, name: &str) -> bool {
        Plan::draw(seed).steps.iter().any(|planned| format!("{planned:?}").contains(name))
    }

    /// How many runs had each property.
    #[derive(Default)]
    struct Shares {
        planned_mixed: u64,
        mixed: u64,
        strict_mixed: u64,
        keys: u64,
        node_changes: u64,
    }

    impl Shares {
        fn add(&mut self, run: &ClusterRunResult) {
            self.planned_mixed += u64::from(is_mixed(&run.plan.steps));
            self.mixed += u64::from(run.is_mixed);
            self.strict_mixed += u64::from(run.is_mixed && run.plan.strict);
            self.keys += u64::from(run.plan.has_keys);
            self.node_changes += u64::from(run.plan.nodes_change);
        }

        fn print(&self, runs: u64) {
            println!("Of {runs} runs:");
            println!("{:>8}  were planned to mix faults", self.planned_mixed);
            println!("{:>8}  mixed faults that took effect", self.mixed);
            println!("{:>8}  of those were strict", self.strict_mixed);
            println!("{:>8}  had keys", self.keys);
            println!("{:>8}  changed nodes", self.node_changes);
        }
    }

    fn run(
        seeds: Range<u64>,
        step: Option<&str>,
        jobs: usize,
        bug: u8,
        html: Option<String>,
    ) -> Result<()> {
        let (mut totals, mut report) = (Totals::default(), Report::default());
        let (mut runs, mut failed, mut simulated_ms) = (0, Vec::new(), 0);
        let (mut page, begin) = (Ok(()), Instant::now());
        let selected = seeds.clone().filter(|seed| step.is_none_or(|name| has_step(*seed, name)));
        let mut shares = Shares::default();
        let mut record = |totals: &mut Totals, o: ClusterRunResult| {
            runs += 1;
            shares.add(&o);
            totals.add(o.counts(), &fault_events());
            simulated_ms += o.simulated_ms;
            report += o.linearizability.clone();
            if let Some(text) = violation(&o, bug) {
                println!("{text}");
                if failed.is_empty() {
                    page = write_page(&o, bug, html.as_ref());
                }
                failed.push(o.seed);
            }
        };
        run_seeds(selected, jobs, bug, |run| record(&mut totals, run));
        let is_full_batch = seeds.end >= seeds.start + BATCH && step.is_none() && bug == 0;
        if is_full_batch {
            let missing = totals.events.missing(&[&required_events()]);
            cover_events(missing, seeds.end.., |run| record(&mut totals, run));
        }
        page?;
        println!("\nevents in seeds {}..{}:", seeds.start, seeds.end);
        totals.print();
        shares.print(runs);
        let missing = totals.events.missing(&[&required_events()]);
        if !missing.is_empty() {
            println!("events that did not occur: {}", missing.join(", "));
        }
        println!(
            "{} simulated s in {} s ({:.0} simulated s per CPU second)",
            simulated_ms / 1_000,
            begin.elapsed().as_secs(),
            simulated_ms as f64 / 1_000.0 / cpu_seconds().max(0.001)
        );
        println!("linearizability: {report}");
        if !failed.is_empty() {
            bail!("{} of {runs} runs failed: {failed:?}", failed.len())
        }
        if !missing.is_empty() && is_full_batch {
            bail!("required events did not occur: {missing:?}")
        }
        println!("{runs} runs, no invariant broken");
        Ok(())
    }

    fn replay(seed: u64, bug: u8, html: Option<String>) -> Result<()> {
        let o = run_seed(seed, bug);
        println!("seed {seed}: {:#?}", o.plan);
        for line in &o.log {
            println!("{line}");
        }
        println!("digest {:016x}, {} events, {:?}", o.digest, o.events, o.work);
        println!("linearizability: {}", o.linearizability);
        write_page(&o, bug, html.as_ref())?;
        let Some(text) = violation(&o, bug) else {
            println!("no invariant broken");
            return Ok(());
        };
        let steps: Vec<String> = soak::reduce(&o, |plan: Plan| run_plan(seed, plan, bug))
            .iter()
            .map(|step| format!("  {step:?}"))
            .collect();
        bail!("{text}\nof its {} steps these are enough:\n{}", o.plan.steps.len(), steps.join("\n"))
    }

    fn rewinds(seeds: Range<u64>, bug: u8) -> Result<()> {
        let (mut outcomes, mut failed) = (BTreeMap::<_, u64>::new(), Vec::new());
        for seed in seeds {
            match run_rewind(seed, bug) {
                Ok(outcome) => *outcomes.entry(outcome).or_default() += 1,
                Err(why) => {
                    println!("seed {seed}: {why}");
                    failed.push(seed);
                }
            }
        }
        println!("{outcomes:?}");
        if failed.is_empty() { Ok(()) } else { bail!("failing seeds: {failed:?}") }
    }

    /// Runs seeds with each seeded bug until one breaks an invariant that is listed for the bug.
    fn bugs(seeds_max: u64, jobs: usize) -> Result<()> {
        let mut missed = Vec::new();
        for bug in baton_seeded_bugs::all() {
            if bug.found_by == FoundBy::Rewinds {
                match (0..seeds_max).find(|seed| run_rewind(*seed, bug.number).is_err()) {
                    Some(seed) => {
                        println!("bug {}: {}: found by rewind {seed}", bug.number, bug.what)
                    }
                    None => missed.push(bug.number),
                }
            }
            let FoundBy::Cluster(invariants) = bug.found_by else { continue };
            let mut found = None;
            // A few seeds at a time, so that the lowest failing seed is reported.
            for seeds in seeds_for_bug(bug.number, seeds_max).chunks(jobs.max(1)) {
                let mut broken = Vec::new();
                run_seeds(seeds.iter().copied(), jobs, bug.number, |o| {
                    broken.extend(o.broken.map(|(_, why)| (o.seed, why)));
                });
                found = broken.into_iter().min_by_key(|(seed, _)| *seed);
                if found.is_some() {
                    break;
                }
            }
            let by = found.as_ref().map_or("nothing", |(_, why)| why.invariant);
            let seeds = found.as_ref().map_or(seeds_max, |(seed, _)| seed + 1);
            println!("bug {}: {}: found by {by} after {seeds} seeds", bug.number, bug.what);
            if !invariants.contains(&by) {
                missed.push(bug.number);
            }
        }
        if missed.is_empty() {
            Ok(())
        } else {
            bail!(
                "bugs not found, or found by an unexpected invariant: {missed:?}; check that the \
                 patches are applied"
            )
        }
    }

    fn seeds_for_bug(bug: u8, seeds_max: u64) -> Vec<u64> {
        let Some((_, fault)) = EXPOSED_BY.iter().find(|(number, _)| *number == bug) else {
            return (0..seeds_max).collect();
        };
        let repeats_fault = |seed: &u64| {
            let plan = Plan::draw(*seed);
            plan.single_kind && plan.steps.iter().any(|planned| planned.fault.name == *fault)
        };
        (0..seeds_max).filter(repeats_fault).collect()
    }
}
