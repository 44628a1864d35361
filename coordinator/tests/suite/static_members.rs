//! Static members keep their place for one session.

use crate::common::*;

#[test]
fn static_kafka_member_is_replaced_only_after_it_has_left() {
    let mut w = ShardHarness::new(&[("t", 2)]);
    let mut a = KafkaMember::with_instance("a", "i", &["t"]);
    w.join_kafka(&mut a);
    assert_eq!(
        kafka_code(w.kafka_heartbeat(KafkaMember::with_instance("b", "i", &["t"]).join())),
        "UNRELEASED_INSTANCE_ID"
    );
    assert_eq!(
        kafka_code(w.kafka_heartbeat(ConsumerHeartbeat {
            epoch: a.epoch,
            ..KafkaMember::with_instance("b", "i", &["t"]).heartbeat()
        })),
        "FENCED_INSTANCE_ID"
    );
    assert_eq!(
        kafka_code(w.kafka_heartbeat(ConsumerHeartbeat {
            instance_id: Some("other".into()),
            ..a.heartbeat()
        })),
        "UNKNOWN_MEMBER_ID"
    );
    w.kafka_heartbeat(ConsumerHeartbeat { epoch: -2, ..a.heartbeat() }).expect("a static leave");
    assert_eq!((w.member("a").epoch, w.member("a").assigned.len()), (STATIC_LEAVE_EPOCH, 2));
    let tokens: Vec<u64> = w.member("a").assigned.values().map(|x| x.token.0).collect();
    let mut b = KafkaMember::with_instance("b", "i", &["t"]);
    w.join_kafka(&mut b);
    assert_eq!(b.partitions().len(), 2);
    assert!(
        w.member("b").assigned.values().all(|x| tokens.iter().all(|t| x.token.0 > *t)),
        "a new process gets new tokens"
    );
    assert_eq!(kafka_code(w.kafka_heartbeat(a.heartbeat())), "FENCED_INSTANCE_ID");
    // The place expires after one session.
    w.kafka_heartbeat(ConsumerHeartbeat { epoch: -2, ..b.heartbeat() }).expect("a static leave");
    w.advance(KAFKA_SESSION_MS + 1);
    assert!(
        w.group().members.is_empty()
            && w.group().owners.is_empty()
            && w.group().instances.is_empty()
    );
}

/// KIP-1251.
#[test]
fn returned_static_member_commits_at_an_earlier_epoch() {
    let mut w = ShardHarness::new(&[("t", 1)]);
    let mut a = KafkaMember::with_instance("a", "i", &["t"]);
    w.join_kafka(&mut a);
    w.settle_kafka(&mut [&mut a]);
    assert_eq!(
        w.commit_kafka(&a, a.epoch - 1, 0, 5),
        Ok(Err(CommitError::StaleMemberEpoch)),
        "it owned nothing at that epoch"
    );
    w.kafka_heartbeat(ConsumerHeartbeat { epoch: -2, ..a.heartbeat() }).expect("a static leave");
    let mut b = KafkaMember::with_instance("b", "i", &["t"]);
    w.join_kafka(&mut b);
    assert_eq!((b.partitions(), w.commit_kafka(&b, b.epoch - 1, 0, 6)), (vec![0], Ok(Ok(()))));
    assert!(
        matches!(w.commit_kafka(&a, b.epoch - 1, 0, 7), Err(GroupError::UnknownMember { .. })),
        "the earlier process is unknown"
    );
}

#[test]
fn member_that_takes_another_place_releases_its_own() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let (mut a, mut b, mut c) = (
        KafkaMember::with_instance("a", "i", &["t"]),
        KafkaMember::new("b", &["t"]),
        KafkaMember::new("c", &["t"]),
    );
    for k in [&mut a, &mut b, &mut c] {
        w.join_kafka(k);
        w.advance(200);
    }
    w.settle_kafka(&mut [&mut a, &mut b, &mut c]);
    let (place, own) = (a.partitions(), b.partitions());
    let other = KafkaMember { instance: Some("i".into()), ..b.clone() };
    assert_eq!(
        kafka_code(w.kafka_heartbeat(other.join())),
        "UNRELEASED_INSTANCE_ID",
        "the holder has not left"
    );
    w.kafka_heartbeat(ConsumerHeartbeat { epoch: -2, ..a.heartbeat() }).expect("a static leave");
    let mut b = other;
    w.join_kafka(&mut b);
    assert!(
        place.iter().all(|p| b.partitions().contains(p))
            && !w.group().members.contains_key(&MemberId::from("a"))
    );
    assert_eq!(w.group().instances[&InstanceId::from("i")], MemberId::from("b"));
    w.settle_kafka(&mut [&mut b, &mut c]);
    assert!(
        own.iter().all(|p| b.partitions().contains(p) || c.partitions().contains(p)),
        "all partitions have an owner"
    );
    assert_eq!(kafka_code(w.kafka_heartbeat(a.heartbeat())), "FENCED_INSTANCE_ID");
}

#[test]
fn static_http_member_returns_to_its_place() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let (mut a, mut b) = (HttpMember::new("a", &["t"]), HttpMember::new("b", &["t"]));
    let place = |m: &HttpMember| Heartbeat { instance_id: Some("i".into()), ..m.join_request() };
    let v = w.heartbeat(place(&a)).expect("accepted");
    a.apply(&v);
    w.advance(200);
    w.join(&mut b);
    w.settle(&mut [&mut a, &mut b]);
    let (epoch, had) = (w.group().epoch, a.owned.clone());
    let next = HttpMember { incarnation: Incarnation(77), ..HttpMember::new("a-again", &["t"]) };
    assert!(matches!(w.heartbeat(place(&next)), Err(GroupError::UnreleasedInstanceId { .. })));
    let Command::Leave(leave) = a.leave_request() else { panic!("a leave") };
    let early = Leave {
        assignment_revision: AssignmentRevision(a.revision.0 - 1),
        is_static: true,
        ..leave.clone()
    };
    assert_eq!(
        w.request(Command::Leave(early)),
        Err(GroupError::StaleLeave),
        "the revision is older than its grants"
    );
    let early_join = place(&a);
    assert_eq!(
        w.request(Command::Leave(Leave { is_static: true, ..leave.clone() })),
        Ok(Response::Left)
    );
    assert_eq!(
        w.request(Command::Leave(Leave { is_static: true, ..leave })),
        Ok(Response::Left),
        "a repeated leave"
    );
    assert_eq!(
        w.heartbeat(early_join),
        Err(GroupError::FencedIncarnation),
        "a late copy of its join is fenced"
    );
    w.renew(&mut b);
    assert_eq!(w.group().owners.len(), 4, "its partitions are kept");
    let mut next = next;
    let v = w.heartbeat(place(&next)).expect("the place can be taken over");
    next.apply(&v);
    assert_eq!(
        (next.owned.clone(), w.group().epoch),
        (had, epoch),
        "the same partitions without a rebalance"
    );
    assert!(matches!(
        w.heartbeat(Heartbeat { instance_id: Some("i".into()), ..a.heartbeat_request() }),
        Err(GroupError::FencedInstanceId { .. })
    ));
    assert_eq!(w.heartbeat(a.heartbeat_request()), Err(GroupError::FencedIncarnation));
    assert!(matches!(
        w.request(Command::Leave(Leave {
            member: "b".into(),
            incarnation: b.incarnation,
            assignment_revision: b.revision,
            is_static: true
        })),
        Err(GroupError::Invalid { .. })
    ));
}

fn with_instance_id(heartbeat: Heartbeat) -> Heartbeat {
    Heartbeat { instance_id: Some("i".into()), ..heartbeat }
}

fn leave_static(w: &mut ShardHarness, a: &HttpMember) {
    let leave = Leave {
        member: a.id.clone(),
        incarnation: a.incarnation,
        assignment_revision: a.revision,
        is_static: true,
    };
    assert_eq!(w.request(Command::Leave(leave)), Ok(Response::Left));
}

#[test]
fn static_member_returns_after_its_topic_was_recreated() {
    let mut w = ShardHarness::new(&[("t", 2), ("u", 2)]);
    let (mut a, mut other) = (HttpMember::new("a", &["t", "u"]), HttpMember::new("o", &["t", "u"]));
    let v = w.heartbeat(with_instance_id(a.join_request())).expect("the join is accepted");
    a.apply(&v);
    w.settle(&mut [&mut a]);
    leave_static(&mut w, &a);
    w.delete_topic("t");
    w.declare("t", 2);
    // A new process, and then one that does not subscribe to the topic.
    for subscribed in [&["t", "u"][..], &["u"]] {
        other.topics = topics(subscribed);
        (other.epoch, other.revision, other.owned) = Default::default();
        other.incarnation = Incarnation(other.incarnation.0 + 1);
        let v = w
            .heartbeat(with_instance_id(other.join_request()))
            .expect("the place can be taken over");
        assert!(v.member_epoch > 0);
        other.apply(&v);
        w.advance(1_000);
        w.settle(&mut [&mut other]);
        let (g, m) = (w.group(), w.member("o"));
        assert_eq!(m.assigned.len(), 2 * subscribed.len());
        assert!(
            m.assigned.iter().all(|(p, x)| g.topics[&p.topic].id == x.topic_id),
            "{:?}",
            m.assigned
        );
        leave_static(&mut w, &other);
    }
}

/// Found by the core simulation. Its `predecessor_dead` refers to a process before the current
/// holder.
#[test]
fn late_join_of_an_expired_member_does_not_take_its_place_back() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let placed = |m: &HttpMember| Heartbeat {
        instance_id: Some("i".into()),
        predecessor_dead: true,
        ..m.join_request()
    };
    let (a, b) = (HttpMember::new("a", &["t"]), HttpMember::new("b", &["t"]));
    w.heartbeat(placed(&a)).expect("a free instance id");
    w.advance(16_000);
    assert!(w.group().members.is_empty());
    w.heartbeat(placed(&b)).expect("the instance id is free again");
    assert!(matches!(
        w.heartbeat(placed(&a)),
        Err(GroupError::UnreleasedInstanceId { holder, .. }) if holder == b.id
    ));
    assert_eq!(w.member("b").incarnation, b.incarnation);
    // Another incarnation can take the place, because its `predecessor_dead` refers to b.
    w.heartbeat(Heartbeat { incarnation: Incarnation(4711), ..placed(&a) })
        .expect("predecessor_dead refers to b");
    assert!(!w.group().members.contains_key(&b.id));
}

/// apache/kafka#23542: Kafka refuses the retry with an error that ends the client.
#[test]
fn static_kafka_member_repeats_its_join_after_a_lost_response() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let mut a = KafkaMember::with_instance("a", "i", &["t"]);
    let first = w.kafka_heartbeat(a.join()).expect("the join is accepted");
    let again = w.kafka_heartbeat(a.join()).expect("the retry is accepted");
    assert_eq!(first, again);
    a.apply(&again);
    assert_eq!(a.partitions(), [0, 1, 2, 3]);
    // The same for a process that took over the place.
    w.kafka_heartbeat(ConsumerHeartbeat { epoch: -2, ..a.heartbeat() }).expect("a static leave");
    let b = KafkaMember::with_instance("b", "i", &["t"]);
    let first = w.kafka_heartbeat(b.join()).expect("the place is free");
    assert_eq!(w.kafka_heartbeat(b.join()), Ok(first));
}

#[test]
fn first_kafka_protocol_version_gives_a_returning_static_member_an_id() {
    let mut w = ShardHarness::new(&[("t", 2)]);
    let a = KafkaMember::with_instance("a", "i", &["t"]);
    let epoch = w.kafka_heartbeat(a.join()).expect("the join is accepted").epoch;
    let leave = ConsumerHeartbeat { epoch: -2, ..a.heartbeat() };
    w.kafka_heartbeat(leave).expect("a static leave");
    let old = KafkaMember::with_instance("", "i", &["t"]);
    let v = w.kafka_heartbeat(ConsumerHeartbeat { version: 0, ..old.join() }).expect("accepted");
    assert_eq!((v.member.as_str(), v.epoch), ("made", epoch));
}

/// KAFKA-20601: the group does not get larger.
#[test]
fn static_member_returns_to_a_full_group() {
    let limits = Limits { members_max: 2, ..Limits::default() };
    let mut w = ShardHarness::with_limits(&[("t", 4)], limits);
    let mut a = KafkaMember::with_instance("a", "i", &["t"]);
    let mut b = KafkaMember::new("b", &["t"]);
    w.join_kafka(&mut a);
    w.join_kafka(&mut b);
    w.settle_kafka(&mut [&mut a, &mut b]);
    let other = KafkaMember::with_instance("c", "i", &["t"]);
    assert_eq!(kafka_code(w.kafka_heartbeat(other.join())), "UNRELEASED_INSTANCE_ID");
    w.kafka_heartbeat(ConsumerHeartbeat { epoch: -2, ..a.heartbeat() }).expect("a static leave");
    w.kafka_heartbeat(other.join()).expect("the member takes the place of a");
    let new = KafkaMember::new("d", &["t"]);
    assert_eq!(kafka_code(w.kafka_heartbeat(new.join())), "GROUP_MAX_SIZE_REACHED");
    // A classic process takes the place at once (KIP-345).
    let classic = ClassicClient { instance: Some("i".into()), ..ClassicClient::consumer(7) };
    assert!(matches!(w.request(classic.join()), Ok(Response::Classic(_))));
    assert_eq!(w.group().members.len(), 2);
}

#[test]
fn static_member_returns_under_another_protocol() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let mut a = HttpMember::new("a", &["t"]);
    let v = w.heartbeat(with_instance_id(a.join_request())).expect("accepted");
    a.apply(&v);
    let mut k = KafkaMember::with_instance("k", "i", &["t"]);
    assert_eq!(kafka_code(w.kafka_heartbeat(k.join())), "UNRELEASED_INSTANCE_ID");
    leave_static(&mut w, &a);
    w.join_kafka(&mut k);
    w.settle_kafka(&mut [&mut k]);
    assert_eq!((k.partitions().len(), w.group().members.len()), (4, 1));

    w.kafka_heartbeat(ConsumerHeartbeat { epoch: -2, ..k.heartbeat() }).expect("a static leave");
    let mut b = HttpMember::new("b", &["t"]);
    let v = w.heartbeat(with_instance_id(b.join_request())).expect("the place is free");
    b.apply(&v);
    w.settle(&mut [&mut b]);
    assert_eq!((b.owned.len(), w.group().members.len()), (4, 1));

    leave_static(&mut w, &b);
    let classic = ClassicClient { instance: Some("i".into()), ..ClassicClient::consumer(7) };
    assert!(matches!(w.request(classic.join()), Ok(Response::Classic(_))));
    assert_eq!((w.group().members_count(), w.group().holds.len()), (1, 0));
}

#[test]
fn heartbeat_overtaken_by_a_temporary_leave_does_not_renew_the_session() {
    let mut w = ShardHarness::new(&[("t", 2)]);
    let mut a = HttpMember::new("a", &["t"]);
    a.apply(&w.heartbeat(with_instance_id(a.join_request())).expect("accepted"));
    w.advance(w.member("a").session_enforced_ms - 1);
    leave_static(&mut w, &a);
    assert_eq!(w.heartbeat(a.heartbeat_request()), Err(GroupError::FencedIncarnation));
    assert_eq!(w.group().owners.len(), 2);
    w.advance(2);
    assert!(w.group().members.is_empty() && w.group().owners.is_empty());
}
