//! Compares two builds of the server on the same machine in one run.
//!
//! Each round starts three nodes of the baseline and then three nodes of `baton` in the folder of
//! this program. The load generator shares the machine with them.

use crate::{
    cluster::{CONNECTIONS, ask, gather, rss_kib},
    http::{Connection, LoadGenerator},
    load_members::{LoadMembers, Steady},
    shutdown,
};
use anyhow::{Context, Result, bail};
use baton_process_tests::{Host, ProcessCluster, http::call, launcher::find_baton};
use bytes::Bytes;
use serde_json::json;
use std::{
    path::{Path, PathBuf},
    sync::atomic::Ordering::Relaxed,
    time::{Duration, Instant},
};
use tokio::runtime::Runtime;

const NODES: usize = 3;
const MEMBERS: usize = 1_000;
/// Time after which the memory of an empty node is measured.
const REST: Duration = Duration::from_secs(60);
const SATURATED: Duration = Duration::from_secs(30);
/// Groups that send heartbeats while the large group forms.
const SMALL_GROUPS: usize = 16;
const LARGE_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(clap::Args)]
pub struct Options {
    /// The `baton` binary to compare with
    #[arg(long, value_name = "PATH")]
    baseline: PathBuf,
    /// Partitions of the large group
    #[arg(long, value_name = "N", default_value_t = 5_000)]
    partitions: usize,
    /// How often each build is measured
    #[arg(long, value_name = "N", default_value_t = 1)]
    rounds: usize,
}

pub fn run(options: Options) -> Result<()> {
    if !options.baseline.is_file() {
        bail!("--baseline must name a `baton` binary");
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let own = find_baton()?;
    for round in 1..=options.rounds {
        for (name, baton) in [("baseline", &options.baseline), ("own", &own)] {
            println!("round {round}, {name}:");
            measure(&runtime, baton, options.partitions)?;
        }
    }
    Ok(())
}

fn measure(rt: &Runtime, baton: &Path, partitions: usize) -> Result<()> {
    let host = Host { baton: baton.to_path_buf(), ..Host::loopback() };
    // No member expires during the run.
    let session = Duration::from_secs(1_800);
    let mut w =
        ProcessCluster::start_on("bench-compare", MEMBERS, session, vec![host; NODES], "127.0.0.1");
    std::thread::sleep(REST);
    println!("  memory of an empty node: {} MiB", memory_mib(&w));

    let leader = &w.http[w.leader() - 1];
    let (steady, took) = gather(rt, leader, "workers", "work", MEMBERS)?;
    println!("  memory with {MEMBERS} members: {} MiB, stable after {took:.1?}", memory_mib(&w));

    let before = elections(&w)?;
    println!("  heartbeats on {CONNECTIONS} connections: {}", saturate(rt, leader, &steady));
    println!("  leaderships lost meanwhile: {}", elections(&w)? - before);

    let before = elections(&w)?;
    println!("  two members share {partitions} partitions: {}", large_group(rt, &w, partitions)?);
    println!("  leaderships lost meanwhile: {}", elections(&w)? - before);

    let pauses = shutdown::pauses(rt, &mut w, 2)?;
    let median = pauses.get(pauses.len() / 2).copied().unwrap_or_default();
    let longest = pauses.last().copied().unwrap_or_default();
    println!("  commits pause while a node stops: median {median:.0?}, longest {longest:.0?}");
    w.delete_files();
    Ok(())
}

/// Resident memory of the largest node.
fn memory_mib(w: &ProcessCluster) -> u64 {
    (1..=NODES).map(|n| rss_kib(w.pid(n))).max().unwrap_or(0) / 1_024
}

/// The sum of all Raft terms. It grows by at least one with each lost leadership.
fn elections(w: &ProcessCluster) -> Result<u64> {
    let terms = |address: &String| -> Result<u64> {
        let (_, _, text) = call(address, "GET", "/metrics", "", Duration::from_secs(10))?;
        let terms = text.lines().filter(|l| l.starts_with("baton_raft_term{"));
        Ok(terms.filter_map(|l| l.rsplit(' ').next()?.parse::<f64>().ok()).sum::<f64>() as u64)
    };
    let all = w.http.iter().map(terms).collect::<Result<Vec<_>>>()?;
    all.into_iter().max().context("no nodes")
}

fn saturate(rt: &Runtime, leader: &str, steady: &[Steady]) -> String {
    let load = LoadGenerator::run("POST", leader, CONNECTIONS, SATURATED, steady.to_vec());
    match rt.block_on(load) {
        Ok(done) => format!("{:.0}/s", done as f64 / SATURATED.as_secs_f64()),
        Err(e) => format!("{e:#}"),
    }
}

/// Two members join a large topic while other groups send heartbeats.
fn large_group(rt: &Runtime, w: &ProcessCluster, partitions: usize) -> Result<String> {
    let address = &w.http[0];
    let topic = |name: &str, partitions: usize| {
        ask(
            address,
            "PUT",
            &format!("/v1/topics/{name}"),
            &json!({"partitions": partitions}).to_string(),
        )
    };
    topic("small", 4)?;
    topic("large", partitions)?;
    let mut small = Vec::new();
    for n in 0..SMALL_GROUPS {
        small.extend(gather(rt, address, &format!("small-{n}"), "small", 1)?.0);
    }
    let began = Instant::now();
    let (others, settled) = rt.block_on(async {
        let large = LoadMembers::start_polling(address, "large", "large", 2);
        // On a thread of its own, because the large members keep those of the runtime busy.
        let heartbeats = longest_heartbeat(address.clone(), small, large.counts.clone());
        let others = tokio::task::spawn_blocking(|| {
            tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(heartbeats)
        });
        while large.counts.settled.load(Relaxed) < 2 && began.elapsed() < LARGE_TIMEOUT {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let settled = (large.counts.settled.load(Relaxed) == 2).then(|| began.elapsed());
        // The members may have failed, which the output shows as not settled.
        let _ = tokio::time::timeout(LARGE_TIMEOUT, large.stop()).await;
        (others.await, settled)
    });
    let (longest, refused) = others??;
    let settled = settled.map_or("not settled".into(), |t| format!("settled after {t:.2?}"));
    Ok(format!("{settled}; longest heartbeat of other groups {longest:.0?}, {refused} refused"))
}

/// Sends heartbeats of other groups until the large group has settled. Returns the longest time of
/// a response, and the number of responses other than 200.
async fn longest_heartbeat(
    address: String,
    small: Vec<Steady>,
    large: std::sync::Arc<crate::load_members::Counts>,
) -> Result<(Duration, usize)> {
    let mut connection = Connection::open(&address).await?;
    let (mut longest, mut refused, began) = (Duration::ZERO, 0, Instant::now());
    while large.settled.load(Relaxed) < 2 && began.elapsed() < LARGE_TIMEOUT {
        for (path, body) in &small {
            let sent = Instant::now();
            let (status, _) = connection.send("POST", path, Bytes::from(body.clone())).await?;
            longest = longest.max(sent.elapsed());
            refused += usize::from(status != 200);
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    Ok((longest, refused))
}
