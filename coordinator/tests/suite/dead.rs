//! An administrator states that a process has exited (rule 49).

use crate::common::*;
use baton_coordinator::types::config::Limits;

/// How a process can keep partitions from others.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Case {
    Member,
    Static,
    StaticAndAway,
    Removed,
}
const CASES: [Case; 4] = [Case::Member, Case::Static, Case::StaticAndAway, Case::Removed];

/// Members `a` and `b` share a topic under a session of five minutes. The case applies to `a`.
fn start(case: Case) -> (ShardHarness, HttpMember, HttpMember) {
    let limits = Limits { step_partitions: 2, ..Limits::default() };
    let mut w = ShardHarness::with_limits(&[("t", 8)], limits);
    w.set_config(Setting::SessionTimeout, Some(300_000));
    w.advance(20_000);
    let mut a = HttpMember::new("a", &["t"]);
    let mut b = HttpMember::new("b", &["t"]);
    let instance_id = matches!(case, Case::Static | Case::StaticAndAway).then(|| "i".into());
    a.apply(&w.heartbeat(Heartbeat { instance_id, ..a.join_request() }).unwrap());
    w.join(&mut b);
    w.settle(&mut [&mut a, &mut b]);
    w.renew(&mut a);
    if let (Case::StaticAndAway, Command::Leave(leave)) = (case, a.leave_request()) {
        w.request(Command::Leave(Leave { is_static: true, ..leave })).unwrap();
    }
    if case == Case::Removed {
        w.request(Command::RemoveMember { member: a.id.clone() }).unwrap();
    }
    (w, a, b)
}

fn declare(w: &mut ShardHarness, member: &HttpMember) -> Result<Response, GroupError> {
    w.request(Command::DeclareDead { member: member.id.clone(), incarnation: member.incarnation })
}

#[track_caller]
fn assert_refused_for(w: &mut ShardHarness, member: &HttpMember, ms: u64) {
    let before = w.group().clone();
    match declare(w, member) {
        Err(GroupError::MayBeAlive { remaining_ms, .. }) => assert_eq!(remaining_ms, ms),
        other => panic!("{other:?}"),
    }
    assert_eq!(*w.group(), before);
}

#[test]
fn partitions_are_free_at_once_and_the_process_cannot_return() {
    for case in CASES {
        let (mut w, a, mut b) = start(case);
        w.advance(14_999);
        assert_refused_for(&mut w, &a, 1);
        w.advance(1);
        assert_eq!(declare(&mut w, &a), Ok(Response::Removed), "{case:?}");
        w.renew(&mut b);
        assert_eq!(b.owned.len(), 8, "{case:?}");
        for late in [a.join_request(), a.heartbeat_request()] {
            assert_eq!(w.heartbeat(late), Err(GroupError::FencedIncarnation), "{case:?}");
        }
        let is_recorded =
            |r: &Record| matches!(r, Record::History(h) if h.cause.contains("declared a dead"));
        assert!(w.records(0).any(is_recorded), "{case:?}");
    }
}

#[test]
fn a_late_retry_leaves_a_silent_successor_alone() {
    for case in CASES {
        let (mut w, a, mut b) = start(case);
        w.advance(15_000);
        declare(&mut w, &a).unwrap();
        let mut successor = HttpMember::new("a", &["t"]);
        successor.incarnation = Incarnation(a.incarnation.0 + 1_000);
        w.join(&mut successor);
        w.settle(&mut [&mut successor, &mut b]);
        w.advance(20_000);
        let before = w.group().clone();
        assert_eq!(declare(&mut w, &a), Ok(Response::Removed));
        assert_eq!(*w.group(), before, "{case:?}");
    }
}

#[test]
fn a_successor_neither_delays_the_statement_nor_is_removed_by_it() {
    for case in [Case::Member, Case::Removed] {
        let (mut w, a, _) = start(case);
        w.advance(15_000);
        let incarnation = Incarnation(a.incarnation.0 + 1_000);
        let has_joined = w.heartbeat(Heartbeat { incarnation, ..a.join_request() }).is_ok();
        assert_eq!(has_joined, case == Case::Removed);
        assert_eq!(declare(&mut w, &a), Ok(Response::Removed));
        assert_eq!(w.group().members.contains_key(&a.id), has_joined);
        assert!(w.group().holds.is_empty());
    }
}

#[test]
fn every_request_counts_as_a_sign_of_life_even_if_it_is_refused() {
    for case in CASES {
        let (mut w, a, _) = start(case);
        let invalid = Heartbeat { epoch: -7, ..a.heartbeat_request() };
        let heartbeats = [a.heartbeat_request(), invalid].map(Command::Heartbeat);
        for request in heartbeats.into_iter().chain([a.commit_request(1, Vec::new())]) {
            w.advance(70_000);
            let _ = w.request(request);
            assert_refused_for(&mut w, &a, 15_000);
        }
    }
}

#[test]
fn a_join_and_a_heartbeat_on_the_fast_path_count_too() {
    let (mut w, a, _) = start(Case::Member);
    w.advance(20_000);
    let request = Request::new("g".into(), Command::Heartbeat(a.heartbeat_request()));
    assert!(w.shard.try_fast_heartbeat(&request, w.now).is_some());
    assert_refused_for(&mut w, &a, 15_000);
    let mut new = HttpMember::new("new", &["t"]);
    w.join(&mut new);
    assert_refused_for(&mut w, &new, 15_000);
}

#[test]
fn a_new_leader_or_a_lapsed_lease_restarts_the_silence() {
    for case in CASES {
        for terms in [0, 1] {
            let (mut w, a, _) = start(case);
            w.advance(60_000);
            let term = w.shard.leading_term().unwrap() + terms;
            w.shard.lead(1, term, w.now);
            assert_refused_for(&mut w, &a, 15_000);
            w.advance(15_000);
            assert_eq!(declare(&mut w, &a), Ok(Response::Removed));
        }
    }
}

#[test]
fn short_lapses_neither_restart_the_silence_nor_count_towards_it() {
    for case in CASES {
        let (mut w, a, _) = start(case);
        let _ = w.request(a.commit_request(1, Vec::new()));
        for served_s in 1..15 {
            w.advance(1_000);
            w.move_to(w.now.mono_ms + 1_500);
            w.shard.resume(1_500, w.now);
            assert_refused_for(&mut w, &a, 15_000 - 1_000 * served_s);
        }
        w.advance(1_000);
        assert_eq!(declare(&mut w, &a), Ok(Response::Removed), "{case:?}");
    }
}

#[test]
fn a_request_after_a_lapse_restarts_the_silence() {
    let (mut w, mut a, _) = start(Case::Member);
    w.move_to(w.now.mono_ms + 1_500);
    w.shard.resume(1_500, w.now);
    w.advance(20_000);
    w.renew(&mut a);
    assert_refused_for(&mut w, &a, 15_000);
}

#[test]
fn a_long_heartbeat_interval_requires_a_longer_silence() {
    let (mut w, mut a, _) = start(Case::Member);
    w.set_config(Setting::HeartbeatInterval, Some(15_000));
    w.renew(&mut a);
    w.advance(16_000);
    assert_refused_for(&mut w, &a, 29_000);
}

#[test]
fn unknown_processes_are_refused() {
    let (mut w, mut a, _) = start(Case::Member);
    w.advance(15_000);
    a.incarnation.0 += 1_000;
    assert!(matches!(declare(&mut w, &a), Err(GroupError::UnknownMember { .. })));
}
