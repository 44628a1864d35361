//! Long polls of Kafka members.

use crate::common::*;

const WAIT_MS: Millis = 900;
/// The id that the harness gives its first topic.
const TOPIC_ID: u128 = 1_000;

/// Sends a command that may become a long poll.
fn send(w: &mut ShardHarness, command: Command, wait_ms: Millis) -> Ticket {
    let ticket = w.submit(command, wait_ms);
    w.run();
    ticket
}

fn response(w: &ShardHarness, ticket: Ticket) -> Option<&Result<Response, GroupError>> {
    let mut responses = w.responses.iter().filter(|(t, _)| *t == ticket).map(|(_, r)| r);
    let first = responses.next();
    assert_eq!(responses.next(), None, "a second response");
    first
}

fn is_waiting(w: &ShardHarness, ticket: Ticket) -> bool {
    response(w, ticket).is_none()
}

/// The response to a heartbeat of the consumer protocol.
fn view(w: &ShardHarness, ticket: Ticket) -> &ConsumerView {
    match response(w, ticket) {
        Some(Ok(Response::ConsumerGroupHeartbeat(view))) => view,
        other => panic!("{other:?}"),
    }
}

fn join(w: &mut ShardHarness, id: &str) -> KafkaMember {
    let mut member = KafkaMember::new(id, &["t"]);
    w.join_kafka(&mut member);
    member
}

fn heartbeat(member: &KafkaMember, owned: Option<PartitionsById>) -> Command {
    Command::ConsumerGroupHeartbeat(Box::new(ConsumerHeartbeat { owned, ..member.heartbeat() }))
}

/// Sends a heartbeat that may become a long poll.
fn wait(w: &mut ShardHarness, member: &KafkaMember) -> Ticket {
    send(w, heartbeat(member, None), WAIT_MS)
}

/// Sends heartbeats until the member has its share.
fn settle(w: &mut ShardHarness, member: &mut KafkaMember) {
    for _ in 0..4 {
        w.advance(100);
        w.renew_kafka(member);
    }
}

#[test]
fn a_change_reaches_waiting_members_at_once() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let mut a = join(&mut w, "a");
    // No heartbeat waits until the member has reported its grants (`safety.md` 46).
    w.renew_kafka(&mut a);
    w.advance(50);
    let waits = wait(&mut w, &a);
    assert!(is_waiting(&w, waits));
    let mut b = join(&mut w, "b");
    // The assignment interval has not passed. Nobody sends a heartbeat that computes the target.
    assert!(is_waiting(&w, waits));
    w.advance(100);
    let changed = view(&w, waits);
    assert_eq!(
        changed.assignment.as_ref().map(|a| a[&TOPIC_ID].len()),
        Some(2),
        "two are to be revoked"
    );
    a.apply(&changed.clone());
    let unrevoked = wait(&mut w, &a);
    assert!(!is_waiting(&w, unrevoked), "it soon reports that it has revoked them");
    let new_epoch = wait(&mut w, &b);
    b.apply(&view(&w, new_epoch).clone());
    let b_waits = wait(&mut w, &b);
    assert!(is_waiting(&w, b_waits), "it waits for partitions of another member");
    send(&mut w, heartbeat(&a, Some(a.owned.clone())), 0);
    b.apply(&view(&w, b_waits).clone());
    assert_eq!(b.owned[&TOPIC_ID].len(), 2);
}

#[test]
fn a_change_of_a_large_group_wakes_only_members_whose_partitions_move() {
    let mut w =
        ShardHarness::with_limits(&[("t", 3)], Limits { step_heartbeats: 1, ..Limits::default() });
    let (mut a, mut b) = (join(&mut w, "a"), join(&mut w, "b"));
    settle(&mut w, &mut a);
    settle(&mut w, &mut b);
    assert_eq!((a.owned[&TOPIC_ID].len(), b.owned[&TOPIC_ID].len()), (2, 1));
    let (a_waits, b_waits) = (wait(&mut w, &a), wait(&mut w, &b));
    join(&mut w, "c");
    w.advance(100);
    assert_eq!(view(&w, a_waits).assignment.as_ref().map(|a| a[&TOPIC_ID].len()), Some(1));
    assert!(is_waiting(&w, b_waits));
    w.advance(WAIT_MS - 100);
    assert_eq!(view(&w, b_waits).epoch, b.epoch + 1, "the response is not the old one");
}

/// Sends a heartbeat like librdkafka's that may become a long poll.
fn wait_ignoring_leaves(w: &mut ShardHarness, member: &KafkaMember) -> Ticket {
    let heartbeat = ConsumerHeartbeat { ignores_leaves: true, ..member.heartbeat() };
    send(w, Command::ConsumerGroupHeartbeat(Box::new(heartbeat)), WAIT_MS)
}

fn leave(w: &mut ShardHarness, member: &KafkaMember) {
    w.kafka_heartbeat(ConsumerHeartbeat { epoch: -1, ..member.heartbeat() }).unwrap();
}

fn assigned_count(w: &ShardHarness, ticket: Ticket) -> Option<usize> {
    view(w, ticket).assignment.as_ref().map(|a| a[&TOPIC_ID].len())
}

/// Three members with four partitions each.
fn settled_group(limits: Limits) -> (ShardHarness, [KafkaMember; 3]) {
    let mut w = ShardHarness::with_limits(&[("t", 12)], limits);
    let mut members = ["a", "b", "c"].map(|id| join(&mut w, id));
    for _ in 0..2 {
        for member in &mut members {
            settle(&mut w, member);
        }
    }
    (w, members)
}

#[test]
fn a_consumer_that_ignores_leaves_gains_partitions_with_its_next_heartbeat() {
    for limits in [Limits::default(), Limits { step_heartbeats: 1, ..Limits::default() }] {
        let (mut w, [a, b, c]) = settled_group(limits);
        let (patient, other) = (wait_ignoring_leaves(&mut w, &a), wait(&mut w, &b));
        leave(&mut w, &c);
        w.advance(100);
        assert_eq!(assigned_count(&w, other), Some(6));
        assert!(is_waiting(&w, patient));
        w.advance(WAIT_MS);
        assert_eq!((view(&w, patient).epoch, assigned_count(&w, patient)), (a.epoch, None));
        let next = wait_ignoring_leaves(&mut w, &a);
        assert_eq!(assigned_count(&w, next), Some(6));
    }
}

#[test]
fn a_consumer_that_ignores_leaves_hears_of_everything_else_at_once() {
    for then in ["a member joins", "the topic grows", "it is removed"] {
        let (mut w, [a, _, c]) = settled_group(Limits::default());
        let patient = wait_ignoring_leaves(&mut w, &a);
        leave(&mut w, &c);
        w.advance(100);
        assert!(is_waiting(&w, patient));
        match then {
            "a member joins" => {
                join(&mut w, "d");
                join(&mut w, "e");
            }
            "the topic grows" => {
                let name = "t".into();
                w.change_metadata(MetaCommand::DeclareTopic { name, partitions: 20, id_if_new: 8 });
            }
            _ => leave(&mut w, &a),
        }
        w.advance(100);
        assert!(!is_waiting(&w, patient), "{then}");
    }
}

#[test]
fn a_consumer_that_ignores_leaves_takes_over_from_an_expired_member_at_once() {
    let (mut w, mut members) = settled_group(Limits::default());
    for member in &mut members {
        w.renew_kafka(member);
    }
    let [mut a, mut b, _] = members;
    w.advance(KAFKA_SESSION_MS - 500);
    w.renew_kafka(&mut a);
    w.renew_kafka(&mut b);
    let patient = wait_ignoring_leaves(&mut w, &a);
    w.advance(WAIT_MS - 1);
    assert_eq!(assigned_count(&w, patient), Some(6));
}

#[test]
fn a_response_waits_until_its_limit_or_another_request() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let mut a = join(&mut w, "a");
    settle(&mut w, &mut a);
    let waits = wait(&mut w, &a);
    w.advance(WAIT_MS - 1);
    assert!(is_waiting(&w, waits));
    w.advance(1);
    assert_eq!((view(&w, waits).epoch, &view(&w, waits).assignment), (a.epoch, &None));

    let long = send(&mut w, heartbeat(&a, None), 60_000);
    w.advance(12_749);
    assert!(is_waiting(&w, long));
    w.advance(1);
    assert!(!is_waiting(&w, long), "a third of the lease of 38,250 ms");

    let waits = wait(&mut w, &a);
    w.shard.release(&"g".into(), &"a".into(), w.now);
    w.run();
    assert!(!is_waiting(&w, waits));
    let waits = wait(&mut w, &a);
    assert!(is_waiting(&w, waits), "the next one waits again");
    let other_connection = wait(&mut w, &a);
    assert!(!is_waiting(&w, waits) && is_waiting(&w, other_connection));
    w.shard.cancel_request(other_connection);
    w.advance(5_000);
    assert!(is_waiting(&w, other_connection), "nobody waits for a response");
}

#[test]
fn a_request_can_arrive_before_the_heartbeat_is_decided() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let mut a = join(&mut w, "a");
    settle(&mut w, &mut a);
    w.auto_commit = false;
    w.change_metadata(MetaCommand::SetGroupConfig {
        group: "g".into(),
        settings: [(Setting::PendingInterval, Some(200))].into(),
    });
    let waits = wait(&mut w, &a);
    w.shard.release(&"g".into(), &"a".into(), w.now);
    w.commit_all();
    assert!(!is_waiting(&w, waits));
}

/// The member has been told to use partition 1 and has not begun, so its heartbeat does not name
/// it. While the response waits it begins, and then the partition is to go to another member.
#[test]
fn a_long_poll_does_not_free_what_its_member_uses_by_now() {
    let mut w = ShardHarness::new(&[("t", 2)]);
    let mut a = join(&mut w, "a");
    settle(&mut w, &mut a);
    let waits = send(&mut w, heartbeat(&a, Some([(TOPIC_ID, [0].into())].into())), WAIT_MS);
    assert!(is_waiting(&w, waits));
    let b = join(&mut w, "b");
    w.advance(100);
    assert!(view(&w, waits).assignment.is_some(), "it has to revoke one");
    send(&mut w, heartbeat(&b, None), 0);
    let owners: BTreeSet<&str> = w.group().owners.values().map(|o| o.member.as_str()).collect();
    assert_eq!(owners, ["a"].into());
}

#[test]
fn changes_of_the_group_do_not_extend_the_session_of_a_silent_member() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let mut a = join(&mut w, "a");
    settle(&mut w, &mut a);
    let waits = send(&mut w, heartbeat(&a, None), 60_000);
    for interval in 1..40 {
        w.advance(100);
        w.change_metadata(MetaCommand::SetGroupConfig {
            group: "g".into(),
            settings: [(Setting::PendingInterval, Some(interval))].into(),
        });
        assert!(is_waiting(&w, waits), "no news for the member");
    }
    w.advance(KAFKA_SESSION_MS - 39 * 100 - 1);
    assert!(w.group().members.contains_key(&"a".into()));
    w.advance(1);
    assert!(!w.group().members.contains_key(&"a".into()));
}

#[test]
fn waiting_members_learn_of_changed_topics() {
    let mut w = ShardHarness::new(&[("t", 2)]);
    let mut a = join(&mut w, "a");
    settle(&mut w, &mut a);
    let waits = wait(&mut w, &a);
    w.change_metadata(MetaCommand::DeclareTopic { name: "t".into(), partitions: 5, id_if_new: 8 });
    assert_eq!(view(&w, waits).assignment.as_ref().map(|a| a[&TOPIC_ID].len()), Some(5));
}

/// A proxy may close the old connection of a member after the member has used a new one.
#[test]
fn a_member_in_a_long_poll_has_a_connection() {
    for waits_long in [true, false] {
        let mut w = ShardHarness::new(&[("t", 2)]);
        w.change_metadata(MetaCommand::SetGroupConfig {
            group: "g".into(),
            settings: [(Setting::DisconnectTimeout, Some(3_000))].into(),
        });
        let mut a = join(&mut w, "a");
        settle(&mut w, &mut a);
        send(&mut w, heartbeat(&a, None), if waits_long { 5_000 } else { 0 });
        w.shard.connection_ended(&"g".into(), &"a".into(), w.now.mono_ms, w.now);
        w.advance(4_000);
        assert_eq!(w.group().members.contains_key(&"a".into()), waits_long);
    }
}

/// The first join of a classic member. `random` is part of its id.
fn classic_join(random: u128, instance_id: Option<&str>) -> Command {
    let topics = ConsumerProtocolSubscription { topics: vec!["t".into()], ..Default::default() };
    let metadata = topics.encode(VERSION_MAX).expect("a short subscription");
    Command::Classic(ClassicCommand::Join(Box::new(JoinGroup {
        random,
        instance_id: instance_id.map(Into::into),
        client_id: "c".into(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 10_000,
        protocol_type: "consumer".into(),
        protocols: vec![("range".into(), metadata.into())],
        ..JoinGroup::default()
    })))
}

/// Forms a stable group of one classic member, and returns its heartbeat.
fn form_classic_group(w: &mut ShardHarness, instance_id: Option<&str>) -> Command {
    form_with(w, classic_join(1, instance_id), instance_id, vec![1])
}

fn form_with(
    w: &mut ShardHarness,
    join: Command,
    instance_id: Option<&str>,
    assignment: Vec<u8>,
) -> Command {
    let joins = send(w, join, 0);
    w.advance(10_000);
    let Some(Ok(Response::Classic(ClassicResponse::Joined(joined)))) = response(w, joins) else {
        panic!("{:?}", w.responses)
    };
    let (member, generation) = (joined.member.clone(), joined.generation);
    let heartbeat = Command::Classic(ClassicCommand::Heartbeat(ClassicHeartbeat {
        member: member.clone(),
        instance_id: instance_id.map(Into::into),
        generation,
        ignores_leaves: false,
    }));
    let completing = send(w, heartbeat.clone(), WAIT_MS);
    assert!(!is_waiting(w, completing), "the member has to sync");
    let assignments = [(member.clone(), assignment.into())].into();
    let sync = SyncGroup { member, generation, assignments, ..SyncGroup::default() };
    send(w, Command::Classic(ClassicCommand::Sync(sync)), 0);
    heartbeat
}

fn classic_code(w: &ShardHarness, ticket: Ticket) -> ClassicCode {
    match response(w, ticket) {
        Some(Err(GroupError::Classic { code, .. })) => *code,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_new_process_of_a_static_member_ends_the_wait_of_the_old_one() {
    let mut w = ShardHarness::new(&[("t", 2)]);
    let heartbeat = form_classic_group(&mut w, Some("pod-1"));
    let waits = send(&mut w, heartbeat, WAIT_MS);
    assert!(is_waiting(&w, waits));
    send(&mut w, classic_join(2, Some("pod-1")), 0);
    assert_eq!(classic_code(&w, waits), ClassicCode::FencedInstanceId);
}

#[test]
fn a_classic_member_waits_while_its_group_is_stable() {
    let mut w = ShardHarness::new(&[("t", 2)]);
    let heartbeat = form_classic_group(&mut w, None);
    let waits = send(&mut w, heartbeat.clone(), WAIT_MS);
    assert!(is_waiting(&w, waits));
    w.advance(WAIT_MS);
    assert!(matches!(response(&w, waits), Some(Ok(Response::Classic(ClassicResponse::Heartbeat)))));
    let waits = send(&mut w, heartbeat.clone(), WAIT_MS);
    send(&mut w, classic_join(2, None), 0);
    assert_eq!(classic_code(&w, waits), ClassicCode::RebalanceInProgress);
    let preparing = send(&mut w, heartbeat, WAIT_MS);
    assert!(!is_waiting(&w, preparing), "the member has to join again");
}

/// Forms a stable group of four classic members, and returns their heartbeats.
fn form_group_of_four(w: &mut ShardHarness) -> Vec<ClassicHeartbeat> {
    let joins: Vec<Ticket> = (1..=4).map(|n| send(w, classic_join(n, None), 0)).collect();
    w.advance(10_000);
    let joined = |ticket: &Ticket| match response(w, *ticket) {
        Some(Ok(Response::Classic(ClassicResponse::Joined(joined)))) => joined.clone(),
        other => panic!("{other:?}"),
    };
    let all: Vec<_> = joins.iter().map(joined).collect();
    let (member, generation) = (all[0].assigning_member.clone(), all[0].generation);
    let assignments = all.iter().map(|j| (j.member.clone(), vec![1].into())).collect();
    let sync = SyncGroup { member, generation, assignments, ..SyncGroup::default() };
    send(w, Command::Classic(ClassicCommand::Sync(sync)), 0);
    let heartbeat = |member| ClassicHeartbeat { member, generation, ..Default::default() };
    all.into_iter().map(|joined| heartbeat(joined.member)).collect()
}

#[test]
fn a_heartbeat_that_ignores_leaves_ends_only_for_a_new_member_or_its_own_removal() {
    let classic = Command::Classic;
    let leave = |h: &ClassicHeartbeat| {
        let leaver = Leaver { member: h.member.clone(), ..Leaver::default() };
        classic(ClassicCommand::Leave(vec![leaver]))
    };
    for then in ["time passes", "a member joins again", "a new member joins", "it is removed"] {
        let mut w = ShardHarness::new(&[("t", 2)]);
        let members = form_group_of_four(&mut w);
        let patient = ClassicHeartbeat { ignores_leaves: true, ..members[0].clone() };
        let waits = send(&mut w, classic(ClassicCommand::Heartbeat(patient.clone())), WAIT_MS);
        let other = send(&mut w, classic(ClassicCommand::Heartbeat(members[1].clone())), WAIT_MS);
        send(&mut w, leave(&members[3]), 0);
        assert_eq!(classic_code(&w, other), ClassicCode::RebalanceInProgress);
        assert!(is_waiting(&w, waits));
        match then {
            "a new member joins" => {
                send(&mut w, classic_join(5, None), 0);
                assert_eq!(classic_code(&w, waits), ClassicCode::RebalanceInProgress);
                continue;
            }
            "it is removed" => {
                send(&mut w, leave(&patient), 0);
                assert_eq!(classic_code(&w, waits), ClassicCode::UnknownMemberId);
                continue;
            }
            "a member joins again" => {
                let Command::Classic(ClassicCommand::Join(mut join)) = classic_join(2, None) else {
                    unreachable!()
                };
                (join.member, join.session_timeout_ms) = (members[1].member.clone(), 11_000);
                send(&mut w, classic(ClassicCommand::Join(join)), 0);
                assert!(is_waiting(&w, waits));
            }
            _ => {}
        }
        w.advance(WAIT_MS);
        assert!(matches!(response(&w, waits), Some(Ok(_))), "{then}");
        let next = send(&mut w, classic(ClassicCommand::Heartbeat(patient)), WAIT_MS);
        assert_eq!(classic_code(&w, next), ClassicCode::RebalanceInProgress);
    }
}

#[test]
fn a_cooperative_member_that_loses_partitions_does_not_wait() {
    let partitions = |count| (0..count).map(|n| Partition::new("t", n)).collect();
    for (strategy, assigned, waits_long) in
        [("cooperative-sticky", 1, false), ("cooperative-sticky", 2, true), ("sticky", 1, true)]
    {
        let claim = ConsumerProtocolSubscription { owned: partitions(2), ..Default::default() };
        let mut join = classic_join(1, None);
        if let Command::Classic(ClassicCommand::Join(join)) = &mut join {
            join.protocols = vec![(strategy.into(), claim.encode(VERSION_MAX).unwrap().into())];
        }
        let given =
            ConsumerProtocolAssignment { partitions: partitions(assigned), user_data: None };
        let mut w = ShardHarness::new(&[("t", 2)]);
        let heartbeat = form_with(&mut w, join, None, given.encode(VERSION_MAX).unwrap());
        let waits = send(&mut w, heartbeat, WAIT_MS);
        assert_eq!(is_waiting(&w, waits), waits_long, "{strategy} with {assigned} of 2");
    }
}

#[test]
fn a_classic_member_waits_until_just_before_its_next_heartbeat() {
    let mut w = ShardHarness::new(&[("t", 2)]);
    let heartbeat = form_classic_group(&mut w, None);
    let waits = send(&mut w, heartbeat, 8_900);
    w.advance(2_899);
    assert!(is_waiting(&w, waits), "the session has 10 s, and the usual interval 3 s");
    w.advance(1);
    assert!(!is_waiting(&w, waits));
}
