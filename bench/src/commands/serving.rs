//! Offset commits and hand-overs over HTTP, on one node and on three.

use crate::{handover, http::LoadGenerator};
use anyhow::Result;
use baton_process_tests::{Host, ProcessCluster};
use clap::builder::PossibleValuesParser;
use serde_json::json;
use std::time::Duration;
use tokio::runtime::Runtime;

const ROUND: Duration = Duration::from_secs(3);

type Measure = fn(&Runtime, Option<usize>) -> Result<()>;
const ALL: [(&str, Measure); 2] = [("commits", commits), ("handover", hand_over)];

#[derive(clap::Args)]
pub struct Options {
    /// What to measure
    #[arg(default_value = "all", value_parser = names())]
    measurement: String,
    /// Rounds of `handover`
    number: Option<usize>,
}

fn names() -> PossibleValuesParser {
    PossibleValuesParser::new(["all"].into_iter().chain(ALL.map(|(name, _)| name)))
}

pub fn run(Options { measurement, number }: Options) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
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
        for connections in [1, 32, 128] {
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
