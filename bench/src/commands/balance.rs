//! How even the assignor `load` keeps a group, and how many moves that takes. The real shard runs
//! in virtual time, with `uniform` for comparison.

mod group;
mod measure;
mod workloads;

use anyhow::{Context, Result, ensure};
use baton_testkit::Rng;
use measure::Outcome;
use std::{
    num::{NonZeroU64, NonZeroUsize},
    path::PathBuf,
};
use workloads::Workload;

const ASSIGNORS: [&str; 2] = ["load", "uniform"];

#[derive(clap::Args)]
pub struct Options {
    /// Only the workloads whose name contains this
    #[arg(default_value = "", hide_default_value = true)]
    name: String,
    /// Runs of each workload, with different random numbers
    #[arg(long, default_value = "3")]
    seeds: NonZeroU64,
    /// A recorded workload instead: a line for every 10 s, with the load of each key, separated by
    /// spaces. The first 30 minutes are not measured
    #[arg(long, value_name = "FILE", conflicts_with = "name")]
    trace: Option<PathBuf>,
    /// Members for the recorded workload, which is scaled so that they are half busy
    #[arg(long, default_value = "12", requires = "trace")]
    members: NonZeroUsize,
}

pub fn run(options: Options) -> Result<()> {
    let seeds = 1..=options.seeds.get();
    if let Some(path) = &options.trace {
        let name = path.display().to_string();
        let text = std::fs::read_to_string(path).with_context(|| format!("cannot read {name}"))?;
        let trace = Workload::parse(&text, options.members.get()).context(name.clone())?;
        print_head();
        compare(&name, seeds.map(|seed| trace.shuffled(&mut Rng(seed))));
        return Ok(());
    }
    let is_wanted = |(name, _): &&workloads::Named| name.contains(&options.name);
    let sets = [
        ("tuning", workloads::TUNING),
        ("validation", workloads::VALIDATION),
        ("small", workloads::SMALL),
    ];
    let exists = sets.iter().any(|(_, set)| set.iter().any(|named| is_wanted(&named)));
    ensure!(exists, "no workload has {:?} in its name", options.name);
    print_head();
    for (title, set) in sets {
        let run = |(name, make): &workloads::Named| {
            compare(name, seeds.clone().map(|seed| make(&mut Rng(seed))))
        };
        let all: Vec<_> = set.iter().filter(is_wanted).map(run).collect();
        if all.len() > 1 {
            let total = |a: usize| Outcome::total(&all.iter().map(|o| o[a]).collect::<Vec<_>>());
            print_row(&format!("**{} {title} workloads**", all.len()), [total(0), total(1)]);
        }
    }
    Ok(())
}

/// Prints and returns the mean outcome of each assignor.
fn compare(name: &str, runs: impl Iterator<Item = Workload>) -> [Outcome; 2] {
    let runs: Vec<_> = runs.map(|w| ASSIGNORS.map(|assignor| measure::run(&w, assignor))).collect();
    let means = [0, 1].map(|a| Outcome::mean(&runs.iter().map(|o| o[a]).collect::<Vec<_>>()));
    print_row(name, means);
    means
}

fn print_head() {
    println!(
        "The peak is the busiest member of a minute, relative to what no assignment can undercut.\n\
         A move is undone if the key returns within 10 minutes. Totals have the geometric mean of \
         the moves.\nEach cell is {}.\n\n\
         | workload | peak | p99 | moves/h | undone | seconds to react | \
         moves per key in a restart |\n\
         | --- | --- | --- | --- | --- | --- | --- |",
        ASSIGNORS.join(" / ")
    );
}

fn print_row(name: &str, outcomes: [Outcome; 2]) {
    let cell = |digits: usize, of: fn(Outcome) -> Option<f64>| {
        let both = outcomes.iter().filter_map(|o| Some(format!("{:.digits$}", of(*o)?)));
        both.collect::<Vec<_>>().join(" / ")
    };
    let cells = [
        cell(3, |o| Some(o.peak)),
        cell(2, |o| Some(o.p99)),
        cell(0, |o| Some(o.moves_per_hour)),
        cell(0, |o| Some(o.undone)),
        cell(0, |o| o.reaction_seconds),
        cell(2, |o| o.moves_per_restart),
    ];
    println!("| {name} | {} |", cells.join(" | "));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recorded_workload_is_evened_out_only_by_load() {
        let line = "4 4 4 1 1 1 1 1 1 1 1 1\n";
        let trace = Workload::parse(&line.repeat(workloads::WARM_UP + 12), 3).unwrap();
        let [load, uniform] = compare("", (1..=3).map(|seed| trace.shuffled(&mut Rng(seed))));
        assert!(load.peak < 1.15 && uniform.peak > 1.25, "{load:?} {uniform:?}");
        assert_eq!((load.moves_per_hour, uniform.moves_per_hour), (0.0, 0.0));
    }

    #[test]
    fn wrong_traces_are_refused() {
        let long = |line: &str| line.repeat(400);
        for text in [
            "".into(),
            "1 2\n".into(),
            long("1 2\n3\n"),
            long("1 x\n"),
            long("2 -1\n"),
            long("0\n"),
        ] {
            assert!(Workload::parse(&text, 2).is_err(), "{text}");
        }
    }
}
