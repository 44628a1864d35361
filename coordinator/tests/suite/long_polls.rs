//! Long polls: heartbeats with `wait_ms`.

use crate::common::*;

#[test]
fn long_poll_ends_when_the_assignment_changes_or_at_its_limit() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let (mut a, mut b) = (HttpMember::new("a", &["t"]), HttpMember::new("b", &["t"]));
    w.join(&mut a);
    w.advance(200);
    let mut wait = a.heartbeat_request();
    wait.wait_ms = 60_000;
    let t = w.send(Command::Heartbeat(wait.clone()));
    assert_eq!(w.response(t), None);
    w.join(&mut b);
    let Some(Ok(Response::Heartbeat(v))) = w.response(t) else {
        panic!("the change ends the long poll")
    };
    assert_eq!((v.pending_revocation.len(), v.heartbeat_interval_ms), (2, 100));
    a.apply(&v);
    let mut wait = b.heartbeat_request();
    wait.wait_ms = 2_000;
    let t = w.send(Command::Heartbeat(wait));
    assert_eq!(w.response(t), None);
    w.renew(&mut a);
    let Some(Ok(Response::Heartbeat(v))) = w.response(t) else {
        panic!("the grant ends the long poll")
    };
    assert_eq!(v.assignment.map(|x| x.len()), Some(2));
    let mut wait = a.heartbeat_request();
    wait.wait_ms = 60_000;
    let t = w.send(Command::Heartbeat(wait));
    w.advance(4_249);
    assert_eq!(w.response(t), None);
    w.advance(1);
    assert!(
        matches!(w.response(t), Some(Ok(Response::Heartbeat(_)))),
        "limited to a third of the lease of 12,750 ms"
    );
}

/// This also applies if the assignment stays the same.
#[test]
fn new_epoch_ends_a_long_poll() {
    let (mut w, mut a, mut b) = two_stable_members(2);
    let long_poll = w.start_long_poll(&a, 3_000);
    let mut c = HttpMember::new("c", &["t"]);
    w.join(&mut c);
    assert!(
        matches!(
            w.response(long_poll),
            Some(Ok(Response::Heartbeat(v))) if v.member_epoch > a.epoch && v.assignment.is_none()
        ),
        "the epoch is new, the assignment is not"
    );
    let t = w.send(Command::Heartbeat(Heartbeat { wait_ms: 3_000, ..b.heartbeat_request() }));
    let Some(Ok(Response::Heartbeat(v))) = w.response(t) else { panic!("an immediate response") };
    assert!(v.member_epoch > b.epoch && v.assignment.is_none());
    b.apply(&v);
    w.renew(&mut a);
    w.start_long_poll(&b, 3_000);
}

#[test]
fn long_poll_is_ended_only_by_its_own_process() {
    let (mut w, a, _) = two_stable_members(2);
    let long_poll = w.start_long_poll(&a, 3_000);
    let stranger = HttpMember { incarnation: Incarnation(4_711), ..a.clone() };
    assert!(w.heartbeat(stranger.heartbeat_request()).is_err());
    assert_eq!(w.response(long_poll), None);
    w.heartbeat(a.heartbeat_request()).expect("the heartbeat is accepted");
    assert!(matches!(w.response(long_poll), Some(Ok(Response::Heartbeat(_)))));
    w.advance(5_000);
    assert!(w.responses.is_empty(), "no second response");
}

#[test]
fn long_poll_that_times_out_during_an_entry_ends_with_its_commit() {
    let (mut w, a, _) = two_stable_members(2);
    let long_poll = w.start_long_poll(&a, 2_000);
    w.advance(1_900);
    w.auto_commit = false;
    let commit = w.first_commit(&a);
    w.send(commit);
    w.advance(200);
    assert_eq!(w.response(long_poll), None, "the entry in flight may change the response");
    w.commit_all();
    assert!(matches!(w.response(long_poll), Some(Ok(Response::Heartbeat(_)))));
}

#[test]
fn canceled_long_poll_gets_no_response() {
    let (mut w, a, b) = two_stable_members(2);
    let (gone, stays) = (
        w.send(Command::Heartbeat(Heartbeat { wait_ms: 3_000, ..a.heartbeat_request() })),
        w.send(Command::Heartbeat(Heartbeat { wait_ms: 3_000, ..b.heartbeat_request() })),
    );
    assert!(w.response(gone).is_none() && w.response(stays).is_none(), "both long polls start");
    w.shard.cancel_request(gone);
    let timers = w.shard.due_timers(u64::MAX);
    let waits =
        |id: &str| timers.iter().any(|(.., t)| *t == Timer::EndLongPoll { member: id.into() });
    assert!(!waits("a") && waits("b"), "{timers:?}");
    w.advance(10_000);
    assert!(w.response(gone).is_none(), "no response after the cancellation");
    assert!(w.response(stays).is_some());
}
