//! Forward jumps of the wall clock.

use super::*;

#[test]
fn a_small_jump_shortens_the_lease_until_the_heartbeat_that_it_triggers() {
    let mut m = joined(|_| {});
    m.count_clock_jump(400 * MS, 40 * MS);
    assert_eq!(effects(&mut m), [Effect::Lease { deadline: 620 * MS }]);
    let b = heartbeat(&mut m, 40);
    let renewed = accept(&mut m, b.ticket, ok(1, 10, &[], &[]), 50);
    assert_eq!(renewed, [Effect::Lease { deadline: 1_040 * MS }]);
    assert!(m.next_heartbeat(120 * MS).is_none(), "the interval is as long as before");
}

#[test]
fn a_large_jump_ends_the_lease() {
    let mut m = joined(|_| {});
    m.count_clock_jump(990 * MS, 40 * MS);
    m.tick(40 * MS);
    let granted = vec![(p(0), 5), (p(1), 6)];
    let lost = Effect::Lose { granted, reason: StopReason::Lapsed, at: 30 * MS };
    assert_eq!(effects(&mut m).pop(), Some(lost));
}

#[test]
fn a_jump_counts_against_the_heartbeat_in_flight() {
    let mut m = machine_with(|_| {});
    let join = heartbeat(&mut m, 0);
    m.count_clock_jump(1_000 * MS, 10 * MS);
    assert_eq!(accept(&mut m, join.ticket, ok(1, 10, &[(0, 5)], &[]), 20), []);

    let mut m = joined(|_| {});
    let b = heartbeat(&mut m, 200);
    m.count_clock_jump(300 * MS, 205 * MS);
    let renewed = accept(&mut m, b.ticket, ok(1, 10, &[], &[]), 210).pop();
    assert_eq!(renewed, Some(Effect::Lease { deadline: 900 * MS }));
    heartbeat(&mut m, 210);
}

#[test]
fn a_jump_replaces_a_long_poll() {
    let mut m = machine_with(|c| c.long_poll_ms = 200);
    let join = heartbeat(&mut m, 0);
    accept(&mut m, join.ticket, ok(1, 10, &[(0, 5)], &[]), 20);
    assert!(heartbeat(&mut m, 30).body.wait_ms > 0);
    m.count_clock_jump(100 * MS, 40 * MS);
    assert_eq!(heartbeat(&mut m, 40).body.wait_ms, 0);
}

#[test]
fn a_jump_counts_against_a_taken_partition() {
    let mut m = joined(|_| {});
    let b = heartbeat(&mut m, 200);
    let response = HeartbeatResponse { taken: topic(&[0]), ..ok(2, 11, &[(1, 6)], &[]) };
    accept(&mut m, b.ticket, response, 210);
    m.count_clock_jump(500 * MS, 220 * MS);
    m.tick(520 * MS);
    let lost = Effect::Lose { granted: vec![(p(0), 5)], reason: StopReason::Taken, at: 520 * MS };
    assert_eq!(effects(&mut m).pop(), Some(lost));
}
