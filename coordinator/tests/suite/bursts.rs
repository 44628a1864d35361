//! Many members join at once: one target follows the burst.

use crate::common::*;

/// A group whose first member has all partitions.
fn harness() -> (ShardHarness, HttpMember) {
    let mut w = ShardHarness::new(&[("t", 8)]);
    let mut first = HttpMember::new("first", &["t"]);
    w.join(&mut first);
    (w, first)
}

/// `count` members join, `gap_ms` after each other.
fn join(w: &mut ShardHarness, count: usize, gap_ms: u64) {
    for _ in 0..count {
        w.advance(gap_ms);
        let id = format!("m{}", w.group().epoch);
        w.join(&mut HttpMember::new(&id, &["t"]));
    }
}

fn targets(w: &ShardHarness) -> usize {
    w.records(0).filter(|r| r.is_target()).count()
}

#[test]
fn one_target_follows_a_burst() {
    let (mut w, _) = harness();
    join(&mut w, 50, 1);
    join(&mut w, 20, 39);
    assert_eq!((targets(&w), w.member("first").assigned.len()), (1, 8));
    w.advance(100);
    assert_eq!((targets(&w), w.group().target_epoch), (2, w.group().epoch));
}

#[test]
fn fewer_joins_keep_the_assignment_interval() {
    let (mut w, _) = harness();
    join(&mut w, 100, 4);
    assert_eq!(targets(&w), 5);
}

#[test]
fn a_burst_delays_the_target_by_ten_seconds_at_most() {
    let (mut w, _) = harness();
    join(&mut w, 50, 1);
    join(&mut w, 334, 30);
    assert_eq!(targets(&w), 1, "10,070 ms after the first target");
    join(&mut w, 1, 30);
    assert_eq!(targets(&w), 2, "10 s after the assignment interval");
}

#[test]
fn other_changes_do_not_wait_for_a_burst() {
    let changes: [fn(&mut ShardHarness, &HttpMember) -> Command; 6] = [
        |_, _| Command::Rebalance,
        |_, first| {
            let subscribed_topics = Some(topics(&["t", "u"]));
            Command::Heartbeat(Heartbeat { subscribed_topics, ..first.heartbeat_request() })
        },
        |w, first| {
            w.delete_topic("t");
            Command::Heartbeat(first.heartbeat_request())
        },
        |_, first| first.leave_request(),
        |_, _| Command::RemoveMember { member: "first".into() },
        |w, first| {
            w.declare("t", 9);
            Command::Heartbeat(first.heartbeat_request())
        },
    ];
    for (n, change) in changes.into_iter().enumerate() {
        let (mut w, first) = harness();
        join(&mut w, 50, 1);
        join(&mut w, 5, 30);
        assert_eq!(targets(&w), 1);
        let command = change(&mut w, &first);
        w.request(command).expect("it is accepted");
        join(&mut w, 1, 1);
        assert_eq!(targets(&w), 2, "change {n}");

        join(&mut w, 50, 1);
        join(&mut w, 5, 30);
        assert_eq!(targets(&w), 2, "the next burst waits again after change {n}");
    }
}

/// A rejoin raises no epoch, so it must not be taken for the cause of another one in its batch.
#[test]
fn a_leave_does_not_wait_if_another_member_rejoins_in_the_same_batch() {
    let (mut w, first) = harness();
    let mut second = HttpMember::new("second", &["t"]);
    w.join(&mut second);
    join(&mut w, 50, 1);
    join(&mut w, 5, 30);
    w.submit(Command::Heartbeat(second.join_request()), 0);
    w.submit(first.leave_request(), 0);
    w.run();
    join(&mut w, 1, 1);
    assert_eq!(targets(&w), 2);
}

#[test]
fn one_target_follows_a_burst_of_kafka_members() {
    let (mut w, _) = harness();
    for (n, gap_ms) in [1; 50].into_iter().chain([39; 20]).enumerate() {
        w.advance(gap_ms);
        w.join_kafka(&mut KafkaMember::new(&format!("k{n}"), &["t"]));
    }
    assert_eq!(targets(&w), 1);
    w.advance(100);
    assert_eq!((targets(&w), w.group().target_epoch), (2, w.group().epoch));
}

#[test]
fn an_interval_of_0_never_waits() {
    let (mut w, _) = harness();
    join(&mut w, 50, 1);
    w.set_config(Setting::AssignmentInterval, Some(0));
    join(&mut w, 1, 1);
    assert_eq!(w.group().target_epoch, w.group().epoch);
}

#[test]
fn a_new_leader_does_not_wait() {
    let (mut w, _) = harness();
    join(&mut w, 50, 1);
    w.shard.step_down();
    w.shard.lead(2, 2, w.now);
    w.advance(1);
    assert_eq!(w.group().target_epoch, w.group().epoch);
}
