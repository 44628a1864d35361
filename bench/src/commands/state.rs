//! The size of `state/` and the CPU time of a commit, for groups of three sizes that commit once a
//! second.
//!
//! Fails if `state/` exceeds the bound in `docs/operations/storage.md`.

use crate::cluster::{ask, cpu_ms};
use anyhow::{Result, ensure};
use baton_process_tests::{Host, ProcessCluster, TOPIC, launcher::find_baton};
use baton_storage::{Kv, SledKv};
use serde_json::{Value, json};
use std::{
    fs,
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant},
};

/// Groups, and partitions of each.
const SIZES: [(usize, usize); 3] = [(8, 10), (8, 1_000), (1, 100_000)];
/// The maximum number of partitions of a commit.
const AT_ONCE: usize = 1_000;
const SESSION: Duration = Duration::from_secs(120);
const MIB: f64 = (1 << 20) as f64;

struct Measured {
    /// The largest size of `state/`.
    peak: u64,
    /// The size of the keys and values in it.
    content: u64,
    cpu_ms_per_commit: f64,
}

impl Measured {
    fn bound(&self) -> u64 {
        8 * self.content + (16 << 20)
    }
}

#[derive(clap::Args)]
pub struct Options {
    /// How long the groups commit
    #[arg(default_value_t = 1_800)]
    seconds: u64,
    /// Another `baton` binary to measure at the same time
    baton: Option<PathBuf>,
}

pub fn run(Options { seconds, baton }: Options) -> Result<()> {
    let own = find_baton()?;
    let builds: Vec<PathBuf> = [own.clone()].into_iter().chain(baton).collect();
    let all: Vec<_> = builds.iter().flat_map(|build| SIZES.map(|size| (build, size))).collect();
    let time = Duration::from_secs(seconds);
    let measured: Vec<Result<Measured>> = thread::scope(|scope| {
        let runs: Vec<_> = (1..)
            .zip(&all)
            .map(|(n, (build, size))| scope.spawn(move || measure(n, build, *size, time)))
            .collect();
        runs.into_iter().map(|run| run.join().expect("the measurement does not panic")).collect()
    });
    let mut exceeded = Vec::new();
    println!("| build | groups | content | `state/`, at most | bound | CPU time of a commit |");
    println!("|---|---|---|---|---|---|");
    for ((build, (groups, partitions)), measured) in all.into_iter().zip(measured) {
        let measured = measured?;
        println!(
            "| {} | {groups} × {partitions} partitions | {:.1} MiB | {:.1} MiB | {:.1} MiB | {:.2} ms |",
            build.display(),
            measured.content as f64 / MIB,
            measured.peak as f64 / MIB,
            measured.bound() as f64 / MIB,
            measured.cpu_ms_per_commit
        );
        if *build == own && measured.peak > measured.bound() {
            exceeded.push(partitions);
        }
    }
    ensure!(exceeded.is_empty(), "groups of {exceeded:?} partitions exceed the bound");
    Ok(())
}

/// Commits once a second for each group on one node.
fn measure(
    number: usize,
    baton: &Path,
    (groups, partitions): (usize, usize),
    time: Duration,
) -> Result<Measured> {
    let host = Host { baton: baton.into(), ..Host::loopback() };
    let name = format!("bench-state-{number}");
    let mut node = ProcessCluster::start_on(&name, partitions, SESSION, vec![host], "127.0.0.1");
    let state = node.dir.join("node-1/state");
    let commit = |group: usize, first: usize, offset: usize| {
        let last = (first + AT_ONCE).min(partitions);
        let offsets: Vec<Value> = (first..last)
            .map(|p| json!({"topic": TOPIC, "partition": p, "offset": offset}))
            .collect();
        let path = format!("/v1/groups/shop-{group}/offsets");
        ask(&node.http[0], "PUT", &path, &json!({ "offsets": offsets }).to_string())
    };
    let steps: Vec<usize> = (0..partitions).step_by(AT_ONCE).collect();
    for group in 0..groups {
        for first in &steps {
            commit(group, *first, 1_000)?;
        }
    }
    let (start, before) = (Instant::now(), cpu_ms(node.pid(1)));
    let (mut peak, mut rounds) = (0, 0);
    while start.elapsed() < time {
        for group in 0..groups {
            commit(group, steps[rounds % steps.len()], 1_001 + rounds)?;
        }
        rounds += 1;
        peak = peak.max(size(&state));
        thread::sleep(Duration::from_secs(rounds as u64).saturating_sub(start.elapsed()));
    }
    let cpu_ms_per_commit = (cpu_ms(node.pid(1)) - before) / (rounds * groups) as f64;
    node.stop_node(1);
    let mut content = 0;
    SledKv::open(&state)?.visit(b"", b"", &mut |k, v| {
        content += (k.len() + v.len()) as u64;
        Ok(())
    })?;
    node.delete_files();
    Ok(Measured { peak, content, cpu_ms_per_commit })
}

/// Size of the files below a directory. They can disappear while it is read.
fn size(dir: &Path) -> u64 {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let size = |e: fs::DirEntry| match e.metadata() {
        Ok(m) if m.is_dir() => size(&e.path()),
        m => m.map_or(0, |m| m.len()),
    };
    entries.map(size).sum()
}
