//! A report releases only what the member is known to have taken (`safety.md` 46).

use crate::{common::*, streams};

const REBALANCE_MS: u64 = 60_000;

fn harness() -> ShardHarness {
    let mut w = ShardHarness::new(&[("t", 4), ("u", 1)]);
    w.set_config(Setting::AssignmentInterval, Some(0));
    w.set_config(Setting::SessionTimeout, Some(300_000));
    w
}

/// `a` was granted all of `t` and has not reported it. `b` waits for half.
fn slow_start() -> (ShardHarness, KafkaMember, KafkaMember) {
    slow_start_in(harness())
}

fn slow_start_in(mut w: ShardHarness) -> (ShardHarness, KafkaMember, KafkaMember) {
    let [mut a, mut b] = ["a", "b"].map(|id| KafkaMember::with_instance(id, id, &["t"]));
    w.join_kafka(&mut a);
    w.join_kafka(&mut b);
    assert_eq!((a.partitions().len(), b.partitions().len()), (4, 0));
    (w, a, b)
}

fn empty_report(member: &KafkaMember) -> ConsumerHeartbeat {
    ConsumerHeartbeat { owned: Some(PartitionsById::new()), ..member.heartbeat() }
}

/// The numbers of `a`'s assigned and pending partitions after a heartbeat.
fn after(w: &mut ShardHarness, heartbeat: ConsumerHeartbeat) -> (usize, usize) {
    w.kafka_heartbeat(heartbeat).expect("the heartbeat is accepted");
    (w.member("a").assigned.len(), w.member("a").pending.len())
}

#[test]
fn a_grant_is_repeated_until_it_is_reported_also_under_a_new_leader() {
    let (mut w, mut a, mut b) = slow_start();
    for term in [2, 3] {
        for h in [empty_report(&a), a.heartbeat()] {
            assert_eq!(w.kafka_heartbeat(h).unwrap().assignment.as_ref(), Some(&a.owned));
        }
        w.shard.step_down();
        w.shard.lead(1, term, w.now);
    }
    w.renew_kafka(&mut b);
    assert!(b.owned.is_empty());
    w.settle_kafka(&mut [&mut a, &mut b]);
    assert_eq!((a.partitions().len(), b.partitions().len()), (2, 2));
}

#[test]
fn grants_from_before_the_upgrade_count_as_seen() {
    let mut old = harness();
    old.omits = |record| matches!(record, Record::Unseen { .. });
    let (mut w, a, _) = slow_start_in(old);
    w.omits = |_| false;
    assert_eq!(after(&mut w, a.heartbeat()), (2, 2));
    assert!(!w.records(0).any(|r| matches!(r, Record::Unseen { .. } | Record::Seen { .. })));
}

#[test]
fn the_wait_lasts_one_rebalance_timeout_and_removes_nobody() {
    let (mut w, a, _) = slow_start();
    for wait_ms in [10_000, REBALANCE_MS - 1] {
        w.advance(wait_ms);
        let records = w.records(0).count();
        assert_eq!(after(&mut w, a.heartbeat()), (4, 0));
        assert_eq!(w.records(0).count(), records, "waiting writes nothing");
    }
    w.advance(1);
    assert_eq!(after(&mut w, a.heartbeat()), (2, 2));
    w.advance(REBALANCE_MS - 1);
    assert_eq!(w.group().members.len(), 2);
    w.advance(1);
    assert_eq!(w.group().members.len(), 1, "it has ignored the revocation");
}

#[test]
fn a_report_that_equals_an_earlier_assignment_releases_nothing() {
    let (mut w, mut a, mut b) = slow_start();
    w.settle_kafka(&mut [&mut a, &mut b]);
    w.kafka_heartbeat(ConsumerHeartbeat { epoch: -1, ..b.heartbeat() }).unwrap();
    a.epoch = w.kafka_heartbeat(a.heartbeat()).unwrap().epoch;
    w.join_kafka(&mut b);
    assert_eq!(after(&mut w, a.heartbeat_with_owned()), (4, 0));
}

#[test]
fn a_join_frees_unseen_grants_and_the_rest_are_unseen_again() {
    for restarts in [false, true] {
        let (mut w, a, _) = slow_start();
        if restarts {
            after(&mut w, ConsumerHeartbeat { epoch: STATIC_LEAVE_EPOCH, ..a.heartbeat() });
        }
        assert_eq!(after(&mut w, a.join()), (2, 0));
        assert_eq!(w.member("a").unseen_grants().count(), 2);
    }
}

#[test]
fn unseen_partitions_of_a_deleted_topic_are_free_without_a_report() {
    let (mut w, a, _) = slow_start();
    w.delete_topic("t");
    assert_eq!(after(&mut w, a.heartbeat()), (0, 0));
}

#[test]
fn unseen_topic_is_revoked_before_its_successor_is_granted() {
    let (mut w, a, _) = slow_start();
    w.delete_topic("t");
    w.declare("t", 4);
    w.advance(1_000);
    assert_eq!(after(&mut w, a.heartbeat()), (0, 0));
    assert_eq!(after(&mut w, a.heartbeat()), (2, 0));
}

#[test]
fn heartbeat_is_held_only_after_the_grants_are_reported() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let mut a = KafkaMember::new("a", &["t"]);
    a.apply(&w.kafka_heartbeat(a.join()).unwrap());
    for (h, is_held) in [(a.heartbeat(), false), (a.heartbeat_with_owned(), true)] {
        let ticket = w.submit(Command::ConsumerGroupHeartbeat(Box::new(h)), 4_000);
        w.run();
        assert_eq!(w.response(ticket).is_none(), is_held);
    }
}

#[test]
fn an_unsubscribed_topic_is_revoked_at_once_and_costs_no_membership() {
    for acknowledges in [true, false] {
        let (mut w, a, _) = slow_start();
        let change =
            ConsumerHeartbeat { subscribed_topics: Some(topics(&["u"])), ..empty_report(&a) };
        assert_eq!(after(&mut w, change), (0, 4));
        let repeated = ConsumerHeartbeat { is_after_loss: true, ..empty_report(&a) };
        assert_eq!(after(&mut w, repeated), (0, 4), "its assign callback may still run");
        w.advance(if acknowledges { 0 } else { REBALANCE_MS });
        assert_eq!(
            after(&mut w, if acknowledges { empty_report(&a) } else { a.heartbeat() }),
            (1, 0)
        );
    }
}

#[test]
fn a_member_that_has_lost_responses_is_not_fenced() {
    let (mut w, mut a, mut b) = slow_start();
    let repeated = a.heartbeat();
    w.settle_kafka(&mut [&mut a, &mut b]);
    assert_eq!(kafka_code(w.kafka_heartbeat(repeated.clone())), "FENCED_MEMBER_EPOCH");
    let view = w.kafka_heartbeat(ConsumerHeartbeat { is_after_loss: true, ..repeated }).unwrap();
    assert_eq!((view.epoch, view.assignment), (a.epoch, Some(a.owned)));
}

#[test]
fn a_streams_task_is_revoked_after_its_report_or_the_rebalance_timeout() {
    for reports in [true, false] {
        let mut w = harness();
        w.declare("g-count-changelog", 4);
        w.set_config(Setting::StreamsInitialDelay, Some(0));
        w.set_config(Setting::StreamsAssignmentInterval, Some(0));
        let send = |w: &mut ShardHarness, id: &str, running: Option<&Tasks>| {
            let member = w.shard.group(&"g".into()).and_then(|g| g.members.get(&id.into()));
            let h = streams::heartbeat(&id.into(), member.map_or(0, |m| m.epoch), id, running);
            w.streams_heartbeat(h).unwrap().streams.unwrap().tasks
        };
        let none = Tasks::default();
        let all = send(&mut w, "a", Some(&none));
        for _ in 0..if reports { 1 } else { 2 } {
            send(&mut w, "b", Some(&none));
            assert_eq!(send(&mut w, "a", Some(&none)), all);
            w.advance(REBALANCE_MS / 2);
        }
        send(&mut w, "a", all.as_ref().filter(|_| reports));
        assert_eq!((w.member("a").assigned.len(), w.member("a").pending.len()), (2, 2));
        let repeated = send(&mut w, "a", all.as_ref()).expect("the revocation may be lost");
        assert_eq!(repeated.active.len(), 2);
    }
}
