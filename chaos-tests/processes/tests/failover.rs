//! The last step of `cargo xtask test`: real workers continue while their group's leader is killed.

use baton_checkers::{process_run, worker_log::WorkerRecord};
use baton_process_tests::{ProcessCluster, http::boottime_ns};
use baton_testkit::{Count, eventually};
use std::{collections::BTreeSet, time::Duration};

const WORKERS: [&str; 3] = ["one", "two", "three"];
const PARTITIONS: usize = 12;
/// The default session timeout.
const SESSION: Duration = Duration::from_secs(15);

/// The partitions that a worker owns according to its log, with their fencing tokens.
fn owned(cluster: &ProcessCluster, worker: &str) -> BTreeSet<(String, u64)> {
    let mut owned = BTreeSet::new();
    for record in cluster.records(worker) {
        match record {
            WorkerRecord::Grant { partition, token, .. } => owned.insert((partition, token)),
            WorkerRecord::Stop { partition, token, .. } => owned.remove(&(partition, token)),
            _ => continue,
        };
    }
    owned
}

/// Waits until every partition has a new commit and every worker has renewed its lease.
fn wait_for_progress(cluster: &ProcessCluster) {
    let (since, before) = (boottime_ns(), cluster.committed_offsets());
    eventually("every partition has a new commit", || {
        let mut advanced = cluster.committed_offsets();
        advanced.retain(|partition, offset| Some(&*offset) > before.get(partition));
        (advanced.len() == PARTITIONS).then_some(()).ok_or(advanced)
    });
    let is_renewal = |r: &WorkerRecord| matches!(r, WorkerRecord::Lease { at, .. } if *at > since);
    eventually("every worker renews its lease", || {
        WORKERS.iter().all(|worker| cluster.records(worker).iter().any(is_renewal))
    });
}

#[test]
fn workers_survive_a_killed_leader() {
    let mut cluster = ProcessCluster::start("failover", PARTITIONS, SESSION);
    for worker in WORKERS {
        cluster.worker(worker, &["--turn-ms", "50", "--commit-every-ms", "200"]);
    }
    let before = eventually("the workers share the partitions evenly", || {
        let shares = WORKERS.map(|worker| owned(&cluster, worker));
        let is_even = shares.iter().all(|share| share.len() == PARTITIONS / WORKERS.len());
        if is_even { Ok(shares) } else { Err(shares) }
    });
    wait_for_progress(&cluster);

    let (leader, tokens) = (cluster.leader(), cluster.tokens());
    cluster.kill_node(leader);
    let next = eventually("another node leads", || Some(cluster.leader()).filter(|n| *n != leader));
    println!("killed node {leader}, the group's leader; node {next} leads now");
    wait_for_progress(&cluster);
    assert_eq!(WORKERS.map(|worker| owned(&cluster, worker)), before, "a partition moved");
    assert_eq!(cluster.tokens(), tokens, "the new leader has other fencing tokens");

    cluster.stop_workers();
    let report = process_run::check_run(&cluster.worker_logs(), &cluster.committed_offsets());
    let sink = cluster.sink();
    assert!(report.fenced.is_empty(), "workers lost their leases: {:?}", report.fenced);
    assert!(report.violations.is_empty(), "{:?}", report.violations);
    assert!(report.linearizability.undecided.is_empty(), "{}", report.linearizability);
    assert!(sink.violations.is_empty(), "{:?}", sink.violations);
    assert_eq!(sink.refused, 0, "a worker wrote with an old fencing token");
    println!("checked {} commits and {} writes", report.acks.len(), sink.writes);
    Count::RealFaults.report(cluster.node_kills() as u64);
    cluster.delete_files();
}
