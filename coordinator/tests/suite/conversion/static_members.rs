//! Static members that change their protocol.

use super::*;

#[test]
fn static_classic_member_in_the_last_consumer_place_keeps_the_target() {
    let (mut w, mut s) = (harness(|_| {}), KafkaMember::with_instance("s", "i", &["t"]));
    w.join_kafka(&mut s);
    w.settle_kafka(&mut [&mut s]);
    let (epoch, from) = (w.group().epoch, w.log.len());
    let mut back = ClassicClient { instance: Some("i".into()), ..ClassicClient::consumer(9) };
    back.joined(w.request(back.join()));
    let written: Vec<&Record> = w.records(from).collect();
    assert!(
        !written.iter().any(|r| matches!(r, Record::Target { .. } | Record::Epoch { .. })),
        "{written:?}"
    );
    assert!(
        written.iter().any(
            |r| matches!(r, Record::Classic(c) if matches!(&**c, ClassicRecord::Downgraded(_)))
        )
    );
    let c = w.group().classic.as_deref().expect("a classic group");
    assert_eq!((c.phase, c.generation, back.generation), (ClassicPhase::Stable, epoch, epoch));
    assert_eq!(synced_partitions(&mut w, &back).len(), 4, "the partitions of the place");
}

#[test]
fn static_member_changes_its_protocol_and_keeps_its_place() {
    let (mut w, mut s) = (
        harness(|_| {}),
        ClassicClient { instance: Some("i".into()), ..ClassicClient::consumer(1) },
    );
    stable_group(&mut w, &mut [&mut s], &[&[0, 1, 2, 3]]);
    // The instance returns as a consumer member. The group is converted and the member keeps its
    // place.
    let Ok(Response::ConsumerGroupHeartbeat(v)) = w.request(static_member_request("m", 0)) else {
        panic!()
    };
    assert_eq!(
        (v.assignment.map(|a| a[&1_000].len()), w.group().members.len()),
        (Some(4), 1),
        "it gets the partitions of its place"
    );
    assert!(w.group().members.values().all(|m| m.classic.is_none()));
    assert_eq!(error_code(&mut w, s.heartbeat()), "FENCED_INSTANCE_ID");
    // A classic member replaces the last consumer member and becomes the group leader.
    let mut back =
        ClassicClient { id: "".into(), generation: -1, owned: BTreeSet::new(), ..s.clone() };
    back.joined(w.request(back.join()));
    let c = w.group().classic.as_deref().expect("a classic group");
    assert_eq!(
        (c.phase, c.static_members.get(&InstanceId::from("i"))),
        (ClassicPhase::Stable, Some(&back.id))
    );
}

/// KIP-345: the request contains the instance id only. Partitions of a Kafka member are free, those
/// of an HTTP member are held.
#[test]
fn administrator_removes_static_members_of_both_protocols() {
    let leave = |member: &str| {
        Command::Classic(ClassicCommand::Leave(vec![Leaver {
            member: member.into(),
            instance_id: Some("i".into()),
            reason: None,
        }]))
    };
    let results = |r: Result<Response, GroupError>| match r {
        Ok(Response::Classic(ClassicResponse::Left(l))) => {
            l.into_iter().map(|(_, r)| r).collect::<Vec<_>>()
        }
        other => panic!("{other:?}"),
    };
    for http in [false, true] {
        let (mut w, mut a, mut m) =
            (harness(|_| {}), ClassicClient::consumer(1), HttpMember::new("m", &["t"]));
        stable_group(&mut w, &mut [&mut a], &[&[0, 1, 2, 3]]);
        let heartbeat = |w: &mut ShardHarness, m: &mut HttpMember| {
            if !http {
                let epoch = if m.epoch == 0 { 0 } else { w.member("m").epoch };
                w.request(static_member_request("m", epoch)).expect("the heartbeat is accepted");
                m.epoch = 1;
            } else if m.epoch > 0 {
                w.renew(m);
            } else {
                let join = Heartbeat { instance_id: Some("i".into()), ..m.join_request() };
                let v = w.heartbeat(join).expect("the join is accepted");
                m.apply(&v);
            }
        };
        heartbeat(&mut w, &mut m);
        rejoin(&mut w, &mut a);
        rejoin(&mut w, &mut a);
        heartbeat(&mut w, &mut m);
        let had = w.member("m").grants().count();
        assert!(had > 0);
        assert_eq!(
            results(w.request(leave("m"))),
            [Err(ClassicCode::UnknownMemberId)],
            "a consumer member cannot leave by the classic protocol"
        );
        assert_eq!(w.member("m").grants().count(), had);
        assert_eq!(results(w.request(leave(""))), [Ok(())]);
        assert_eq!(
            (w.group().holds.len(), w.group().classic.is_some()),
            if http { (had, false) } else { (0, true) }
        );
        assert_eq!(
            results(w.request(leave(""))),
            [Err(ClassicCode::UnknownMemberId)],
            "no member has the instance id"
        );
    }
}

/// Its return does not bump the epoch, but the topic may have new partitions.
#[test]
fn conversion_by_a_returning_static_member_assigns_all_partitions() {
    let targets =
        |w: &ShardHarness| w.group().target.values().flatten().cloned().collect::<BTreeSet<_>>();
    let back = |w: &mut ShardHarness, m: &str| {
        w.request(static_member_request(m, 0)).expect("the place can be taken over")
    };
    let (mut w, mut a, mut b) = (
        harness(|_| {}),
        ClassicClient::consumer(1),
        ClassicClient { instance: Some("i".into()), ..ClassicClient::consumer(2) },
    );
    stable_group(&mut w, &mut [&mut a, &mut b], &[&[0, 1], &[2, 3]]);
    w.declare("t", 6);
    back(&mut w, "m");
    assert_eq!(targets(&w).len(), 6, "{:?}", w.group().target);
    // The last generation has no assignment.
    let (mut w, mut a, mut b) = (
        harness(|_| {}),
        ClassicClient::consumer(1),
        ClassicClient { instance: Some("i".into()), ..ClassicClient::consumer(2) },
    );
    stable_group(&mut w, &mut [&mut a, &mut b], &[&[0, 1], &[2, 3]]);
    (a.owned, b.owned) = Default::default();
    let c = ClassicClient { instance: Some("j".into()), ..ClassicClient::consumer(3) };
    for c in [&c, &a, &b] {
        w.send(c.join());
    }
    assert_eq!(w.group().state(), GroupState::CompletingRebalance);
    back(&mut w, "m");
    assert_eq!(targets(&w).len(), 4, "{:?}", w.group().target);
    // If all partitions are assigned, the conversion keeps the epoch (KIP-345).
    let (mut w, mut a, mut b) = (
        harness(|_| {}),
        ClassicClient::consumer(1),
        ClassicClient { instance: Some("i".into()), ..ClassicClient::consumer(2) },
    );
    stable_group(&mut w, &mut [&mut a, &mut b], &[&[0, 1], &[2, 3]]);
    back(&mut w, "m");
    assert_eq!(
        (w.group().epoch, assigned(&w, &"m".into())),
        (1, partition_set(&[("t", 2), ("t", 3)]))
    );
}

/// The group must not become classic in between, because it would reject the new process.
#[test]
fn http_process_replaces_a_dead_one_among_classic_members() {
    let (mut w, mut a) = (harness(|_| {}), ClassicClient::consumer(1));
    stable_group(&mut w, &mut [&mut a], &[&[0, 1, 2, 3]]);
    let place = |h: Heartbeat| Heartbeat { instance_id: Some("i".into()), ..h };
    w.heartbeat(place(HttpMember::new("m", &["t"]).join_request())).expect("the join is accepted");
    let v = w
        .heartbeat(Heartbeat {
            predecessor_dead: true,
            ..place(HttpMember::new("n", &["t"]).join_request())
        })
        .expect("predecessor_dead refers to the first process");
    assert_eq!(
        (v.member, w.group().members.len(), w.group().classic.is_none()),
        ("n".into(), 2, true)
    );
}
