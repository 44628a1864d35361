//! Pauses of rebalancing.

use crate::common::*;

const MINUTE: u64 = 60_000;

/// Members a and b own three partitions each, and rebalancing is paused for ten minutes.
fn paused() -> (ShardHarness, HttpMember, HttpMember) {
    let (mut w, a, b) = two_stable_members(6);
    assert_eq!(pause(&mut w, 10 * MINUTE), Ok(10 * MINUTE));
    (w, a, b)
}

fn pause(w: &mut ShardHarness, for_ms: u64) -> Result<u64, GroupError> {
    w.request(Command::Pause { for_ms }).map(|r| match r {
        Response::Paused { remaining_ms } => remaining_ms,
        other => panic!("unexpected response to a pause: {other:?}"),
    })
}

/// Heartbeats for five seconds.
fn heartbeats(w: &mut ShardHarness, members: &mut [&mut HttpMember]) {
    for _ in 0..5 {
        w.advance(1_000);
        members.iter_mut().for_each(|m| drop(w.renew(m)));
    }
}

fn view(w: &mut ShardHarness) -> GroupView {
    match w.request(Command::Describe) {
        Ok(Response::Group(view)) => *view,
        other => panic!("unexpected description: {other:?}"),
    }
}

#[test]
fn a_member_that_returns_gets_its_partitions_back() {
    let (mut w, mut a, b) = paused();
    let before = [a.owned.clone(), b.owned.clone()];
    let a_revision = a.revision;
    w.request(b.leave_request()).expect("it leaves");
    heartbeats(&mut w, &mut [&mut a]);
    assert_eq!((a.revision, w.group().owners.len()), (a_revision, 3), "a is not interrupted");
    let v = view(&mut w);
    assert_eq!(v.paused_for_ms, Some(10 * MINUTE - 5_000));
    let free: BTreeSet<Partition> = v.stuck_because.iter().map(|s| s.partition.clone()).collect();
    assert_eq!(free, before[1]);
    assert!(v.stuck_because.iter().all(|s| s.member == b.id && s.at_most_ms == 595_000), "{v:?}");
    let mut returned = HttpMember::new("b", &["t"]);
    returned.incarnation = Incarnation(99);
    w.join(&mut returned);
    assert_eq!([&a.owned, &returned.owned], [&before[0], &before[1]]);
    assert_eq!(a.revision, a_revision);
    assert_eq!(view(&mut w).stuck_because, []);
}

/// In a deployment the new processes often have new ids, and start before or after the old ones
/// stop.
#[test]
fn a_member_that_joins_takes_the_place_of_one_that_left() {
    let (mut w, mut a, b) = paused();
    let (mut c, mut d) = (HttpMember::new("c", &["t"]), HttpMember::new("d", &["t"]));
    w.join(&mut c);
    heartbeats(&mut w, &mut [&mut a, &mut c]);
    assert_eq!(c.owned.len(), 0, "every place is taken");
    w.request(b.leave_request()).expect("it leaves");
    w.renew(&mut c);
    assert_eq!(c.owned, b.owned);
    w.request(a.leave_request()).expect("it leaves");
    w.join(&mut d);
    assert_eq!(d.owned, a.owned);
    let (log, revisions) = (w.log.len(), [c.revision, d.revision]);
    assert_eq!(w.request(Command::Resume), Ok(Response::Paused { remaining_ms: 0 }));
    w.settle(&mut [&mut c, &mut d]);
    assert_eq!([c.revision, d.revision], revisions, "the places were balanced");
    let targets = w.records(log).filter(|r| matches!(r, Record::Target { .. })).count();
    assert_eq!(targets, 1);
}

#[test]
fn the_end_of_the_pause_starts_one_rebalance() {
    let (mut w, mut a, mut b) = paused();
    let (mut c, mut d) = (HttpMember::new("c", &["t"]), HttpMember::new("d", &["t"]));
    w.join(&mut c);
    w.join(&mut d);
    w.declare("t", 8);
    let log = w.log.len();
    let end = w.now.mono_ms + 10 * MINUTE;
    while w.now.mono_ms + 5_000 < end {
        heartbeats(&mut w, &mut [&mut a, &mut b, &mut c, &mut d]);
    }
    assert_eq!(w.log.len(), log, "heartbeats write nothing");
    assert_eq!([a.owned.len(), b.owned.len(), c.owned.len(), d.owned.len()], [3, 3, 0, 0]);
    heartbeats(&mut w, &mut [&mut a, &mut b, &mut c, &mut d]);
    w.settle(&mut [&mut a, &mut b, &mut c, &mut d]);
    assert_eq!([a.owned.len(), b.owned.len(), c.owned.len(), d.owned.len()], [2; 4]);
    let targets = w.records(log).filter(|r| matches!(r, Record::Target { .. })).count();
    assert_eq!((targets, view(&mut w).paused_for_ms), (1, None));
}

#[test]
fn heartbeats_take_the_fast_path_at_the_normal_interval() {
    let (mut w, mut a, b) = paused();
    w.request(b.leave_request()).expect("it leaves");
    let v = w.renew(&mut a);
    assert_eq!(v.heartbeat_interval_ms, w.group().config.heartbeat_interval_ms);
    let request = Request {
        group: "g".into(),
        command: Command::Heartbeat(a.heartbeat_request()),
        budget_ms: None,
        min_meta_revision: 0,
        principal: None,
        change_ticket: None,
    };
    assert!(w.shard.try_fast_heartbeat(&request, w.now).is_some());
}

/// All processes stop before the new ones start.
#[test]
fn places_survive_an_empty_group() {
    let (mut w, a, b) = paused();
    for m in [&a, &b] {
        w.request(m.leave_request()).expect("it leaves");
    }
    assert_eq!(pause(&mut w, MINUTE), Ok(MINUTE), "a pause can get another length");
    let (mut c, mut d) = (HttpMember::new("c", &["t"]), HttpMember::new("b", &["t"]));
    d.incarnation = Incarnation(99);
    w.join(&mut d);
    w.join(&mut c);
    assert_eq!((&c.owned, &d.owned), (&a.owned, &b.owned));
    w.advance(2 * MINUTE);
    assert_eq!(w.group().pause, None);
}

#[test]
fn the_next_leader_continues_the_pause() {
    let (mut w, mut a, mut b) = paused();
    heartbeats(&mut w, &mut [&mut a, &mut b]);
    w.lead_with_older_metadata(w.metadata.clone());
    assert_eq!(view(&mut w).paused_for_ms, Some(595_000));
    w.advance(594_999);
    assert!(w.group().pause.is_some());
    w.advance(1);
    assert_eq!(w.group().pause, None);
}

#[test]
fn kafka_members_take_free_places_too() {
    let mut w = ShardHarness::new(&[("t", 6)]);
    let [mut a, mut b, mut c, mut d] = ["a", "b", "c", "d"].map(|id| KafkaMember::new(id, &["t"]));
    w.join_kafka(&mut a);
    w.join_kafka(&mut b);
    w.settle_kafka(&mut [&mut a, &mut b]);
    pause(&mut w, MINUTE).expect("it is paused");
    w.join_kafka(&mut c);
    w.renew_kafka(&mut c);
    assert_eq!(c.partitions(), [0; 0]);
    for (left, new) in [(&a, &mut c), (&b, &mut d)] {
        w.kafka_heartbeat(ConsumerHeartbeat { epoch: -1, ..left.heartbeat() }).expect("it leaves");
        if new.epoch == 0 {
            w.join_kafka(new);
        }
        w.renew_kafka(new);
        assert_eq!(new.partitions(), left.partitions());
    }
    w.request(Command::Resume).expect("it resumes");
    w.settle_kafka(&mut [&mut c, &mut d]);
    assert_eq!((c.partitions(), d.partitions()), (a.partitions(), b.partitions()));
}

#[test]
fn requests_that_a_pause_excludes_are_refused() {
    let (mut w, a, b) = two_stable_members(6);
    for for_ms in [0, 86_400_001] {
        assert_eq!(invalid_field(pause(&mut w, for_ms)).as_deref(), Some("for_ms"));
    }
    pause(&mut w, MINUTE).expect("it is paused");
    let remaining_ms = MINUTE;
    let refused = Err(GroupError::RebalancingPaused { remaining_ms });
    assert_eq!(w.request(Command::Rebalance), refused);
    w.request(Command::Resume).expect("it resumes");
    w.request(Command::Resume).expect("nothing to do");
    for m in [&a, &b] {
        w.request(m.leave_request()).expect("it leaves");
    }
    assert_eq!(pause(&mut w, MINUTE), Err(GroupError::EmptyGroup { group: "g".into() }));
}
