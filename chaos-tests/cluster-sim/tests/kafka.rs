//! Kafka members in front of a simulated upstream. Build it as the tests in `cluster.rs`.
#![cfg(madsim)]

use baton_cluster_sim::run_kafka_seed;

const RUNS: u64 = 20;

fn number(variable: &str, default: u64) -> u64 {
    std::env::var(variable).ok().and_then(|n| n.parse().ok()).unwrap_or(default)
}

#[test]
fn no_commit_takes_effect_after_the_next_owner_has_read_the_offset() {
    let first = number("BATON_FIRST", 0);
    let (mut refused, mut crashes, mut outdated, mut merged) = (0, 0, 0, 0);
    for seed in first..first + number("BATON_SEEDS", RUNS) {
        let run = run_kafka_seed(seed, 0);
        println!("seed {seed}: {run:?}");
        assert_eq!(run.violation, None, "seed {seed}");
        (refused, crashes) = (refused + run.refused, crashes + run.crashes);
        outdated += run.outdated_heartbeats;
        merged += run.merged;
    }
    // Without them the runs test nothing.
    assert!(refused > 0 && crashes > 0, "{refused} refused commits, {crashes} crashes");
    assert!(merged > 0, "no commits were merged");
    assert!(outdated > 0, "no heartbeat was held when its leader was cut off");
}
