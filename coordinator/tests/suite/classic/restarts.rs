//! Static members that restart, and members that join a full group.

use super::*;

/// Two static consumers with two partitions each. The first one assigns.
fn two_consumers(w: &mut ShardHarness, version: i16) -> (ClassicClient, ClassicClient) {
    let client = |random, instance: &str| ClassicClient {
        instance: Some(instance.into()),
        version,
        ..ClassicClient::consumer(random)
    };
    let (mut a, mut b) = (client(1, "a"), client(2, "b"));
    join_all(w, &mut [&mut a, &mut b]);
    if state(w).assigning_member.as_ref() == Some(&b.id) {
        std::mem::swap(&mut a, &mut b);
    }
    w.request(a.sync_partitions(&[(&a, &[0, 1]), (&b, &[2, 3])])).expect("the assignment");
    w.request(b.sync(&[])).expect("the assignment");
    (a, b)
}

fn restart(c: &mut ClassicClient) {
    c.forget();
    c.random += 10;
}

/// KAFKA-13435.
#[test]
fn a_restarted_member_knows_that_it_assigns() {
    for version in [5, 9] {
        let mut w = harness();
        let (mut a, b) = two_consumers(&mut w, version);
        let assignment = state(&w).members[&a.id].assignment.clone();
        restart(&mut a);
        let r = w.request(a.join());
        let joined = a.joined(r);
        assert_eq!((&joined.assigning_member, joined.members.len()), (&a.id, 2));
        assert_eq!(joined.skip_assignment, version == 9);
        // An older client sends an assignment, and the stored one stays.
        w.request(a.sync_partitions(&[(&a, &[0]), (&b, &[1, 2, 3])])).expect("the assignment");
        assert_eq!(state(&w).members[&a.id].assignment, assignment);
        assert_eq!(state(&w).phase, ClassicPhase::Stable);
    }
}

/// kafka-python joins before it knows its topics, and again when it does.
#[test]
fn a_restarted_member_that_learns_of_its_topics_causes_no_rebalance() {
    let mut w = harness();
    let (mut a, b) = two_consumers(&mut w, 7);
    let (generation, assignment) =
        (state(&w).generation, state(&w).members[&a.id].assignment.clone());
    restart(&mut a);
    for (own, other) in [(&[][..], &[][..]), (&[2, 3], &[0, 1])] {
        let r = w.request(a.join());
        let joined = a.joined(r);
        assert_eq!((&joined.assigning_member, joined.members.len()), (&a.id, 2));
        w.request(a.sync_partitions(&[(&a, own), (&b, other)])).expect("the assignment");
    }
    assert_eq!((state(&w).phase, state(&w).generation), (ClassicPhase::Stable, generation));
    assert_eq!(state(&w).members[&a.id].assignment, assignment);
    w.send(a.join());
    assert_eq!(state(&w).phase, ClassicPhase::Preparing, "this join has another reason");
}

#[test]
fn partitions_that_only_the_restarted_member_knows_are_assigned() {
    for knows_topic in [true, false] {
        let mut w = harness();
        let (mut a, b) = two_consumers(&mut w, 7);
        restart(&mut a);
        let r = w.request(a.join());
        a.joined(r);
        if !knows_topic {
            w.request(a.sync_partitions(&[(&a, &[]), (&b, &[])])).expect("the assignment");
            let r = w.request(a.join());
            a.joined(r);
        }
        let more = a.sync_partitions(&[(&a, &[0, 1, 4]), (&b, &[2, 3])]);
        assert_eq!(code(&mut w, more), ClassicCode::RebalanceInProgress);
        assert_eq!(state(&w).phase, ClassicPhase::Preparing);
    }
}

#[test]
fn partitions_that_were_created_during_a_restart_are_assigned() {
    let mut w = harness();
    let (mut a, _) = two_consumers(&mut w, 9);
    w.declare("t", 6);
    restart(&mut a);
    let t = w.send(a.join());
    assert!(w.response(t).is_none() && state(&w).phase == ClassicPhase::Preparing);
}

/// KAFKA-14009.
#[test]
fn a_restarted_member_has_the_session_that_it_asks_for() {
    let (mut w, mut a) = (harness(), ClassicClient::with_instance("a"));
    stable_group(&mut w, &mut [&mut a]);
    restart(&mut a);
    a.session_ms = 30_000;
    let r = w.request(a.join());
    a.joined(r);
    w.advance(29_000);
    assert_eq!(state(&w).members.len(), 1);
    w.advance(1_001);
    assert_eq!(state(&w).members.len(), 0);
}

/// KAFKA-9885.
#[test]
fn a_new_member_does_not_take_the_place_of_a_current_one() {
    let mut limits = Limits::default();
    limits.classic.members_max = 2;
    let mut w = ShardHarness::with_limits(&[("t", 4)], limits);
    let (mut a, mut b, mut c) =
        (ClassicClient::new("a"), ClassicClient::new("b"), ClassicClient::new("c"));
    stable_group(&mut w, &mut [&mut a]);
    w.request_member_id(&mut b);
    w.request_member_id(&mut c);
    let second = w.send(b.join());
    assert_eq!(code(&mut w, c.join()), ClassicCode::GroupMaxSizeReached);
    let first = w.send(a.join());
    a.joined(w.response(first).expect("both have joined"));
    b.joined(w.response(second).expect("both have joined"));
}
