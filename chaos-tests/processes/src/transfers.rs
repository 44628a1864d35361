//! Leadership transfers between nodes of different versions.
//!
//! A failed transfer also ends with a new leader, after an election timeout, and on a busy machine
//! the time does not tell the two apart. The check therefore reads openraft's log of the votes.

use crate::{Host, ProcessCluster, SLOW, http::call, launcher::baton_path};
use baton_testkit::eventually;
use serde::Deserialize;
use std::{fs, path::Path, time::Duration};

const LOG_FILTER: &str = "info,openraft=error,openraft::engine::engine_impl=info";
/// A leader may hear from its successor before it gets the vote request, which proves nothing.
const ATTEMPTS: usize = 5;

#[derive(Debug, Deserialize)]
struct Shard {
    leader: Option<usize>,
    term: u64,
}

/// Checks that leaderships are transferred to and from nodes that run the binary `old`.
pub fn check_transfers(old: &Path) {
    let env = vec![("BATON_LOG".into(), LOG_FILTER.into())];
    let hosts = (0..3).map(|_| Host { baton: old.into(), env: env.clone(), ..Host::loopback() });
    let session = Duration::from_secs(6);
    let mut cluster =
        ProcessCluster::start_on("transfers", 1, session, hosts.collect(), "127.0.0.1");
    // The leader is the only node of its version, so its successors run the other one.
    for (upgraded, leader, direction) in [(1, 1, "to"), (2, 3, "from")] {
        cluster.stop_node(upgraded);
        cluster.hosts[upgraded - 1].baton = baton_path();
        cluster.start_node(upgraded);
        let transferred = (0..ATTEMPTS).any(|_| cluster.transfers_at_restart(leader));
        assert!(transferred, "no leadership is transferred {direction} the old version");
        println!("leadership is transferred {direction} the old version");
    }
    cluster.delete_files();
}

impl ProcessCluster {
    /// Restarts a node once it leads a shard. Returns whether it has voted for a successor in a
    /// transfer's election, and that node has won it.
    fn transfers_at_restart(&mut self, n: usize) -> bool {
        (1..=3).for_each(|n| self.wait_ready(n));
        let before = self.wait_for_shards(n, "it leads a shard", |shards| {
            shards.iter().any(|s| s.leader == Some(n))
        });
        let path = self.dir.join(format!("node-{n}.log"));
        let read_log = || fs::read_to_string(&path).expect("the node's log");
        let earlier = read_log().len();
        self.stop_node(n);
        let after = self.wait_for_shards(n % 3 + 1, "all shards have a live leader", |shards| {
            shards.iter().all(|s| s.leader.is_some_and(|leader| leader != n))
        });
        let log = read_log().split_off(earlier);
        self.start_node(n);
        self.wait_ready(n);
        before.iter().zip(&after).any(|(before, after)| {
            before.leader == Some(n)
                && after.term == before.term + 1
                && log.lines().any(|line| grants_transfer(line, after))
        })
    }

    fn wait_for_shards(
        &self,
        n: usize,
        what: &str,
        holds: impl Fn(&[Shard]) -> bool,
    ) -> Vec<Shard> {
        eventually(&format!("node {n} reports that {what}"), || {
            let response = call(&self.http[n - 1], "GET", "/v1/cluster", "", SLOW);
            let text = response.map_err(|e| e.to_string())?.2;
            let cluster: serde_json::Value = text.parse().unwrap_or_default();
            Vec::<Shard>::deserialize(&cluster["shards"]).ok().filter(|s| holds(s)).ok_or(text)
        })
    }
}

/// Whether a log line reports a vote for the shard's leader and term in a transfer's election.
fn grants_transfer(line: &str, shard: &Shard) -> bool {
    // As written by openraft 0.10.0-alpha.37 and 0.10.2.
    let marks = ["leadership_transfer:true", "leadership_transfer_from:<"];
    shard.leader.is_some_and(|n| line.contains(&format!("req: {{vote:<T{}-N{n}:->", shard.term)))
        && marks.iter().any(|mark| line.contains(mark))
        && line.contains("result: Ok")
}
