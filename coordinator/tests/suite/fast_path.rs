//! The fast path for heartbeats that change nothing.

use crate::common::*;

fn request(heartbeat: Heartbeat) -> Request {
    to_group(Command::Heartbeat(heartbeat))
}
fn kafka_request(heartbeat: ConsumerHeartbeat) -> Request {
    to_group(Command::ConsumerGroupHeartbeat(Box::new(heartbeat)))
}
fn to_group(command: Command) -> Request {
    Request::new("g".into(), command)
}
fn fast_path(w: &mut ShardHarness, request: &Request) -> Option<Response> {
    w.shard.try_fast_heartbeat(request, w.now)
}

#[test]
fn fast_path_renews_the_session() {
    let (mut w, a, _) = two_stable_members(4);
    let unchanged = request(a.heartbeat_request());
    let Some(Response::Heartbeat(v)) = fast_path(&mut w, &unchanged) else {
        panic!("an unchanged heartbeat takes the fast path")
    };
    assert_eq!(
        (v.member, v.member_epoch, v.assignment, v.member_state),
        (a.id.clone(), a.epoch, None, MemberState::Stable)
    );
    let session = w.group().config.session_timeout_ms;
    w.advance(session - 1);
    assert!(fast_path(&mut w, &unchanged).is_some());
    w.advance(session - 1);
    assert_eq!(w.group().members.keys().collect::<Vec<_>>(), [&a.id], "b expired");
    let t = w.send(Command::Heartbeat(a.heartbeat_request()));
    assert!(matches!(w.response(t), Some(Ok(_))));
}

#[test]
fn changed_heartbeat_does_not_take_the_fast_path() {
    let (mut w, a, b) = two_stable_members(4);
    let h = a.heartbeat_request();
    let revision = h.assignment_revision;
    let others = [
        ("a join", Heartbeat { epoch: 0, ..h.clone() }),
        ("an earlier epoch", Heartbeat { epoch: h.epoch - 1, ..h.clone() }),
        ("a later epoch", Heartbeat { epoch: h.epoch + 1, ..h.clone() }),
        (
            "an earlier revision",
            Heartbeat { assignment_revision: AssignmentRevision(revision.0 - 1), ..h.clone() },
        ),
        ("another process", Heartbeat { incarnation: b.incarnation, ..h.clone() }),
        ("changed metadata", Heartbeat { rack: Some("r".into()), ..h.clone() }),
        ("a long poll", Heartbeat { wait_ms: 1_000, ..h.clone() }),
        ("unknown", Heartbeat { member: "unknown".into(), ..h.clone() }),
        (
            "another instance id",
            Heartbeat { instance_id: Some("i".into()), wait_ms: 1, ..h.clone() },
        ),
    ];
    for (what, h) in others {
        let (due, mut r) = (w.shard.due_timers(u64::MAX), request(h));
        assert_eq!(fast_path(&mut w, &r), None, "{what}");
        assert_eq!(w.shard.due_timers(u64::MAX), due, "{what}: no timer changes");
        (r.group, r.min_meta_revision) = ("none".into(), 0);
        assert_eq!(fast_path(&mut w, &r), None, "{what} without a group");
    }
    let newer = Request { min_meta_revision: w.metadata.revision + 1, ..request(h) };
    assert_eq!(fast_path(&mut w, &newer), None, "the required metadata has not arrived");
    let other_command = Request { command: Command::Describe, min_meta_revision: 0, ..newer };
    assert_eq!(fast_path(&mut w, &other_command), None);
}

/// Rule 1: a removal in flight must not be overtaken.
#[test]
fn fast_path_is_not_taken_while_another_command_is_pending() {
    let (mut w, a, _) = two_stable_members(4);
    let unchanged = request(a.heartbeat_request());
    // A long poll of the same member is ended by the normal path.
    let long_poll = w.start_long_poll(&a, 5_000);
    assert_eq!(fast_path(&mut w, &unchanged), None);
    let t = w.send(unchanged.command.clone());
    assert!(w.response(long_poll).is_some() && w.response(t).is_some());
    w.queue(990, "other", Command::Describe);
    assert_eq!(fast_path(&mut w, &unchanged), None, "another command is queued");
    w.run();
    assert!(fast_path(&mut w, &unchanged).is_some());
    w.auto_commit = false;
    let t = w.send(Command::RemoveMember { member: a.id.clone() });
    assert_eq!(
        (w.response(t), fast_path(&mut w, &unchanged)),
        (None, None),
        "a removal is in flight"
    );
    w.commit();
    assert_eq!(
        fast_path(&mut w, &unchanged),
        None,
        "the timers do not follow the replayed entry yet"
    );
    w.run();
    assert_eq!(fast_path(&mut w, &unchanged), None, "the member is removed");
    w.shard.step_down();
    assert_eq!(fast_path(&mut w, &unchanged), None);
}

#[test]
fn heartbeat_with_a_new_session_or_epoch_does_not_take_the_fast_path() {
    let (mut w, a, _) = two_stable_members(4);
    let unchanged = request(a.heartbeat_request());
    assert!(fast_path(&mut w, &unchanged).is_some());
    w.set_config(Setting::SessionTimeout, Some(9_000));
    assert_eq!(fast_path(&mut w, &unchanged), None, "the session timeout is new");
    w.heartbeat(a.heartbeat_request()).unwrap();
    assert!(fast_path(&mut w, &unchanged).is_some());
    // A new member bumps the epoch.
    w.join(&mut HttpMember::new("c", &["t"]));
    assert_eq!(fast_path(&mut w, &unchanged), None, "the epoch is new");
}

#[test]
fn kafka_heartbeat_takes_the_fast_path_if_it_changes_nothing() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let (mut a, mut b) = (KafkaMember::new("a", &["t"]), KafkaMember::new("b", &["t"]));
    w.join_kafka(&mut a);
    w.join_kafka(&mut b);
    w.settle_kafka(&mut [&mut a, &mut b]);
    let h = a.heartbeat();
    let unchanged = kafka_request(h.clone());
    let Some(Response::ConsumerGroupHeartbeat(v)) = fast_path(&mut w, &unchanged) else {
        panic!("an unchanged heartbeat takes the fast path")
    };
    assert_eq!((v.member, v.epoch, v.assignment), (a.id.clone(), a.epoch, None));

    let others = [
        ("a join", a.join()),
        ("an earlier epoch", ConsumerHeartbeat { epoch: h.epoch - 1, ..h.clone() }),
        ("a member that leaves", ConsumerHeartbeat { epoch: -1, ..h.clone() }),
        ("owned partitions", a.heartbeat_with_owned()),
        (
            "another subscription",
            ConsumerHeartbeat { subscribed_topics: Some(topics(&["u"])), ..h.clone() },
        ),
        ("another rack", ConsumerHeartbeat { rack: Some("r".into()), ..h.clone() }),
        ("unknown", ConsumerHeartbeat { member: "unknown".into(), ..h }),
    ];
    for (what, h) in others {
        let due = w.shard.due_timers(u64::MAX);
        assert_eq!(fast_path(&mut w, &kafka_request(h)), None, "{what}");
        assert_eq!(w.shard.due_timers(u64::MAX), due, "{what}: no timer changes");
    }

    w.advance(KAFKA_SESSION_MS - 1);
    assert!(fast_path(&mut w, &unchanged).is_some());
    w.advance(KAFKA_SESSION_MS - 1);
    assert_eq!(w.group().members.keys().collect::<Vec<_>>(), [&a.id], "b expired");
}

/// The first heartbeat after a change of the metadata compares all members with it.
#[test]
fn kafka_heartbeat_with_new_metadata_does_not_take_the_fast_path() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let mut a = KafkaMember::new("a", &["t"]);
    w.join_kafka(&mut a);
    w.settle_kafka(&mut [&mut a]);
    let unchanged = kafka_request(a.heartbeat());
    assert!(fast_path(&mut w, &unchanged).is_some());
    w.declare("other", 1);
    assert_eq!(fast_path(&mut w, &unchanged), None);
    w.renew_kafka(&mut a);
    assert!(fast_path(&mut w, &unchanged).is_some());
}

/// Another system stores the offsets, so a commit writes no record.
fn external_offsets() -> ShardHarness {
    let limits = Limits { external_offsets: true, ..Limits::default() };
    ShardHarness::with_limits(&[("t", 2)], limits)
}
fn kafka_commit(member: &MemberId, epoch: i32) -> Request {
    let offset = CommitOffset {
        partition: Partition::new("t", 0),
        token: FencingToken(0),
        offset: 5,
        metadata: String::new(),
        leader_epoch: None,
    };
    to_group(Command::KafkaCommit(KafkaCommit {
        version: 9,
        member: member.clone(),
        instance_id: None,
        epoch,
        offsets: vec![offset],
    }))
}

#[test]
fn commits_of_kafka_members_take_the_fast_path() {
    let mut w = external_offsets();
    let mut a = KafkaMember::new("a", &["t"]);
    w.join_kafka(&mut a);
    w.settle_kafka(&mut [&mut a]);
    let (id, epoch, now) = ("a".into(), w.member("a").epoch, w.now);
    let accepted = w.shard.try_fast_offsets(&kafka_commit(&id, epoch), now);
    assert!(matches!(accepted, Some(Response::Committed(r)) if r[0].1 == Ok(())));
    assert_eq!(w.shard.try_fast_offsets(&kafka_commit(&id, epoch + 1), now), None);
    assert_eq!(w.shard.try_fast_offsets(&to_group(Command::Describe), now), None);

    let (mut w, mut a) = (ShardHarness::new(&[("t", 2)]), KafkaMember::new("a", &["t"]));
    w.join_kafka(&mut a);
    w.settle_kafka(&mut [&mut a]);
    let (epoch, now) = (w.member("a").epoch, w.now);
    assert_eq!(
        w.shard.try_fast_offsets(&kafka_commit(&id, epoch), now),
        None,
        "it writes a record"
    );
}

#[test]
fn a_fast_commit_renews_the_session_of_a_classic_member() {
    let (mut w, mut a) = (external_offsets(), ClassicClient::consumer(1));
    let joining = w.start_join(&mut a);
    w.advance(3_000);
    a.joined(w.response(joining).expect("the join phase is over"));
    w.request(a.sync_partitions(&[(&a, &[0, 1])])).expect("the assignment");
    for _ in 0..5 {
        w.advance(9_000);
        let now = w.now;
        let other = w.shard.try_fast_offsets(&kafka_commit(&a.id, a.generation + 1), now);
        assert_eq!(other, None, "another generation");
        let accepted = w.shard.try_fast_offsets(&kafka_commit(&a.id, a.generation), now);
        assert!(matches!(accepted, Some(Response::Committed(_))), "{accepted:?}");
    }
    w.advance(10_001);
    let classic = w.group().classic.as_deref().expect("a classic group");
    assert!(classic.members.is_empty(), "its session has ended");
}
