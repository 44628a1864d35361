//! Joins of the classic protocol.

use super::*;

#[test]
fn dynamic_member_gets_an_id_before_it_joins() {
    let (mut w, mut a) = (harness(), ClassicClient { random: 7, ..ClassicClient::new("a") });
    let t = w.start_join(&mut a);
    assert_eq!(a.id.as_str(), "c-00000000-0000-0000-0000-000000000007");
    assert!(w.response(t).is_none(), "the join phase has started");
    w.advance(3_000);
    let r = w.response(t).expect("the initial delay is over");
    let j = a.joined(r);
    assert_eq!(
        (j.generation, j.assigning_member.clone(), j.members.len(), j.protocol.as_deref()),
        (1, a.id.clone(), 1, Some("range"))
    );
}

#[test]
fn unused_member_id_expires_after_one_session() {
    let (mut w, mut a, mut b) = (harness(), ClassicClient::new("a"), ClassicClient::new("b"));
    stable_group(&mut w, &mut [&mut a]);
    let t = w.send(b.join());
    let Some(Err(GroupError::Classic { member: Some(id), .. })) = w.response(t) else { panic!() };
    w.advance(5_000);
    heartbeat(&mut w, &a).unwrap();
    w.advance(5_000);
    b.id = id;
    assert_eq!(code(&mut w, b.join()), ClassicCode::UnknownMemberId);
}

#[test]
fn each_new_member_extends_the_initial_delay_up_to_the_rebalance_timeout() {
    let (mut w, mut a, mut b) = (
        harness(),
        ClassicClient { rebalance_ms: 5_000, ..ClassicClient::new("a") },
        ClassicClient { rebalance_ms: 5_000, ..ClassicClient::new("b") },
    );
    let first = w.start_join(&mut a);
    w.advance(2_900);
    let second = w.start_join(&mut b);
    w.advance(2_000); // 4.9 s: 3 s of delay, then 2 s more
    assert!(w.response(first).is_none());
    w.advance(100);
    assert!(w.response(first).is_some() && w.response(second).is_some());
}

#[test]
fn members_vote_for_their_first_common_strategy() {
    let (mut w, mut a, mut b, mut c) =
        (harness(), ClassicClient::new("a"), ClassicClient::new("b"), ClassicClient::new("c"));
    let order =
        |names: &[&str]| names.iter().map(|n| (n.to_string(), opaque(n))).collect::<Vec<_>>();
    (a.protocols, b.protocols, c.protocols) = (
        order(&["own", "range", "sticky"]),
        order(&["sticky", "range"]),
        order(&["sticky", "range", "other"]),
    );
    stable_group(&mut w, &mut [&mut a, &mut b, &mut c]);
    assert_eq!(
        state(&w).protocol.as_deref(),
        Some("sticky"),
        "range and sticky are common, two of three vote for sticky"
    );
    let mut d = ClassicClient { protocols: order(&["other"]), ..ClassicClient::new("d") };
    assert_eq!(code(&mut w, d.join()), ClassicCode::InconsistentGroupProtocol);
    d.protocols = Vec::new();
    assert_eq!(code(&mut w, d.join()), ClassicCode::InconsistentGroupProtocol);
}

#[test]
fn full_group_rejects_new_members() {
    let mut limits = Limits::default();
    limits.classic.members_max = 1;
    let mut w = ShardHarness::with_limits(&[("t", 4)], limits);
    let (mut a, b) = (ClassicClient::new("a"), ClassicClient::new("b"));
    stable_group(&mut w, &mut [&mut a]);
    assert_eq!(code(&mut w, b.join()), ClassicCode::GroupMaxSizeReached);
    assert_eq!(heartbeat(&mut w, &a), Ok(()));
}

#[test]
fn history_contains_the_reason_of_a_join() {
    for (reason, reported) in [
        (Some("a new subscription"), "(a new subscription)"),
        (Some(""), "joined"),
        (None, "joined"),
    ] {
        let (mut w, a) = (harness(), ClassicClient::with_instance("a"));
        let Command::Classic(ClassicCommand::Join(mut j)) = a.join() else { panic!("a join") };
        j.reason = reason.map(String::from);
        w.send(classic(ClassicCommand::Join(j)));
        let causes: Vec<&String> =
            w.history.values().filter(|h| h.kind.as_str() == "joined").map(|h| &h.cause).collect();
        assert!(causes.len() == 1 && causes[0].ends_with(reported), "{reason:?}: {causes:?}");
    }
}

fn causes(w: &ShardHarness) -> Vec<String> {
    w.history.values().map(|h| h.cause.clone()).collect()
}

#[test]
fn unchanged_rejoin_gets_the_current_generation() {
    let mut w = harness();
    let (mut first, mut other) = two_joined_clients(&mut w);
    for (c, listed) in [(&mut first, 2), (&mut other, 0)] {
        let r = w.request(c.join());
        assert_eq!(
            (c.joined(r).members.len(), c.generation, state(&w).phase),
            (listed, 1, ClassicPhase::Completing),
            "only the group leader gets the member list"
        );
    }
    assign_letters(&mut w, &mut [&mut first, &mut other]);
    let r = w.request(other.join());
    assert_eq!(
        (other.joined(r).members.len(), other.generation, state(&w).phase),
        (0, 1, ClassicPhase::Stable)
    );
    // A rejoin of the group leader always starts a rebalance, because only the leader may know the
    // reason.
    let t = w.send(first.join());
    assert!(w.response(t).is_none() && state(&w).phase == ClassicPhase::Preparing);
    assert!(causes(&w).iter().any(|c| c.contains("the assigning member")), "{:?}", causes(&w));
}

#[test]
fn rejoin_with_new_metadata_starts_a_rebalance() {
    for completing in [true, false] {
        let mut w = harness();
        let (mut first, mut other) = two_joined_clients(&mut w);
        if !completing {
            assign_letters(&mut w, &mut [&mut first, &mut other]);
        }
        other.protocols = vec![("range".into(), opaque("news"))];
        let t = w.send(other.join());
        assert!(
            w.response(t).is_none() && state(&w).phase == ClassicPhase::Preparing,
            "completing: {completing}"
        );
        assert!(causes(&w).iter().any(|c| c.contains("changed its metadata")), "{:?}", causes(&w));
    }
}

#[test]
fn rejoin_with_new_metadata_keeps_client_and_instance_id() {
    let (mut w, mut a) = (harness(), ClassicClient::with_instance("a"));
    stable_group(&mut w, &mut [&mut a]);
    a.protocols = vec![("range".into(), opaque("news"))];
    let Command::Classic(ClassicCommand::Join(j)) = a.join() else { panic!("a join") };
    w.send(classic(ClassicCommand::Join(Box::new(JoinGroup {
        client_id: "other".into(),
        client_host: "elsewhere".into(),
        instance_id: None,
        ..*j
    }))));
    let m = &state(&w).members[&a.id];
    assert_eq!(
        (m.client_id.as_str(), m.client_host.as_str(), m.instance_id.as_ref().map(|i| i.as_str())),
        ("c", "h", Some("a"))
    );
    assert_eq!(m.protocols, a.protocols);
}

#[test]
fn next_join_ends_the_waiting_one() {
    let (mut w, mut a) = (harness(), ClassicClient::new("a"));
    let first = w.start_join(&mut a);
    let second = w.send(a.join());
    assert!(
        matches!(w.response(first), Some(Err(GroupError::Unavailable { .. }))),
        "the next join replaces it"
    );
    w.advance(6_000);
    let r = w.response(second).expect("the join phase is over");
    assert_eq!(a.joined(r).generation, 1);
}

#[test]
fn join_without_protocol_or_strategy_creates_no_group() {
    for emptied in [false, true] {
        let (mut w, mut a) = (harness(), ClassicClient::new("a"));
        if emptied {
            stable_group(&mut w, &mut [&mut a]);
            w.request(a.leave()).expect("the leave is accepted");
        }
        let before = w.log.len();
        let Command::Classic(ClassicCommand::Join(j)) = ClassicClient::new("b").join() else {
            panic!("a join")
        };
        for (protocol_type, protocols) in [("", j.protocols.clone()), ("connect", Vec::new())] {
            let join = JoinGroup { protocol_type: protocol_type.into(), protocols, ..(*j).clone() };
            assert_eq!(
                code(&mut w, classic(ClassicCommand::Join(Box::new(join)))),
                ClassicCode::InconsistentGroupProtocol,
                "emptied: {emptied}, type {protocol_type:?}"
            );
        }
        assert_eq!((w.log.len(), w.shard.group(&"g".into()).is_some()), (before, emptied));
    }
}

#[test]
fn no_classic_group_starts_while_partitions_are_held() {
    let (mut w, mut h) = (harness(), HttpMember::new("h", &["t"]));
    w.join(&mut h);
    w.request(Command::RemoveMember { member: h.id.clone() }).expect("the member exists");
    assert!(w.group().members.is_empty() && !w.group().holds.is_empty());
    let a = ClassicClient::new("a");
    assert_eq!(code(&mut w, a.join()), ClassicCode::InconsistentGroupProtocol);
    w.advance(120_000);
    assert_eq!(code(&mut w, a.join()), ClassicCode::MemberIdRequired);
}

#[test]
fn group_changes_its_protocol_type_only_when_empty() {
    let (mut w, mut a) = (harness(), ClassicClient::new("a"));
    stable_group(&mut w, &mut [&mut a]);
    let mut m = HttpMember::new("m", &["t"]);
    assert!(
        matches!(w.heartbeat(m.join_request()), Err(GroupError::NotConvertible { .. })),
        "only consumer groups are converted"
    );
    assert!(matches!(
        w.request(Command::DeleteGroup { force: true }),
        Err(GroupError::NonEmptyGroup { members: 1, .. })
    ));
    w.request(a.leave()).unwrap();
    w.join(&mut m);
    assert!(w.group().classic.is_none() && w.group().members.len() == 1);
    assert_eq!(
        code(&mut w, ClassicClient::new("b").join()),
        ClassicCode::InconsistentGroupProtocol
    );
    w.request(m.leave_request()).unwrap();
    let t = w.send(ClassicClient::new("b").join());
    assert_eq!(error_code(w.response(t).unwrap()), ClassicCode::MemberIdRequired);
}

#[test]
fn unchanged_static_member_returns_without_a_rebalance_and_fences_its_old_process() {
    let (mut w, mut s, mut a) =
        (harness(), ClassicClient::with_instance("i"), ClassicClient::new("a"));
    stable_group(&mut w, &mut [&mut s, &mut a]);
    let old = s.clone();
    (s.id, s.random) = ("".into(), 99);
    let r = w.request(s.join());
    let j = s.joined(r);
    assert_eq!(
        (j.generation, j.skip_assignment, j.members.len(), &j.assigning_member),
        (old.generation, true, 2, &s.id)
    );
    assert_ne!(s.id, old.id);
    assert_eq!(
        (heartbeat(&mut w, &old), heartbeat(&mut w, &s), heartbeat(&mut w, &a)),
        (Err(ClassicCode::FencedInstanceId), Ok(()), Ok(()))
    );
    let r = w.request(s.sync(&[]));
    assert_eq!(synced(r), "a", "it gets the previous assignment");
    // A static member that changes the strategy of the group starts a rebalance.
    let mut changed = ClassicClient {
        id: "".into(),
        random: 100,
        protocols: vec![("sticky".into(), opaque("i"))],
        ..s.clone()
    };
    let t = w.send(changed.join());
    assert!(w.response(t).is_none() && state(&w).phase == ClassicPhase::Preparing);
    let ta = w.send(a.join());
    let (rs, ra) = (w.response(t).unwrap(), w.response(ta).unwrap());
    assert_eq!(
        (changed.joined(rs).generation, a.joined(ra).protocol.as_deref()),
        (2, Some("sticky"))
    );
}

/// librdkafka#5569. A client that lost the response gets a second id and never uses the first.
#[test]
fn rebalance_does_not_wait_for_unused_member_ids() {
    let (mut w, mut a, mut b) = (harness(), ClassicClient::new("a"), ClassicClient::new("b"));
    stable_group(&mut w, &mut [&mut a]);
    assert_eq!(code(&mut w, b.join()), ClassicCode::MemberIdRequired);
    b.random += 1;
    let second = w.start_join(&mut b);
    let first = w.send(a.join());
    assert!(w.response(first).is_some() && w.response(second).is_some());
    assert_eq!(state(&w).members.len(), 2);
}

#[test]
fn oldest_unused_member_ids_are_dropped_first() {
    let (mut w, mut a) = (harness(), ClassicClient::new("a"));
    stable_group(&mut w, &mut [&mut a]);
    let mut clients = vec![ClassicClient::new("b"); 1_003];
    for (i, c) in clients.iter_mut().enumerate() {
        c.random = 1 << 40 >> (i % 7) | i as u128; // neither the first nor the last are the smallest
        w.request_member_id(c);
    }
    let unused = w.shard.classic_volatile_state(&"g".into()).expect("a leader").pending_joins.len();
    assert_eq!(unused, 1_000);
    assert_eq!(code(&mut w, clients[2].join()), ClassicCode::UnknownMemberId);
    for c in [&clients[3], &clients[1_002]] {
        w.send(c.join());
    }
    assert_eq!(state(&w).members.len(), 3);
}

/// KAFKA-20601: the group does not get larger.
#[test]
fn static_member_returns_to_a_full_classic_group() {
    let mut limits = Limits::default();
    limits.classic.members_max = 2;
    let mut w = ShardHarness::with_limits(&[("t", 4)], limits);
    let (mut a, mut b) = (ClassicClient::with_instance("a"), ClassicClient::with_instance("b"));
    stable_group(&mut w, &mut [&mut a, &mut b]);
    a.forget();
    a.random += 1;
    let r = w.request(a.join());
    a.joined(r);
    // Also while members join: a new member does not take the place of a static one.
    b.protocols.push(("other".into(), opaque("b")));
    w.send(b.join());
    assert_eq!(state(&w).phase, ClassicPhase::Preparing);
    assert_eq!(code(&mut w, ClassicClient::new("c").join()), ClassicCode::GroupMaxSizeReached);
    a.forget();
    a.random += 1;
    let t = w.send(a.join());
    a.joined(w.response(t).expect("all members have joined"));
    assert_eq!(state(&w).members.len(), 2);
}

#[test]
fn replaced_static_member_syncs_under_its_new_id() {
    let (mut w, mut a, mut b) =
        (harness(), ClassicClient::with_instance("a"), ClassicClient::with_instance("b"));
    join_all(&mut w, &mut [&mut a, &mut b]);
    if state(&w).assigning_member.as_ref() == Some(&b.id) {
        std::mem::swap(&mut a, &mut b);
    }
    w.request(a.sync(&[(&a, "a"), (&b, "b")])).expect("the assignment is accepted");
    // The process of b restarts before it syncs.
    b.forget();
    b.random += 1;
    let r = w.request(b.join());
    b.joined(r);
    assert_eq!(synced(w.request(b.sync(&[]))), "b");
    let generation = state(&w).generation;
    for _ in 0..8 {
        w.advance(5_000);
        assert_eq!((heartbeat(&mut w, &a), heartbeat(&mut w, &b)), (Ok(()), Ok(())));
    }
    assert_eq!((state(&w).generation, state(&w).phase), (generation, ClassicPhase::Stable));
}
