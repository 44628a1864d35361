//! Conversion of a classic group to a consumer group.

use super::*;

#[test]
fn first_consumer_member_converts_the_group() {
    let (mut w, mut a, mut b) =
        (harness(|_| {}), ClassicClient::consumer(1), ClassicClient::consumer(2));
    stable_group(&mut w, &mut [&mut a, &mut b], &[&[0, 1], &[2, 3]]);
    let v = consumer_heartbeat(&mut w, "m", 0, Some(&[]));
    assert_eq!(
        (v.epoch, v.assignment),
        (2, Some(Default::default())),
        "all partitions have owners"
    );
    assert_eq!(
        (w.group().epoch, assigned(&w, &a.id), assigned(&w, &b.id)),
        (2, partition_set(&[("t", 0), ("t", 1)]), partition_set(&[("t", 2), ("t", 3)]))
    );
    assert_eq!(
        (error_code(&mut w, a.heartbeat()), error_code(&mut w, b.heartbeat())),
        ("REBALANCE_IN_PROGRESS", "REBALANCE_IN_PROGRESS")
    );
    // Clients rejoin until the group is stable: once to release partitions, once to get new ones.
    for _ in 0..6 {
        for c in [&mut a, &mut b] {
            if error_code(&mut w, c.heartbeat()) == "REBALANCE_IN_PROGRESS" {
                rejoin(&mut w, c);
            }
        }
        let have: Vec<i32> = assigned(&w, &"m".into()).iter().map(|p| p.partition).collect();
        consumer_heartbeat(&mut w, "m", 2, Some(&have));
    }
    assert_eq!(w.group().state(), GroupState::Stable);
    assert_eq!(
        (error_code(&mut w, a.heartbeat()), error_code(&mut w, b.heartbeat())),
        ("NONE", "NONE")
    );
    let all: BTreeSet<Partition> =
        a.owned.iter().chain(&b.owned).cloned().chain(assigned(&w, &"m".into())).collect();
    assert_eq!((all.len(), assigned(&w, &"m".into()).len()), (4, 1), "{:#?}", w.group());
    assert_eq!((a.generation, b.generation), (2, 2), "the generation equals the epoch");
}

#[test]
fn waiting_join_has_to_be_repeated_after_the_conversion() {
    let (mut w, mut a, mut b) =
        (harness(|_| {}), ClassicClient::consumer(1), ClassicClient::consumer(2));
    stable_group(&mut w, &mut [&mut a], &[&[0, 1, 2, 3]]);
    w.request_member_id(&mut b);
    let waiting = w.send(b.join());
    consumer_heartbeat(&mut w, "m", 0, Some(&[]));
    assert!(matches!(
        w.response(waiting),
        Some(Err(GroupError::Classic { code: ClassicCode::RebalanceInProgress, .. }))
    ));
    assert!(
        member(&w, &b.id).assigned.is_empty() && assigned(&w, &a.id).len() == 4,
        "the last assignment is kept"
    );
    rejoin(&mut w, &mut b);
    assert_eq!(b.generation, 2);
}

#[test]
fn group_that_cannot_be_converted_stays_classic() {
    let refused =
        |w: &mut ShardHarness, why: &str| match w.request(consumer_request("m", 0, Some(&[]))) {
            Err(e @ GroupError::NotConvertible { .. }) => {
                assert!(
                    e.to_string().contains(why) && e.to_kafka_code().name == "GROUP_ID_NOT_FOUND",
                    "{e}"
                )
            }
            other => panic!("{other:?}"),
        };
    for (migration, allowed) in [
        (MigrationPolicy::Disabled, false),
        (MigrationPolicy::Downgrade, false),
        (MigrationPolicy::Upgrade, true),
    ] {
        let (mut w, mut a) =
            (harness(|l| l.classic.migration = migration), ClassicClient::consumer(1));
        stable_group(&mut w, &mut [&mut a], &[&[0]]);
        if allowed {
            consumer_heartbeat(&mut w, "m", 0, Some(&[]));
        } else {
            refused(&mut w, "migration.policy")
        }
    }
    let (mut w, mut connect) =
        (harness(|_| {}), ClassicClient { protocol_type: "connect", ..ClassicClient::consumer(1) });
    stable_group(&mut w, &mut [&mut connect], &[&[0]]);
    refused(&mut w, "protocol type is \"connect\"");
    assert_eq!(
        error_code(&mut w, consumer_request("m", 3, None)),
        "GROUP_ID_NOT_FOUND",
        "only a join converts the group"
    );
    assert_eq!(error_code(&mut w, connect.heartbeat()), "NONE");
    let (mut w, mut a) = (harness(|_| {}), ClassicClient::consumer(1));
    stable_group(&mut w, &mut [&mut a], &[&[0]]);
    w.request(a.join()).map(drop).expect("the only member is the group leader");
    a.generation += 1;
    let assignment = ConsumerProtocolAssignment {
        partitions: vec![Partition::new("t", 0)],
        user_data: Some(b"user data".to_vec()),
    };
    let assignment = assignment.encode(VERSION_MAX).expect("a short assignment").into();
    w.request(a.sync_with([(a.id.clone(), assignment)].into())).unwrap();
    refused(&mut w, "user data of a custom assignor");
    let (mut w, mut a, mut b) =
        (harness(|_| {}), ClassicClient::consumer(1), ClassicClient::consumer(2));
    stable_group(&mut w, &mut [&mut a, &mut b], &[&[0, 1], &[1]]);
    refused(&mut w, "t:1 is assigned to");
    let (mut w, mut a, mut b) =
        (harness(|l| l.members_max = 1), ClassicClient::consumer(1), ClassicClient::consumer(2));
    stable_group(&mut w, &mut [&mut a, &mut b], &[&[0], &[1]]);
    refused(&mut w, "a consumer group has at most");
}

#[test]
fn requests_of_classic_members_in_a_consumer_group_are_checked() {
    let (mut w, mut a) = (harness(|_| {}), ClassicClient::consumer(1));
    stable_group(&mut w, &mut [&mut a], &[&[0, 1, 2, 3]]);
    consumer_heartbeat(&mut w, "m", 0, Some(&[]));
    let with = |change: fn(&mut ClassicClient)| {
        let mut c = a.clone();
        change(&mut c);
        c
    };
    assert_eq!(error_code(&mut w, with(|c| c.generation = 9).heartbeat()), "ILLEGAL_GENERATION");
    assert_eq!(error_code(&mut w, with(|c| c.generation = 9).sync(&[])), "ILLEGAL_GENERATION");
    assert_eq!(error_code(&mut w, a.sync(&[])), "REBALANCE_IN_PROGRESS");
    assert_eq!(error_code(&mut w, with(|c| c.id = "x".into()).heartbeat()), "UNKNOWN_MEMBER_ID");
    assert_eq!(
        error_code(&mut w, with(|c| c.id = "m".into()).heartbeat()),
        "UNKNOWN_MEMBER_ID",
        "a consumer member has no classic session"
    );
    assert_eq!(
        error_code(&mut w, with(|c| c.instance = Some("i".into())).heartbeat()),
        "UNKNOWN_MEMBER_ID"
    );
    assert_eq!(
        error_code(
            &mut w,
            with(|c| c.protocols = vec![("other".into(), Opaque::default())]).join()
        ),
        "INCONSISTENT_GROUP_PROTOCOL"
    );
    assert_eq!(
        error_code(&mut w, with(|c| c.protocol_type = "connect").join()),
        "INCONSISTENT_GROUP_PROTOCOL"
    );
    let commit = |epoch, p| {
        Command::KafkaCommit(KafkaCommit {
            version: 8,
            member: a.id.clone(),
            instance_id: None,
            epoch,
            offsets: vec![commit_offset("t", p, 7)],
        })
    };
    assert_eq!(error_code(&mut w, commit(1, 0)), "NONE");
    assert_eq!(error_code(&mut w, commit(5, 0)), "ILLEGAL_GENERATION");
    let r = w.request(a.leave());
    assert!(
        matches!(r, Ok(Response::Classic(ClassicResponse::Left(results))) if results[0].1.is_ok())
    );
    assert!(!w.group().members.contains_key(&a.id));
}

#[test]
fn classic_member_has_its_rebalance_timeout_to_join_and_sync() {
    for syncs_late in [false, true] {
        let (mut w, mut a) = (harness(|_| {}), ClassicClient::consumer(1));
        stable_group(&mut w, &mut [&mut a], &[&[0, 1, 2, 3]]);
        consumer_heartbeat(&mut w, "m", 0, Some(&[]));
        assert_eq!(error_code(&mut w, a.heartbeat()), "REBALANCE_IN_PROGRESS");
        if syncs_late {
            w.advance(5_000);
            a.joined(w.request(a.join()));
        }
        let left = |w: &mut ShardHarness, a: &ClassicClient, ms: u64| {
            for _ in 0..ms / 5_000 {
                w.advance(5_000);
                let _ = w.request(a.heartbeat());
                let have: Vec<i32> = assigned(w, &"m".into()).iter().map(|p| p.partition).collect();
                let epoch = member(w, &"m".into()).epoch;
                consumer_heartbeat(w, "m", epoch, Some(&have));
            }
        };
        left(&mut w, &a, 15_000);
        w.advance(4_999);
        assert!(w.group().members.contains_key(&a.id), "its heartbeats renew the session");
        w.advance(1);
        assert!(
            !w.group().members.contains_key(&a.id),
            "it had 20 s to {}",
            if syncs_late { "sync" } else { "join" }
        );
        assert_eq!(assigned(&w, &"m".into()).len(), 0);
        let epoch = member(&w, &"m".into()).epoch;
        assert_eq!(
            consumer_heartbeat(&mut w, "m", epoch, Some(&[])).assignment.map(|a| a[&1_000].len()),
            Some(4),
            "its partitions are free"
        );
    }
}

#[test]
fn classic_members_rejoin_only_for_a_new_target() {
    let (mut w, mut a, mut b) =
        (harness(|_| {}), ClassicClient::consumer(1), ClassicClient::consumer(2));
    stable_group(&mut w, &mut [&mut a, &mut b], &[&[0, 1], &[2, 3]]);
    consumer_heartbeat(&mut w, "m", 0, Some(&[]));
    rejoin(&mut w, &mut b);
    // The leave bumps the epoch. The next target is computed with the heartbeat of the consumer
    // member.
    w.request(a.leave()).expect("the member exists");
    assert!(w.group().epoch > w.group().target_epoch);
    assert!(
        matches!(w.request(b.sync(&[])), Ok(Response::Classic(ClassicResponse::Synced { .. }))),
        "a sync gets the current assignment"
    );
    consumer_heartbeat(&mut w, "m", 2, None);
    assert_eq!(error_code(&mut w, b.heartbeat()), "REBALANCE_IN_PROGRESS");
}

#[test]
fn new_leader_continues_a_converted_group_with_full_sessions() {
    let (mut w, mut a) = (harness(|_| {}), ClassicClient::consumer(1));
    stable_group(&mut w, &mut [&mut a], &[&[0, 1, 2, 3]]);
    consumer_heartbeat(&mut w, "m", 0, Some(&[]));
    w.advance(9_000);
    let mut next =
        Shard::restore(1, Limits::default(), &w.shard.snapshot()).expect("a valid snapshot");
    w.shard.step_down();
    next.lead(2, 2, w.now);
    next.update_metadata(std::sync::Arc::new(w.metadata.clone()), w.now);
    w.shard = next;
    w.advance(9_999);
    assert!(w.group().members.contains_key(&a.id), "its session restarts");
    assert_eq!(error_code(&mut w, a.heartbeat()), "REBALANCE_IN_PROGRESS");
    rejoin(&mut w, &mut a);
    let record = w
        .records(0)
        .filter(
            |r| matches!(r, Record::Classic(c) if matches!(&**c, ClassicRecord::Upgraded { .. })),
        )
        .count();
    assert_eq!(record, 1, "a conversion is one record");
}

/// A cooperative member uses the partitions that it reported until it gets a new assignment.
#[test]
fn conversion_during_a_rebalance_keeps_partitions_of_cooperative_members() {
    let (mut w, mut a, mut b) = (
        harness(|_| {}),
        ClassicClient::consumer(1),
        ClassicClient { instance: Some("i".into()), ..ClassicClient::consumer(2) },
    );
    stable_group(&mut w, &mut [&mut a, &mut b], &[&[0, 1], &[2, 3]]);
    // A generation without an assignment, then the next join phase.
    let c = ClassicClient { instance: Some("j".into()), ..ClassicClient::consumer(3) };
    w.send(c.join());
    w.send(a.join());
    w.send(b.join());
    assert_eq!(w.group().state(), GroupState::CompletingRebalance);
    w.request(Command::Classic(ClassicCommand::Leave(vec![Leaver {
        member: "".into(),
        instance_id: Some("j".into()),
        reason: None,
    }])))
    .expect("the leave is accepted");
    assert_eq!(w.group().state(), GroupState::PreparingRebalance);
    consumer_heartbeat(&mut w, "m", 0, Some(&[]));
    assert_eq!(
        (assigned(&w, &a.id), assigned(&w, &b.id)),
        (partition_set(&[("t", 0), ("t", 1)]), partition_set(&[("t", 2), ("t", 3)]))
    );
}

#[test]
fn epoch_continues_from_the_generation_in_a_join_phase() {
    let (mut w, mut a) = (harness(|_| {}), ClassicClient::consumer(1));
    stable_group(&mut w, &mut [&mut a], &[&[0, 1, 2, 3]]);
    // Another client joins, which starts the next join phase.
    let mut b = ClassicClient::consumer(2);
    w.request_member_id(&mut b);
    w.send(b.join());
    assert_eq!((w.group().state(), a.generation), (GroupState::PreparingRebalance, 1));
    let v = consumer_heartbeat(&mut w, "m", 0, Some(&[]));
    assert_eq!(
        (v.epoch, member(&w, &a.id).epoch, member(&w, &b.id).epoch),
        (2, 1, 1),
        "the epoch follows the generation"
    );
    assert_eq!((assigned(&w, &a.id).len(), assigned(&w, &b.id).len()), (4, 0));
    assert_eq!(error_code(&mut w, a.heartbeat()), "REBALANCE_IN_PROGRESS");
}

/// A member would take epoch 0 for a request to join.
#[test]
fn group_converted_before_its_first_generation_starts_above_epoch_0() {
    let left = |interval: u64| {
        let mut w = harness(|l| l.classic.initial_rebalance_delay_ms = 3_000);
        w.set_config(Setting::AssignmentInterval, Some(interval));
        let mut a = ClassicClient::consumer(1);
        w.request_member_id(&mut a);
        w.send(a.join());
        w.request(a.leave()).expect("the heartbeat is accepted");
        assert_eq!(
            (w.group().state(), w.group().classic.as_ref().map(|c| c.generation)),
            (GroupState::PreparingRebalance, Some(0))
        );
        w
    };
    let mut w = left(0);
    let v = consumer_heartbeat(&mut w, "m", 0, Some(&[]));
    assert_eq!((v.epoch, w.group().epoch, v.assignment.map(|a| a[&1_000].len())), (1, 1, Some(4)));
    // A subscription by regular expression, which a job resolves.
    let mut w = left(0);
    let mut k = KafkaMember { regex: Some("t".into()), ..KafkaMember::new("m", &[]) };
    w.join_kafka(&mut k);
    assert!(k.epoch > 0);
    w.settle_kafka(&mut [&mut k]);
    assert_eq!(k.partitions(), [0, 1, 2, 3]);
    // An HTTP member.
    let mut w = left(0);
    let mut m = HttpMember::new("h", &["t"]);
    assert!(w.join(&mut m).member_epoch > 0);
    w.settle(&mut [&mut m]);
    assert_eq!(m.owned.len(), 4);
}

#[test]
fn consumer_heartbeat_without_a_join_does_not_convert_the_group() {
    let (mut w, mut a) = (harness(|_| {}), ClassicClient::consumer(1));
    stable_group(&mut w, &mut [&mut a], &[&[0, 1, 2, 3]]);
    assert_eq!(error_code(&mut w, consumer_request("m", -1, None)), "GROUP_ID_NOT_FOUND");
    assert_eq!(error_code(&mut w, consumer_request("m", 3, None)), "GROUP_ID_NOT_FOUND");
}

#[test]
fn user_data_of_the_cooperative_assignor_prevents_no_conversion() {
    let (mut w, mut a) = (harness(|_| {}), ClassicClient::consumer(1));
    a.protocols[0].0 = COOPERATIVE_STRATEGY.into();
    stable_group(&mut w, &mut [&mut a], &[&[0]]);
    w.request(a.join()).map(drop).expect("the only member is the group leader");
    a.generation += 1;
    let echo = ConsumerProtocolAssignment { partitions: Vec::new(), user_data: Some(vec![0; 8]) };
    let echo = echo.encode(VERSION_MAX).expect("a short assignment").into();
    w.request(a.sync_with([(a.id.clone(), echo)].into())).unwrap();
    consumer_heartbeat(&mut w, "m", 0, Some(&[]));
    assert_eq!(w.group().members.len(), 2);
}
