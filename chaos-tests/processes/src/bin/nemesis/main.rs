//! The nemesis: real nodes and workers under the faults in `faults.rs`.
//!
//! Each episode starts a new cluster and ends with the checks of the process tests. An optional state
//! file contains one line for each episode, so that a run can be interrupted and continued.

mod episode;
mod faults;

use anyhow::{Context, Result, ensure};
use baton_checkers::{InvariantViolation, names, summary::Summary};
use baton_process_tests::{
    languages,
    namespaces::{HUB, Network},
    slow_link,
    transfers::check_transfers,
};
use clap::Parser;
use episode::{EpisodeResult, Setup, Workers, run_episode};
use std::{
    collections::BTreeMap,
    fs::OpenOptions,
    io::Write,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Command, ExitCode},
};

/// Set for the process that runs inside the namespaces.
const TAG: &str = "BATON_NEMESIS_TAG";

/// Runs real nodes and workers under random faults.
#[derive(Parser)]
struct Options {
    /// Who works
    #[arg(long, value_enum, default_value = "rust")]
    workers: Workers,
    /// Start new episodes until nodes have been killed this many times
    #[arg(long, default_value_t = 100)]
    kills: u64,
    /// The number of faults in an episode
    #[arg(long, default_value_t = 24)]
    turns: usize,
    /// Keep the results in this file, and continue after those that it contains
    #[arg(long, value_name = "FILE")]
    state: Option<PathBuf>,
    /// The number of the first episode [default: 1, or after the last one in the state file]
    #[arg(long, value_name = "EPISODE")]
    first: Option<u64>,
    /// An older server binary. Each episode starts with it and upgrades node by node. Leadership
    /// transfers to and from it are checked first
    #[arg(long, value_name = "BATON", conflicts_with = "workers")]
    old: Option<PathBuf>,
    /// Use only loopback: no namespaces, so no partitions or slow links
    #[arg(long)]
    plain: bool,
}

fn main() -> Result<ExitCode> {
    let Options { workers, kills, turns, state, first, old, plain } = Options::parse();
    let tag = std::env::var(TAG).ok();
    if let (Some(old), None) = (&old, &tag) {
        check_transfers(old);
    }
    if workers != Workers::Rust {
        let missing = languages::missing();
        ensure!(missing.is_none(), "the workers need {}", missing.unwrap_or_default());
    } else if tag.is_none() && !plain {
        if Network::possible() {
            return run_in_namespace();
        }
        skip("no permission for network namespaces, so no partitions or slow links")?;
    } else if !plain && !slow_link::possible() {
        skip("no TUN devices, so no slow links")?;
    }
    let net = tag.as_deref().map(Network::existing);
    let setup = Setup { workers, turns, net: net.as_deref(), old: old.as_deref() };
    let mut done = state.as_deref().map(read).transpose()?.unwrap_or_default();
    let resumed = done.len();
    let mut number =
        first.unwrap_or_else(|| done.iter().map(|e| e.number).max().map_or(1, |n| n + 1));
    while done.iter().map(|e| e.kills).sum::<u64>() < kills {
        let e = run_episode(number, &setup)?;
        if let Some(state) = &state {
            append(state, &e).with_context(|| state.display().to_string())?;
        }
        println!(
            "episode {number}: {} kills, {} of leaders, {} grants, {} commits: {}",
            e.kills,
            e.leader_kills,
            e.beliefs,
            e.acknowledged,
            summarize(std::slice::from_ref(&e)).verdict().name()
        );
        done.push(e);
        number += 1;
    }
    print_figures(&done);
    let mut summary = summarize(&done);
    summary
        .incomplete
        .extend((done.len() == resumed).then(|| "no new episode ran; raise --kills".into()));
    println!("{summary}");
    Ok(summary.verdict().exit_code().into())
}

fn skip(what: &str) -> Result<()> {
    baton_testkit::skip(what).map_err(anyhow::Error::msg)
}

/// Runs this program again in the hub of a separate network, and removes the network afterwards.
fn run_in_namespace() -> Result<ExitCode> {
    let tag = format!("bn{}", std::process::id());
    let net = Network::create(&tag)?;
    let exec = net.exec(HUB);
    let mut c = Command::new(&exec[0]);
    c.args(&exec[1..]).arg(std::env::current_exe()?).args(std::env::args().skip(1)).env(TAG, &tag);
    // SAFETY: prctl is async-signal-safe.
    unsafe {
        c.pre_exec(|| {
            libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL);
            Ok(())
        })
    };
    let status = c.status()?;
    drop(net);
    let code = status.code().with_context(|| format!("the run ended with {status}"))?;
    Ok(ExitCode::from(code as u8))
}

fn append(state: &Path, episode: &EpisodeResult) -> Result<()> {
    let mut file = OpenOptions::new().create(true).append(true).open(state)?;
    Ok(writeln!(file, "{}", serde_json::to_string(episode)?)?)
}

fn read(state: &Path) -> Result<Vec<EpisodeResult>> {
    match std::fs::read_to_string(state) {
        Ok(text) => text
            .lines()
            .map(|l| serde_json::from_str(l).with_context(|| format!("{}: {l}", state.display())))
            .collect(),
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(e) => Err(e).with_context(|| state.display().to_string()),
    }
}

fn print_figures(done: &[EpisodeResult]) {
    let sum = |f: fn(&EpisodeResult) -> u64| done.iter().map(f).sum::<u64>();
    let spread = |f: fn(&EpisodeResult) -> &Vec<u64>| {
        let mut all: Vec<u64> = done.iter().flat_map(|e| f(e).iter().copied()).collect();
        all.sort_unstable();
        let at = |per_mille: usize| {
            all.get((all.len() * per_mille / 1_000).min(all.len().saturating_sub(1)))
                .copied()
                .unwrap_or(0)
        };
        format!(
            "{} times without commits: median {} ms, p90 {} ms, p99 {} ms, longest {} ms",
            all.len(),
            at(500),
            at(900),
            at(990),
            at(1_000)
        )
    };
    let mut faults: BTreeMap<&str, u64> = BTreeMap::new();
    for (name, n) in done.iter().flat_map(|e| &e.faults) {
        *faults.entry(name).or_default() += n;
    }
    println!(
        "{} episodes, {} kills of nodes ({} of leaders), {} writes",
        done.len(),
        sum(|e| e.kills),
        sum(|e| e.leader_kills),
        sum(|e| e.writes)
    );
    println!("faults: {faults:?}");
    // Only healthy workers commit often enough to measure these.
    if done.iter().any(|e| e.gaps_leader_ms.len() + e.gaps_other_ms.len() > 0) {
        println!("after kills of the leader: {}", spread(|e| &e.gaps_leader_ms));
        println!("after kills of other nodes: {}", spread(|e| &e.gaps_other_ms));
    }
}

fn summarize(done: &[EpisodeResult]) -> Summary {
    let mut summary = Summary { unit: "partition", ..Summary::default() };
    for episode in done {
        summary.faults += episode.faults.values().sum::<u64>();
        summary.grants += episode.beliefs;
        summary.commits += episode.acknowledged;
        let locate = |text: &str| format!("episode {}: {text}", episode.number);
        for text in &episode.violations {
            // The findings of the sink and of a warm group do not start with an invariant's name.
            let named = text
                .split_once(": ")
                .and_then(|(name, rest)| Some((names::find(name)?.name, rest)));
            let (invariant, details) = named.unwrap_or(("workers", text));
            summary.violations.push(InvariantViolation { invariant, details: locate(details) });
        }
        for member in &episode.fenced {
            let details = locate(&format!("a member lost a partition: {member}"));
            summary.violations.push(InvariantViolation { invariant: "live", details });
        }
        summary.incomplete.extend(episode.incomplete.iter().map(|reason| locate(reason)));
    }
    summary
}
