//! Conversion of a consumer group back to a classic group.

use super::*;

fn generation(w: &ShardHarness) -> i32 {
    w.group().classic.as_ref().map_or(-1, |c| c.generation)
}

#[test]
fn group_becomes_classic_when_the_last_consumer_member_leaves_or_expires() {
    for leaves in [true, false] {
        let (mut w, mut a) = (harness(|_| {}), ClassicClient::consumer(1));
        consumer_heartbeat(&mut w, "m", 0, Some(&[]));
        w.request_member_id(&mut a);
        rejoin(&mut w, &mut a);
        if leaves {
            w.request(consumer_request("m", -1, None)).unwrap();
        } else {
            for _ in 0..KAFKA_SESSION_MS / 5_000 {
                w.advance(5_000);
                let _ = w.request(a.heartbeat()); // it lives
            }
        }
        let c = w.group().classic.as_deref().expect("a classic group");
        assert_eq!(
            (
                c.phase,
                c.protocol.as_deref(),
                c.protocol_type.as_deref(),
                c.assigning_member.as_ref()
            ),
            (ClassicPhase::Preparing, Some("range"), Some("consumer"), Some(&a.id))
        );
        assert_eq!(c.generation, w.group().epoch);
        // The conversion starts a rebalance, in which the client becomes the group leader. It
        // expires no member.
        let r = w.request(a.join());
        let before = generation(&w);
        a.joined(r);
        assert_eq!(a.generation, before);
        let own = a.clone();
        w.request(a.sync_partitions(&[(&own, &[0, 1, 2, 3])])).unwrap();
        assert_eq!(error_code(&mut w, a.heartbeat()), "NONE");
        w.advance(9_999);
        assert_eq!(w.group().members_count(), 1);
        w.advance(1);
        assert_eq!(w.group().members_count(), 0, "expired after its own session timeout");
    }
}

/// The member was asked to sync or to join in the consumer group, and does so in the classic group.
#[test]
fn a_time_limit_that_a_member_has_met_does_not_remove_it_after_the_next_conversion() {
    for must_join in [false, true] {
        let (mut w, mut a) = (harness(|_| {}), ClassicClient::consumer(1));
        let keep_alive = |w: &mut ShardHarness, a: &ClassicClient, ms: u64| {
            for _ in 0..ms / 1_000 {
                let _ = w.request(a.heartbeat());
                w.advance(1_000);
            }
        };
        consumer_heartbeat(&mut w, "m", 0, Some(&[]));
        w.request_member_id(&mut a);
        a.joined(w.request(a.join()));
        if must_join {
            synced_partitions(&mut w, &a);
            consumer_heartbeat(&mut w, "n", 0, Some(&[]));
            assert_eq!(error_code(&mut w, a.heartbeat()), "REBALANCE_IN_PROGRESS");
            w.request(consumer_request("n", -1, None)).unwrap();
        }
        w.request(consumer_request("m", -1, None)).unwrap();
        a.joined(w.request(a.join()));
        w.request(a.sync_partitions(&[(&a, &[0, 1, 2, 3])])).unwrap();
        keep_alive(&mut w, &a, a.rebalance_ms - 1_000);

        consumer_heartbeat(&mut w, "late", 0, Some(&[]));
        keep_alive(&mut w, &a, a.rebalance_ms - 1_000);
        assert!(w.group().members.contains_key(&a.id), "removed early, must join: {must_join}");
        keep_alive(&mut w, &a, 2_000);
        assert!(!w.group().members.contains_key(&a.id), "it has ignored the new rebalance");
    }
}

/// The time to sync ends while an entry is in flight. The expiry yields to the member's next join,
/// which restarts the timer, and to a join in the classic group, which cancels it.
#[test]
fn an_expiry_behind_slow_entries_does_not_remove_a_member_that_has_joined_again() {
    let (mut w, mut a) = (harness(|_| {}), ClassicClient::consumer(1));
    consumer_heartbeat(&mut w, "m", 0, Some(&[]));
    w.request_member_id(&mut a);
    a.joined(w.request(a.join()));
    for _ in 1..a.rebalance_ms / 1_000 {
        let _ = w.request(a.heartbeat());
        w.advance(1_000);
    }
    w.auto_commit = false;
    w.submit(consumer_request("n", 0, Some(&[])), 0);
    w.run();
    w.advance(1_000);
    let join = w.submit(a.join(), 0);
    w.submit(consumer_request("n", -1, None), 0);
    w.submit(consumer_request("m", -1, None), 0);
    w.run();
    w.commit();
    w.run();
    w.submit(a.join(), 0);
    w.submit(consumer_request("late", 0, Some(&[])), 0);
    w.run();
    w.commit_all();
    assert!(w.response(join).is_some_and(|joined| joined.is_ok()));
    assert!(w.group().members.contains_key(&a.id));
}

#[test]
fn migration_policy_applies_to_both_directions() {
    for (migration, classic_again) in [
        (MigrationPolicy::Bidirectional, true),
        (MigrationPolicy::Downgrade, true),
        (MigrationPolicy::Upgrade, false),
    ] {
        let (mut w, mut a) =
            (harness(|l| l.classic.migration = migration), ClassicClient::consumer(1));
        if migration == MigrationPolicy::Downgrade {
            consumer_heartbeat(&mut w, "m", 0, Some(&[]));
            w.request_member_id(&mut a);
            rejoin(&mut w, &mut a);
        } else {
            stable_group(&mut w, &mut [&mut a], &[&[0, 1, 2, 3]]);
            consumer_heartbeat(&mut w, "m", 0, Some(&[]));
        }
        w.request(consumer_request("m", -1, None)).unwrap();
        assert_eq!(w.group().classic.is_some(), classic_again, "{migration:?}");
    }
    let (mut w, a) =
        (harness(|l| l.classic.migration = MigrationPolicy::Disabled), ClassicClient::consumer(1));
    consumer_heartbeat(&mut w, "m", 0, Some(&[]));
    assert_eq!(
        error_code(&mut w, a.join()),
        "INCONSISTENT_GROUP_PROTOCOL",
        "a group that cannot be converted back"
    );
    let (mut w, a) =
        (harness(|l| l.classic.migration = MigrationPolicy::Upgrade), ClassicClient::consumer(1));
    consumer_heartbeat(&mut w, "m", 0, Some(&[]));
    assert_eq!(
        error_code(&mut w, a.join()),
        "MEMBER_ID_REQUIRED",
        "only the policy Disabled rejects classic members (Kafka 4.3)"
    );
}

#[test]
fn group_with_holds_is_converted_when_they_are_free() {
    let (mut w, mut a) = (harness(|_| {}), ClassicClient::consumer(1));
    let mut m = HttpMember::new("m", &["t"]);
    w.join(&mut m);
    w.request_member_id(&mut a);
    rejoin(&mut w, &mut a);
    w.request(Command::RemoveMember { member: "m".into() }).unwrap();
    assert!(w.group().classic.is_none() && w.group().holds.len() == 4, "its partitions are held");
    assert!(matches!(
        w.request(Command::DeleteGroup { force: false }),
        Err(GroupError::NonEmptyGroup { .. })
    ));
    for _ in 0..5 {
        w.advance(3_000);
        let _ = w.request(a.heartbeat());
        if error_code(&mut w, a.heartbeat()) == "REBALANCE_IN_PROGRESS"
            && w.group().classic.is_none()
        {
            rejoin(&mut w, &mut a);
            assert!(
                a.owned.is_empty() || w.group().holds.is_empty(),
                "held partitions are not assigned"
            );
        }
    }
    assert!(w.group().classic.is_some() && w.group().holds.is_empty(), "{:#?}", w.group());
}

#[test]
fn member_keeps_partitions_that_it_has_not_released() {
    let (mut w, mut a, mut b) =
        (harness(|_| {}), ClassicClient::consumer(1), ClassicClient::consumer(2));
    stable_group(&mut w, &mut [&mut a, &mut b], &[&[0, 1, 2, 3], &[]]);
    consumer_heartbeat(&mut w, "m", 0, Some(&[]));
    assert_ne!(w.group().target[&a.id].len(), 4, "the target moves partitions");
    consumer_heartbeat(&mut w, "m", -1, None);
    let c = w.group().classic.as_ref().expect("a classic group");
    let given = |id: &MemberId| {
        ConsumerProtocolAssignment::decode(&c.members[id].assignment.0)
            .expect("a valid assignment")
            .partitions
            .len()
    };
    assert_eq!(
        (given(&a.id), given(&b.id), w.group().state()),
        (4, 0, GroupState::PreparingRebalance)
    );
}

#[test]
fn join_in_the_same_entry_keeps_the_timers_of_all_members() {
    let (mut w, mut a) = (harness(|_| {}), ClassicClient::consumer(1));
    stable_group(&mut w, &mut [&mut a], &[&[0, 1, 2, 3]]);
    consumer_heartbeat(&mut w, "m", 0, Some(&[]));
    w.auto_commit = false;
    w.send(consumer_request("n", 0, Some(&[])));
    w.send(consumer_request("n", -1, None));
    w.send(consumer_request("m", -1, None));
    w.send(ClassicClient::consumer(2).join());
    w.commit_all();
    w.commit();
    w.run();
    assert!(
        w.group().classic.as_ref().is_some_and(|c| c.members.contains_key(&a.id)),
        "{:#?}",
        w.group()
    );
    w.advance(60_000);
    assert_eq!(w.group().members_count(), 0, "all sessions expired: {:#?}", w.group());
}

#[test]
fn leave_from_an_empty_consumer_group_has_a_result_for_each_member() {
    let (mut w, mut a) = (harness(|_| {}), ClassicClient::consumer(1));
    stable_group(&mut w, &mut [&mut a], &[&[0]]);
    consumer_heartbeat(&mut w, "m", 0, Some(&[]));
    w.advance(200_000);
    assert!(w.group().members.is_empty() && w.group().classic.is_none());
    let Ok(Response::Classic(ClassicResponse::Left(results))) = w.request(a.leave()) else {
        panic!("a result for each member")
    };
    assert_eq!(results[0].1, Err(ClassicCode::UnknownMemberId));
}
