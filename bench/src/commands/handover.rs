//! Hand-overs between two members with long polls, on one node and on three.

use crate::handover;
use anyhow::Result;
use baton_process_tests::{Host, ProcessCluster};
use std::time::Duration;

const PARTITIONS: usize = 8;
const SESSION: Duration = Duration::from_secs(15);

#[derive(clap::Args)]
pub struct Options {
    /// How often a member joins and leaves
    #[arg(default_value_t = 50)]
    rounds: usize,
}

pub fn run(Options { rounds }: Options) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    for nodes in [1, 3] {
        let name = format!("bench-handover-{nodes}");
        let hosts = vec![Host::loopback(); nodes];
        let w = ProcessCluster::start_on(&name, PARTITIONS, SESSION, hosts, "127.0.0.1");
        let t = runtime.block_on(handover::run(&w.http, "crew", "work", PARTITIONS, rounds))?;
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
