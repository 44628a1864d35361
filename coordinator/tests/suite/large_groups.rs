//! Members with many partitions: the work of one entry is bounded, and other groups do not wait.

use crate::common::*;

const STEP: usize = 10;

fn harness(partitions: i32) -> ShardHarness {
    let limits = Limits { step_partitions: STEP, ..Limits::default() };
    ShardHarness::with_limits(&[("t", partitions)], limits)
}

/// The partitions that the entries from number `from` on grant, revoke and release, for each entry.
fn work(w: &ShardHarness, from: usize) -> Vec<[usize; 3]> {
    let sizes = |e: &LogEntry| {
        let mut sum = [0; 3];
        for r in e.batches.iter().flat_map(|b| &b.records) {
            if let Record::Reconciled(r) = r {
                let step = [r.granted.len(), r.revoked.len(), r.released.len()];
                (0..3).for_each(|i| sum[i] += step[i]);
            }
        }
        sum
    };
    w.log[from..].iter().map(sizes).collect()
}

fn check(w: &ShardHarness, from: usize, kind: usize, total: usize) {
    let work = work(w, from);
    assert!(work.iter().flatten().all(|n| *n <= STEP), "{work:?}");
    assert_eq!(work.iter().map(|step| step[kind]).sum::<usize>(), total, "{work:?}");
}

#[test]
fn an_http_member_gets_everything_with_one_response_and_many_entries() {
    let mut w = harness(95);
    let (mut a, mut b) = (HttpMember::new("a", &["t"]), HttpMember::new("b", &["t"]));
    w.join(&mut a);
    assert_eq!(a.owned.len(), 95);
    check(&w, 0, 0, 95);
    w.advance(200);
    w.join(&mut b);
    let before = w.log.len();
    let asked = w.renew(&mut a).pending_revocation;
    check(&w, before, 1, asked.len());
    assert!((47..=48).contains(&asked.len()), "all revocations at once: {asked:?}");
    let before = w.log.len();
    w.renew(&mut a);
    check(&w, before, 2, asked.len());
    let before = w.log.len();
    w.renew(&mut b);
    check(&w, before, 0, asked.len());
    assert_eq!((b.owned, w.group().state()), (asked, GroupState::Stable));
}

#[test]
fn a_kafka_member_gets_everything_with_one_response_and_many_entries() {
    let mut w = harness(95);
    let (mut a, mut b) = (KafkaMember::new("a", &["t"]), KafkaMember::new("b", &["t"]));
    w.join_kafka(&mut a);
    assert_eq!(a.partitions().len(), 95);
    check(&w, 0, 0, 95);
    w.advance(200);
    w.join_kafka(&mut b);
    let (before, tokens) = (w.log.len(), w.group().owners.clone());
    w.renew_kafka(&mut a);
    let kept = a.partitions().len();
    assert!((47..=48).contains(&kept), "all revocations at once: {kept}");
    check(&w, before, 1, 95 - kept);
    let before = w.log.len();
    w.renew_kafka(&mut a);
    check(&w, before, 2, 95 - kept);
    let before = w.log.len();
    w.renew_kafka(&mut b);
    check(&w, before, 0, 95 - kept);
    assert_eq!((b.partitions().len(), w.group().state()), (95 - kept, GroupState::Stable));
    let is_kept = |(p, o): &(&Partition, &Owner)| tokens[*p].token == o.token;
    assert_eq!(w.group().owners.iter().filter(is_kept).count(), kept, "no token was renewed");
}

#[test]
fn other_groups_are_served_between_the_steps() {
    let mut w = harness(95);
    w.auto_commit = false;
    let a = HttpMember::new("a", &["t"]);
    let large = w.send(Command::Heartbeat(a.join_request()));
    w.queue(1_000, "small", Command::Heartbeat(HttpMember::new("b", &["u"]).join_request()));
    let (c, again) = (HttpMember::new("c", &["t"]), HttpMember { epoch: 2, ..a.clone() });
    w.queue(1_001, "g", Command::Heartbeat(c.join_request()));
    w.queue(1_002, "g", Command::Heartbeat(again.heartbeat_request()));
    w.run();
    w.commit();
    w.run();
    w.commit();
    w.run();
    for other in [1_000, 1_001] {
        assert!(w.response(Ticket(other)).is_some_and(|r| r.is_ok()), "another group or member");
    }
    assert_eq!((w.response(large), w.response(Ticket(1_002))), (None, None));
    w.commit_all();
    let v = w.response(large).expect("the join is complete").expect("it is accepted");
    let Response::Heartbeat(v) = v else { panic!("{v:?}") };
    assert_eq!(v.assignment.map(|a| a.len()), Some(95));
    assert!(w.response(Ticket(1_002)).is_some_and(|r| r.is_ok()), "after the member's join");
}

#[test]
fn other_groups_wait_for_one_step_if_it_fills_the_entry() {
    let limits = Limits { step_partitions: STEP, entry_bytes: 500, ..Limits::default() };
    let mut w = ShardHarness::with_limits(&[("t", 95)], limits);
    w.auto_commit = false;
    let large = w.send(Command::Heartbeat(HttpMember::new("a", &["t"]).join_request()));
    w.commit();
    w.queue(1_000, "small", Command::Heartbeat(HttpMember::new("b", &["u"]).join_request()));
    w.run();
    w.commit();
    w.run();
    assert_eq!(w.response(Ticket(1_000)), None, "the next step came first");
    w.commit();
    w.run();
    assert!(w.response(Ticket(1_000)).is_some_and(|r| r.is_ok()));
    assert_eq!(w.response(large), None);
    w.commit_all();
    assert!(w.response(large).is_some_and(|r| r.is_ok()));
}

#[test]
fn the_next_leader_continues_at_the_retry() {
    let mut w = harness(95);
    w.auto_commit = false;
    let mut a = HttpMember::new("a", &["t"]);
    let lost = w.send(Command::Heartbeat(a.join_request()));
    w.commit();
    w.run();
    w.shard.step_down();
    w.shard.lead(2, 2, w.now);
    w.run();
    assert!(matches!(w.response(lost), Some(Err(GroupError::Unavailable { .. }))));
    w.commit_all();
    let owned = w.group().owners.len();
    assert!((STEP..95).contains(&owned), "{owned} are granted already");
    w.join(&mut a);
    assert_eq!((a.owned.len(), w.group().state()), (95, GroupState::Stable));
    check(&w, 0, 0, 95);
}

#[test]
fn a_job_describes_a_large_group() {
    let limits = Limits { offload_from: 50, ..Limits::default() };
    let mut w = ShardHarness::with_limits(&[("t", 95)], limits);
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    w.renew(&mut a);
    assert_eq!(a.owned.len(), 95);
    w.auto_jobs = false;
    let (first, second) = (w.send(Command::Describe), w.send(Command::Describe));
    assert_eq!((w.jobs.len(), w.response(first)), (2, None));
    let result = w.jobs.remove(0).run();
    w.shard.complete_job(result, w.now);
    w.run();
    let Some(Ok(Response::Group(view))) = w.response(first) else { panic!("no description") };
    let session = w.group().config.session_timeout_ms;
    assert_eq!((view.partitions.len(), view.members[0].session_remaining_ms), (95, session));
    w.shard.step_down();
    w.run();
    assert!(matches!(w.response(second), Some(Err(GroupError::Unavailable { .. }))));
}

#[test]
fn partitions_of_a_deleted_topic_are_revoked_together() {
    let mut w = harness(95);
    w.declare("u", 3);
    let mut a = HttpMember::new("a", &["t", "u"]);
    w.join(&mut a);
    assert_eq!(a.owned.len(), 98);
    let before = w.log.len();
    w.delete_topic("t");
    assert_eq!(w.renew(&mut a).pending_revocation.len(), 95);
    assert_eq!(work(&w, before)[0][1], 95, "with the record of the deletion");
    w.renew(&mut a);
    check(&w, before + 1, 2, 95);
}

#[test]
fn holds_end_in_several_entries() {
    let mut w = harness(95);
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    assert_eq!(w.request(Command::RemoveMember { member: "a".into() }), Ok(Response::Removed));
    assert_eq!(w.group().holds.len(), 95);
    let before = w.log.len();
    w.advance(15_000);
    assert!(w.group().holds.is_empty());
    let released = |e: &LogEntry| {
        let records = e.batches.iter().flat_map(|b| &b.records);
        records.filter(|r| matches!(r, Record::HoldReleased { .. })).count()
    };
    let released: Vec<usize> = w.log[before..].iter().map(released).collect();
    assert!(released.iter().all(|n| *n <= STEP) && released.iter().sum::<usize>() == 95);
}

/// If the work grew with the square of the failures, this test would exceed its time limit.
#[test]
fn a_group_is_described_and_assigned_while_all_its_partitions_fail() {
    const PARTITIONS: i32 = 20_000;
    let mut w = ShardHarness::new(&[("t", PARTITIONS)]);
    let (mut a, mut b) = (HttpMember::new("a", &["t"]), HttpMember::new("b", &["t"]));
    w.join(&mut a);
    w.settle(&mut [&mut a]);
    let (partitions, error) = ((0..PARTITIONS).collect(), Some("no database".into()));
    let stalled = vec![StallReport { topic: "t".into(), partitions, error }];
    w.heartbeat(Heartbeat { stalled, ..a.heartbeat_request() }).unwrap();
    let Ok(Response::Group(view)) = w.request(Command::Describe) else { panic!() };
    assert_eq!(view.health.failing, PARTITIONS as u64);
    assert_eq!(view.health.failing_members, [a.id]);
    w.advance(200);
    w.join(&mut b);
    assert!(!w.group().target[&b.id].is_empty());
}
