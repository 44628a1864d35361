//! Regression tests for known bugs of Kafka's coordinator and clients.

use crate::common::*;

/// KAFKA-19233.
#[test]
fn rejoin_with_epoch_0_is_accepted_at_any_stored_epoch() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let mut a = KafkaMember::new("a", &["t"]);
    w.join_kafka(&mut a);
    let mut b = KafkaMember::new("b", &["t"]);
    w.advance(200);
    w.join_kafka(&mut b);
    w.settle_kafka(&mut [&mut a, &mut b]);
    assert!(w.member("a").previous_epoch > 0);
    let tokens = w.member("a").assigned.clone();
    let v = w.kafka_heartbeat(a.join()).expect("a rejoin after a restart");
    assert_eq!(v.assignment.map(|x| x.values().map(|p| p.len()).sum()), Some(2));
    assert!(
        w.member("a").assigned.iter().all(|(p, x)| x.token > tokens[p].token),
        "a possibly new process gets new tokens"
    );
}

/// KAFKA-20442.
#[test]
fn target_epoch_follows_the_group_epoch_when_the_last_member_expires() {
    let mut w = ShardHarness::new(&[("t", 2)]);
    let mut a = KafkaMember::new("a", &["t"]);
    w.join_kafka(&mut a);
    w.advance(KAFKA_SESSION_MS + 1);
    assert!(w.group().members.is_empty(), "{:?}", w.group());
    assert_eq!((w.group().state(), w.group().target_epoch), (GroupState::Empty, w.group().epoch));
}

/// KAFKA-19899.
#[test]
fn empty_regular_expression_bumps_the_epoch() {
    let mut w = ShardHarness::new(&[("t", 2), ("u", 2)]);
    let mut a = KafkaMember { regex: Some("t.*".into()), ..KafkaMember::new("a", &["u"]) };
    w.join_kafka(&mut a);
    w.settle_kafka(&mut [&mut a]);
    assert_eq!(a.partitions().len(), 4);
    let epoch = w.group().epoch;
    w.advance(1_000);
    let v = w
        .kafka_heartbeat(ConsumerHeartbeat {
            subscribed_regex: Some(String::new()),
            ..a.heartbeat_with_owned()
        })
        .expect("accepted");
    a.apply(&v);
    assert_eq!(w.group().epoch, epoch + 1);
    w.settle_kafka(&mut [&mut a]);
    assert_eq!((a.partitions().len(), w.group().regexes.len()), (2, 0));
}

/// KAFKA-19431.
#[test]
fn unsubscribed_topic_is_revoked_while_an_older_target_is_in_force() {
    let mut w = ShardHarness::new(&[("t", 2), ("u", 2)]);
    w.set_config(Setting::AssignmentInterval, Some(15_000));
    let mut a = KafkaMember::new("a", &["t", "u"]);
    w.join_kafka(&mut a);
    let target = w.group().target_epoch;
    w.advance(1_000);
    let v = w
        .kafka_heartbeat(ConsumerHeartbeat {
            subscribed_topics: Some(topics(&["t"])),
            ..a.heartbeat()
        })
        .expect("accepted");
    assert_eq!(w.group().target_epoch, target, "the old target is in force");
    assert_eq!(v.assignment.map(|x| x.len()), Some(1), "the partitions of u are revoked");
    assert!(
        w.member("a").pending.keys().all(|p| p.topic.as_str() == "u")
            && w.member("a").pending.len() == 2
    );
}

/// KAFKA-18687.
#[test]
fn unchanged_static_member_returns_without_a_rebalance() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let (mut a, mut b) = (
        KafkaMember::with_instance("a", "i1", &["t"]),
        KafkaMember::with_instance("b", "i2", &["t"]),
    );
    w.join_kafka(&mut a);
    w.advance(200);
    w.join_kafka(&mut b);
    w.settle_kafka(&mut [&mut a, &mut b]);
    let (epoch, target) = (w.group().epoch, w.group().target_epoch);
    let had = a.partitions();
    w.kafka_heartbeat(ConsumerHeartbeat { epoch: -2, ..a.heartbeat() }).expect("a static leave");
    let mut again = KafkaMember::with_instance("a2", "i1", &["t"]);
    w.advance(3_000);
    w.join_kafka(&mut again);
    assert_eq!(
        (w.group().epoch, w.group().target_epoch, again.partitions()),
        (epoch, target, had),
        "the same epoch, target and partitions"
    );
    assert_eq!(w.group().state(), GroupState::Stable);
}

/// franz-go#889.
#[test]
fn repeated_heartbeat_at_the_previous_epoch_is_not_fenced() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let (mut a, mut b) = (KafkaMember::new("a", &["t"]), KafkaMember::new("b", &["t"]));
    w.join_kafka(&mut a);
    w.renew_kafka(&mut a);
    w.advance(200);
    w.join_kafka(&mut b);
    let v = w.kafka_heartbeat(a.heartbeat()).expect("accepted");
    a.apply(&v);
    let acknowledges = a.heartbeat_with_owned();
    w.kafka_heartbeat(acknowledges.clone())
        .expect("accepted, the response with the next epoch is lost");
    assert_eq!(w.member("a").epoch, a.epoch + 1);
    let v = w
        .kafka_heartbeat(acknowledges)
        .expect("accepted at the previous epoch, because it owns no other partitions");
    assert_eq!(v.epoch, a.epoch + 1);
    // HTTP members get a full response at any earlier epoch.
    let mut w = ShardHarness::new(&[("t", 4)]);
    let (mut a, mut b) = (HttpMember::new("a", &["t"]), HttpMember::new("b", &["t"]));
    w.join(&mut a);
    let old = a.heartbeat_request();
    w.advance(200);
    w.join(&mut b);
    w.settle(&mut [&mut a, &mut b]);
    assert_eq!(w.heartbeat(old).map(|v| v.member_epoch), Ok(a.epoch));
}

/// librdkafka#5541.
#[test]
fn leave_during_a_revocation_frees_all_partitions() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let (mut a, mut b) = (KafkaMember::new("a", &["t"]), KafkaMember::new("b", &["t"]));
    w.join_kafka(&mut a);
    w.renew_kafka(&mut a);
    w.advance(200);
    w.join_kafka(&mut b);
    w.kafka_heartbeat(a.heartbeat()).expect("accepted");
    assert_eq!(w.member("a").pending.len(), 2);
    let v = w
        .kafka_heartbeat(ConsumerHeartbeat { epoch: -1, ..a.heartbeat() })
        .expect("the leave is accepted");
    assert_eq!(v.epoch, -1);
    w.advance(200);
    w.renew_kafka(&mut b);
    assert_eq!(b.partitions().len(), 4, "all partitions are free");
}

/// platformatic/kafka#267.
#[test]
fn offset_fetch_at_the_previous_epoch_is_accepted() {
    let (mut w, a) = member_with_a_lost_epoch();
    assert_eq!(w.commit_kafka(&a, a.epoch + 1, 0, 7), Ok(Ok(())));
    let fetch = |epoch| {
        Command::KafkaFetch(KafkaFetch { member: Some("a".into()), epoch, partitions: None })
    };
    assert!(matches!(
        w.request(fetch(a.epoch)),
        Ok(Response::Offsets(o)) if o.len() == 1 && o[0].offset == 7
    ));
    assert!(matches!(w.request(fetch(a.epoch + 2)), Err(GroupError::StaleMemberEpoch { .. })));
}

/// KIP-1251.
#[test]
fn commit_at_the_previous_epoch_is_accepted_for_kept_partitions() {
    let (mut w, a) = member_with_a_lost_epoch();
    let kept = w.member("a").assigned.keys().next().expect("two partitions").partition;
    let given_up = (0..4)
        .find(|p| !w.member("a").assigned.contains_key(&Partition::new("t", *p)))
        .expect("two partitions");
    assert_eq!(w.commit_kafka(&a, a.epoch, kept, 5), Ok(Ok(())));
    assert_eq!(w.commit_kafka(&a, a.epoch, given_up, 5), Ok(Err(CommitError::StaleMemberEpoch)));
}

/// Member `a` keeps two of four partitions. The response with its new epoch is lost.
fn member_with_a_lost_epoch() -> (ShardHarness, KafkaMember) {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let (mut a, mut b) = (KafkaMember::new("a", &["t"]), KafkaMember::new("b", &["t"]));
    w.join_kafka(&mut a);
    w.advance(200);
    w.join_kafka(&mut b);
    w.renew_kafka(&mut a);
    w.kafka_heartbeat(a.heartbeat_with_owned()).expect("accepted, the response is lost");
    assert_eq!(w.member("a").epoch, a.epoch + 1);
    assert_eq!(w.member("a").assigned.len(), 2);
    (w, a)
}

/// KAFKA-20641.
#[test]
fn a_static_member_that_has_left_for_a_while_has_nothing_to_give_back() {
    let mut w = ShardHarness::new(&[("t", 2)]);
    let mut a = KafkaMember::with_instance("a", "i", &["t"]);
    w.join_kafka(&mut a);
    w.settle_kafka(&mut [&mut a]);
    w.advance(1_000);
    w.join_kafka(&mut KafkaMember::new("b", &["t"]));
    w.kafka_heartbeat(a.heartbeat()).expect("a is asked for a partition");
    let state = |w: &mut ShardHarness| match w.request(Command::Describe) {
        Ok(Response::Group(g)) => g.members[0].member_state,
        other => panic!("{other:?}"),
    };
    assert_eq!(state(&mut w), MemberState::UnrevokedPartitions);
    w.kafka_heartbeat(ConsumerHeartbeat { epoch: -2, ..a.heartbeat() }).expect("it leaves");
    assert_eq!(state(&mut w), MemberState::Stable);
}
