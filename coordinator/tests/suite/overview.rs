//! What a list shows of a group: partitions without an owner, and why it needs attention.

use crate::common::*;
use baton_coordinator::decide::{GroupOverview, GroupProblem, OverviewTimes, group_overview};

pub fn overview(w: &ShardHarness) -> GroupOverview {
    // The shard's time began when it got its leader.
    let times = OverviewTimes { wall_ms: w.now.wall_us / 1_000, shard_ms: w.now.mono_ms - 1_000 };
    let silent = w.shard.silent_groups(None, w.now);
    group_overview(w.group(), &w.metadata, times).with_silence(silent.get(&"g".into()))
}
pub fn problem(w: &ShardHarness) -> Option<String> {
    overview(w).problem.map(|p| p.text)
}

#[test]
fn member_that_delays_a_rebalance_is_named() {
    let (mut w, mut a, mut b) = rebalance_in_progress();
    // Heartbeats that confirm nothing.
    let beat = |w: &mut ShardHarness, members: &[&HttpMember], ms: u64| {
        for _ in 0..ms / 1_000 {
            w.advance(1_000);
            for m in members {
                let silent = Heartbeat { owned: None, ..m.heartbeat_request() };
                w.heartbeat(silent).expect("the heartbeat is accepted");
            }
        }
        w.advance(ms % 1_000);
    };
    beat(&mut w, &[&a, &b], 9_999);
    let counts = |w: &ShardHarness| (overview(w).partitions, overview(w).unowned);
    assert_eq!((counts(&w), problem(&w)), ((Some(4), Some(0)), None));
    w.advance(1);
    let text = "waiting for a to release 2 partitions".into();
    assert_eq!(overview(&w).problem, Some(GroupProblem { text, for_ms: Some(10_000) }));
    w.settle(&mut [&mut a, &mut b]);
    assert_eq!((counts(&w), problem(&w)), ((Some(4), Some(0)), None));

    assert!(w.request(Command::RemoveMember { member: "a".into() }).is_ok());
    w.renew(&mut b);
    assert_eq!((counts(&w), problem(&w)), ((Some(4), Some(2)), None));
    beat(&mut w, &[&b], 10_000);
    let text = "2 partitions of a, which was removed, may still be in use";
    assert_eq!(problem(&w).as_deref(), Some(text));
}

/// Regression test: a member that had not changed for long was blamed as soon as another one joined.
#[test]
fn rebalance_is_no_problem_at_its_begin() {
    let mut w = ShardHarness::new(&[("t", 2)]);
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    for _ in 0..10 {
        w.advance(5_000);
        w.renew(&mut a);
    }
    w.join(&mut HttpMember::new("b", &["t"]));
    assert_eq!((w.group().state(), problem(&w)), (GroupState::Reconciling, None));
}

#[test]
fn group_with_offsets_but_no_members_needs_attention_after_a_while() {
    let (mut w, mut a, b) = two_stable_members(2);
    let commit = w.first_commit(&a);
    assert!(w.request(commit).is_ok());
    assert!(w.request(b.leave_request()).is_ok());
    w.renew(&mut a);
    assert!(w.request(a.leave_request()).is_ok());
    w.advance(599_999);
    assert_eq!(problem(&w), None);
    w.advance(1);
    let text = "no members, but 1 committed offset".into();
    assert_eq!(overview(&w).problem, Some(GroupProblem { text, for_ms: Some(600_000) }));

    // Offsets alone are normal: a consumer that assigns partitions to itself has no members.
    let mut w = ShardHarness::new(&[("t", 1)]);
    assert!(w.request(admin_commit("t", 0, 1)).is_ok());
    w.advance(1_000_000);
    assert_eq!(problem(&w), None);
}

#[test]
fn missing_topic_is_a_problem_of_a_stable_group() {
    let mut w = ShardHarness::new(&[("orders", 2)]);
    let mut a = HttpMember::new("a", &["orders", "ordres"]);
    w.join(&mut a);
    assert_eq!(problem(&w).as_deref(), Some("topic ordres does not exist"));
}

#[test]
fn partitions_of_classic_groups_are_counted_if_their_members_are_consumers() {
    let mut w = ShardHarness::new(&[("t", 3)]);
    let mut c = ClassicClient::consumer(1);
    let ticket = w.start_join(&mut c);
    w.advance(3_000);
    let joined = w.response(ticket).expect("the join phase has ended");
    c.joined(joined);
    assert!(w.request(c.sync_partitions(&[(&c, &[0, 2])])).is_ok());
    let found = overview(&w);
    assert_eq!((found.partitions, found.unowned), (Some(3), Some(1)));
    assert_eq!(problem(&w).as_deref(), Some("no member gets 1 partition"));

    let mut w = ShardHarness::new(&[("t", 3)]);
    let mut connect = ClassicClient::new("connect");
    w.start_join(&mut connect);
    w.advance(3_000);
    assert_eq!((overview(&w).partitions, overview(&w).unowned), (None, None));
}

#[test]
fn silent_member_is_a_problem_before_its_session_ends() {
    let (mut w, _, mut b) = two_stable_members(4);
    w.advance(2_000);
    w.renew(&mut b);
    assert_eq!((overview(&w).unowned, problem(&w)), (Some(0), None));
    w.advance(1_000);
    let text = "a has stopped sending heartbeats: 2 partitions are stalled".into();
    assert_eq!(overview(&w).problem, Some(GroupProblem { text, for_ms: Some(3_000) }));
    assert_eq!(overview(&w).unowned, Some(2));
    w.advance(2_000);
    let text = "a and 1 other have stopped sending heartbeats: 4 partitions are stalled";
    assert_eq!(problem(&w).as_deref(), Some(text));
}

#[test]
fn a_topic_that_hides_one_of_kafka_needs_attention() {
    let mut w = ShardHarness::new(&[]);
    let follow = |name: &str| MetaCommand::FollowTopic {
        name: name.into(),
        partitions: 1,
        id: 9,
        others: Vec::new(),
    };
    w.change_metadata(follow("t"));
    w.declare("u", 1);
    let mut a = KafkaMember::new("a", &["t"]);
    w.join_kafka(&mut a);
    w.settle_kafka(&mut [&mut a]);
    assert_eq!(problem(&w), None);
    let mut b = KafkaMember::new("b", &["t", "u"]);
    w.join_kafka(&mut b);
    w.settle_kafka(&mut [&mut a, &mut b]);
    let text = problem(&w).expect("a problem");
    assert!(text.contains("no records from u") && text.contains("baton topic delete u"), "{text}");
}
