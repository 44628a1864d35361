//! Timers after lapses, delays and leader changes: no member loses time that it had (rule 19).

use crate::common::*;

#[test]
fn new_leader_starts_every_session_at_full_length() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    w.advance(14_000);
    w.shard.step_down();
    w.shard.lead(1, 2, w.now);
    w.advance(14_999);
    assert_eq!(w.group().members.len(), 1);
    w.advance(2);
    assert!(w.group().members.is_empty());
}

#[test]
fn heartbeat_from_before_a_lapse_does_not_shorten_the_session() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    w.advance(5_000);
    w.queue(901, "g", Command::Heartbeat(a.heartbeat_request()));
    w.now.mono_ms += 8_000;
    w.shard.lead(1, 1, w.now);
    w.run();
    w.advance(14_999);
    assert!(w.group().members.contains_key(&a.id));
}

#[test]
fn lapse_restarts_the_rebalance_timeout() {
    let (mut w, a, mut b) = rebalance_in_progress();
    let four = partition_set(&[("t", 0), ("t", 1), ("t", 2), ("t", 3)]);
    let keep = |w: &mut ShardHarness, seconds: u64, a: &HttpMember, b: &mut HttpMember| {
        for _ in 0..seconds {
            w.advance(1_000);
            // a does not release its partitions. Its heartbeats fail after it is removed.
            let _ = w.heartbeat(Heartbeat { owned: Some(four.clone()), ..a.heartbeat_request() });
            w.renew(b);
        }
    };
    keep(&mut w, 50, &a, &mut b);
    w.shard.lead(1, 1, w.now);
    w.run();
    keep(&mut w, 59, &a, &mut b);
    assert!(w.group().members.contains_key(&a.id), "60 s start at the lapse");
    keep(&mut w, 2, &a, &mut b);
    assert!(!w.group().members.contains_key(&a.id));
}

#[test]
fn late_timer_loop_extends_deadlines_by_its_delay() {
    let mut w = ShardHarness::new(&[("t", 1)]);
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    w.renew(&mut a);
    w.advance(200); // finish the join
    let session_deadline = |shard: &Shard| {
        timers(shard)
            .into_iter()
            .find(|(_, c)| matches!(c, Timer::ExpireSession { .. }))
            .map(|(at, _)| at)
            .expect("a session timer")
    };
    let due = session_deadline(&w.shard);
    w.now.mono_ms = due + 1_000;
    w.shard.handle_timeout(w.now);
    w.run();
    assert!(w.group().members.contains_key(&a.id), "the delay of the loop expires no member");
    assert_eq!(session_deadline(&w.shard), due + 1_000, "extended by exactly the delay");
    let mut delayed = w.shard.clone();
    w.advance(0);
    assert!(!w.group().members.contains_key(&a.id));
    // A heartbeat that delayed for the delayed loop.
    delayed.handle(
        Ticket(1_000),
        Request {
            group: "g".into(),
            command: Command::Heartbeat(a.heartbeat_request()),
            budget_ms: None,
            min_meta_revision: 0,
            principal: None,
            change_ticket: None,
        },
        w.now,
    );
    while delayed.poll(w.now).is_some() {}
    delayed.handle_timeout(w.now);
    while delayed.poll(w.now).is_some() {}
    assert!(session_deadline(&delayed) > w.now.mono_ms, "the heartbeat renews the session");
}

/// The session ends while an entry of the group is in flight, and the heartbeat arrives before the
/// commit.
#[test]
fn heartbeat_received_before_the_expiry_is_decided_keeps_the_member() {
    let (mut w, mut a, mut b) = two_stable_members(2);
    let session = w.member("b").session_enforced_ms;
    w.advance(session / 2);
    w.renew(&mut a);
    w.advance(session / 2 - 1);
    w.auto_commit = false;
    // in flight until the commit below
    w.send(Command::Heartbeat(HttpMember::new("c", &["t"]).join_request()));
    w.advance(1); // the session of b ends during the entry
    w.send(Command::Heartbeat(b.heartbeat_request()));
    w.commit_all();
    w.renew(&mut b);
    w.advance(session - 1);
    assert!(w.group().members.contains_key(&b.id), "the session starts at the earlier heartbeat");
}

#[test]
fn fired_timer_that_waits_for_an_entry_restarts_after_a_lapse() {
    let (mut w, mut a, b) = two_stable_members(2);
    let session = w.member("b").session_enforced_ms;
    let before_its_grant = w.member("b").joined_at;
    w.request(Command::Leave(Leave {
        member: b.id.clone(),
        incarnation: b.incarnation,
        assignment_revision: before_its_grant,
        is_static: false,
    }))
    .expect("the leave is accepted");
    assert_eq!(w.group().holds.len(), 1);
    w.advance(session / 2);
    w.renew(&mut a);
    w.advance(session / 2 - 1);
    w.auto_commit = false;
    // in flight until the commit below
    w.send(Command::Heartbeat(HttpMember::new("c", &["t"]).join_request()));
    w.advance(1); // the hold ends during the entry
    w.shard.lead(1, 1, w.now); // a lapse
    w.commit_all();
    assert_eq!(w.group().holds.len(), 1, "the hold restarts at full length");
    w.renew(&mut a);
    w.advance(session - 1);
    assert_eq!(w.group().holds.len(), 1);
    w.advance(1);
    assert_eq!(w.group().holds.len(), 0);
}

/// A long poll can end late because of a slow commit or a lapse. That is no sign of a late timer
/// loop.
#[test]
fn overdue_long_poll_does_not_extend_deadlines() {
    let sessions = |w: &ShardHarness| {
        timers(&w.shard)
            .into_iter()
            .filter(|(_, t)| matches!(t, Timer::ExpireSession { .. }))
            .collect::<Vec<_>>()
    };
    let long_poll =
        |a: &HttpMember| Command::Heartbeat(Heartbeat { wait_ms: 300, ..a.heartbeat_request() });
    // A slow commit.
    let (mut w, a, b) = two_stable_members(2);
    w.auto_commit = false;
    w.queue(
        1_001,
        "g",
        Command::Heartbeat(Heartbeat { rack: Some("r".into()), ..b.heartbeat_request() }),
    );
    w.queue(1_002, "g", long_poll(&a));
    w.run();
    assert_eq!(w.log.len(), w.committed + 1, "one entry is in flight");
    for _ in 0..20 {
        w.now.mono_ms += 100;
        w.run();
    }
    let before = sessions(&w);
    w.commit();
    w.shard.handle_timeout(w.now);
    assert_eq!(sessions(&w), before);
    w.run();
    assert!(w.response(Ticket(1_002)).is_some(), "the long poll ends immediately");

    // A lapse.
    let (mut w, a, _) = two_stable_members(2);
    w.queue(1_001, "g", long_poll(&a));
    w.run();
    assert!(w.response(Ticket(1_001)).is_none(), "a long poll");
    w.now.mono_ms += 2_000;
    w.shard.lead(1, 1, w.now);
    let before = sessions(&w);
    w.shard.handle_timeout(w.now);
    assert_eq!(sessions(&w), before);
    w.run();
    assert!(w.response(Ticket(1_001)).is_some());
}

/// A timer in the past counts as a late timer loop, which extends all deadlines. Sessions would
/// then never end.
#[test]
fn read_before_the_first_target_of_a_new_leader_extends_no_deadline() {
    let mut w = ShardHarness::with_limits(&[("t", 6)], offload_all());
    w.advance(5_000_000);
    let mut a = HttpMember::new("a", &["t"]);
    w.auto_jobs = false;
    w.join(&mut a);
    assert_eq!(
        (w.group().epoch, w.group().target_epoch),
        (2, 1),
        "the job for the target is running"
    );
    // The next leader has no target yet and serves a request that needs no entry.
    w.shard.step_down();
    w.run();
    w.jobs.clear();
    w.shard.lead(1, 2, w.now);
    let _ = w.request(Command::FetchOffsets { topic: Some("t".into()), partition: Some(0) });
    w.advance(40_000);
    assert_eq!(w.group().members_count(), 0, "expired after two sessions without a heartbeat");
}

/// The last member of a classic group leaves while a generated member id is unused. The join phase
/// then ends by a timer, which fires while its own entry is in flight.
#[test]
fn join_timer_that_waits_for_its_own_entry_survives_a_lapse() {
    let (mut w, mut a, b) = (
        crate::conversion::harness(|_| {}),
        ClassicClient::consumer(1),
        ClassicClient::consumer(2),
    );
    crate::conversion::stable_group(&mut w, &mut [&mut a], &[&[0, 1, 2, 3]]);
    assert_eq!(crate::conversion::error_code(&mut w, b.join()), "MEMBER_ID_REQUIRED");
    w.auto_commit = false;
    let t = w.send(a.leave());
    w.advance(10);
    w.shard.lead(1, 1, w.now);
    w.auto_commit = true;
    w.commit();
    w.advance(10);
    assert!(w.response(t).is_some_and(|r| r.is_ok()));
    assert_eq!(
        w.group().classic.as_ref().map(|c| c.phase),
        Some(ClassicPhase::Empty),
        "the join phase is over"
    );
}
