//! Replay of records: equal replicas, snapshots, refused batches and quarantine (rule 25).

use crate::common::*;

#[test]
fn snapshot_contains_the_whole_state() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let (mut a, mut b) = (HttpMember::new("a", &["t"]), HttpMember::new("b", &["t"]));
    let empty = w.shard.digest();
    w.join(&mut a);
    let one = w.shard.digest();
    w.join(&mut b);
    w.settle(&mut [&mut a, &mut b]);
    let copy = Shard::restore(1, Limits::default(), &w.shard.snapshot()).expect("a valid snapshot");
    assert_eq!(copy.state(), w.shard.state());
    assert_eq!(copy.digest(), w.shard.digest());
    assert!(empty != one && one != w.shard.digest());
    assert!(
        std::ptr::eq(
            &*copy.group(&"g".into()).unwrap().members[&MemberId::from("a")].subscribed,
            &*copy.group(&"g".into()).unwrap().members[&MemberId::from("b")].subscribed
        ),
        "equal subscriptions share one set"
    );
}

#[test]
fn snapshot_and_full_replay_give_the_same_state() {
    let mut w = ShardHarness::new(&[("t", 8)]);
    let (mut a, mut b) = (HttpMember::new("a", &["t"]), HttpMember::new("b", &["t"]));
    w.join(&mut a);
    w.advance(200);
    w.join(&mut b);
    w.settle(&mut [&mut a, &mut b]);
    let mut replica = Shard::new(1, Default::default());
    w.log.iter().for_each(|e| replica.replay(e));
    assert_eq!(replica.digest(), w.shard.digest());
    let restored =
        Shard::restore(1, Default::default(), &w.shard.snapshot()).expect("a valid snapshot");
    assert_eq!(restored.state(), w.shard.state());
}

#[test]
fn head_of_an_empty_state_has_no_groups() {
    let s = ShardState { revision: 7, ..ShardState::default() };
    assert_eq!((s.head().revision, s.head().groups.len()), (7, 0));
}

#[test]
fn invalid_record_quarantines_only_its_group() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    let before = w.group().members.clone();
    let poison = Record::Epoch { epoch: 1, time_ms: 0 };
    let batch =
        Batch { group: "g".into(), base_revision: w.group().revision, records: vec![poison] };
    let e = LogEntry {
        trimmed: Default::default(),
        node: 9,
        term: 9,
        base_sequence: w.shard.state().sequence,
        time_ms: 0,
        batches: vec![batch],
    };
    w.shard.replay(&e);
    assert_eq!(w.group().members, before, "the batch is undone");
    assert!(matches!(
        w.heartbeat(a.heartbeat_request()),
        Err(GroupError::Quarantined { reason }) if reason.contains("I4")
    ));
    w.shard.handle(
        Ticket(999),
        Request {
            group: "other".into(),
            command: Command::Heartbeat(a.join_request()),
            budget_ms: None,
            min_meta_revision: 0,
            principal: None,
            change_ticket: None,
        },
        w.now,
    );
    w.run();
    assert!(matches!(w.response(Ticket(999)), Some(Ok(Response::Heartbeat(_)))));
}

/// The repair is a record, so every replica lifts the quarantine.
#[test]
fn repaired_group_continues_from_its_last_valid_state() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    assert_eq!(w.request(Command::Repair), Err(GroupError::NotQuarantined));
    let poison = Record::Epoch { epoch: 1, time_ms: 0 };
    let batch =
        Batch { group: "g".into(), base_revision: w.group().revision, records: vec![poison] };
    let e = LogEntry {
        trimmed: Default::default(),
        node: 9,
        term: 9,
        base_sequence: w.shard.state().sequence,
        time_ms: 0,
        batches: vec![batch],
    };
    w.shard.replay(&e);
    w.log.push(e);
    w.committed += 1;
    assert!(matches!(w.heartbeat(a.heartbeat_request()), Err(GroupError::Quarantined { .. })));
    w.advance(20_000);
    assert!(w.group().members.contains_key(&a.id), "no member of a quarantined group expires");
    assert_eq!(w.request(Command::Repair), Ok(Response::Repaired));
    let v = w.heartbeat(a.heartbeat_request()).expect("the group is repaired");
    assert_eq!(v.assignment_revision, a.revision);
    w.advance(14_999);
    assert!(w.group().members.contains_key(&a.id));
    w.advance(2);
    assert!(w.group().members.is_empty(), "its session timer runs again");
    let mut replica = Shard::new(1, Limits::default());
    w.log.iter().for_each(|e| replica.replay(e));
    assert_eq!(replica.digest(), w.shard.digest());
}

#[test]
fn batch_with_a_wrong_token_is_undone_and_quarantines_the_group() {
    let mut w = ShardHarness::new(&[("t", 2)]);
    let (mut a, mut b) = (HttpMember::new("a", &["t"]), HttpMember::new("b", &["t"]));
    w.join(&mut a);
    w.join(&mut b);
    // b leaves at an earlier revision, so its partition is held.
    w.settle(&mut [&mut a, &mut b]);
    let stale = w.member("b").joined_at;
    w.request(Command::Leave(Leave {
        member: b.id.clone(),
        incarnation: b.incarnation,
        assignment_revision: stale,
        is_static: false,
    }))
    .expect("the leave is accepted");
    let state = w.shard.state().clone();
    let g = &state.groups[&GroupId::from("g")];
    let (p, hold) =
        g.holds.iter().next().map(|(p, h)| (p.clone(), h.clone())).expect("a held partition");
    let apply = |state: &mut ShardState, r: Record| {
        let g = &state.groups[&GroupId::from("g")];
        let e = LogEntry {
            trimmed: Default::default(),
            node: 1,
            term: 9,
            base_sequence: state.sequence,
            time_ms: state.time_ms,
            batches: vec![Batch { group: "g".into(), base_revision: g.revision, records: vec![r] }],
        };
        let mut history = Vec::new();
        let outcome = replay::apply_entry(state, &e, 100, &mut history).remove(0);
        assert!(
            !history.iter().any(|c| matches!(c, HistoryChange::Dropped { .. })),
            "history within the limit is kept"
        );
        outcome
    };
    let mut right = state.clone();
    assert_eq!(
        apply(&mut right, Record::HoldReleased { partition: p.clone(), token: hold.token }),
        BatchOutcome::Applied
    );
    assert!(!right.groups[&GroupId::from("g")].owners.contains_key(&p), "free");
    let mut wrong = state.clone();
    assert!(matches!(
        apply(
            &mut wrong,
            Record::HoldReleased { partition: p.clone(), token: FencingToken(hold.token.0 + 1) }
        ),
        BatchOutcome::Quarantined(_)
    ));
    let after = &wrong.groups[&GroupId::from("g")];
    assert_eq!((wrong.revision, after.revision), (state.revision + 1, state.revision + 1));
    assert!(
        after.quarantined.is_some() && after.owners == g.owners && after.holds == g.holds,
        "the last valid state is kept"
    );
}

#[test]
fn target_with_a_wrong_epoch_and_second_holder_of_an_instance_id_are_refused() {
    let mut w = ShardHarness::new(&[("t", 2)]);
    let a = HttpMember::new("a", &["t"]);
    w.heartbeat(Heartbeat { instance_id: Some("i".into()), ..a.join_request() }).expect("accepted");
    w.advance(2_000);
    let (epoch, state) = (w.group().epoch, w.shard.state().clone());
    let joined = w
        .records(0)
        .find_map(|r| if let Record::Joined(j) = r { Some((**j).clone()) } else { None })
        .expect("a has joined");
    let apply = |records: Vec<Record>| {
        let mut s = state.clone();
        let base_revision = s.groups[&GroupId::from("g")].revision;
        let e = LogEntry {
            trimmed: Default::default(),
            node: 1,
            term: 9,
            base_sequence: s.sequence,
            time_ms: s.time_ms,
            batches: vec![Batch { group: "g".into(), base_revision, records }],
        };
        replay::apply_entry(&mut s, &e, 100, &mut Vec::new()).remove(0)
    };
    let target = |epoch| Record::Target {
        epoch,
        assignment: Default::default(),
        inputs: Default::default(),
    };
    let bump = |epoch| Record::Epoch { epoch, time_ms: state.time_ms };
    assert_eq!(apply(vec![target(epoch)]), BatchOutcome::Applied);
    assert_eq!(
        apply(vec![bump(epoch + 1), bump(epoch + 2), target(epoch + 1)]),
        BatchOutcome::Applied,
        "an epoch between target and group epoch"
    );
    assert!(
        matches!(apply(vec![target(epoch + 1)]), BatchOutcome::Quarantined(_)),
        "above the group epoch"
    );
    assert!(
        matches!(apply(vec![target(epoch - 1)]), BatchOutcome::Quarantined(_)),
        "below the epoch of the last target"
    );
    let joined = Joined { joined_at: AssignmentRevision(u64::MAX >> 8), ..joined };
    let twin = Joined { member: "b".into(), ..joined.clone() };
    assert!(
        matches!(apply(vec![Record::Joined(Box::new(twin))]), BatchOutcome::Quarantined(_)),
        "the instance id belongs to a"
    );
    assert_eq!(
        apply(vec![Record::Joined(Box::new(joined))]),
        BatchOutcome::Applied,
        "the instance id is its own"
    );
    let bad = Batch {
        group: "g".into(),
        base_revision: w.group().revision,
        records: vec![target(epoch + 1)],
    };
    w.shard.replay(&LogEntry {
        trimmed: Default::default(),
        node: 1,
        term: 9,
        base_sequence: state.sequence,
        time_ms: state.time_ms,
        batches: vec![bad],
    });
    assert!(w.group().quarantined.is_some());
}

/// KAFKA-17306.
#[test]
fn record_about_an_unknown_object_is_undone_on_every_replica() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    let good = w.group().clone();
    let foreign = [
        Record::Removed {
            member: "unknown".into(),
            freed: Vec::new(),
            held: Vec::new(),
            fence: false,
            keeps_topic_ids: false,
        },
        Record::HoldReleased { partition: Partition::new("t", 0), token: FencingToken(1) },
        Record::OffsetsExpired { partitions: vec![Partition::new("t", 9)] },
        Record::Regex { regex: "x".into(), resolved: None },
        Record::Repaired,
        Record::Created,
    ];
    for (n, record) in foreign.into_iter().enumerate() {
        let mut shard =
            Shard::restore(1, Default::default(), &w.shard.snapshot()).expect("a valid snapshot");
        let mut replica =
            Shard::restore(1, Default::default(), &w.shard.snapshot()).expect("a valid snapshot");
        let batch = Batch {
            group: "g".into(),
            base_revision: good.revision,
            records: vec![Record::Epoch { epoch: good.epoch + 1, time_ms: 0 }, record],
        };
        let e = LogEntry {
            trimmed: Default::default(),
            node: 9,
            term: 9,
            base_sequence: shard.state().sequence,
            time_ms: 0,
            batches: vec![batch],
        };
        shard.replay(&e);
        replica.replay(&e);
        let g = shard.group(&"g".into()).expect("the group exists");
        assert!(g.quarantined.is_some(), "record {n}");
        assert_eq!(
            (g.epoch, &g.members, &g.owners),
            (good.epoch, &good.members, &good.owners),
            "record {n}: the whole batch is undone"
        );
        assert_eq!(shard.digest(), replica.digest());
    }
}

#[test]
fn invariant_check_reports_every_difference_of_the_owner_map() {
    let mut w = ShardHarness::new(&[("t", 2)]);
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    let good: Group = w.group().clone();
    assert_eq!(invariants::check_group(&good), Vec::<String>::new());
    let p = Partition::new("t", 0);
    let spoil = |f: &dyn Fn(&mut Group)| {
        let mut g = good.clone();
        f(&mut g);
        invariants::check_group(&g)
    };
    let one =
        |broken: Vec<String>| assert!(broken.iter().any(|b| b.starts_with("I1")), "{broken:?}");
    one(spoil(&|g| {
        g.owners.get_mut(&p).unwrap().member = "b".into();
    }));
    one(spoil(&|g| {
        g.owners.get_mut(&p).unwrap().token.0 += 1;
    }));
    one(spoil(&|g| {
        g.owners.get_mut(&p).unwrap().state = OwnerState::Held;
    }));
    one(spoil(&|g| {
        g.owners.remove(&p);
    }));
    one(spoil(&|g| {
        let o = g.owners[&p].clone();
        g.owners.insert(Partition::new("t", 9), o);
    }));
    let epochs =
        |broken: Vec<String>| assert!(broken.iter().any(|b| b.starts_with("I4")), "{broken:?}");
    epochs(spoil(&|g| g.target_epoch = g.epoch + 1));
    epochs(spoil(&|g| {
        g.members.get_mut(&MemberId::from("a")).unwrap().epoch = 0;
    }));
    epochs(spoil(&|g| {
        let a = g.members.get_mut(&MemberId::from("a")).unwrap();
        a.epoch = g.target_epoch + 1;
    }));
}
