//! Members that miss heartbeats: their partitions stand still, and everything that describes the
//! group says so before the session ends.

use crate::common::*;
use baton_coordinator::decide::Silence;

fn silence(w: &ShardHarness) -> Option<Silence> {
    let found = w.shard.silent_groups(Some(&"g".into()), w.now);
    assert_eq!(found, w.shard.silent_groups(None, w.now));
    found.into_values().next()
}
fn describe(w: &mut ShardHarness) -> GroupView {
    match w.request(Command::Describe) {
        Ok(Response::Group(v)) => *v,
        other => panic!("{other:?}"),
    }
}

#[test]
fn killed_member_is_silent_until_its_session_ends() {
    let (mut w, mut a, mut b) = two_stable_members(4);
    w.advance(500);
    w.renew(&mut a);
    w.renew(&mut b);
    for _ in 0..4 {
        w.advance(500);
        w.renew(&mut b);
    }
    assert_eq!(silence(&w), None, "the heartbeat is late by no more than its interval");
    w.advance(1);
    let expected = Silence { member: "a".into(), members: 1, partitions: 2, for_ms: 2_001 };
    assert_eq!(silence(&w), Some(expected));

    let view = describe(&mut w);
    assert_eq!(view.state, GroupState::Stable);
    let stuck: Vec<_> =
        view.stuck_because.iter().map(|s| (s.member.as_str(), s.since_ms, s.at_most_ms)).collect();
    assert_eq!(stuck, [("a", 2_001, 12_999); 2]);
    assert!(view.stuck_because[0].reason.starts_with("a has stopped sending heartbeats"));

    w.renew(&mut a);
    assert_eq!((silence(&w), describe(&mut w).stuck_because), (None, vec![]));
}

#[test]
fn member_with_a_long_poll_is_not_silent() {
    let (mut w, a, mut b) = two_stable_members(4);
    let waited = w.start_long_poll(&a, 60_000);
    for _ in 0..4 {
        w.advance(1_000);
        w.renew(&mut b);
    }
    assert_eq!(w.response(waited), None, "the response is held");
    assert_eq!(silence(&w), None);
    w.advance(1_000);
    assert!(w.response(waited).is_some());
    w.renew(&mut b);
    w.advance(1_000);
    assert_eq!(silence(&w), None, "the next heartbeat was not due before the response");
    w.advance(1_000);
    w.renew(&mut b);
    let found = silence(&w).expect("no heartbeat has followed");
    assert_eq!((found.member, found.for_ms), ("a".into(), 7_000), "since the last sign of life");
}

/// The connection of a killed process ends, so its long poll ends without a response.
#[test]
fn long_poll_of_a_killed_member_ends_its_excuse() {
    let (mut w, a, mut b) = two_stable_members(4);
    let waited = w.start_long_poll(&a, 60_000);
    w.advance(3_000);
    w.renew(&mut b);
    assert_eq!(silence(&w), None);
    w.shard.cancel_request(waited);
    assert_eq!(silence(&w).map(|s| s.for_ms), Some(3_000));
}

#[test]
fn members_of_both_kafka_protocols_can_be_silent() {
    let mut w = ShardHarness::new(&[("t", 3)]);
    let mut k = KafkaMember::new("k", &["t"]);
    w.join_kafka(&mut k);
    w.settle_kafka(&mut [&mut k]);
    w.advance(10_000);
    assert_eq!(silence(&w), None, "librdkafka has an interval of 5 s");
    w.advance(1);
    assert_eq!(silence(&w).map(|s| s.partitions), Some(3));

    let mut w = ShardHarness::new(&[("t", 3)]);
    let mut c = ClassicClient::consumer(1);
    let ticket = w.start_join(&mut c);
    w.advance(3_000);
    let joined = w.response(ticket).expect("the join phase has ended");
    c.joined(joined);
    w.request(c.sync_partitions(&[(&c, &[0, 2])])).expect("the sync is accepted");
    w.advance(6_000);
    assert_eq!(silence(&w), None, "a classic member may send three heartbeats in its session");
    w.advance(1_000);
    assert_eq!(silence(&w).map(|s| (s.partitions, s.for_ms)), Some((2, 7_000)));
    let view = describe(&mut w);
    assert_eq!((view.stuck_because.len(), view.stuck_because[0].at_most_ms), (2, 3_000));
}

#[test]
fn only_the_leader_knows_silent_members() {
    let (mut w, ..) = two_stable_members(4);
    w.advance(5_000);
    assert_eq!(silence(&w).map(|s| (s.members, s.partitions)), Some((2, 4)));
    w.shard.lead(1, 2, w.now);
    w.run();
    assert_eq!(silence(&w), None, "the time begins again after a change of the leader");
    w.shard.step_down();
    assert_eq!(silence(&w), None);
}
