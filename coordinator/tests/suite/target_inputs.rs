//! Every input of the assignor starts a new target when it changes, and nothing else does.

use crate::common::*;

/// Members a and b, which request this assignor, in a stable group with six partitions of topic t.
fn two_members_with(assignor: &str) -> (ShardHarness, HttpMember, HttpMember) {
    let mut w = ShardHarness::new(&[("t", 6), ("other", 1)]);
    let (mut a, mut b) = (HttpMember::new("a", &["t"]), HttpMember::new("b", &["t"]));
    for m in [&mut a, &mut b] {
        join_with(&mut w, m, |h| h.assignor = Some(assignor.into()));
    }
    w.settle(&mut [&mut a, &mut b]);
    (w, a, b)
}

fn join_with(w: &mut ShardHarness, member: &mut HttpMember, change: impl Fn(&mut Heartbeat)) {
    let mut join = member.join_request();
    change(&mut join);
    let v = w.heartbeat(join).expect("the join is accepted");
    member.apply(&v);
}

/// Sends one heartbeat with changed metadata.
fn change_metadata(w: &mut ShardHarness, member: &mut HttpMember, change: impl Fn(&mut Heartbeat)) {
    let mut heartbeat = member.heartbeat_request();
    change(&mut heartbeat);
    let v = w.heartbeat(heartbeat).expect("the heartbeat is accepted");
    member.apply(&v);
}

/// Lets one minute pass and returns by how much the group epoch rose.
fn epochs_in_a_minute(w: &mut ShardHarness, members: &mut [&mut HttpMember]) -> Epoch {
    let before = w.group().epoch;
    for _ in 0..60 {
        w.advance(1_000);
        members.iter_mut().for_each(|m| drop(w.renew(m)));
    }
    assert_eq!(w.group().state(), GroupState::Stable);
    w.group().epoch - before
}

fn sizes(a: &HttpMember, b: &HttpMember) -> (usize, usize) {
    (a.owned.len(), b.owned.len())
}

/// KAFKA-20434. `range` gives one member four of two times three partitions, `uniform` three.
#[test]
fn all_static_kafka_members_return_with_another_assignor() {
    let mut w = ShardHarness::new(&[("t", 3), ("u", 3)]);
    let member = |id: &str, instance: &str| KafkaMember::with_instance(id, instance, &["t", "u"]);
    let (mut a, mut b) = (member("a", "1"), member("b", "2"));
    w.join_kafka(&mut a);
    w.join_kafka(&mut b);
    w.settle_kafka(&mut [&mut a, &mut b]);
    for (k, id, instance) in [(&mut a, "c", "1"), (&mut b, "d", "2")] {
        w.kafka_heartbeat(ConsumerHeartbeat { epoch: -2, ..k.heartbeat() }).expect("it leaves");
        *k = member(id, instance);
        let join = ConsumerHeartbeat { assignor: Some("range".into()), ..k.join() };
        let v = w.kafka_heartbeat(join).expect("its place is free");
        k.apply(&v);
    }
    w.settle_kafka(&mut [&mut a, &mut b]);
    assert_eq!(w.group().assignor("uniform"), "range");
    assert_eq!((a.partitions().len(), b.partitions().len()), (4, 2));
    let epoch = w.group().epoch;
    w.settle_kafka(&mut [&mut a, &mut b]);
    assert_eq!(w.group().epoch, epoch);
}

#[test]
fn changed_votes_start_a_target_only_if_they_change_the_assignor() {
    let (mut w, mut a, mut b) = two_members_with("uniform");
    w.declare("u", 3);
    change_metadata(&mut w, &mut a, |h| h.assignor = Some("weighted".into()));
    assert_eq!(epochs_in_a_minute(&mut w, &mut [&mut a, &mut b]), 0, "a tie");
    change_metadata(&mut w, &mut b, |h| h.assignor = Some("weighted".into()));
    assert_eq!(w.group().target_inputs.assignor, "weighted");
    assert_eq!(epochs_in_a_minute(&mut w, &mut [&mut a, &mut b]), 0, "equal inputs");
}

/// akka-core#21163. The limit delays balance and does not prevent it.
#[test]
fn bounded_moves_continue_until_the_group_is_balanced() {
    for limits in [Limits::default(), offload_all()] {
        let mut w = ShardHarness::with_limits(&[("t", 6)], limits);
        w.set_config(Setting::MovesMax, Some(1));
        let (mut a, mut b) = (HttpMember::new("a", &["t"]), HttpMember::new("b", &["t"]));
        join_with(&mut w, &mut a, |h| h.assignor = Some("weighted".into()));
        w.settle(&mut [&mut a]);
        join_with(&mut w, &mut b, |h| h.assignor = Some("weighted".into()));
        w.settle(&mut [&mut a, &mut b]);
        assert_eq!(sizes(&a, &b), (5, 1));
        assert_eq!(epochs_in_a_minute(&mut w, &mut [&mut a, &mut b]), 2);
        assert_eq!(sizes(&a, &b), (3, 3));
        assert_eq!(epochs_in_a_minute(&mut w, &mut [&mut a, &mut b]), 0);
    }
}

/// Kafka members have no long polls and no timer: their heartbeats continue the moves.
#[test]
fn bounded_moves_continue_among_kafka_members() {
    let mut w = ShardHarness::new(&[("t", 6)]);
    w.set_config(Setting::MovesMax, Some(1));
    let (mut a, mut b) = (KafkaMember::new("a", &["t"]), KafkaMember::new("b", &["t"]));
    for k in [&mut a, &mut b] {
        let join = ConsumerHeartbeat { assignor: Some("weighted".into()), ..k.join() };
        let v = w.kafka_heartbeat(join).expect("accepted");
        k.apply(&v);
        w.advance(200);
    }
    for _ in 0..30 {
        w.advance(1_000);
        w.renew_kafka(&mut a);
        w.renew_kafka(&mut b);
    }
    assert_eq!((a.partitions().len(), b.partitions().len()), (3, 3));
}

/// A new leader continues the moves without a heartbeat.
#[test]
fn next_leader_continues_bounded_moves() {
    let (mut w, mut a, mut b) = two_members_with("weighted");
    w.set_config(Setting::MovesMax, Some(1));
    change_metadata(&mut w, &mut a, |h| h.capacity = Some(0));
    w.settle(&mut [&mut a, &mut b]);
    assert_eq!(sizes(&a, &b), (2, 4));
    let epoch = w.group().epoch;
    w.lead_with_older_metadata(w.metadata.clone());
    w.advance(1_000);
    assert_eq!(w.group().epoch, epoch + 1);
    epochs_in_a_minute(&mut w, &mut [&mut a, &mut b]);
    assert_eq!(sizes(&a, &b), (0, 6));
}

/// cadence#7731. This is how a member is drained.
#[test]
fn member_with_capacity_0_hands_everything_over() {
    let (mut w, mut a, mut b) = two_members_with("weighted");
    change_metadata(&mut w, &mut a, |h| h.capacity = Some(0));
    w.settle(&mut [&mut a, &mut b]);
    assert_eq!(sizes(&a, &b), (0, 6));
    change_metadata(&mut w, &mut a, |h| h.capacity = Some(1));
    w.settle(&mut [&mut a, &mut b]);
    assert_eq!(sizes(&a, &b), (3, 3));
    change_metadata(&mut w, &mut a, |h| h.capacity = Some(1));
    assert_eq!(epochs_in_a_minute(&mut w, &mut [&mut a, &mut b]), 0);
}

/// A member that rejoins with the same subscription starts no rebalance, unless an input changed.
#[test]
fn rejoin_with_another_capacity_starts_a_target() {
    let (mut w, mut a, mut b) = two_members_with("weighted");
    join_with(&mut w, &mut a, |h| h.capacity = Some(2));
    w.settle(&mut [&mut a, &mut b]);
    assert_eq!(sizes(&a, &b), (4, 2));
}

#[test]
fn changed_racks_and_zones_start_a_target() {
    let (mut w, mut a, mut b) = two_members_with("rack-aware");
    let (first, second) = (a.owned.clone(), b.owned.clone());
    let south = |p: i32| if first.contains(&Partition::new("t", p)) { "south" } else { "north" };
    let zones: Vec<&str> = (0..6).map(south).collect();
    change_metadata(&mut w, &mut a, |h| h.rack = Some("north".into()));
    change_metadata(&mut w, &mut b, |h| h.rack = Some("south".into()));
    w.settle(&mut [&mut a, &mut b]);
    assert_eq!((&a.owned, &b.owned), (&first, &second), "no partition has a zone");
    w.set_layout("t", layout(&zones, &[]));
    w.settle(&mut [&mut a, &mut b]);
    assert_eq!((&a.owned, &b.owned), (&second, &first));
    change_metadata(&mut w, &mut a, |h| h.rack = Some("south".into()));
    change_metadata(&mut w, &mut b, |h| h.rack = Some("north".into()));
    w.settle(&mut [&mut a, &mut b]);
    assert_eq!((&a.owned, &b.owned), (&first, &second));
}

#[test]
fn changed_weights_start_a_target() {
    let (mut w, mut a, mut b) = two_members_with("weighted");
    let heavy = a.owned.first().expect("it has three partitions").partition as usize;
    let mut weights = vec![1; 6];
    weights[heavy] = 5;
    w.set_layout("t", layout(&[], &weights));
    w.settle(&mut [&mut a, &mut b]);
    assert_eq!(sizes(&a, &b), (1, 5));
    w.set_layout("t", layout(&[], &[]));
    w.settle(&mut [&mut a, &mut b]);
    assert_eq!(sizes(&a, &b), (3, 3));
}

#[test]
fn changed_limit_on_moves_starts_a_target() {
    let (mut w, mut a, mut b) = two_members_with("weighted");
    let epoch = w.group().epoch;
    w.set_config(Setting::MovesMax, Some(5));
    assert_eq!(w.group().epoch, epoch + 1);
    w.set_config(Setting::HeartbeatInterval, Some(2_000));
    w.settle(&mut [&mut a, &mut b]);
    assert_eq!(w.group().epoch, epoch + 1, "no input of an assignor");
}

/// Nothing that the group's assignor does not use starts a rebalance.
#[test]
fn unused_inputs_start_no_target() {
    for (assignor, unused) in [
        ("uniform", layout(&["north"], &[5])),
        ("range", layout(&["north"], &[5])),
        ("rack-aware", layout(&[], &[5])),
        ("weighted", layout(&["north"], &[])),
    ] {
        let (mut w, mut a, mut b) = two_members_with(assignor);
        w.set_layout("t", unused);
        w.set_layout("other", layout(&["north"], &[5]));
        if assignor != "weighted" {
            change_metadata(&mut w, &mut a, |h| h.capacity = Some(7));
            w.set_config(Setting::MovesMax, Some(5));
        }
        if assignor != "rack-aware" {
            change_metadata(&mut w, &mut a, |h| h.rack = Some("north".into()));
        }
        change_metadata(&mut w, &mut a, |h| h.rebalance_timeout_ms = Some(30_000));
        assert_eq!(epochs_in_a_minute(&mut w, &mut [&mut a, &mut b]), 0, "{assignor}");
    }
}

/// The default comes from the limits of the leader.
#[test]
fn leader_with_another_default_assignor_starts_a_target() {
    for kafka in [false, true] {
        let mut w = ShardHarness::new(&[("t", 3), ("u", 3)]);
        let subscribed = ["t", "u"];
        let (mut a, mut b) = (HttpMember::new("a", &subscribed), HttpMember::new("b", &subscribed));
        let (mut c, mut d) =
            (KafkaMember::new("a", &subscribed), KafkaMember::new("b", &subscribed));
        if kafka {
            w.join_kafka(&mut c);
            w.join_kafka(&mut d);
            w.settle_kafka(&mut [&mut c, &mut d]);
        } else {
            w.join(&mut a);
            w.join(&mut b);
            w.settle(&mut [&mut a, &mut b]);
        }
        let assignors = vec!["range".into(), "uniform".into()];
        let mut next = Shard::new(1, Limits { assignors, ..Limits::default() });
        w.log.iter().for_each(|e| next.replay(e));
        next.update_metadata(Arc::new(w.metadata.clone()), w.now);
        next.lead(2, 2, w.now);
        drop(next.take_history());
        w.shard = next;
        w.run();
        if kafka {
            w.settle_kafka(&mut [&mut c, &mut d]);
        } else {
            w.settle(&mut [&mut a, &mut b]);
        }
        let target: Vec<usize> = w.group().target.values().map(|t| t.iter().count()).collect();
        assert_eq!(target, [4, 2], "Kafka members: {kafka}");
    }
}

#[test]
fn input_that_changes_during_a_job_starts_the_next_target() {
    let mut w = ShardHarness::with_limits(&[("t", 4)], offload_all());
    let (mut a, mut b) = (HttpMember::new("a", &["t"]), HttpMember::new("b", &["t"]));
    join_with(&mut w, &mut a, |h| h.assignor = Some("weighted".into()));
    w.settle(&mut [&mut a]);
    w.auto_jobs = false;
    join_with(&mut w, &mut b, |h| h.assignor = Some("weighted".into()));
    assert_eq!(w.jobs.len(), 1);
    w.set_layout("t", layout(&[], &[1, 1, 1, 3]));
    w.auto_jobs = true;
    w.run();
    w.settle(&mut [&mut a, &mut b]);
    assert_eq!(sizes(&a, &b).0.min(sizes(&a, &b).1), 1);
}

/// `safety.md` 23.
#[test]
fn leader_with_older_metadata_keeps_newer_inputs() {
    let (mut w, ..) = two_members_with("weighted");
    let old = w.metadata.clone();
    w.set_config(Setting::MovesMax, Some(3));
    w.set_layout("t", layout(&[], &[1, 1, 1, 1, 1, 9]));
    w.advance(1_000);
    let (epoch, config) = (w.group().epoch, w.group().config.clone());
    w.lead_with_older_metadata(old);
    w.advance(1_000);
    assert_eq!((w.group().epoch, &w.group().config), (epoch, &config));
    assert!(matches!(w.request(Command::Rebalance), Err(GroupError::Loading { .. })));
    w.update_metadata();
    w.advance(1_000);
    assert_eq!((w.group().epoch, &w.group().config), (epoch, &config), "nothing changed");
}

#[test]
fn administrator_starts_a_rebalance() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    assert_eq!(w.request(Command::Rebalance), Err(GroupError::UnknownGroup { group: "g".into() }));
    w.set_config(Setting::AssignmentInterval, Some(15_000));
    let (mut a, mut b) = (HttpMember::new("a", &["t"]), HttpMember::new("b", &["t"]));
    w.join(&mut a);
    w.join(&mut b);
    assert_eq!(w.group().state(), GroupState::Assigning, "the interval has not passed");
    let epoch = w.group().epoch + 1;
    assert_eq!(w.request(Command::Rebalance), Ok(Response::RebalanceStarted { epoch }));
    assert_eq!(w.group().target_epoch, epoch, "computed at once");
    w.settle(&mut [&mut a, &mut b]);
    assert_eq!(sizes(&a, &b), (2, 2));
    for m in [&a, &b] {
        assert_eq!(w.request(m.leave_request()), Ok(Response::Left));
    }
    assert_eq!(w.request(Command::Rebalance), Err(GroupError::EmptyGroup { group: "g".into() }));
}
