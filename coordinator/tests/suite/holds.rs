//! Partitions of removed members are held until the member confirms or one session has passed (rule
//! 12).

use crate::common::*;

#[test]
fn member_that_exceeds_its_rebalance_timeout_is_removed_and_its_partitions_are_held() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let (mut a, mut b) = (HttpMember::new("a", &["t"]), HttpMember::new("b", &["t"]));
    w.join(&mut a);
    w.advance(200);
    w.join(&mut b);
    w.renew(&mut a);
    let everything = partition_set(&[("t", 0), ("t", 1), ("t", 2), ("t", 3)]);
    for _ in 0..13 {
        w.advance(5_000);
        w.renew(&mut b);
        let mut h = a.heartbeat_request();
        h.owned = Some(everything.clone());
        let _ = w.heartbeat(h);
    }
    assert!(!w.group().members.contains_key(&a.id));
    assert_eq!(w.group().holds.len(), 4);
    assert!(matches!(
        w.heartbeat(a.heartbeat_request()),
        Err(GroupError::FencedRemoved { remaining_ms }) if remaining_ms > 0
    ));
    w.renew(&mut b);
    assert!(b.owned.is_empty(), "held partitions are not assigned");
    assert_eq!(
        w.request(a.leave_request()),
        Ok(Response::Left),
        "a leave confirms that the removed member has stopped"
    );
    assert!(w.group().holds.is_empty());
    w.settle(&mut [&mut b]);
    assert_eq!(b.owned.len(), 4);
}

#[test]
fn group_with_holds_is_only_deleted_with_force() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let mut a = HttpMember::new("a", &["t"]);
    w.join(&mut a);
    assert!(matches!(
        w.request(Command::DeleteGroup { force: true }),
        Err(GroupError::NonEmptyGroup { members: 1, .. })
    ));
    assert_eq!(w.request(Command::RemoveMember { member: a.id.clone() }), Ok(Response::Removed));
    assert!(matches!(
        w.request(Command::DeleteGroup { force: false }),
        Err(GroupError::GroupDraining { holds: 4, remaining_ms: 15_000, .. })
    ));
    assert_eq!(w.request(Command::DeleteGroup { force: true }), Ok(Response::Deleted));
}

/// Rule 8: the member may use partitions that were granted after the revision in its leave.
#[test]
fn leave_without_the_newest_grant_leaves_a_hold() {
    let (mut w, mut a, mut b) = rebalance_in_progress();
    w.renew(&mut a);
    let before_grant = b.leave_request();
    w.heartbeat(b.heartbeat_request()).expect("accepted, the response with two grants is lost");
    assert_eq!(w.request(before_grant), Ok(Response::Left));
    assert_eq!(w.group().holds.len(), 2);
    assert!(matches!(
        w.request(Command::RemoveMember { member: "zz".into() }),
        Err(GroupError::UnknownMember { .. })
    ));
    w.advance(14_000);
    w.renew(&mut a);
    w.renew(&mut a);
    assert_eq!(a.owned.len(), 2, "held for one session");
    w.advance(2_000);
    w.renew(&mut a);
    w.renew(&mut a);
    assert_eq!(a.owned.len(), 4);
    b.owned.clear();
}

/// `predecessor_dead` refers to earlier processes. A retry of the join must not free the partitions
/// of the process that sends it.
#[test]
fn predecessor_dead_does_not_free_holds_of_the_same_incarnation() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let mut a = HttpMember::new("a", &["t"]);
    let mut join = a.join_request();
    join.predecessor_dead = true;
    let v = w.heartbeat(join.clone()).expect("accepted");
    a.apply(&v);
    assert_eq!(w.request(Command::RemoveMember { member: a.id.clone() }), Ok(Response::Removed));
    assert!(
        matches!(w.heartbeat(join), Err(GroupError::FencedRemoved { .. })),
        "a retry at an earlier revision is fenced"
    );
    assert_eq!(w.group().holds.len(), 4);
    a.owned.clear();
    w.heartbeat(a.join_request()).expect("a rejoin at the last revision releases the holds");
    assert!(w.group().holds.is_empty());
}

/// Rule 15.
#[test]
fn removed_kafka_member_frees_and_removed_http_member_holds_its_partitions() {
    let mut w = ShardHarness::new(&[("t", 2)]);
    let mut k = KafkaMember::new("k", &["t"]);
    let mut h = HttpMember::new("h", &["t"]);
    w.join_kafka(&mut k);
    w.advance(200);
    w.join(&mut h);
    w.renew_kafka(&mut k);
    w.renew_kafka(&mut k);
    w.renew(&mut h);
    assert_eq!((k.partitions().len(), h.owned.len()), (1, 1));
    assert_eq!(w.request(Command::RemoveMember { member: "h".into() }), Ok(Response::Removed));
    assert_eq!(w.group().holds.len(), 1, "it may still process its partition");
    w.advance(200);
    w.renew_kafka(&mut k);
    assert_eq!(k.partitions().len(), 1);
    w.advance(10_000);
    w.renew_kafka(&mut k);
    w.advance(5_000);
    w.renew_kafka(&mut k);
    assert_eq!(k.partitions().len(), 2, "free after one session");
    h.owned.clear();
    h.epoch = 0;
    w.advance(200);
    w.join(&mut h);
    assert_eq!(w.request(Command::RemoveMember { member: "k".into() }), Ok(Response::Removed));
    assert!(w.group().holds.is_empty());
    w.advance(200);
    w.renew(&mut h);
    assert_eq!(h.owned.len(), 2, "freed immediately");
}

fn leave_static(w: &mut ShardHarness, member: &HttpMember) {
    let Command::Leave(leave) = member.leave_request() else { panic!("a leave") };
    assert_eq!(w.request(Command::Leave(Leave { is_static: true, ..leave })), Ok(Response::Left));
}

/// KAFKA-8222.
#[test]
fn static_member_that_has_left_holds_nothing() {
    let remove = |_: &HttpMember| Command::RemoveMember { member: "a".into() };
    let remove_instance = |_: &HttpMember| {
        let instance_id = Some("i".into());
        let leaver = Leaver { member: "".into(), instance_id, reason: None };
        Command::Classic(ClassicCommand::Leave(vec![leaver]))
    };
    // A leave that was sent before the newest grant confirms all grants too.
    let leave = |a: &HttpMember| {
        let Command::Leave(leave) = a.leave_request() else { panic!("a leave") };
        let assignment_revision = AssignmentRevision(a.revision.0 - 1);
        Command::Leave(Leave { assignment_revision, ..leave })
    };
    let requests: [&dyn Fn(&HttpMember) -> Command; 3] = [&remove, &remove_instance, &leave];
    for request in requests {
        let mut w = ShardHarness::new(&[("t", 4)]);
        let (mut a, mut b) = (HttpMember::new("a", &["t"]), HttpMember::new("b", &["t"]));
        let join = Heartbeat { instance_id: Some("i".into()), ..a.join_request() };
        let v = w.heartbeat(join).expect("accepted");
        a.apply(&v);
        w.join(&mut b);
        w.settle(&mut [&mut a, &mut b]);
        leave_static(&mut w, &a);
        let (delete, running) = (Command::DeleteGroup { force: true }, w.group().members.len());
        let members = running as u64;
        let refused = w.request(delete);
        assert!(
            matches!(refused, Err(GroupError::NonEmptyGroup { members: m, .. }) if m == members),
            "{refused:?}"
        );
        w.request(request(&a)).expect("the member is removed");
        assert!(w.group().holds.is_empty());
        w.advance(200);
        w.renew(&mut b);
        assert_eq!(b.owned.len(), 4, "free at once");
    }
}

/// One cause has one timer and one history record, however many partitions it touches.
#[test]
fn holds_of_one_member_end_together() {
    let (mut w, mut a, mut b) = two_stable_members(1_200);
    assert_eq!(w.request(Command::RemoveMember { member: "a".into() }), Ok(Response::Removed));
    assert_eq!(w.group().holds.len(), 600);
    let is_release = |(_, t): &(u64, Timer)| matches!(t, Timer::ReleaseHolds { .. });
    assert_eq!(timers(&w.shard).iter().filter(|t| is_release(t)).count(), 1);
    assert!(matches!(
        w.heartbeat(a.heartbeat_request()),
        Err(GroupError::FencedRemoved { remaining_ms: 15_000 })
    ));
    w.advance(10_000);
    w.renew(&mut b);
    // The member joins again and is removed again. The first timer must not end the new holds.
    w.join(&mut a);
    w.settle(&mut [&mut a, &mut b]);
    assert_eq!(w.request(Command::RemoveMember { member: "a".into() }), Ok(Response::Removed));
    let (held, before) = (w.group().holds.len(), w.history.len());
    assert_eq!(held, 600);
    w.advance(14_000);
    w.renew(&mut b);
    assert_eq!(w.group().holds.len(), held, "held for one session after the second removal");
    w.advance(1_100);
    assert!(w.group().holds.is_empty());
    let released = w.history.values().filter(|h| h.kind.as_str() == "hold-released").count();
    assert_eq!((released, w.history.len() - before), (2, 1), "{:?}", w.history.values().last());
}

#[test]
fn group_whose_members_have_left_temporarily_is_deleted_with_force() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let mut a = HttpMember::new("a", &["t"]);
    let join = Heartbeat { instance_id: Some("i".into()), ..a.join_request() };
    let v = w.heartbeat(join).expect("accepted");
    a.apply(&v);
    leave_static(&mut w, &a);
    let delete = |force| Command::DeleteGroup { force };
    let refused = w.request(delete(false));
    assert!(matches!(refused, Err(GroupError::NonEmptyGroup { members: 1, .. })), "{refused:?}");
    assert_eq!(w.request(delete(true)), Ok(Response::Deleted));
    assert!(w.shard.group(&"g".into()).is_none());
}
