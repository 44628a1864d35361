//! Six nodes disagree about one of them, because only some can reach it.

use crate::cluster::check;
use baton_cluster_sim::{Plan, PlannedStep, Sickness, Step, run_plan};
use baton_raft::faults::links::LinkFaults;

/// Nodes 2 and 3 replace node 1 after 10 s, while the others still hear from it.
#[test]
fn shard_does_not_keep_moving_to_a_node_that_its_voters_cannot_reach() {
    let faults = LinkFaults { round_trip_ms: 1_600, ..LinkFaults::default() };
    let sickness = Sickness::BadLinks { faults, peers: 1 };
    let step = Step::SickenNode { node: 1, sickness, ms: 40_000 };
    let plan = Plan {
        shards: 4,
        groups: 1,
        members: 1,
        partitions: 2,
        session_ms: 45_000,
        snapshot_every: 155,
        guard_ms: 664,
        has_zones: true,
        must_mask: true,
        steps: vec![PlannedStep::new(6_000, "six nodes: one is sick", step)],
        faults_end: 46_000,
        ..Plan::default()
    };
    let run = run_plan(0, plan, 0);
    check(&run);
    let later = run.log.iter().skip_while(|line| !line.contains("node 1 falls sick"));
    let elections: Vec<_> = later.filter(|line| line.contains("leads shard 0")).collect();
    assert!((1..=3).contains(&elections.len()), "{elections:#?}");
}
