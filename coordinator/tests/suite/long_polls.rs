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
    w.advance(4_050);
    assert_eq!(w.response(t), None);
    w.advance(200);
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
    w.advance(1_850);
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

#[test]
fn long_polls_end_together_and_less_than_a_tenth_early() {
    let (mut w, a, mut b) = two_stable_members(2);
    for (wait_ms, step) in [(1, 1), (299, 1), (300, 25), (900, 75), (1_800, 150), (4_250, 150)] {
        for _ in 0..20 {
            w.advance(37);
            w.renew(&mut b);
            let arrived = w.now.mono_ms;
            w.start_long_poll(&a, wait_ms);
            let timers = w.shard.due_timers(u64::MAX);
            let end = timers.iter().find(|(.., t)| matches!(t, Timer::EndLongPoll { .. }));
            let end = end.expect("a timer").0;
            assert!(end - arrived <= wait_ms && (end - arrived) * 10 > wait_ms * 9, "{wait_ms}");
            assert_eq!(end % step, 0, "{wait_ms}");
        }
    }
}

/// Members `a` and `b` with two partitions and one, in a group that counts as large.
fn large_group() -> (ShardHarness, HttpMember, HttpMember) {
    let limits = Limits { step_heartbeats: 1, ..Limits::default() };
    let mut w = ShardHarness::with_limits(&[("t", 3)], limits);
    let (mut a, mut b) = (HttpMember::new("a", &["t"]), HttpMember::new("b", &["t"]));
    w.join(&mut a);
    w.join(&mut b);
    w.advance(200);
    w.settle(&mut [&mut a, &mut b]);
    assert_eq!((a.owned.len(), b.owned.len()), (2, 1));
    w.advance(200);
    (w, a, b)
}

fn view(w: &mut ShardHarness, poll: Ticket) -> HeartbeatView {
    match w.response(poll) {
        Some(Ok(Response::Heartbeat(view))) => view,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_change_of_a_large_group_wakes_only_members_whose_partitions_move() {
    let (mut w, mut a, b) = large_group();
    let (a_waits, b_waits) = (w.start_long_poll(&a, 3_000), w.start_long_poll(&b, 3_000));
    let mut c = HttpMember::new("c", &["t"]);
    w.join(&mut c);
    let c_waits = w.start_long_poll(&c, 3_000);
    let revocation = view(&mut w, a_waits);
    assert_eq!(revocation.pending_revocation.len(), 1);

    // A member that waits for a release sleeps through other changes, and wakes with the release.
    w.join(&mut HttpMember::new("d", &[]));
    w.advance(200);
    assert_eq!((w.response(b_waits), w.response(c_waits)), (None, None));
    a.apply(&revocation);
    w.renew(&mut a);
    assert_eq!(view(&mut w, c_waits).assignment.map(|a| a.len()), Some(1));

    assert_eq!(w.response(b_waits), None);
    w.advance(3_000);
    assert_eq!(view(&mut w, b_waits).member_epoch, w.group().epoch, "not the old response");
}

#[test]
fn a_member_that_was_passed_over_wakes_with_a_target_that_concerns_it() {
    let (mut w, a, b) = large_group();
    let b_waits = w.start_long_poll(&b, 3_000);
    w.join(&mut HttpMember::new("d", &[]));
    w.advance(200);
    assert_eq!(w.response(b_waits), None);
    w.request(a.leave_request()).expect("a leaves");
    w.advance(200);
    assert_eq!(view(&mut w, b_waits).assignment.map(|a| a.len()), Some(3));
}

#[test]
fn a_new_epoch_alone_is_no_news_in_a_large_group() {
    let (mut w, _, b) = large_group();
    w.join(&mut HttpMember::new("d", &[]));
    let b_waits = w.start_long_poll(&b, 3_000);
    assert_eq!(w.member("b").epoch, b.epoch + 1);
    w.advance(3_000);
    assert_eq!(view(&mut w, b_waits).member_epoch, b.epoch + 1);
}

#[test]
fn a_heartbeat_does_not_queue_behind_all_long_polls_of_a_large_group() {
    // Two heartbeats in each step.
    let limits = Limits { step_heartbeats: 2, ..Limits::default() };
    let mut w = ShardHarness::with_limits(&[("t", 11)], limits);
    let mut first = HttpMember::new("first", &["t"]);
    w.join(&mut first);
    let mut others: Vec<_> = (0..10).map(|n| HttpMember::new(&format!("m{n}"), &["t"])).collect();
    others.iter_mut().for_each(|m| drop(w.join(m)));
    let polls: Vec<Ticket> = others.iter().map(|m| w.start_long_poll(m, 3_000)).collect();
    w.advance(200);
    assert_eq!(w.renew(&mut first).pending_revocation.len(), 10);

    w.auto_commit = false;
    w.send(Command::Heartbeat(first.heartbeat_request()));
    w.commit();
    w.run();
    let heartbeat = w.send(Command::Heartbeat(first.heartbeat_request()));
    assert!(w.response(heartbeat).is_none(), "the first grants are in flight");
    w.commit();
    w.run();
    assert!(w.response(heartbeat).is_some_and(|r| r.is_ok()));
    assert_eq!(w.group().owners.len(), 1 + 2);

    w.commit_all();
    for poll in polls {
        assert_eq!(view(&mut w, poll).assignment.map(|a| a.len()), Some(1), "no time has passed");
    }
}
