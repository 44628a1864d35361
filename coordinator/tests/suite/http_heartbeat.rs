//! Heartbeats of HTTP members: joins, epochs, incarnations and validation.

use crate::common::*;

/// KAFKA-19233: a rejoin with epoch 0 is accepted regardless of the stored epoch.
#[test]
fn rejoin_with_epoch_0_grants_new_tokens() {
    let mut w = ShardHarness::new(&[("t", 2)]);
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    let (epoch, tokens) = (w.group().epoch, w.member("a").assigned.clone());
    a.owned.clear();
    w.join(&mut a);
    assert_eq!((w.group().epoch, a.owned.len()), (epoch, 2), "the group epoch stays");
    assert!(w.member("a").assigned.iter().all(|(p, x)| x.token > tokens[p].token));
}

#[test]
fn earlier_epoch_gets_the_full_state_and_later_epoch_is_fenced() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let (mut a, mut b) = (HttpMember::new("a", &["t"]), HttpMember::new("b", &["t"]));
    w.join(&mut a);
    let old = a.heartbeat_request();
    w.advance(200);
    w.join(&mut b);
    w.settle(&mut [&mut a, &mut b]);
    let v = w.heartbeat(old).expect("answered");
    assert_eq!((v.member_epoch, v.assignment.map(|x| x.len())), (a.epoch, Some(2)));
    let mut future = a.heartbeat_request();
    future.epoch += 1;
    assert!(matches!(w.heartbeat(future), Err(GroupError::FencedMemberEpoch { .. })));
}

#[test]
fn retry_after_a_lost_response_does_not_bump_the_epoch() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let mut a = HttpMember::new("a", &["t"]);
    let join = a.join_request();
    w.join(&mut a);
    let epoch = w.group().epoch;
    w.heartbeat(join.clone()).expect("accepted");
    w.heartbeat(a.heartbeat_request()).expect("accepted");
    assert_eq!(w.group().epoch, epoch);
}

/// Rule 6.
#[test]
fn second_incarnation_is_rejected_while_the_first_one_is_alive() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    let before = w.group().clone();
    let mut twin = a.clone();
    twin.incarnation = Incarnation(99);
    let mut join = twin.join_request();
    join.assignment_revision = AssignmentRevision(0);
    w.advance(1_000);
    assert_eq!(w.heartbeat(join.clone()), Err(GroupError::MemberIdInUse { remaining_ms: 14_000 }));
    assert_eq!(*w.group(), before);
    join.predecessor_dead = true;
    w.heartbeat(join).expect("predecessor_dead replaces the old incarnation");
    assert_eq!(
        w.heartbeat(a.join_request()),
        Err(GroupError::FencedIncarnation),
        "a replaced incarnation stays fenced"
    );
    assert_eq!(w.heartbeat(a.heartbeat_request()), Err(GroupError::FencedIncarnation));
}

/// Principals differ in the first half of their incarnations.
#[test]
fn a_member_of_another_principal_is_neither_continued_nor_replaced() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let mut a = HttpMember::new("a", &["t"]);
    a.incarnation = Incarnation(1 << 64 | 7);
    w.join(&mut a);
    let before = w.group().clone();
    let mut other = a.clone();
    other.incarnation = Incarnation(2 << 64 | 7);
    assert_eq!(w.heartbeat(other.heartbeat_request()), Err(GroupError::FencedIncarnation));
    let mut join = other.join_request();
    (join.predecessor_dead, join.authenticated) = (true, true);
    join.assignment_revision = AssignmentRevision(0);
    let refused = w.heartbeat(join.clone());
    assert!(matches!(refused, Err(GroupError::MemberIdInUse { .. })), "{refused:?}");
    assert_eq!(*w.group(), before);
    join.incarnation = Incarnation(1 << 64 | 8);
    w.heartbeat(join).expect("a process of the same principal may replace it");
}

#[test]
fn late_join_of_an_expired_incarnation_does_not_replace_its_successor() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let mut a = HttpMember::new("a", &["t"]);
    let mut copy = a.join_request();
    copy.predecessor_dead = true;
    w.join(&mut a);
    w.advance(16_000);
    assert!(w.group().members.is_empty());
    let mut next = HttpMember::new("a", &["t"]);
    next.incarnation = Incarnation(4711);
    w.join(&mut next);
    assert_eq!(w.heartbeat(copy), Err(GroupError::FencedIncarnation));
    assert_eq!(w.member("a").incarnation, next.incarnation);
}

/// Rule 8: a delayed copy of the first join must not free partitions in use.
#[test]
fn late_copy_of_a_join_changes_nothing() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let mut a = HttpMember::new("a", &["t"]);
    let copy = a.join_request();
    w.join(&mut a);
    let before = w.group().clone();
    let v = w.heartbeat(copy).expect("answered");
    assert_eq!(v.assignment.map(|x| x.len()), Some(4), "a retry gets the full assignment");
    assert_eq!(*w.group(), before);
}

#[test]
fn late_copies_of_leave_and_join_are_rejected() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let mut a = HttpMember::new("a", &["t"]);
    let early_leave = a.leave_request();
    let join = a.join_request();
    w.join(&mut a);
    assert_eq!(w.request(early_leave), Err(GroupError::StaleLeave));
    assert_eq!(w.request(a.leave_request()), Ok(Response::Left));
    assert_eq!(w.request(a.leave_request()), Ok(Response::Left), "a retry of the leave succeeds");
    assert_eq!(w.heartbeat(join), Err(GroupError::FencedIncarnation));
    assert!(w.group().members.is_empty() && w.group().owners.is_empty());
}

#[test]
fn unchanged_heartbeats_write_no_log_entry() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    let entries = w.log.len();
    for _ in 0..100 {
        w.advance(1_000);
        w.renew(&mut a);
    }
    assert_eq!(w.log.len(), entries);
}

#[test]
fn invalid_request_is_rejected_with_the_name_of_its_field() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let mut a = HttpMember::new("a", &["t"]);
    assert_eq!(
        w.heartbeat(Heartbeat { epoch: 3, ..a.heartbeat_request() }),
        Err(GroupError::UnknownGroup { group: "g".into() })
    );
    w.join(&mut a);
    let field = |w: &mut ShardHarness, h: Heartbeat| match w.heartbeat(h) {
        Err(GroupError::Invalid { field, .. }) => field,
        other => panic!("{other:?}"),
    };
    assert_eq!(field(&mut w, Heartbeat { epoch: -1, ..a.join_request() }), "member_epoch");
    assert_eq!(field(&mut w, Heartbeat { member: "".into(), ..a.join_request() }), "member_id");
    assert_eq!(
        field(&mut w, Heartbeat { rebalance_timeout_ms: Some(1), ..a.join_request() }),
        "rebalance_timeout_ms"
    );
    assert_eq!(
        w.heartbeat(Heartbeat { assignor: Some("x".into()), ..a.join_request() }),
        Err(GroupError::UnsupportedAssignor { name: "x".into() })
    );
    assert!(matches!(
        w.heartbeat(Heartbeat { member: "zz".into(), ..a.heartbeat_request() }),
        Err(GroupError::UnknownMember { .. })
    ));
    let late = Request {
        group: "g".into(),
        command: Command::Describe,
        budget_ms: Some(5),
        min_meta_revision: 0,
        principal: None,
        change_ticket: None,
    };
    w.shard.handle(Ticket(77), late, w.now);
    w.now.mono_ms += 10;
    w.run();
    assert!(matches!(w.response(Ticket(77)), Some(Err(GroupError::Unavailable { .. }))));
}

/// The limit that the heartbeat exceeds.
fn limit(r: Result<HeartbeatView, GroupError>) -> Option<String> {
    match r {
        Err(GroupError::LimitReached { limit, .. }) => Some(limit),
        _ => None,
    }
}

#[test]
fn heartbeat_fields_have_inclusive_limits() {
    let mut w =
        ShardHarness::with_limits(&[("t", 1)], Limits { subscription_max: 2, ..Limits::default() });
    let a = HttpMember::new("a", &["t"]);
    let name = |n: usize| Heartbeat { member: "m".repeat(n).as_str().into(), ..a.join_request() };
    assert_eq!(invalid_field(w.heartbeat(name(250))).as_deref(), Some("member_id"));
    assert_eq!(invalid_field(w.heartbeat(name(0))).as_deref(), Some("member_id"));
    assert!(w.heartbeat(name(249)).is_ok());
    let capacity = |c| Heartbeat { capacity: Some(c), ..a.join_request() };
    assert_eq!(invalid_field(w.heartbeat(capacity(1_000_001))).as_deref(), Some("capacity"));
    assert!(w.heartbeat(capacity(1_000_000)).is_ok());
    let names = |n: usize| Heartbeat {
        subscribed_topics: Some((0..n).map(|i| format!("t{i}").as_str().into()).collect()),
        ..a.join_request()
    };
    assert_eq!(limit(w.heartbeat(names(3))).as_deref(), Some("subscribed_topics"));
    assert!(w.heartbeat(names(2)).is_ok());
    let none = Heartbeat { member: "new".into(), subscribed_topics: None, ..a.join_request() };
    assert_eq!(invalid_field(w.heartbeat(none.clone())).as_deref(), Some("subscribed_topics"));
    assert!(
        w.heartbeat(Heartbeat { subscribed_regex: Some("t.*".into()), ..none }).is_ok(),
        "a regular expression is sufficient"
    );
}

#[test]
fn members_in_a_rebalance_get_the_short_heartbeat_interval() {
    let (mut w, mut a, mut b) = two_stable_members(6);
    w.set_config(Setting::HeartbeatInterval, Some(4_000));
    w.set_config(Setting::PendingInterval, Some(150));
    assert_eq!(
        (w.renew(&mut a).heartbeat_interval_ms, w.renew(&mut b).heartbeat_interval_ms),
        (4_000, 4_000)
    );
    let mut c = HttpMember::new("c", &["t"]);
    assert_eq!(w.join(&mut c).heartbeat_interval_ms, 150, "waits for a partition");
    assert_eq!(w.renew(&mut a).heartbeat_interval_ms, 150, "has to release a partition");
    w.settle(&mut [&mut a, &mut b, &mut c]);
    assert_eq!(w.renew(&mut c).heartbeat_interval_ms, 4_000);
    // A new epoch without a target: the member learns of it later, but already gets the short
    // interval.
    w.set_config(Setting::AssignmentInterval, Some(10_000));
    w.advance(500);
    w.declare("t", 9);
    let behind = w.renew(&mut a);
    assert!(
        behind.group_epoch > behind.member_epoch && behind.member_state == MemberState::Stable,
        "{behind:?}"
    );
    assert_eq!(behind.heartbeat_interval_ms, 150);
    // The short interval is disabled by 0 and never exceeds the normal one.
    w.set_config(Setting::PendingInterval, Some(0));
    assert_eq!(w.renew(&mut a).heartbeat_interval_ms, 4_000);
    w.set_config(Setting::PendingInterval, Some(9_000));
    assert_eq!(w.renew(&mut a).heartbeat_interval_ms, 4_000);
}

#[test]
fn default_rebalance_timeout_is_one_minute() {
    let (mut w, a) = (ShardHarness::new(&[("t", 1)]), HttpMember::new("a", &["t"]));
    w.heartbeat(Heartbeat { rebalance_timeout_ms: None, ..a.join_request() })
        .expect("the join is accepted");
    assert_eq!(w.member("a").rebalance_timeout_ms, 60_000);
}
