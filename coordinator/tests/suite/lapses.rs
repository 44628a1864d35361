//! Short lapses of the leader lease postpone the deadlines, and long ones restart them (rule 19).

use crate::common::*;

fn lapse(w: &mut ShardHarness, ms: u64) {
    w.now.mono_ms += ms;
    w.shard.resume(ms, w.now);
    w.run();
}

#[test]
fn only_a_long_lapse_restarts_a_session() {
    for (lapse_ms, remaining_ms) in [(1, 5_000), (1_500, 5_000), (1_501, 15_000)] {
        let mut w = ShardHarness::new(&[("t", 4)]);
        let mut a = HttpMember::new("a", &["t"]);
        w.join(&mut a);
        w.advance(200);
        w.renew(&mut a);
        w.advance(10_000);
        lapse(&mut w, lapse_ms);
        w.advance(remaining_ms - 1);
        assert_eq!(w.group().members_count(), 1, "{lapse_ms}");
        w.advance(1);
        assert_eq!(w.group().members_count(), 0, "{lapse_ms}");
    }
}

/// The member sends each heartbeat at the last moment, but a lapse delays it. Then it dies.
fn assert_expires_only_when_dead(mut w: ShardHarness, mut renew: impl FnMut(&mut ShardHarness)) {
    let session_ms = w.shard.longest_session_ms();
    for _ in 0..5 {
        renew(&mut w);
        for _ in 0..10 {
            w.advance(session_ms / 10 - 1);
            lapse(&mut w, 1_500);
        }
        assert_eq!(w.group().members_count(), 1);
    }
    w.advance(10);
    assert_eq!(w.group().members_count(), 0);
}

#[test]
fn recurring_lapses_expire_only_a_dead_worker() {
    let (mut w, mut a) = (ShardHarness::new(&[("t", 4)]), HttpMember::new("a", &["t"]));
    w.join(&mut a);
    assert_expires_only_when_dead(w, |w| _ = w.renew(&mut a));
}

#[test]
fn recurring_lapses_expire_only_a_dead_consumer() {
    let (mut w, mut a) = (ShardHarness::new(&[("t", 4)]), KafkaMember::new("a", &["t"]));
    w.join_kafka(&mut a);
    assert_expires_only_when_dead(w, |w| _ = w.renew_kafka(&mut a));
}

#[test]
fn recurring_lapses_expire_only_a_dead_classic_consumer() {
    let (mut w, mut a) = (crate::conversion::harness(|_| {}), ClassicClient::consumer(1));
    crate::conversion::stable_group(&mut w, &mut [&mut a], &[&[0, 1, 2, 3]]);
    assert_expires_only_when_dead(w, |w| _ = w.request(a.heartbeat()).unwrap());
}

#[test]
fn a_queued_expiry_is_postponed() {
    for returns in [false, true] {
        let (mut w, mut a, mut b) = two_stable_members(2);
        w.renew(&mut b);
        w.advance(7_000);
        w.renew(&mut a);
        w.advance(7_999);
        w.auto_commit = false;
        w.send(Command::Heartbeat(HttpMember::new("c", &["t"]).join_request()));
        w.advance(1); // the session of b ends while that entry is in flight
        lapse(&mut w, 1_000);
        w.commit_all();
        w.advance(999);
        assert!(w.group().members.contains_key(&b.id));
        if returns {
            w.renew(&mut b);
        }
        w.advance(1);
        assert_eq!(w.group().members.contains_key(&b.id), returns);
    }
}

#[test]
fn a_long_poll_ends_on_time() {
    let (mut w, a, _) = two_stable_members(2);
    let poll = w.send(Command::Heartbeat(Heartbeat { wait_ms: 2_000, ..a.heartbeat_request() }));
    lapse(&mut w, 1_000);
    w.advance(500);
    assert!(w.response(poll).is_none());
    w.advance(500);
    assert!(w.response(poll).is_some());
}

#[test]
fn the_served_time_and_the_age_of_a_hold_omit_short_lapses() {
    for (lapse_ms, served_ms, held_ms) in [(1_500, 7_000, 5_000), (1_501, 1_000, 1_000)] {
        let (mut w, mut a) = (ShardHarness::new(&[("t", 4)]), HttpMember::new("a", &["t"]));
        w.join(&mut a);
        w.advance(2_000);
        assert_eq!(w.shard.oldest_hold_ms(w.now), None);
        w.request(Command::RemoveMember { member: a.id.clone() }).unwrap();
        w.advance(4_000);
        lapse(&mut w, lapse_ms);
        w.advance(1_000);
        assert_eq!(w.shard.served_ms(w.now), Some(served_ms));
        assert_eq!(w.shard.oldest_hold_ms(w.now), Some(held_ms));
    }
}
