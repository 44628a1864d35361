//! Intervals, long polls and retries.

use super::*;
use crate::machine::schedule::{LONG_POLL_FRACTION, RETRY_FRACTION, RETRY_MIN_MS};

/// As `joined`, with long polls. Returns the first long poll, which was sent at 30.
fn long_polling(long_poll_ms: u64) -> (MemberStateMachine, OutgoingHeartbeat) {
    let mut m = machine_with(|c| c.long_poll_ms = long_poll_ms);
    let b = heartbeat(&mut m, 0);
    accept(&mut m, b.ticket, ok(1, 10, &[(0, 5), (1, 6)], &[]), 20);
    let poll = heartbeat(&mut m, 30);
    let longest = long_poll_ms.min(1_000 / LONG_POLL_FRACTION);
    assert!(
        poll.body.wait_ms <= longest && poll.body.wait_ms >= longest - longest / 10,
        "{}",
        poll.body.wait_ms
    );
    (m, poll)
}
/// The time of the next heartbeat.
fn next_heartbeat_at(m: &mut MemberStateMachine, from: u64) -> u64 {
    (from..).find(|ms| m.next_heartbeat(ms * MS).is_some()).unwrap_or(u64::MAX)
}

#[test]
fn a_settled_member_long_polls_without_pause() {
    // After a long poll that took its full time the next one follows, even within the interval.
    let (mut m, poll) = long_polling(80);
    let end = 30 + poll.body.wait_ms - 1;
    accept(&mut m, poll.ticket, ok(1, 10, &[], &[]), end);
    assert!(heartbeat(&mut m, end).body.wait_ms > 0);
    // A new epoch without a new assignment needs no confirmation. The next long poll follows.
    let (mut m, poll) = long_polling(300);
    accept(&mut m, poll.ticket, ok(2, 10, &[], &[]), 40);
    let next = heartbeat(&mut m, 40);
    assert!(next.body.wait_ms > 0 && next.body.member_epoch == 2);
    // Neither does a grant.
    accept(&mut m, next.ticket, ok(3, 12, &[(0, 5), (1, 6), (2, 9)], &[]), 50);
    let next = heartbeat(&mut m, 50);
    assert!(next.body.wait_ms > 0 && next.body.assignment_revision == Some(12));
}

#[test]
fn a_long_poll_names_partitions_only_during_a_revocation() {
    let (mut m, poll) = long_polling(300);
    assert_eq!(poll.body.owned, None);
    accept(&mut m, poll.ticket, ok(1, 11, &[(1, 6)], &[0]), 40);
    let while_stopping = heartbeat(&mut m, 140);
    assert!(while_stopping.body.wait_ms > 0);
    assert_eq!(owned(&while_stopping), vec![0]);
    m.callback_finished(Callback::Revoke, &[(p(0), 5)], 150 * MS);
    let confirm = heartbeat(&mut m, 150);
    assert_eq!((confirm.body.wait_ms, owned(&confirm)), (0, vec![]));
    accept(&mut m, confirm.ticket, ok(2, 11, &[], &[]), 160);
    assert_eq!(heartbeat(&mut m, 160).body.owned, None);
}

#[test]
fn a_server_without_long_polls_causes_no_busy_loop() {
    // The server ignores `wait_ms` or waits too briefly. The member then uses the interval of 100
    // ms, minus up to a tenth.
    for wait_ms_used in [0, 1, 40] {
        let (mut m, mut poll) = long_polling(300);
        let (mut at, mut sent) = (30, 1);
        while at < 1_000 {
            let answered = at + wait_ms_used;
            accept(&mut m, poll.ticket, ok(1, 10, &[], &[]), answered);
            let next = (answered..)
                .find_map(|ms| m.next_heartbeat(ms * MS).map(|b| (ms, b)))
                .expect("a heartbeat");
            assert!(
                next.0 >= at + 90,
                "sent at {at}, answered at {answered}, sent again at {}",
                next.0
            );
            (at, poll, sent) = (next.0, next.1, sent + 1);
        }
        assert!(sent <= 12, "{sent} heartbeats in a second");
    }
    // Every long poll fails, but other heartbeats succeed.
    for outcome in
        [HeartbeatOutcome::NoAnswer, HeartbeatOutcome::Refused(Problem::new(code::UNAVAILABLE, ""))]
    {
        let (mut m, poll) = long_polling(300);
        m.handle_response(poll.ticket, outcome.clone(), 31 * MS);
        let (mut at, mut sent) = (31, 0);
        while at < 1_031 {
            let Some(b) = m.next_heartbeat(at * MS) else {
                at += 1;
                continue;
            };
            sent += 1;
            if b.body.wait_ms > 0 {
                m.handle_response(b.ticket, outcome.clone(), at * MS);
            } else {
                accept(&mut m, b.ticket, ok(1, 10, &[], &[]), at);
            }
        }
        assert!(sent <= 20, "{sent} heartbeats in a second after {outcome:?}");
    }
    // Very short long polls are followed by the interval.
    let (mut m, poll) = long_polling(2);
    accept(&mut m, poll.ticket, ok(1, 10, &[], &[]), 33);
    assert!(next_heartbeat_at(&mut m, 33) >= 120);
}

/// A leader that transfers its leadership refuses open long polls. Waiting for the interval would
/// delay the next change by up to a second.
#[test]
fn long_polls_resume_after_one_refusal() {
    let (mut m, poll) = long_polling(300);
    refuse(&mut m, poll.ticket, code::UNAVAILABLE, 40);
    let at = (40..).find(|ms| m.next_wakeup() <= ms * MS).expect("a time");
    let again = heartbeat(&mut m, at);
    assert_eq!(again.body.wait_ms, 0, "the retry renews the lease immediately");
    accept(&mut m, again.ticket, ok(1, 10, &[], &[]), at + 5);
    assert!(heartbeat(&mut m, at + 5).body.wait_ms > 0);
}

#[test]
fn an_idle_member_sends_one_heartbeat_per_long_poll() {
    let (mut m, mut poll) = long_polling(300);
    let (mut at, mut sent) = (30, 0);
    while at < 10_000 {
        let end = at + poll.body.wait_ms;
        accept(&mut m, poll.ticket, ok(1, 10, &[], &[]), end);
        (at, poll, sent) = (end, heartbeat(&mut m, end), sent + 1);
    }
    assert!(
        (50..=56).contains(&sent),
        "{sent} heartbeats in 10 s with long polls of 180 to 200 ms"
    );
}

/// Regression test: a lease expired during three failovers in a row, because a long poll had waited
/// for a disconnected node for more than half of the lease.
#[test]
fn a_lease_survives_an_unanswered_long_poll_and_two_retries() {
    let (mut m, poll) = long_polling(10_000);
    let mut at = 30;
    let mut current = poll;
    for _ in 0..3 {
        at += current.body.wait_ms + current.timeout_ms;
        m.handle_response(current.ticket, HeartbeatOutcome::NoAnswer, at * MS);
        assert_eq!(effects(&mut m), vec![], "at {at} ms");
        let next =
            (at..).find_map(|ms| m.next_heartbeat(ms * MS).map(|b| (ms, b))).expect("a retry");
        (at, current) = next;
        assert_eq!(current.body.wait_ms, 0, "no long poll after a failure");
    }
    assert!(at < 1_020, "the next retry is at {at} ms, after the deadline at 1,020");
}

/// Frequent retries at the end of the lease notice a recovered cluster in time. They go to all
/// nodes.
#[test]
fn retries_become_more_frequent_towards_the_end_of_the_lease() {
    let mut m = joined(|_| {});
    let (mut at, mut sent) = (30, Vec::new());
    while at < 1_020 {
        if let Some(b) = m.next_heartbeat(at * MS) {
            assert_eq!(b.hedged, !sent.is_empty() || 1_020 - at < 500, "at {at}: {sent:?}");
            sent.push(at);
            m.handle_response(b.ticket, HeartbeatOutcome::NoAnswer, at * MS);
        }
        at += 1;
    }
    for pair in sent.windows(2) {
        assert!(
            pair[1] - pair[0] <= ((1_020 - pair[0]) / RETRY_FRACTION).max(RETRY_MIN_MS) + 1,
            "{sent:?}"
        );
    }
    assert!(
        sent.iter().filter(|at| **at >= 820).count() >= 4,
        "at least four retries in the last fifth of the lease: {sent:?}"
    );
    // Long polls and heartbeats of a healthy member go to one node.
    let (_, poll) = long_polling(300);
    assert!(!poll.hedged);
    let mut m = joined(|_| {});
    assert!(!heartbeat(&mut m, 130).hedged);
}

#[test]
fn a_member_with_a_revocation_sends_heartbeats_at_the_interval() {
    let (mut m, poll) = long_polling(300);
    accept(&mut m, poll.ticket, ok(2, 11, &[(1, 6)], &[0]), 40);
    assert!(next_heartbeat_at(&mut m, 40) >= 120, "the interval applies while on_revoked runs");
}

#[test]
fn a_confirmation_replaces_a_long_poll() {
    let (mut m, b) = long_polling(200);
    accept(&mut m, b.ticket, ok(2, 11, &[(1, 6)], &[0]), 210);
    let poll = heartbeat(&mut m, 320);
    assert!(poll.body.wait_ms > 0);
    assert!(m.next_heartbeat(330 * MS).is_none(), "one heartbeat at a time");
    m.callback_finished(Callback::Revoke, &[(p(0), 5)], 340 * MS);
    effects(&mut m);
    let confirm = heartbeat(&mut m, 340);
    assert_eq!((confirm.body.assignment_revision, confirm.body.wait_ms), (Some(11), 0));
    assert_eq!(
        accept(&mut m, poll.ticket, ok(2, 14, &[(5, 50)], &[]), 341),
        vec![],
        "the response to a replaced long poll is ignored"
    );
}

/// A busy coordinator says when a join may be repeated.
#[test]
fn a_join_is_not_repeated_before_the_time_that_the_coordinator_asks_for() {
    let mut m = machine_with(|_| {});
    for after_ms in [40, 3_000, 3_000] {
        let at = m.next_wakeup() / MS;
        let join = heartbeat(&mut m, at);
        assert!(!join.hedged, "a copy for each node would only add load");
        let busy = Problem::new(code::UNAVAILABLE, "busy").after(after_ms);
        m.handle_response(join.ticket, HeartbeatOutcome::Refused(busy), at * MS);
        let pause = m.next_wakeup() / MS - at;
        assert!((after_ms..after_ms + 1_100).contains(&pause), "{pause} ms after {after_ms}");
    }
    // A member with a lease cannot wait that long.
    let mut m = joined(|_| {});
    let next = heartbeat(&mut m, 130);
    let busy = Problem::new(code::UNAVAILABLE, "busy").after(3_000);
    m.handle_response(next.ticket, HeartbeatOutcome::Refused(busy), 130 * MS);
    assert!(m.next_wakeup() < 300 * MS);
}
