//! Three `baton serve` processes on loopback, about 40 members in a dozen worker processes, and a
//! sink that checks fencing tokens, under kills and pauses. The workers log their beliefs, and the
//! checkers read these logs afterwards. Linux only; takes about 80 s. `BATON_KEEP=1` keeps all
//! files.

use baton_checkers::{
    belief::{self, BeliefEnd},
    process_run,
    worker_log::WorkerRecord,
};
use baton_process_tests::*;
use baton_testkit::{PATIENCE, eventually};
use std::time::Duration;

const PARTITIONS: usize = 200;
/// The session of the group.
const SESSION: Duration = Duration::from_secs(6);

/// Resumes a paused worker once others have taken over all its partitions. The nodes are paused
/// until it acts, so that only its own lease check can stop it, and not a quick heartbeat response.
fn resume_after_takeover(w: &mut ProcessCluster, name: &str) {
    eventually("other workers commit the paused worker's partitions", || {
        let acked = w.acked_tokens();
        w.records(name).iter().all(|record| match record {
            WorkerRecord::Grant { partition, token, .. } => acked.get(partition) > Some(token),
            _ => true,
        })
    });
    (1..=3).for_each(|n| w.signal_node(n, libc::SIGSTOP));
    let resumed = http::boottime_ns();
    w.signal_worker(name, libc::SIGCONT);
    eventually("the resumed worker uses a partition or fences itself", || {
        let last_action = w.records(name).iter().rev().find_map(|record| match record {
            WorkerRecord::Use { at, .. } => Some(*at > resumed),
            // Its time is that of the lease's expiry, during the pause.
            WorkerRecord::Fenced { .. } => Some(true),
            _ => None,
        });
        last_action == Some(true)
    });
    (1..=3).for_each(|n| w.signal_node(n, libc::SIGCONT));
}

/// Runs all faults until the workers have stopped. Returns the times at which the leader and then
/// all nodes were killed.
fn run_faults(w: &mut ProcessCluster) -> (u64, u64) {
    for i in 0..4 {
        w.worker(&format!("many{i}"), &["--members", "7"]);
    }
    for i in 0..6 {
        w.worker(&format!("one{i}"), &["--members", "1"]);
    }
    w.model_worker("model", &["--members", "4"]);
    // Its writes are always half sent when it is paused.
    w.worker("paused", &["--members", "2", "--slow-write-ms", "20"]);
    w.wait_until_assigned(PATIENCE, "40 members have joined");
    w.wait_for_commit("one0");
    w.wait_for_commit("paused");
    w.mark_start();

    w.wait_for_second(3, "one worker is killed, two join");
    w.kill_worker("one0");
    w.worker("one6", &["--members", "1"]);
    w.worker("one7", &["--members", "1"]);
    w.wait_for_second(6, "a worker is paused during a write, for longer than its lease");
    w.signal_worker("paused", libc::SIGSTOP);
    w.wait_for_second(9, "seven members leave");
    w.stop_worker("many0");
    w.wait_for_second(11, "seven members are killed, seven join");
    w.kill_worker("many1");
    w.worker("many4", &["--members", "7"]);
    w.wait_for_second(18, "the paused worker continues");
    resume_after_takeover(w, "paused");

    let leader = w.leader();
    w.wait_for_second(23, &format!("node {leader}, the leader, is killed"));
    let failover = w.kill_node(leader);
    w.wait_for_second(27, "and restarted");
    w.start_node(leader);
    w.wait_ready(leader);
    let leader = w.leader();
    let follower = leader % 3 + 1;
    w.wait_for_second(33, &format!("node {follower}, a follower, is paused for 3 s"));
    w.signal_node(follower, libc::SIGSTOP);
    w.wait_for_second(36, "and continues");
    w.signal_node(follower, libc::SIGCONT);

    w.wait_for_second(40, "all nodes are killed and restarted");
    let mut outage = 0;
    for n in 1..=3 {
        outage = w.kill_node(n);
    }
    for n in 1..=3 {
        w.start_node(n);
    }
    for n in 1..=3 {
        w.wait_ready(n);
    }
    w.wait_for_second(48, "workers start and stop");
    w.stop_worker("one1");
    w.worker("one8", &["--members", "1"]);
    w.kill_worker("one2");
    w.wait_for_second(60, "the end");
    w.wait_until_assigned(PATIENCE, "every partition has an owner");
    w.assert_nodes_alive();
    w.stop_workers();
    (failover, outage)
}

#[test]
fn kills_and_pauses_break_no_invariant() {
    let mut w = ProcessCluster::start("kills", PARTITIONS, SESSION);
    let (failover, outage) = run_faults(&mut w);

    let report = process_run::check_run(&w.worker_logs(), &w.committed_offsets());
    let (beliefs, sink) = (&report.beliefs, w.sink());
    let count = |end: BeliefEnd| beliefs.iter().filter(|b| b.end == end).count();
    print_report(&report, &sink, failover, outage);
    for v in report.violations.iter().take(20) {
        println!("VIOLATION {v}");
    }
    for v in sink.violations.iter().take(20) {
        println!("VIOLATION {v}");
    }
    assert!(
        report.violations.is_empty() && sink.violations.is_empty(),
        "{} violations in the logs, {} at the sink",
        report.violations.len(),
        sink.violations.len()
    );
    assert!(
        report.linearizability.undecided.is_empty() && report.linearizability.calls > 1_000,
        "{}",
        report.linearizability
    );
    assert!(
        beliefs.len() > PARTITIONS
            && report.committed >= PARTITIONS / 2
            && count(BeliefEnd::Killed) > 0,
        "too few grants and commits for a valid test"
    );
    // The lease check may have stopped the write before it was sent.
    // `worker_without_lease_checks_is_detected` shows that the sink refuses old tokens.
    println!(
        "the write of the paused worker was {}",
        if sink.refused > 0 { "refused by the sink" } else { "never sent" }
    );
    assert!(
        count(BeliefEnd::Lapsed) > 0,
        "the lease of the paused worker did not expire, so the run did not test fencing"
    );
    w.delete_files();
}

/// The checkers must detect a worker that ignores its lease, and the sink must refuse it.
#[test]
fn worker_without_lease_checks_is_detected() {
    let mut w = ProcessCluster::start("canary", 20, Duration::from_secs(3));
    w.worker("paused", &["--members", "1", "--no-guard"]);
    w.worker("other", &["--members", "1"]);
    w.wait_until_assigned(PATIENCE, "both workers have joined");
    w.wait_for_commit("paused");
    w.wait_for_commit("other");
    w.signal_worker("paused", libc::SIGSTOP);
    resume_after_takeover(&mut w, "paused");
    eventually("the sink refuses an old fencing token", || w.sink().refused > 0);
    w.stop_workers();
    let (_, violations) = belief::check_workers(&w.worker_logs());
    println!("{} violations, {} writes refused by the sink", violations.len(), w.sink().refused);
    assert!(
        violations.iter().any(|v| matches!(
            v,
            belief::BeliefViolation::TwoOwners { first, .. } if first.end == BeliefEnd::UsedAfter
        )),
        "the checkers do not detect it: {violations:?}"
    );
    w.delete_files();
}

fn print_report(report: &process_run::RunReport, sink: &Sink, failover: u64, outage: u64) {
    let (beliefs, acks) = (&report.beliefs, &report.acks);
    let gap = |from: u64| {
        acks.windows(2)
            .filter(|p| p[1] > from && p[0] < from + 10_000_000_000)
            .map(|p| p[1] - p[0])
            .max()
            .unwrap_or(0)
            / 1_000_000
    };
    let (after_stop, after_failure) = belief::times_without_owner(beliefs);
    let count = |end: BeliefEnd| beliefs.iter().filter(|b| b.end == end).count();
    println!(
        "beliefs {}: stopped {}, lapsed {}, killed {}",
        beliefs.len(),
        count(BeliefEnd::Stopped),
        count(BeliefEnd::Lapsed),
        count(BeliefEnd::Killed)
    );
    println!("time from a stop to the next grant: {}", spread(&after_stop));
    println!("time from a kill or an expired lease to the next grant: {}", spread(&after_failure));
    println!(
        "longest time without any acknowledged commit after the leader's kill: {} ms; after all \
         three: {} ms",
        gap(failover),
        gap(outage)
    );
    println!(
        "sink: {} writes, {} registrations, {} refused; {} heartbeats, {} commits",
        sink.writes,
        sink.registered,
        sink.refused,
        report.answers,
        acks.len()
    );

    println!("linearizability: {}", report.linearizability);
}

fn spread(sorted_ns: &[u64]) -> String {
    let at = |q: usize| {
        sorted_ns
            .get((sorted_ns.len() * q / 100).min(sorted_ns.len().saturating_sub(1)))
            .map_or(0, |n| n / 1_000_000)
    };
    format!(
        "{} times, median {} ms, 99th percentile {} ms, longest {} ms",
        sorted_ns.len(),
        at(50),
        at(99),
        at(100)
    )
}
