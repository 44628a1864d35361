//! Failing partitions, postponed moves and suspended keys (rule 47).

use crate::{
    common::*,
    upcoming::{planned, prepare, renew},
};
use baton_coordinator::types::keys::*;

fn harness() -> ShardHarness {
    ShardHarness::new(&[("t", 4)])
}

fn change_keys(w: &mut ShardHarness, change: KeysChange) -> Result<Response, GroupError> {
    w.request(Command::Keys(KeysCommand::Change(change)))
}

fn suspend(name: &str) -> KeysChange {
    KeysChange { suspend: [name.into()].into(), ..KeysChange::default() }
}

fn add_keys() -> KeysChange {
    KeysChange {
        add: [("acme".into(), None), ("bolt".into(), None)].into(),
        ..KeysChange::default()
    }
}

fn owner_of_keys(w: &mut ShardHarness, id: &str) -> HttpMember {
    change_keys(w, add_keys()).unwrap();
    let mut m = HttpMember::new(id, &[KEYS_TOPIC]);
    w.join(&mut m);
    w.settle(&mut [&mut m]);
    m
}

#[test]
fn failure_needs_attention_after_10_s_stays_out_of_the_log_and_clears() {
    let mut w = harness();
    let mut a = owner_of_keys(&mut w, "a");
    let (entries, error) = (w.log.len(), Some("no table".into()));
    let stalled = vec![StallReport { topic: KEYS_TOPIC.into(), partitions: vec![0, 99], error }];
    for expected in [None, None, Some(("acme is failing: no table".into(), 10_000))] {
        w.heartbeat(Heartbeat { stalled: stalled.clone(), ..a.heartbeat_request() }).unwrap();
        assert_eq!(w.shard.stalled_groups(None, w.now)[&"g".into()].problem, expected);
        w.advance(5_000);
    }
    w.renew(&mut a);
    assert_eq!((w.shard.stalled_groups(None, w.now).len(), w.log.len()), (0, entries));
}

#[test]
fn failed_preparation_postpones_a_move_unless_the_owner_stops_or_the_group_opts_out() {
    for (cold_moves, hands_over, moved) in [(0, false, 0), (1, false, 2), (0, true, 4)] {
        let mut w = harness();
        w.set_config(Setting::ColdMoves, Some(cold_moves));
        let (mut w, mut a, mut b) = planned(w);
        a.hands_over = hands_over;
        renew(&mut w, &mut [&mut a, &mut b]);
        b.send(&mut w, b.reports(Some("the store is down")));
        renew(&mut w, &mut [&mut a, &mut b]);
        assert_eq!(b.member.owned.len(), moved);
        w.advance(2_000);
        prepare(&mut w, &mut [&mut a, &mut b]);
        assert_eq!(b.member.owned.len(), moved.max(2), "the next attempt succeeds");
    }
}

#[test]
fn suspended_key_can_be_rewound_only_once_its_owner_has_released_it() {
    let mut w = harness();
    let mut a = owner_of_keys(&mut w, "a");
    let rewinds = |w: &mut ShardHarness, name: &str| {
        let commit = Commit { member: None, offsets: vec![commit_offset(KEYS_TOPIC, 0, 7)] };
        let command = KeysCommand::Commit { keys: vec![name.into()], commit };
        let _ = w.request(Command::Keys(command));
        !w.group().offsets.is_empty()
    };
    assert!(change_keys(&mut w, suspend("typo")).is_err());
    change_keys(&mut w, suspend("acme")).unwrap();
    assert!(!rewinds(&mut w, "acme"));
    change_keys(&mut w, add_keys()).unwrap();
    w.settle(&mut [&mut a]);
    assert_eq!(a.owned, [key_partition(1)].into());
    assert!(!rewinds(&mut w, "bolt") && rewinds(&mut w, "acme"));
    change_keys(&mut w, KeysChange { resume: ["acme".into()].into(), ..KeysChange::default() })
        .unwrap();
    w.settle(&mut [&mut a]);
    assert_eq!(a.owned.len(), 2);
}

#[test]
fn suspending_works_during_a_pause() {
    let mut w = harness();
    let mut a = owner_of_keys(&mut w, "a");
    w.request(Command::Pause { for_ms: 60_000 }).unwrap();
    change_keys(&mut w, suspend("acme")).unwrap();
    w.renew(&mut a);
    assert_eq!(a.owned.len(), 1);
}

#[test]
fn group_is_abandoned_only_if_its_last_member_expires() {
    for leaves in [true, false] {
        let (mut w, mut a) = (harness(), HttpMember::new("a", &["t"]));
        w.join(&mut a);
        if leaves {
            w.request(a.leave_request()).unwrap();
        }
        w.advance(20_000);
        assert_eq!(w.records(0).any(|r| matches!(r, Record::Abandoned { .. })), !leaves);
    }
}

#[test]
fn overdue_preparation_is_shown_but_not_restarted() {
    let mut w = harness();
    w.set_config(Setting::PrepareTimeout, Some(2_000));
    let (mut w, mut a, mut b) = planned(w);
    let asked = b.upcoming.clone();
    (0..10).for_each(|_| renew(&mut w, &mut [&mut a, &mut b]));
    let Ok(Response::Group(view)) = w.request(Command::Describe) else { panic!() };
    assert_eq!((&b.upcoming, view.health.postponed[0].partitions), (&asked, 2));
    prepare(&mut w, &mut [&mut a, &mut b]);
    assert_eq!(b.member.owned.len(), 2);
}

#[test]
fn lasting_postponement_needs_attention_until_a_preparation_succeeds() {
    let (mut w, mut a, mut b) = planned(harness());
    let problem = |w: &ShardHarness| w.shard.stalled_groups(None, w.now).pop_first()?.1.problem;
    for _ in 0..3 {
        assert_eq!(problem(&w), None);
        b.send(&mut w, b.reports(Some("the store is down")));
        w.advance(4_000);
        renew(&mut w, &mut [&mut a, &mut b]);
    }
    assert!(problem(&w).is_some_and(|(text, _)| text.contains("the store is down")));
    w.advance(8_000);
    renew(&mut w, &mut [&mut a, &mut b]);
    prepare(&mut w, &mut [&mut a, &mut b]);
    assert_eq!(problem(&w), None);
}
