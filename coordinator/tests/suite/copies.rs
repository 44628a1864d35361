//! Heartbeats that are sent again before the first one is answered.

use crate::common::*;

/// Sends a request that may be decided within `budget_ms`.
fn send(w: &mut ShardHarness, ticket: u64, command: Command, budget_ms: Option<u64>) {
    let request = Request { budget_ms, ..Request::new("g".into(), command) };
    w.shard.handle(Ticket(ticket), request, w.now);
    w.run();
}

/// When the session of a member expires.
fn session_deadline(w: &ShardHarness, member: &str) -> Option<u64> {
    let session = Timer::ExpireSession { member: member.into() };
    timers(&w.shard).into_iter().find(|(_, c)| *c == session).map(|(at, _)| at)
}

/// A shard with an entry in flight, so that every join has to wait.
fn busy_shard() -> ShardHarness {
    let mut w = ShardHarness::new(&[("t", 4)]);
    w.auto_commit = false;
    w.queue(900, "g", Command::Heartbeat(HttpMember::new("other", &["t"]).join_request()));
    w.run();
    w
}

#[test]
fn copies_of_a_waiting_join_add_one_member() {
    let mut w = busy_shard();
    let join = Command::Heartbeat(HttpMember::new("a", &["t"]).join_request());
    (1..=4).for_each(|ticket| send(&mut w, ticket, join.clone(), Some(5_000)));
    w.commit_all();
    assert!((1..=4).all(|ticket| matches!(w.response(Ticket(ticket)), Some(Ok(_)))));
    let records = w.log.iter().flat_map(|e| &e.batches).flat_map(|b| &b.records);
    assert_eq!(records.filter(|r| matches!(r, Record::Joined(_))).count(), 2, "with the other one");
}

#[test]
fn copy_has_its_own_time_limit() {
    let mut w = busy_shard();
    let request = Command::Heartbeat(HttpMember::new("a", &["t"]).join_request());
    send(&mut w, 1, request.clone(), Some(1_000));
    w.advance(900);
    send(&mut w, 2, request, Some(1_000));
    w.advance(900);
    w.commit_all();
    assert!(matches!(w.response(Ticket(2)), Some(Ok(_))));
}

/// The lease in the response starts when the copy was sent (`safety.md` 10).
#[test]
fn session_starts_when_the_last_copy_arrives() {
    let (mut w, a, _) = two_stable_members(2);
    w.auto_commit = false;
    let in_flight = w.first_commit(&a);
    w.queue(900, "g", in_flight);
    let heartbeat = Command::Heartbeat(a.heartbeat_request());
    send(&mut w, 1, heartbeat.clone(), None);
    w.advance(2_000);
    send(&mut w, 2, heartbeat, None);
    let last_arrival = w.now.mono_ms;
    w.advance(1_000);
    w.commit_all();
    assert!(matches!(w.response(Ticket(2)), Some(Ok(_))));
    let session_ms = w.member("a").session_enforced_ms;
    assert_eq!(session_deadline(&w, "a"), Some(last_arrival + session_ms));
}

/// The administrator's removal is in flight when the heartbeat is repeated. A response to the copy
/// would grant a lease that ends after the hold (`safety.md` 12).
#[test]
fn copy_of_a_decided_heartbeat_is_a_new_request() {
    let (mut w, a, _) = two_stable_members(2);
    w.auto_commit = false;
    w.queue(900, "g", Command::Heartbeat(HttpMember::new("c", &["t"]).join_request()));
    let heartbeat = Command::Heartbeat(a.heartbeat_request());
    w.queue(1, "g", heartbeat.clone());
    w.queue(901, "g", Command::RemoveMember { member: a.id.clone() });
    w.run();
    w.advance(2_000);
    send(&mut w, 2, heartbeat, None);
    w.commit_all();
    assert!(matches!(w.response(Ticket(1)), Some(Ok(_))));
    assert!(matches!(w.response(Ticket(2)), Some(Err(GroupError::FencedRemoved { .. }))));
}

#[test]
fn copies_get_an_error_when_the_leader_steps_down() {
    let mut w = busy_shard();
    let request = Command::Heartbeat(HttpMember::new("a", &["t"]).join_request());
    for ticket in 1..=2 {
        send(&mut w, ticket, request.clone(), None);
    }
    w.shard.step_down();
    w.run();
    for ticket in 1..=2 {
        let response = w.response(Ticket(ticket));
        assert!(matches!(response, Some(Err(GroupError::Unavailable { .. }))), "{response:?}");
    }
}

#[test]
fn time_before_a_retry_grows_with_the_queue_and_is_random() {
    let range = |waiting| {
        let mut rng = Rng(7);
        let all: Vec<u64> =
            (0..1_000).map(|_| retry_after_ms(waiting, 10_000, rng.bits())).collect();
        (all.iter().copied().min().unwrap_or(0), all.iter().copied().max().unwrap_or(0))
    };
    let [idle, busy, longest] = [0, 2_000, 1_000_000].map(range);
    assert!(idle.0 >= 100 && idle.1 <= 300 && idle.1 > idle.0 + 150, "{idle:?}");
    assert!(busy.0 >= 1_100 && busy.1 <= 3_300 && busy.1 > busy.0 + 1_500, "{busy:?}");
    assert!(longest.1 <= 15_000, "{longest:?}");
}
