//! Cost of groups of several sizes in the core, without network and disk.

use crate::{
    memory,
    shard::{BenchShard, TimeBreakdown},
};
use clap::builder::PossibleValuesParser;
use std::time::Instant;

const SIZES: [usize; 5] = [10, 100, 1_000, 10_000, 100_000];
/// Commands decided together while a group is filled.
const AT_ONCE: usize = 100;
const RUNS: usize = 7;

type Measure = fn(&[usize]);
const ALL: [(&str, Measure); 5] = [
    ("steady", steady),
    ("joins", joins),
    ("storm", storm),
    ("memory", member_memory),
    ("large", large),
];

#[derive(clap::Args)]
pub struct Options {
    /// What to measure
    #[arg(default_value = "all", value_parser = names())]
    measurement: String,
    /// Leave out groups with more members
    #[arg(default_value_t = 100_000)]
    members_max: usize,
}

fn names() -> PossibleValuesParser {
    PossibleValuesParser::new(["all"].into_iter().chain(ALL.map(|(name, _)| name)))
}

pub fn run(Options { measurement, members_max }: Options) {
    memory::start_counting();
    let sizes: Vec<usize> = SIZES.into_iter().filter(|n| *n <= members_max).collect();
    for (name, measure) in ALL {
        if measurement == "all" || measurement == name {
            measure(&sizes);
        }
    }
}

/// A stable group of `n` members with one partition each.
fn group(n: usize) -> BenchShard {
    let mut w = BenchShard::new(n.min(100_000) as i32);
    w.grow(n, AT_ONCE.max(n / 20));
    w
}

/// The sizes alternate, so that a slow moment of the machine affects all of them.
fn steady(sizes: &[usize]) {
    println!(
        "== steady: one unchanged heartbeat in the shard, µs (minimum, median, maximum of \
         {RUNS} runs of 20,000)"
    );
    let mut shards: Vec<BenchShard> = sizes.iter().map(|n| group(*n)).collect();
    let mut times: Vec<Vec<f64>> = vec![Vec::new(); sizes.len()];
    for _ in 0..RUNS {
        for (w, t) in shards.iter_mut().zip(&mut times) {
            t.push(w.steady(20_000).as_secs_f64() * 1e6);
        }
    }
    for (n, t) in sizes.iter().zip(&mut times) {
        t.sort_by(f64::total_cmp);
        println!("{n:>7} members: {:.2} {:.2} {:.2}", t[0], t[RUNS / 2], t[RUNS - 1]);
    }
}

/// One member joins at a time. Measures the join and the whole rebalance.
fn joins(sizes: &[usize]) {
    println!(
        "== joins: one member joins a stable group, ms until its response and until the group \
         is stable"
    );
    for n in sizes.iter().filter(|n| **n <= 10_000) {
        let mut w = group(*n);
        let (mut own, mut all) = (Vec::new(), Vec::new());
        for _ in 0..RUNS {
            w.pass(200);
            w.spent = TimeBreakdown::default();
            let start = Instant::now();
            w.grow(1, AT_ONCE.max(n / 20));
            all.push((start.elapsed().as_secs_f64() * 1e3, w.spent));
            own.push(w.joined.as_secs_f64() * 1e3);
        }
        own.sort_by(f64::total_cmp);
        all.sort_by(|a, b| a.0.total_cmp(&b.0));
        let (ms, s) = all[RUNS / 2];
        println!("{n:>7} members: the join {:.2}; all {ms:.1} ({})", own[RUNS / 2], breakdown(&s));
    }
}

/// All members join together.
fn storm(sizes: &[usize]) {
    println!(
        "== storm: all members join an empty group, {AT_ONCE} commands at a time, until the \
         group is stable"
    );
    for n in sizes.iter().filter(|n| **n <= 10_000) {
        let start = Instant::now();
        let mut w = BenchShard::new(*n as i32);
        w.grow(*n, AT_ONCE);
        println!(
            "{n:>7} members: {:.3} s ({})",
            start.elapsed().as_secs_f64(),
            breakdown(&w.spent)
        );
    }
}

/// Few members with many partitions. The longest step is what the other groups of the shard notice.
fn large(_: &[usize]) {
    println!("== large: few members with all partitions of a topic");
    for partitions in [10, 1_000, 10_000, 100_000] {
        let mut w = BenchShard::new(partitions);
        let report = |what: &str, w: &mut BenchShard, run: &dyn Fn(&mut BenchShard)| {
            w.pass(200);
            w.spent = TimeBreakdown::default();
            let start = Instant::now();
            run(w);
            println!(
                "{partitions:>7} partitions, {what}: longest step {:.1} ms, {:.3} s ({})",
                w.spent.longest.as_secs_f64() * 1e3,
                start.elapsed().as_secs_f64(),
                breakdown(&w.spent)
            );
        };
        report("first member", &mut w, &|w| w.grow(1, 1));
        report("second member", &mut w, &|w| w.grow(1, 1));
        report("one leaves", &mut w, &|w| {
            w.lose_last(true);
            w.settle(1);
        });
        report("another joins", &mut w, &|w| w.grow(1, 1));
        report("one is removed", &mut w, &|w| {
            w.lose_last(false);
            w.settle(1);
        });
        println!("{partitions:>7} partitions, a steady heartbeat: {:.2?}", w.steady(1_000));
    }
}

fn breakdown(s: &TimeBreakdown) -> String {
    let ms = |d: std::time::Duration| d.as_secs_f64() * 1e3;
    format!(
        "decided in {:.1} ms, replayed in {:.1} ms, targets in {:.1} ms; {} entries, {} KiB",
        ms(s.decide),
        ms(s.replay),
        ms(s.target),
        s.entries,
        s.entry_bytes >> 10
    )
}

/// The memory of a stable group on its leader, including timers.
fn member_memory(sizes: &[usize]) {
    println!(
        "== memory: bytes for each member with one partition, on the leader (without allocator \
         overhead) and in a snapshot"
    );
    for n in sizes {
        let mut members = BenchShard::new(*n as i32);
        let used = memory::growth_of(|| {
            members.grow(*n, AT_ONCE.max(n / 20));
            members.forget_members();
        });
        println!(
            "{n:>7} members: {} in memory, {} in the snapshot",
            used / n,
            members.harness.shard.snapshot().len() / n
        );
    }
}
