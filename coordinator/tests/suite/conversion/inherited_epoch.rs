//! A group that Baton takes over continues above Kafka's generation (`safety.md` 32).

use super::*;

/// Each of these joins, leaves again, and returns the generation or epoch that it saw.
const VISITS: [fn(&mut ShardHarness) -> Epoch; 2] = [visit_as_classic, visit_as_consumer];

fn visit_as_classic(w: &mut ShardHarness) -> Epoch {
    let former = ClassicClient { id: "from-kafka".into(), ..ClassicClient::consumer(7) };
    assert_eq!(error_code(w, former.join()), "UNKNOWN_MEMBER_ID");
    let mut client = ClassicClient::consumer(1);
    stable_group(w, &mut [&mut client], &[&[0]]);
    w.request(client.leave()).expect("a member");
    client.generation
}

fn visit_as_consumer(w: &mut ShardHarness) -> Epoch {
    let epoch = consumer_heartbeat(w, "m", 0, Some(&[])).epoch;
    consumer_heartbeat(w, "m", -1, None);
    epoch
}

#[test]
fn members_of_both_protocols_start_above_it_even_under_a_new_leader() {
    for earlier in [&[][..], &VISITS[..1], &VISITS[1..]] {
        for visit in VISITS {
            let mut w = harness(|_| {});
            for earlier_visit in earlier {
                earlier_visit(&mut w);
            }
            for epoch in [11, 5] {
                w.request(Command::InheritEpoch { epoch }).expect("accepted");
            }
            let mut limits = Limits::default();
            limits.classic.initial_rebalance_delay_ms = 0;
            w.shard = Shard::restore(1, limits, &w.shard.snapshot()).expect("a valid snapshot");
            w.pass_metadata();
            w.shard.lead(2, 2, w.now);
            assert_eq!(visit(&mut w), 12);
        }
    }
}

#[test]
fn the_largest_generation_leaves_room_to_count_on() {
    let mut w = harness(|_| {});
    w.request(Command::InheritEpoch { epoch: Epoch::MAX }).expect("accepted");
    assert_eq!(visit_as_classic(&mut w), 1 << 30);
}
