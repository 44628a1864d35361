//! Helpers of the measurements that run a cluster of processes.

use crate::load_members::{LoadMembers, Steady};
use anyhow::{Result, bail};
pub use baton_process_tests::cpu_ms;
use baton_process_tests::http::call;
use serde_json::Value;
use std::{
    fs,
    sync::atomic::Ordering::Relaxed,
    time::{Duration, Instant},
};
use tokio::runtime::Runtime;

/// Connections of the load generator. More than cores, so that neither side waits for the other.
pub const CONNECTIONS: usize = 32;
/// Maximum number of members on a connection. Each connection has one request in flight, and real
/// members do not wait for each other.
const MEMBERS_EACH: usize = 50;

pub fn ask(address: &str, method: &str, path: &str, body: &str) -> Result<Value> {
    let (status, _, answer) = call(address, method, path, body, Duration::from_secs(10))?;
    if status >= 300 {
        bail!("{method} {path}: {status} {answer}");
    }
    Ok(serde_json::from_str(&answer).unwrap_or(Value::Null))
}

/// All members join. Returns the time until the group is stable.
pub fn gather(
    rt: &Runtime,
    address: &str,
    group: &str,
    topic: &str,
    members: usize,
) -> Result<(Vec<Steady>, Duration)> {
    let start = Instant::now();
    let crew = rt.block_on(async {
        LoadMembers::start(
            address,
            group,
            topic,
            members,
            (members / MEMBERS_EACH).max(2 * CONNECTIONS),
        )
    });
    let took = loop {
        std::thread::sleep(Duration::from_millis(50));
        let all = crew.counts.settled.load(Relaxed) == members as u64;
        let listed =
            || -> Result<bool> {
                let groups = ask(address, "GET", &format!("/v1/groups?prefix={group}"), "")?;
                Ok(groups["items"].as_array().into_iter().flatten().any(|g| {
                    g["group"] == group && g["state"] == "stable" && g["members"] == members
                }))
            };
        if all && listed()? {
            break start.elapsed();
        }
        if start.elapsed() > Duration::from_secs(600) {
            bail!(
                "{group}: {} of {members} members are settled after 600 s",
                crew.counts.settled.load(Relaxed)
            );
        }
    };
    let counts = crew.counts.clone();
    let steady = rt.block_on(crew.stop())?;
    if counts.rejoins.load(Relaxed) > 0 {
        println!(
            "{group}: {} members joined again, the measurement is invalid",
            counts.rejoins.load(Relaxed)
        );
    }
    Ok((steady, took))
}

/// Resident memory of a process, KiB.
pub fn rss_kib(pid: u32) -> u64 {
    let text = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    text.lines()
        .find_map(|l| l.strip_prefix("VmRSS:"))
        .and_then(|v| v.split_whitespace().next())
        .and_then(|v| v.parse().ok())
        .unwrap_or(0)
}
