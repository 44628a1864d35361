//! A leadership returns to a restarted node while members are dead.

use crate::cluster::check;
use baton_cluster_sim::{Plan, PlannedStep, Step, run_plan};

/// Enough for each shard to have a group.
const GROUPS: u64 = 6;

/// Node 1 returns after 56 s, and is steady 30 s later. At each time in `deaths`, the only worker of
/// every group is killed and replaced. Returns the events of the run.
fn restart_node(deaths: &[u64]) -> Vec<String> {
    let crash = Step::KillNode { node: 1, down: 50_000 };
    let mut steps = vec![PlannedStep::new(6_000, "node killed", crash)];
    for death in deaths {
        for group in 0..GROUPS {
            let at = death + 100 * group;
            steps.push(PlannedStep::new(at, "member joins", Step::Join { group }));
            steps.push(PlannedStep::new(at + 50, "member killed", Step::KillMember { member: 0 }));
        }
    }
    let plan = Plan {
        shards: 3,
        groups: GROUPS,
        members: 1,
        partitions: 6,
        session_ms: 45_000,
        snapshot_every: 155,
        guard_ms: 664,
        steps,
        faults_end: deaths.last().unwrap() + 10_000,
        ..Plan::default()
    };
    let run = run_plan(0, plan, 0);
    check(&run);
    run.log.into_iter().collect()
}

/// The groups must settle within a session, which they cannot if a new leader restarts it.
#[test]
fn dead_members_expire_before_their_shard_moves() {
    assert_order(&restart_node(&[55_000]), &["w0 is killed", "node 1 leads shard"]);
}

#[test]
fn workers_that_keep_dying_do_not_keep_a_shard_from_moving() {
    let log = restart_node(&[55_000, 80_000, 105_000, 130_000]);
    assert_order(&log, &["w0 is killed", "node 1 leads shard", "all faults end"]);
}

/// Node 1 crashes before the new cluster's leaderships are even.
#[test]
fn new_cluster_returns_no_shard_to_a_restarted_node() {
    let crash = Step::KillNode { node: 1, down: 8_000 };
    let plan = Plan {
        shards: 8,
        groups: 1,
        members: 1,
        partitions: 2,
        session_ms: 45_000,
        snapshot_every: 155,
        guard_ms: 664,
        steps: vec![PlannedStep::new(1_000, "node killed", crash)],
        faults_end: 35_000,
        ..Plan::default()
    };
    let run = run_plan(0, plan, 0);
    check(&run);
    let log: Vec<String> = run.log.into_iter().collect();
    assert_order(&log, &["node 1 starts", "node 1 is up", "all faults end"]);
    let after_restart = log.iter().skip_while(|line| !line.contains("node 1 starts"));
    let mut while_unsteady = after_restart.take_while(|line| !line.contains("all faults end"));
    assert_eq!(while_unsteady.find(|line| line.contains("node 1 leads")), None);
}

fn assert_order(log: &[String], events: &[&str]) {
    let mut lines = log.iter();
    for event in events {
        assert!(lines.any(|line| line.contains(event)), "`{event}` is missing: {log:#?}");
    }
}
