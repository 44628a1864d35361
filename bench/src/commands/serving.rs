//! Throughput and cost of a serving cluster. The load generator shares the machine with the
//! cluster, so the output contains comparisons and not only rates.

use crate::{
    cluster::{CONNECTIONS, ask, cpu_ms, gather, rss_kib},
    handover,
    http::LoadGenerator,
    impatient,
    load_members::Steady,
};
use anyhow::{Context, Result};
use axum::{Router, routing::post, serve::ListenerExt};
use baton_process_tests::{Host, ProcessCluster};
use clap::builder::{PossibleValue, PossibleValuesParser};
use serde_json::{Value, json};
use std::{
    io::{BufRead, BufReader},
    os::unix::process::CommandExt,
    process::{Child, Command, Stdio},
    time::Duration,
};
use tokio::runtime::Runtime;

/// Longer than any measurement, so that no member expires.
const LONG_SESSION: Duration = Duration::from_secs(1_800);
const ROUND: Duration = Duration::from_secs(3);
const ROUNDS: usize = 5;

type Measure = fn(&Runtime, Option<usize>) -> Result<()>;
const ALL: [(&str, Measure); 7] = [
    ("commits", commits),
    ("heartbeats", heartbeats),
    ("sizes", sizes),
    ("storm", storm),
    ("retries", retries),
    ("handover", hand_over),
    ("idle", idle),
];

#[derive(clap::Args)]
pub struct Options {
    /// What to measure
    #[arg(default_value = "all", value_parser = names())]
    measurement: String,
    /// Members (heartbeats, storm, retries), most members (sizes), rounds (handover) or threads
    /// (idle)
    number: Option<usize>,
}

fn names() -> PossibleValuesParser {
    let names = ["all"].into_iter().chain(ALL.map(|(name, _)| name)).map(PossibleValue::new);
    // `heartbeats` starts this program again as the echo server.
    PossibleValuesParser::new(names.chain([PossibleValue::new("echo").hide(true)]))
}

pub fn run(Options { measurement, number }: Options) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    if measurement == "echo" {
        return runtime.block_on(echo());
    }
    for (name, run) in ALL.iter().filter(|(name, _)| measurement == "all" || measurement == *name) {
        println!("== {name}");
        run(&runtime, number)?;
    }
    Ok(())
}

/// Starts a cluster with a topic and the session timeout of group `crew`.
fn cluster(
    name: &str,
    nodes: usize,
    partitions: usize,
    session: Duration,
) -> Result<ProcessCluster> {
    Ok(ProcessCluster::start_on(
        name,
        partitions,
        session,
        vec![Host::loopback(); nodes],
        "127.0.0.1",
    ))
}
/// Creates a topic with a partition for each member and a group with a long session. Returns when
/// the group is stable.
fn filled(rt: &Runtime, w: &ProcessCluster, members: usize) -> Result<Vec<Steady>> {
    let (group, topic) = (format!("of-{members}"), format!("for-{members}"));
    ask(
        &w.http[0],
        "PUT",
        &format!("/v1/topics/{topic}"),
        &json!({"partitions": members}).to_string(),
    )?;
    ask(
        &w.http[0],
        "PATCH",
        &format!("/v1/groups/{group}/config"),
        &json!({"consumer.session.timeout.ms": LONG_SESSION.as_millis() as u64}).to_string(),
    )?;
    let address = &w.http[w.leader_of(&group) - 1];
    let (steady, _) = gather(rt, address, &group, &topic, members)?;
    Ok(steady)
}
/// Minimum, median and maximum.
fn spread(mut all: Vec<f64>) -> (f64, f64, f64) {
    all.sort_by(f64::total_cmp);
    (all[0], all[all.len() / 2], all[all.len() - 1])
}
fn rate(done: u64, time: Duration) -> f64 {
    done as f64 / time.as_secs_f64()
}

/// Offset commits with a real fsync, which many of them share, on one node and on three.
fn commits(rt: &Runtime, _: Option<usize>) -> Result<()> {
    for nodes in [1, 3] {
        let w = cluster(&format!("bench-commits-{nodes}"), nodes, 64, Duration::from_secs(120))?;
        let address = w.http[w.leader_of("offsets") - 1].clone();
        let bodies: Vec<(String, String)> = (0..64)
            .map(|p| {
                (
                    "/v1/groups/offsets/offsets".to_string(),
                    json!({
                        "offsets": [{"topic": "work", "partition": p, "offset": 42}],
                        "timeout_ms": 3_000
                    })
                    .to_string(),
                )
            })
            .collect();
        let mut rates = Vec::new();
        for connections in [1, CONNECTIONS, 128] {
            let done = rt.block_on(LoadGenerator::run(
                "PUT",
                &address,
                connections,
                ROUND,
                bodies.clone(),
            ))?;
            rates.push(format!("{connections} at a time: {:.0}/s", rate(done, ROUND)));
        }
        println!("{nodes} node(s): commits {}", rates.join(", "));
        w.delete_files();
    }
    Ok(())
}

/// A plain axum server that returns every body. It prints its address and ends when its standard
/// input is closed.
async fn echo() -> Result<()> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    println!("{}", listener.local_addr()?);
    let route = post(async |body: bytes::Bytes| ([("content-type", "application/json")], body));
    let app = Router::new().route("/v1/groups/{group}/members/{member}/heartbeat", route);
    let listener = listener.tap_io(|s| {
        let _ = s.set_nodelay(true);
    });
    let orphaned = tokio::task::spawn_blocking(|| std::io::stdin().lines().count());
    tokio::select! { r = axum::serve(listener, app) => Ok(r?), _ = orphaned => Ok(()) }
}
struct Echo {
    child: Child,
    address: String,
}
impl Echo {
    fn start() -> Result<Echo> {
        let mut child = Command::new(std::env::current_exe()?)
            .arg0("baton-bench")
            .args(["serving", "echo"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let mut address = String::new();
        BufReader::new(child.stdout.take().context("no output")?).read_line(&mut address)?;
        Ok(Echo { child, address: address.trim().into() })
    }
}
impl Drop for Echo {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Unchanged heartbeats, compared with a plain axum route that returns the same bodies to the same
/// client. The rounds alternate.
fn heartbeats(rt: &Runtime, members: Option<usize>) -> Result<()> {
    let members = members.unwrap_or(1_000);
    for nodes in [1, 3] {
        let w = cluster(&format!("bench-heartbeats-{nodes}"), nodes, 1, LONG_SESSION)?;
        let steady = filled(rt, &w, members)?;
        let echo = Echo::start()?;
        // For each side: request rates, and the CPU time of each response, which is less
        // affected by other load.
        let (mut ours, mut theirs) = ([vec![], vec![]], [vec![], vec![]]);
        for _ in 0..ROUNDS {
            // The cluster moves leaderships to balance them.
            let leader = w.leader_of(&format!("of-{members}"));
            for (address, pid, [rates, costs]) in [
                (&w.http[leader - 1], w.pid(leader), &mut ours),
                (&echo.address, echo.child.id(), &mut theirs),
            ] {
                let before = cpu_ms(pid);
                let done = rt.block_on(LoadGenerator::run(
                    "POST",
                    address,
                    CONNECTIONS,
                    ROUND,
                    steady.clone(),
                ))?;
                rates.push(rate(done, ROUND));
                costs.push((cpu_ms(pid) - before) * 1_000.0 / done as f64);
            }
        }
        let shares =
            |a: &[f64], b: &[f64]| spread(a.iter().zip(b).map(|(a, b)| 100.0 * a / b).collect());
        let ([rates, costs], [echoes, echo_costs]) = (ours, theirs);
        let (low, mid, high) = shares(&rates, &echoes);
        let (_, share, _) = shares(&echo_costs, &costs);
        let ((_, r, _), (_, e, _), (_, c, _), (_, ec, _)) =
            (spread(rates), spread(echoes), spread(costs), spread(echo_costs));
        println!(
            "{nodes} node(s), {members} members: {r:.0}/s, echo server {e:.0}/s: {mid:.0} % ({low:.0} to {high:.0} in {ROUNDS} rounds); CPU time {c:.1} us, echo server {ec:.1} us: {share:.0} %"
        );
        w.delete_files();
    }
    Ok(())
}

/// Heartbeat rates of groups of several sizes on one node. The rounds alternate.
fn sizes(rt: &Runtime, most: Option<usize>) -> Result<()> {
    let sizes: Vec<usize> = [10, 100, 1_000, 10_000, 100_000]
        .into_iter()
        .filter(|n| *n <= most.unwrap_or(10_000))
        .collect();
    let w = cluster("bench-sizes", 1, 1, LONG_SESSION)?;
    let steady = sizes.iter().map(|n| filled(rt, &w, *n)).collect::<Result<Vec<_>>>()?;
    let mut rates = vec![Vec::new(); sizes.len()];
    for _ in 0..ROUNDS {
        for (all, s) in rates.iter_mut().zip(&steady) {
            all.push(rate(
                rt.block_on(LoadGenerator::run("POST", &w.http[0], CONNECTIONS, ROUND, s.clone()))?,
                ROUND,
            ));
        }
    }
    let first = rates[0].clone();
    for (n, all) in sizes.iter().zip(rates) {
        let (low, mid, high) = spread(all.iter().zip(&first).map(|(r, f)| 100.0 * r / f).collect());
        println!(
            "{n:>7} members: {:.0}/s, {mid:.0} % of the smallest ({low:.0} to {high:.0})",
            spread(all).1
        );
    }
    w.delete_files();
    Ok(())
}

/// All members join together, on one node and on three. Also prints the memory of each member.
fn storm(rt: &Runtime, members: Option<usize>) -> Result<()> {
    for members in members.map_or(vec![1_000, 10_000], |n| vec![n]) {
        for nodes in [1, 3] {
            let w =
                cluster(&format!("bench-storm-{nodes}"), nodes, members, Duration::from_secs(45))?;
            let leader = w.leader();
            let before = rss_kib(w.pid(leader));
            let (_, took) = gather(rt, &w.http[leader - 1], "crew", "work", members)?;
            let grew = rss_kib(w.pid(leader)).saturating_sub(before);
            println!(
                "{members} members join {nodes} node(s): stable after {:.2} s; the leader grew by \
                 {} bytes a member",
                took.as_secs_f64(),
                grew * 1_024 / members as u64
            );
            w.delete_files();
        }
    }
    Ok(())
}

/// All members join a busy cluster. They repeat a request that is not answered within a second.
fn retries(rt: &Runtime, members: Option<usize>) -> Result<()> {
    let members = members.unwrap_or(2_000);
    let w = cluster("bench-retries", 3, members, Duration::from_secs(45))?;
    let offsets: Vec<Value> = (0..100)
        .map(|partition| json!({"topic": "work", "partition": partition, "offset": 42}))
        .collect();
    let commits: Vec<(String, String)> = (0..64)
        .map(|n| {
            let body = json!({"offsets": offsets, "timeout_ms": 30_000}).to_string();
            (format!("/v1/groups/busy-{n}/offsets"), body)
        })
        .collect();
    let limit = Duration::from_secs(60);
    let before: f64 = (1..=3).map(|n| cpu_ms(w.pid(n))).sum();
    let (took, attempts) = rt.block_on(async {
        for address in &w.http {
            let (address, commits) = (address.clone(), commits.clone());
            // Ends with the cluster.
            tokio::spawn(async move {
                LoadGenerator::run("PUT", &address, 2 * CONNECTIONS, limit, commits).await
            });
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        let patience = Duration::from_secs(1);
        impatient::join_all(&w.http, "crew", "work", members, patience, limit).await
    })?;
    let cpu: f64 = (1..=3).map(|n| cpu_ms(w.pid(n))).sum();
    let when = took.map_or("not stable after 60 s".into(), |t| {
        format!("stable after {:.1} s", t.as_secs_f64())
    });
    println!(
        "{members} members join 3 busy nodes: {when}; {attempts}; {:.1} s of CPU time",
        (cpu - before) / 1_000.0
    );
    w.delete_files();
    Ok(())
}

/// Hand-overs between two members with long polls, on one node and on three.
fn hand_over(rt: &Runtime, rounds: Option<usize>) -> Result<()> {
    let partitions = 8;
    for nodes in [1, 3] {
        let w = cluster(
            &format!("bench-handover-{nodes}"),
            nodes,
            partitions,
            Duration::from_secs(15),
        )?;
        let t =
            rt.block_on(handover::run(&w.http, "crew", "work", partitions, rounds.unwrap_or(50)))?;
        println!(
            "{nodes} node(s): {}; {}; {}",
            percentiles("stop of the old owner to grant of the new one", t.between),
            percentiles("join", t.join),
            percentiles("leave", t.leave)
        );
        w.delete_files();
    }
    Ok(())
}
fn percentiles(what: &str, mut ms: Vec<f64>) -> String {
    ms.sort_by(f64::total_cmp);
    let at = |percent: usize| ms[(ms.len() * percent / 100).min(ms.len() - 1)];
    format!(
        "{what}: median {:.1} ms, p99 {:.1}, most {:.1} ({} times)",
        at(50),
        at(99),
        ms[ms.len() - 1],
        ms.len()
    )
}

/// CPU time of an idle cluster.
fn idle(_: &Runtime, threads: Option<usize>) -> Result<()> {
    let mut host = Host::loopback();
    host.env.extend(threads.map(|n| ("TOKIO_WORKER_THREADS".to_string(), n.to_string())));
    let w = ProcessCluster::start_on(
        "bench-idle",
        12,
        Duration::from_secs(120),
        vec![host; 3],
        "127.0.0.1",
    );
    std::thread::sleep(Duration::from_secs(3));
    let before: Vec<f64> = (1..=3).map(|n| cpu_ms(w.pid(n))).collect();
    std::thread::sleep(Duration::from_secs(20));
    let shares: Vec<String> = (1..=3)
        .zip(before)
        .map(|(n, b)| format!("{:.2} %", (cpu_ms(w.pid(n)) - b) / 200.0))
        .collect();
    println!("idle for 20 s, 8 shards and the meta group: {} of one core", shares.join(", "));
    w.delete_files();
    Ok(())
}
