//! Members with Kafka's consumer protocol (KIP-848).

use crate::common::*;

#[test]
fn kafka_members_revoke_before_assign() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let (mut a, mut b) = (KafkaMember::new("a", &["t"]), KafkaMember::new("b", &["t"]));
    w.join_kafka(&mut a);
    assert_eq!((a.epoch, a.partitions().len()), (2, 4), "the first target has epoch 2");
    // Only a partition that its member has reported is revoked (`safety.md` 46).
    w.renew_kafka(&mut a);
    w.advance(200);
    w.join_kafka(&mut b);
    assert_eq!(
        (b.epoch, b.partitions().len(), w.member("b").state),
        (3, 0, MemberState::UnreleasedPartitions)
    );
    let v = w.kafka_heartbeat(a.heartbeat()).expect("accepted");
    assert_eq!((v.epoch, w.member("a").state), (2, MemberState::UnrevokedPartitions));
    a.apply(&v);
    w.kafka_heartbeat(a.heartbeat()).expect("a missing owned set confirms nothing");
    assert_eq!(w.member("a").pending.len(), 2);
    w.renew_kafka(&mut a);
    assert_eq!((a.epoch, w.member("a").state), (3, MemberState::Stable));
    w.renew_kafka(&mut b);
    assert_eq!((a.partitions().len(), b.partitions().len()), (2, 2));
    // The first report of b's grants is recorded.
    w.renew_kafka(&mut b);
    let entries = w.log.len();
    for _ in 0..20 {
        w.advance(1_000);
        w.renew_kafka(&mut a);
        w.renew_kafka(&mut b);
    }
    assert_eq!(w.log.len(), entries, "unchanged heartbeats write no entry");
}

#[test]
fn a_member_gets_its_assignment_again_after_a_lost_response() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let (mut a, mut b) = (KafkaMember::new("a", &["t"]), KafkaMember::new("b", &["t"]));
    w.join_kafka(&mut a);
    w.renew_kafka(&mut a);
    w.advance(200);
    w.join_kafka(&mut b);
    let lost = w.kafka_heartbeat(a.heartbeat()).expect("accepted");
    assert_eq!(lost.assignment.as_ref().map(|topics| topics[&1_000].len()), Some(2));
    let repeated = w.kafka_heartbeat(a.heartbeat()).expect("accepted");
    assert_eq!(repeated.assignment, None, "as at Kafka");
    let after_loss = ConsumerHeartbeat { is_after_loss: true, ..a.heartbeat() };
    assert_eq!(w.kafka_heartbeat(after_loss).expect("accepted").assignment, lost.assignment);
}

#[test]
fn invalid_requests_get_the_error_codes_of_kafka() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let a = KafkaMember::new("a", &["t"]);
    let join = a.join();
    let cases = [
        (ConsumerHeartbeat { member: "".into(), ..join.clone() }, "INVALID_REQUEST"),
        (ConsumerHeartbeat { rebalance_timeout_ms: -1, ..join.clone() }, "INVALID_REQUEST"),
        (ConsumerHeartbeat { owned: None, ..join.clone() }, "INVALID_REQUEST"),
        (
            ConsumerHeartbeat { owned: Some([(7, [0].into())].into()), ..join.clone() },
            "INVALID_REQUEST",
        ),
        (ConsumerHeartbeat { subscribed_topics: None, ..join.clone() }, "INVALID_REQUEST"),
        (ConsumerHeartbeat { instance_id: Some("".into()), ..join.clone() }, "INVALID_REQUEST"),
        (ConsumerHeartbeat { rack: Some(String::new()), ..join.clone() }, "INVALID_REQUEST"),
        (ConsumerHeartbeat { epoch: -3, ..join.clone() }, "INVALID_REQUEST"),
        (ConsumerHeartbeat { epoch: -2, ..join.clone() }, "INVALID_REQUEST"),
        (
            ConsumerHeartbeat { assignor: Some("sticky".into()), ..join.clone() },
            "UNSUPPORTED_ASSIGNOR",
        ),
        (
            ConsumerHeartbeat { subscribed_regex: Some("[".into()), ..join.clone() },
            "INVALID_REGULAR_EXPRESSION",
        ),
        (ConsumerHeartbeat { epoch: 1, ..a.heartbeat() }, "GROUP_ID_NOT_FOUND"),
        (ConsumerHeartbeat { epoch: -1, ..a.heartbeat() }, "GROUP_ID_NOT_FOUND"),
    ];
    for (h, expected) in cases {
        assert_eq!(kafka_code(w.kafka_heartbeat(h.clone())), expected, "{h:?}");
        assert!(w.shard.group(&"g".into()).is_none(), "a rejected request creates no group: {h:?}");
    }
    let v = w
        .kafka_heartbeat(ConsumerHeartbeat { version: 0, member: "".into(), ..join })
        .expect("version 0 gets a generated member id");
    assert_eq!(v.member.as_str(), "made");
    assert_eq!(
        kafka_code(w.kafka_heartbeat(ConsumerHeartbeat { epoch: 1, ..a.heartbeat() })),
        "UNKNOWN_MEMBER_ID"
    );
}

#[test]
fn heartbeat_fields_have_inclusive_limits() {
    let mut w =
        ShardHarness::with_limits(&[("t", 1)], Limits { subscription_max: 2, ..Limits::default() });
    let join = |id: &str, names: usize| {
        KafkaMember {
            topics: (0..names).map(|i| format!("t{i}").as_str().into()).collect(),
            ..KafkaMember::new(id, &[])
        }
        .join()
    };
    assert!(matches!(w.kafka_heartbeat(join("a", 3)), Err(GroupError::LimitReached { .. })));
    assert!(w.kafka_heartbeat(join("a", 2)).is_ok());
    assert_eq!(
        invalid_field(w.kafka_heartbeat(join(&"m".repeat(250), 1))).as_deref(),
        Some("member_id")
    );
    assert!(w.kafka_heartbeat(join(&"m".repeat(249), 1)).is_ok());
    assert_eq!(
        invalid_field(
            w.kafka_heartbeat(
                KafkaMember {
                    instance: Some("i".repeat(250).as_str().into()),
                    ..KafkaMember::new("b", &["t"])
                }
                .join()
            )
        )
        .as_deref(),
        Some("instance_id")
    );
}

#[test]
fn full_group_rejects_new_members_and_keeps_its_own() {
    let mut w =
        ShardHarness::with_limits(&[("t", 4)], Limits { members_max: 1, ..Limits::default() });
    let mut a = KafkaMember::new("a", &["t"]);
    w.join_kafka(&mut a);
    assert_eq!(
        kafka_code(w.kafka_heartbeat(KafkaMember::new("b", &["t"]).join())),
        "GROUP_MAX_SIZE_REACHED"
    );
    w.renew_kafka(&mut a);
    assert_eq!(kafka_code(w.kafka_heartbeat(a.join())), "NONE");
}

#[test]
fn member_id_is_not_taken_over_by_another_protocol() {
    let mut w = ShardHarness::new(&[("t", 2)]);
    let mut k = KafkaMember::new("x", &["t"]);
    w.join_kafka(&mut k);
    let twin = Heartbeat {
        incarnation: Incarnation(0),
        predecessor_dead: true,
        ..HttpMember::new("x", &["t"]).join_request()
    };
    assert!(matches!(w.heartbeat(twin.clone()), Err(GroupError::MemberIdInUse { .. })));
    assert_eq!(
        w.heartbeat(Heartbeat { epoch: k.epoch, ..twin }),
        Err(GroupError::FencedIncarnation)
    );
    let mut h = HttpMember::new("y", &["t"]);
    w.join(&mut h);
    assert_eq!(
        kafka_code(w.kafka_heartbeat(KafkaMember::new("y", &["t"]).join())),
        "FENCED_MEMBER_EPOCH"
    );
    assert_eq!(
        kafka_code(w.kafka_heartbeat(ConsumerHeartbeat {
            epoch: -1,
            ..KafkaMember::new("y", &["t"]).heartbeat()
        })),
        "UNKNOWN_MEMBER_ID"
    );
    assert!(
        w.group().members.contains_key(&MemberId::from("x"))
            && w.group().members.contains_key(&MemberId::from("y"))
    );
}

#[test]
fn new_leader_continues_with_kafka_members() {
    let mut w = ShardHarness::new(&[("t1", 2), ("t2", 2)]);
    let (mut a, mut b) = (
        KafkaMember { regex: Some("t.".into()), ..KafkaMember::new("a", &[]) },
        KafkaMember::with_instance("b", "i", &["t1"]),
    );
    w.join_kafka(&mut a);
    w.advance(200);
    w.renew_kafka(&mut a);
    w.advance(200);
    w.join_kafka(&mut b);
    w.renew_kafka(&mut a);
    assert_eq!(w.member("a").pending.len(), 2, "the new leader inherits a revocation");
    w.kafka_heartbeat(ConsumerHeartbeat { epoch: -2, ..b.heartbeat() }).expect("a static leave");
    let restored =
        Shard::restore(1, Limits::default(), &w.shard.snapshot()).expect("a valid snapshot");
    assert_eq!(restored.state(), w.shard.state());
    let mut replica = Shard::new(1, Limits::default());
    w.log.iter().for_each(|e| replica.replay(e));
    assert_eq!(replica.digest(), w.shard.digest());
    w.shard = replica;
    drop(w.shard.take_history());
    w.update_metadata();
    w.shard.lead(2, 2, w.now);
    w.run();
    let mut again = KafkaMember::with_instance("b2", "i", &["t1"]);
    w.join_kafka(&mut again);
    let v = w.kafka_heartbeat(a.heartbeat()).expect("accepted");
    a.apply(&v);
    w.settle_kafka(&mut [&mut a, &mut again]);
    assert_eq!((a.partitions().len(), again.partitions().len()), (2, 2), "b subscribes to t1 only");
    w.advance(KAFKA_SESSION_MS + 1);
    assert!(w.group().members.is_empty(), "sessions expire under the new leader");
}
