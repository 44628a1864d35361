//! Kafka members in front of a simulated upstream.

use baton_cluster_sim::run_kafka_seed;
use baton_core_sim::batch::seeds_of_test;
use baton_testkit::Count;

const RUNS: u64 = 20;

#[test]
fn no_commit_takes_effect_after_the_next_owner_has_read_the_offset() {
    let (mut refused, mut crashes, mut outdated, mut merged) = (0, 0, 0, 0);
    let seeds = seeds_of_test(RUNS);
    // A short batch continues until each of these events has occurred.
    for seed in seeds.start..seeds.end.max(seeds.start + RUNS) {
        if seed >= seeds.end && refused > 0 && crashes > 0 && outdated > 0 && merged > 0 {
            break;
        }
        let run = run_kafka_seed(seed, 0);
        println!("seed {seed}: {run:?}");
        assert_eq!(run.violation, None, "seed {seed}");
        (refused, crashes) = (refused + run.refused, crashes + run.crashes);
        outdated += run.outdated_heartbeats;
        merged += run.merged;
    }
    Count::SimulatedFaults.report(crashes);
    // Without them the runs test nothing.
    assert!(refused > 0 && crashes > 0, "{refused} refused commits, {crashes} crashes");
    assert!(merged > 0, "no commits were merged");
    assert!(outdated > 0, "no heartbeat was held when its leader was cut off");
}
