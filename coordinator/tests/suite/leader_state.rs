//! What a leader does for its shard, and what it reports.

use crate::common::*;

#[test]
fn new_term_of_the_same_node_ends_all_pending_requests() {
    let (mut w, a, b) = two_stable_members(2);
    let long_poll = w.start_long_poll(&a, 3_000);
    w.auto_commit = false;
    let commit = w.first_commit(&a);
    let in_flight = w.send(commit);
    w.shard.lead(1, 2, w.now);
    w.run();
    for t in [long_poll, in_flight] {
        assert!(matches!(w.response(t), Some(Err(GroupError::Unavailable { .. }))));
    }
    assert_eq!(w.shard.leading_term(), Some(2));
    w.commit_all();
    w.request(b.leave_request()).expect("the leave is accepted");
    assert_eq!(w.log.last().map(|e| (e.node, e.term)), Some((1, 2)));
}

#[test]
fn expiry_of_many_groups_is_split_into_steps() {
    // One entry can hold all groups.
    let mut w = ShardHarness::with_limits(
        &[("t", 4)],
        Limits { entry_bytes: 64 << 20, ..Limits::default() },
    );
    for n in 0..1_100u64 {
        let (group, settings) = (format!("g{n:04}"), [(Setting::OffsetsRetention, Some(10_080))]);
        w.change_metadata(MetaCommand::SetGroupConfig {
            group: group.as_str().into(),
            settings: settings.into(),
        });
        w.queue(10_000 + n, &group, admin_commit("t", 0, 7));
    }
    w.run();
    assert_eq!(w.shard.state().groups.len(), 1_100);
    let before = w.log.len();
    w.advance(8 * 24 * 3_600_000);
    assert!(
        w.shard.state().groups.is_empty(),
        "{} groups are left after seven days",
        w.shard.state().groups.len()
    );
    let largest = w.log[before..].iter().map(|e| e.batches.len()).max();
    assert!(largest.is_some_and(|n| (1..=500).contains(&n)), "{largest:?} groups in one entry");
}

#[test]
fn only_accepted_heartbeats_are_counted() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    w.renew(&mut a);
    w.renew(&mut a);
    assert!(
        w.heartbeat(HttpMember { incarnation: Incarnation(1), ..a.clone() }.heartbeat_request())
            .is_err()
    );
    w.request(Command::Describe).expect("described");
    let commit = w.first_commit(&a);
    w.request(commit).expect("committed");
    assert_eq!(w.shard.stats().heartbeats, 3);
}

#[test]
fn counters_equal_the_records_of_the_leader() {
    let mut w = ShardHarness::new(&[("t", 2)]);
    let (mut a, mut b) = (HttpMember::new("a", &["t"]), HttpMember::new("b", &["t"]));
    w.join(&mut a);
    w.join(&mut b);
    for offset in [1, 2, 3] {
        let commit = commit_offset("t", 0, offset);
        w.request(Command::Commit(Commit { member: None, offsets: vec![commit] }))
            .expect_err("an administrator commits only to groups without members");
    }
    let epochs = w.records(0).filter(|r| matches!(r, Record::Epoch { .. })).count();
    let offsets = w.records(0).filter(|r| matches!(r, Record::Offset { .. })).count();
    let s = w.shard.stats();
    assert_eq!(
        (s.rebalances, s.commits, s.skipped, s.refused_batches),
        (epochs as u64, offsets as u64, 0, 0)
    );
    assert_eq!((w.log.len() as u64, epochs >= 2), (s.proposals, true));
    // A repeated entry has the wrong sequence number: it changes nothing, and is not counted again.
    let (again, before) = (w.log[0].clone(), w.shard.digest());
    w.shard.replay(&again);
    assert_eq!((w.shard.stats(), w.shard.digest()), (s, before));
}

/// KAFKA-18655.
#[test]
fn events_are_counted_once_by_the_node_that_decided_them() {
    let mut w = ShardHarness::new(&[("t", 2)]);
    let (mut a, mut b) = (HttpMember::new("a", &["t"]), HttpMember::new("b", &["t"]));
    w.join(&mut a);
    w.join(&mut b);
    w.advance(60_000);
    assert_eq!(w.group().members.len(), 0, "both sessions have expired");
    let on_leader = w.shard.stats();
    assert_eq!((on_leader.expired, on_leader.rebalances), (2, 4));
    // A follower, and a node that has restarted, replay the same entries.
    let mut other = Shard::new(1, Limits::default());
    for entry in &w.log {
        other.replay(entry);
    }
    assert_eq!((other.stats(), other.digest()), (ShardStats::default(), w.shard.digest()));
}

#[test]
fn entry_in_flight_is_counted_by_the_leader_that_has_stepped_down() {
    let mut w = ShardHarness::new(&[("t", 2)]);
    w.auto_commit = false;
    w.queue(1, "g", Command::Heartbeat(HttpMember::new("a", &["t"]).join_request()));
    w.run();
    w.shard.step_down();
    assert_eq!(w.shard.stats().rebalances, 0);
    w.shard.replay(&w.log[0]);
    assert_eq!(w.shard.stats().rebalances, 1);
}

#[test]
fn long_poll_that_is_decided_again_counts_as_one_heartbeat() {
    let (mut w, a, _) = two_stable_members(2);
    let before = w.shard.stats().heartbeats;
    let long_poll = w.start_long_poll(&a, 3_000);
    for minutes in [10, 20, 30] {
        w.set_config(Setting::OffsetsRetention, Some(minutes));
        assert_eq!(w.response(long_poll), None, "the change is no news for the member");
    }
    w.advance(3_000);
    assert!(w.response(long_poll).is_some_and(|r| r.is_ok()));
    assert_eq!(w.shard.stats().heartbeats, before + 1);
}

#[test]
fn repeated_commits_are_counted_once() {
    let mut w = ShardHarness::new(&[("t", 2)]);
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    let token = |w: &ShardHarness, p: i32| w.member("a").assigned[&Partition::new("t", p)].token;
    for n in 1..=3 {
        let offsets = vec![CommitOffset {
            partition: Partition::new("t", 0),
            token: token(&w, 0),
            offset: n,
            metadata: String::new(),
            leader_epoch: None,
        }];
        w.request(Command::Commit(Commit {
            member: Some(CommitMember {
                member: a.id.clone(),
                incarnation: a.incarnation,
                commit_seq: n as u64,
            }),
            offsets,
        }))
        .expect("committed");
    }
    assert_eq!(w.shard.stats().commits, 3);
    let (first, last) = (w.log[0].clone(), w.log[1].clone());
    for e in [&first, &last] {
        w.shard.replay(e);
    }
    assert_eq!((w.shard.stats().commits, w.shard.stats().skipped), (3, 0));
}

#[test]
fn shard_lists_its_groups_and_changes() {
    let mut w = ShardHarness::new(&[("t", 2)]);
    assert_eq!((w.shard.id(), w.shard.leading_term(), w.shard.groups()), (1, Some(1), Vec::new()));
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    w.settle(&mut [&mut a]);
    let g = w.group();
    assert_eq!(w.shard.groups(), [("g".into(), GroupState::Stable, 1, g.revision)]);
    let (expected, sequence) = (Arc::new(g.clone()), w.shard.state().sequence);
    let (head, changed) = w.shard.take_changes();
    assert_eq!(
        (head.sequence, head.groups.len(), head.last_token),
        (sequence, 0, w.shard.state().last_token)
    );
    assert_eq!(changed, [("g".into(), Some(expected))]);
    assert_eq!(w.shard.take_changes().1, [], "each change is reported once");
    w.request(Command::RemoveMember { member: a.id.clone() }).expect("removed");
    w.request(Command::DeleteGroup { force: true }).expect("deleted");
    assert_eq!(w.shard.take_changes().1, [("g".into(), None)]);
    assert!(w.shard.due_timers(u64::MAX).is_empty(), "no timers for a deleted group");
    w.shard.step_down();
    assert_eq!(w.shard.leading_term(), None);
    assert_eq!(Shard::new(3, Limits::default()).id(), 3);
}

fn describe(w: &mut ShardHarness) -> GroupView {
    match w.request(Command::Describe) {
        Ok(Response::Group(v)) => *v,
        other => panic!("expected a group, got {other:?}"),
    }
}

#[test]
fn group_view_names_the_members_and_partitions_that_delay_a_rebalance() {
    let (mut w, a, _b) = rebalance_in_progress();
    let asked: Vec<Partition> = w.member("a").pending.keys().cloned().collect();
    let longest = 60_000 + w.member("a").session_enforced_ms;
    for passed in [0, 300, 400] {
        w.advance(passed);
        let since = if passed == 400 { 700 } else { passed };
        let v = describe(&mut w);
        let waits: Vec<(&MemberId, &Partition, u64)> =
            v.stuck_because.iter().map(|s| (&s.member, &s.partition, s.at_most_ms)).collect();
        let expected: Vec<_> = asked.iter().map(|p| (&a.id, p, longest - since)).collect();
        assert_eq!((v.state, waits), (GroupState::Reconciling, expected));
        assert!(
            v.stuck_because.iter().all(|s| s.since_ms == since),
            "after {since} ms: {:?}",
            v.stuck_because
        );
    }
    // After the removal of a the group waits for its holds.
    w.request(Command::RemoveMember { member: a.id.clone() }).expect("the member exists");
    w.advance(1_000);
    let (v, remaining) = (describe(&mut w), w.group().holds.len());
    assert_eq!((v.holds.len(), remaining), (4, 4));
    for s in &v.stuck_because {
        let hold = v.holds.iter().find(|h| h.partition == s.partition).expect("a held partition");
        assert_eq!(s.at_most_ms, hold.remaining_ms);
        assert!(s.at_most_ms > 0 && s.member == a.id);
    }
}

#[test]
fn stable_group_is_not_stuck() {
    let (mut w, ..) = two_stable_members(4);
    assert_eq!(describe(&mut w).stuck_because, vec![]);
}
