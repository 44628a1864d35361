//! Draining: members that hand their partitions over before they stop.

use crate::common::*;

fn drain(w: &mut ShardHarness, drain: Drain) -> Result<Vec<MemberId>, GroupError> {
    w.request(Command::Drain(drain)).map(|r| match r {
        Response::Drained { members } => members,
        other => panic!("unexpected response to a drain: {other:?}"),
    })
}

fn members(ids: &[&str]) -> Drain {
    let members = ids.iter().map(|id| MemberId::from(*id)).collect();
    Drain { members, draining: true, ..Drain::default() }
}

fn three_members() -> (ShardHarness, [HttpMember; 3]) {
    let mut w = ShardHarness::new(&[("t", 6), ("u", 2)]);
    let mut all = [("a", "north"), ("b", "south"), ("c", "south")].map(|(id, rack)| {
        let mut m = HttpMember::new(id, &["t"]);
        let rack = Some(rack.to_string());
        let v = w.heartbeat(Heartbeat { rack, ..m.join_request() }).expect("it joins");
        m.apply(&v);
        m
    });
    let [a, b, c] = &mut all;
    w.settle(&mut [a, b, c]);
    (w, all)
}

#[test]
fn a_draining_member_stays_without_partitions_until_it_is_another_process() {
    let (mut w, [mut a, mut b, mut c]) = three_members();
    assert_eq!(drain(&mut w, members(&["c"])), Ok(vec!["c".into()]));
    w.renew(&mut a);
    assert_eq!(a.owned.len(), 2, "c has not confirmed yet");
    w.settle(&mut [&mut a, &mut b, &mut c]);
    assert_eq!([a.owned.len(), b.owned.len(), c.owned.len()], [3, 3, 0]);
    let epoch = w.group().epoch;
    assert_eq!(drain(&mut w, members(&["c"])), Ok(vec!["c".into()]), "a repeated request");
    assert_eq!(w.group().epoch, epoch);
    w.join(&mut c);
    w.declare("t", 9);
    w.settle(&mut [&mut a, &mut b, &mut c]);
    assert_eq!((c.owned.len(), w.member("c").draining), (0, true), "the same process");
    w.request(c.leave_request()).expect("it leaves");
    c = HttpMember { incarnation: Incarnation(99), ..HttpMember::new("c", &["t"]) };
    w.join(&mut c);
    w.settle(&mut [&mut a, &mut b, &mut c]);
    assert_eq!([a.owned.len(), b.owned.len(), c.owned.len()], [3, 3, 3]);
}

#[test]
fn a_rack_is_drained_with_one_rebalance() {
    let (mut w, [mut a, mut b, mut c]) = three_members();
    let log = w.log.len();
    let south = Drain { racks: ["south".to_string()].into(), draining: true, ..Drain::default() };
    assert_eq!(drain(&mut w, south.clone()), Ok(vec!["b".into(), "c".into()]));
    w.settle(&mut [&mut a, &mut b, &mut c]);
    assert_eq!([a.owned.len(), b.owned.len(), c.owned.len()], [6, 0, 0]);
    let targets = w.records(log).filter(|r| matches!(r, Record::Target { .. })).count();
    assert_eq!(targets, 1);
    drain(&mut w, Drain { draining: false, ..south }).expect("it ends");
    w.settle(&mut [&mut a, &mut b, &mut c]);
    assert_eq!([a.owned.len(), b.owned.len(), c.owned.len()], [2, 2, 2]);
}

/// Draining never leaves a partition without an owner.
#[test]
fn partitions_that_no_other_member_can_have_stay() {
    let (mut w, [mut a, mut b, mut c]) = three_members();
    let both = Heartbeat { subscribed_topics: Some(topics(&["t", "u"])), ..c.heartbeat_request() };
    let v = w.heartbeat(both).expect("accepted");
    c.apply(&v);
    drain(&mut w, members(&["c"])).expect("accepted");
    w.settle(&mut [&mut a, &mut b, &mut c]);
    assert_eq!(c.owned, partition_set(&[("u", 0), ("u", 1)]));
    drain(&mut w, members(&["a", "b"])).expect("accepted");
    w.settle(&mut [&mut a, &mut b, &mut c]);
    assert_eq!(w.group().owners.len(), 8, "all members are draining");
}

#[test]
fn a_kafka_member_is_drained_too() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let (mut a, mut b) = (KafkaMember::new("a", &["t"]), KafkaMember::new("b", &["t"]));
    w.join_kafka(&mut a);
    w.join_kafka(&mut b);
    w.settle_kafka(&mut [&mut a, &mut b]);
    drain(&mut w, members(&["b"])).expect("accepted");
    w.settle_kafka(&mut [&mut a, &mut b]);
    assert_eq!((a.partitions().len(), b.partitions().len()), (4, 0));
}

#[test]
fn impossible_drains_are_refused() {
    let (mut w, _) = three_members();
    let unknown = GroupError::UnknownMember { member: "x".into() };
    assert_eq!(drain(&mut w, members(&["a", "x"])), Err(unknown));
    let racks = ["west".to_string()].into();
    let west = drain(&mut w, Drain { racks, draining: true, ..Drain::default() });
    assert_eq!(invalid_field(west).as_deref(), Some("racks"));
    w.request(Command::Pause { for_ms: 1_000 }).expect("it is paused");
    let remaining_ms = 1_000;
    let paused = Err(GroupError::RebalancingPaused { remaining_ms });
    assert_eq!(drain(&mut w, members(&["a"])), paused);
}
