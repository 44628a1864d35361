//! Classic groups across leader changes, lapses and lost entries.

use super::*;

#[test]
fn new_leader_restarts_the_rebalance_with_full_sessions() {
    let (mut w, mut a, mut b, mut c) =
        (harness(), ClassicClient::new("a"), ClassicClient::new("b"), ClassicClient::new("c"));
    stable_group(&mut w, &mut [&mut a, &mut b]);
    let tc = w.start_join(&mut c);
    let ta = w.send(a.join());
    w.advance(9_000);
    heartbeat(&mut w, &b).unwrap_err();
    let mut next =
        Shard::restore(1, Default::default(), &w.shard.snapshot()).expect("a valid snapshot");
    w.shard.step_down();
    w.run();
    for t in [ta, tc] {
        assert!(
            matches!(w.response(t), Some(Err(GroupError::Unavailable { .. }))),
            "waiting requests get a retriable error"
        );
    }
    next.lead(2, 2, w.now);
    w.shard = next;
    w.advance(9_999);
    assert_eq!(state(&w).members.len(), 3, "all sessions restart");
    assert_eq!(
        (heartbeat(&mut w, &a), heartbeat(&mut w, &b)),
        (Err(ClassicCode::RebalanceInProgress), Err(ClassicCode::RebalanceInProgress))
    );
    // The new leader knows a member that joined at the old one.
    let (ta, tb, tc) = (w.send(a.join()), w.send(b.join()), w.send(c.join()));
    let (ra, rb, rc) = (w.response(ta).unwrap(), w.response(tb).unwrap(), w.response(tc).unwrap());
    assert_eq!(
        (a.joined(ra).generation, b.joined(rb).generation, c.joined(rc).generation),
        (2, 2, 2)
    );
    assign_letters(&mut w, &mut [&mut a, &mut b, &mut c]);
}

#[test]
fn new_leader_in_the_sync_phase_accepts_a_new_assignment() {
    let (mut w, mut a, mut b) = (harness(), ClassicClient::new("a"), ClassicClient::new("b"));
    let (ta, tb) = (w.start_join(&mut a), w.start_join(&mut b));
    w.advance(9_000);
    let (ra, rb) = (w.response(ta).unwrap(), w.response(tb).unwrap());
    a.joined(ra);
    b.joined(rb);
    let waiting = w.send(b.sync(&[]));
    let mut next = Shard::restore(1, Default::default(), &w.shard.snapshot()).unwrap();
    w.shard.step_down();
    w.run();
    assert!(matches!(w.response(waiting), Some(Err(GroupError::Unavailable { .. }))));
    next.lead(2, 2, w.now);
    w.shard = next;
    let r = w.request(a.join());
    assert_eq!(a.joined(r).members.len(), 2, "a repeated join gets the same generation");
    assign_letters(&mut w, &mut [&mut a, &mut b]);
    assert_eq!(state(&w).generation, 1);
}

#[test]
fn new_leader_removes_members_that_do_not_sync() {
    let (mut w, mut a, mut b) = (harness(), ClassicClient::new("a"), ClassicClient::new("b"));
    let tickets = [w.start_join(&mut a), w.start_join(&mut b)];
    w.advance(6_000);
    for (c, t) in [&mut a, &mut b].into_iter().zip(tickets) {
        let r = w.response(t).expect("the join phase is over");
        c.joined(r);
    }
    assert_eq!(state(&w).phase, ClassicPhase::Completing);
    w.shard.lead(1, 2, w.now);
    for _ in 0..5 {
        w.advance(5_000);
        for c in [&a, &b] {
            let _ = w.request(c.heartbeat());
        }
    }
    assert_eq!(state(&w).members.len(), 2, "the rebalance timeout has not passed");
    w.advance(4_999);
    assert_eq!(state(&w).members.len(), 2, "the rebalance timeout has not passed");
    w.advance(1);
    assert!(
        !state(&w).members.contains_key(&a.id) && !state(&w).members.contains_key(&b.id),
        "both are removed without a sync: {:?}",
        state(&w)
    );
}

fn due(w: &ShardHarness) -> Vec<&'static str> {
    let kind = |timer: Timer| match timer {
        Timer::ExpireClassicSession { .. } => Some("session"),
        Timer::EndJoinPhase => Some("join"),
        Timer::EndSyncPhase => Some("sync"),
        Timer::ExpireMemberJoin { .. } => Some("join of"),
        Timer::ExpireMemberSync { .. } => Some("sync of"),
        _ => None,
    };
    timers(&w.shard).into_iter().filter_map(|(_, c)| kind(c)).collect()
}

fn change_leader(w: &mut ShardHarness) {
    w.shard.step_down();
    w.shard.lead(2, 2, w.now);
    w.run();
}

#[test]
fn new_leader_waits_for_syncs_only_in_a_sync_phase() {
    let mut w = harness();
    let (mut first, mut other) = two_joined_clients(&mut w);
    change_leader(&mut w);
    assert_eq!(due(&w), ["session", "session", "sync"]);
    assign_letters(&mut w, &mut [&mut first, &mut other]);
    change_leader(&mut w);
    assert_eq!(due(&w), ["session", "session"]);
}

#[test]
fn responses_wait_for_the_commit() {
    let (mut w, mut a) = (harness(), ClassicClient::new("a"));
    w.auto_commit = false;
    let first = w.send(a.join());
    assert!(w.response(first).is_none(), "the entry is not committed");
    w.commit();
    w.run();
    let Some(Err(GroupError::Classic { member: Some(id), .. })) = w.response(first) else {
        panic!()
    };
    a.id = id;
    let joining = w.send(a.join());
    w.commit();
    w.run();
    w.advance(3_000);
    assert!(w.response(joining).is_none(), "the generation is not committed");
    w.advance(500);
    w.commit();
    w.run();
    let r = w.response(joining).expect("committed");
    a.joined(r);
    // The session starts with the response, not with the decision half a second earlier.
    let waiting = w.send(a.sync(&[(&a, "x")]));
    assert!(w.response(waiting).is_none());
    w.commit();
    w.run();
    assert_eq!(synced(w.response(waiting).unwrap()), "x");
    let beating = w.send(a.heartbeat());
    assert!(w.response(beating).is_some(), "unchanged heartbeats need no entry");
    let next = w.send(a.join());
    let behind = w.send(a.heartbeat());
    assert!(w.response(behind).is_none(), "a batch of the group is in flight");
    w.commit();
    w.run();
    assert!(w.response(next).is_some() && w.response(behind).is_some());
}

#[test]
fn lost_entry_ends_its_requests_and_changes_nothing() {
    let (mut w, mut a, mut b) = (harness(), ClassicClient::new("a"), ClassicClient::new("b"));
    stable_group(&mut w, &mut [&mut a]);
    let t = w.send(b.join());
    let Some(Err(GroupError::Classic { member: Some(id), .. })) = w.response(t) else { panic!() };
    b.id = id;
    w.auto_commit = false;
    let joining = w.send(b.join());
    let mut lost = w.log.pop().expect("a proposed join");
    // Another entry takes its place in the log.
    let other =
        LogEntry { node: 9, term: 1, base_sequence: lost.base_sequence, ..LogEntry::default() };
    w.shard.replay(&other);
    lost.node = 1;
    w.shard.replay(&lost);
    w.run();
    assert!(
        matches!(w.response(joining), Some(Err(GroupError::Unavailable { .. }))),
        "a retriable error"
    );
    assert_eq!(state(&w).members.len(), 1);
    assert_eq!(heartbeat(&mut w, &a), Ok(()), "the group is unchanged");
}

/// Found by the core simulation: the timers of the entry in flight were lost.
#[test]
fn lapse_during_a_join_keeps_the_join_phase_and_the_session() {
    let (mut w, mut a) = (harness(), ClassicClient::new("a"));
    if let Err(GroupError::Classic { member: Some(id), .. }) = w.request(a.join()) {
        a.id = id
    }
    w.auto_commit = false;
    let joining = w.send(a.join());
    assert!(
        w.shard
            .group(&"g".into())
            .is_none_or(|g| g.classic.as_ref().is_none_or(|c| c.members.is_empty())),
        "the entry is in flight"
    );
    w.shard.lead(1, 1, w.now);
    w.commit();
    w.auto_commit = true;
    w.run();
    w.advance(3_000);
    let r = w.response(joining).expect("the join phase has ended");
    a.joined(r);
    assign_letters(&mut w, &mut [&mut a]);
    w.advance(60_000);
    assert!(state(&w).members.is_empty(), "its session expired");
}

/// The driver has been paused for 20 s while a new generation was in flight.
fn paused_during_a_generation() -> ShardHarness {
    let (mut w, mut a) = (harness(), ClassicClient::new("a"));
    w.start_join(&mut a);
    w.auto_commit = false;
    w.advance(3_000);
    assert_eq!(state(&w).phase, ClassicPhase::Preparing, "the generation is in flight");
    w.now.mono_ms += 20_000;
    w
}

fn time_left_to_sync(w: &ShardHarness) -> Option<u64> {
    let sync = w.shard.due_timers(u64::MAX).into_iter().find(|(_, _, t)| *t == Timer::EndSyncPhase);
    sync.map(|(at, _, _)| at - w.now.mono_ms)
}

#[test]
fn lapse_after_a_late_driver_keeps_the_timers_of_the_entry_in_flight() {
    let mut w = paused_during_a_generation();
    w.shard.handle_timeout(w.now);
    w.shard.lead(1, 1, w.now);
    w.commit();
    w.run();
    assert_eq!(time_left_to_sync(&w), Some(30_000));
}

#[test]
fn late_driver_restarts_the_timers_of_an_applied_entry() {
    for lapses in [false, true] {
        let mut w = paused_during_a_generation();
        w.commit();
        w.shard.handle_timeout(w.now);
        if lapses {
            w.shard.lead(1, 1, w.now);
        }
        w.run();
        assert_eq!(time_left_to_sync(&w), Some(30_000), "lapses: {lapses}");
    }
}
