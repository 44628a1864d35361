//! Measurements of all workers, including those that the test has killed or frozen.

use baton_client::clock::MS;
use baton_verdict::worker_log::{OffsetResult, WorkerLog, WorkerRecord};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// When each key's commits were acknowledged, in order.
pub type CommitTimes<'a> = BTreeMap<&'a str, Vec<u64>>;

pub fn commit_times(logs: &[WorkerLog]) -> CommitTimes<'_> {
    let mut commits = CommitTimes::new();
    for record in logs.iter().flat_map(|log| &log.records) {
        if let WorkerRecord::Acked { at, partition, .. } = record {
            commits.entry(partition).or_default().push(*at);
        }
    }
    for times in commits.values_mut() {
        times.sort_unstable();
    }
    commits
}

/// They do not affect the verdict.
#[derive(Serialize)]
pub struct Figures {
    /// A worker has one lease in each group.
    lost_leases: usize,
    pub commit_median_ms: f64,
    pub commit_p99_ms: f64,
    /// The longest time in which one key had no acknowledged commit.
    longest_stall_ms: u64,
    /// Commits under an old fencing token that the cluster has refused.
    pub fenced_commits: usize,
}

impl Figures {
    pub fn measure(logs: &[WorkerLog], end: u64) -> Figures {
        let mut lost_leases = BTreeSet::new();
        let mut sent = BTreeMap::new();
        let mut latencies = Vec::new();
        let mut fenced_commits = 0;
        for record in logs.iter().flat_map(|log| &log.records) {
            match record {
                WorkerRecord::Fenced { at, member, .. } => drop(lost_leases.insert((member, at))),
                WorkerRecord::CommitSent { at, partition, offset, .. } => {
                    sent.insert((partition, offset), at);
                }
                WorkerRecord::Acked { at, partition, offset, .. } => {
                    latencies.extend(sent.remove(&(partition, offset)).map(|sent| at - sent));
                }
                WorkerRecord::CallAnswered { result: OffsetResult::Refused, .. } => {
                    fenced_commits += 1;
                }
                _ => {}
            }
        }
        latencies.sort_unstable();
        let percentile = |percent: usize| {
            let nanos = latencies.get(latencies.len() * percent / 100);
            nanos.map_or(0.0, |nanos| (nanos / 1_000) as f64 / 1e3)
        };
        let stalls = commit_times(logs).into_values().filter_map(|mut times| {
            times.push(end);
            times.windows(2).map(|pair| pair[1].saturating_sub(pair[0])).max()
        });
        Figures {
            lost_leases: lost_leases.len(),
            commit_median_ms: percentile(50),
            commit_p99_ms: percentile(99),
            longest_stall_ms: stalls.max().unwrap_or(0) / MS,
            fenced_commits,
        }
    }
}
