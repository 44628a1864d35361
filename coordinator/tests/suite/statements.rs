//! Members that stop, that give up single partitions, and that lose single partitions (rule 14).

use crate::common::*;
use baton_coordinator::decide::GIVEN_UP_MS;

const SESSION_MS: u64 = 15_000;

/// Stable members that share the partitions of topic t. Their clients make statements.
pub fn members<const N: usize>(ids: [&str; N], partitions: i32) -> (ShardHarness, [HttpMember; N]) {
    let mut w = ShardHarness::new(&[("t", partitions)]);
    let mut all = ids.map(|id| HttpMember::new(id, &["t"]));
    all.iter_mut().for_each(|m| drop(w.join(m)));
    w.settle(&mut all.iter_mut().collect::<Vec<_>>());
    for m in &mut all {
        assert!(w.heartbeat(states(m)).expect("accepted").accepts_statements);
    }
    (w, all)
}

/// The next heartbeat of a client that makes statements.
pub fn states(member: &HttpMember) -> Heartbeat {
    Heartbeat { obeys_taken: true, ..member.heartbeat_request() }
}
fn leaves(member: &HttpMember) -> Heartbeat {
    Heartbeat { leaving_ms: Some(25_000), ..states(member) }
}
fn gives_up(member: &HttpMember, partition: &Partition) -> Heartbeat {
    Heartbeat { give_up: [(partition.clone(), "it fails".into())].into(), ..states(member) }
}
/// The heartbeat of a member that still uses these partitions, and has seen this revision.
fn uses(heartbeat: Heartbeat, owned: &BTreeSet<Partition>, view: &HeartbeatView) -> Heartbeat {
    Heartbeat {
        owned: Some(owned.clone()),
        epoch: view.member_epoch,
        assignment_revision: view.assignment_revision,
        ..heartbeat
    }
}
fn without(set: &BTreeSet<Partition>, partition: &Partition) -> BTreeSet<Partition> {
    set.iter().filter(|x| *x != partition).cloned().collect()
}
/// Heartbeats until the others have what is free.
pub fn renew_all(w: &mut ShardHarness, members: &mut [&mut HttpMember]) {
    for _ in 0..4 {
        w.advance(200);
        for m in members.iter_mut() {
            let v = w.heartbeat(states(m)).expect("accepted");
            m.apply(&v);
        }
    }
}

/// Without the statement, a member that leaves gets what others release, and may not know it.
#[test]
fn members_that_stop_at_once_hold_nothing() {
    let (mut w, all) = members(["a", "b", "c", "d"], 12);
    let views: Vec<HeartbeatView> =
        all.iter().map(|m| w.heartbeat(leaves(m)).expect("accepted")).collect();
    for (m, v) in all.iter().zip(&views) {
        assert_eq!(v.assignment, Some(BTreeMap::new()));
        assert_eq!(v.pending_revocation, m.owned);
    }
    let mut next = HttpMember::new("e", &["t"]);
    w.join(&mut next);
    // Each of the four has finished one partition, then two, then all.
    for done in 1..=3 {
        for (m, v) in all.iter().zip(&views) {
            let left = m.owned.iter().skip(done).cloned().collect();
            let v = w.heartbeat(uses(leaves(m), &left, v)).expect("accepted");
            assert_eq!(v.pending_revocation, left);
        }
        renew_all(&mut w, &mut [&mut next]);
        assert_eq!(next.owned.len(), 4 * done, "what is confirmed is free");
    }
    for (m, v) in all.iter().zip(&views) {
        let stopped = HttpMember { revision: v.assignment_revision, ..m.clone() };
        assert_eq!(w.request(stopped.leave_request()), Ok(Response::Left));
    }
    assert!(w.group().holds.is_empty());
    w.settle(&mut [&mut next]);
    assert_eq!(next.owned.len(), 12);
}

#[test]
fn a_group_whose_members_all_leave_keeps_its_offsets_and_gives_nothing() {
    let (mut w, [mut a, b]) = members(["a", "b"], 4);
    let v = w.heartbeat(leaves(&a)).expect("accepted");
    w.heartbeat(leaves(&b)).expect("accepted");
    assert_ne!(w.group().state(), GroupState::Stable);
    let token = w.group().owners[&Partition::new("t", 0)].token;
    let owner = if a.owned.contains(&Partition::new("t", 0)) { &a } else { &b };
    assert_eq!(w.commit_first_partition(owner, 1, token, 7), Ok(()), "the last work counts");
    w.advance(500);
    let v = w.heartbeat(uses(leaves(&a), &BTreeSet::new(), &v)).expect("accepted");
    assert_eq!((v.assignment, v.pending_revocation.len()), (None, 0));
    // The process goes on after all: it joins again.
    (a.owned, a.revision) = (BTreeSet::new(), v.assignment_revision);
    w.join(&mut a);
    renew_all(&mut w, &mut [&mut a]);
    assert_eq!((a.owned.len(), w.member("a").is_leaving()), (2, false), "b still has two");
}

#[test]
fn a_partition_that_a_member_gives_up_goes_to_another_one_for_ten_minutes() {
    let (mut w, [mut a, mut b]) = members(["a", "b"], 4);
    let p = a.owned.first().cloned().expect("it owns two");
    let kept = without(&a.owned, &p);
    let v = w.heartbeat(uses(gives_up(&a, &p), &kept, &w_view(&a))).expect("accepted");
    assert_eq!((&v.pending_revocation, v.taken.len()), (&[p.clone()].into(), 0));
    assert!(w.group().owners.contains_key(&p), "a statement frees nothing");
    a.apply(&v);
    assert_eq!(a.owned, kept);
    renew_all(&mut w, &mut [&mut a, &mut b]);
    assert!(b.owned.contains(&p));
    // A rebalance does not return it. After ten minutes one can.
    let mut c = HttpMember::new("c", &["t"]);
    w.join(&mut c);
    renew_all(&mut w, &mut [&mut a, &mut b, &mut c]);
    assert!(!a.owned.contains(&p));
    assert_eq!(w.member("a").statements().map(|s| s.given_up.len()), Some(1));
    for _ in 0..GIVEN_UP_MS / 10_000 {
        w.advance(10_000);
        renew_all(&mut w, &mut [&mut a, &mut b, &mut c]);
    }
    w.request(c.leave_request()).expect("it leaves");
    w.settle(&mut [&mut a, &mut b]);
    assert_eq!(w.member("a").statements().map(|s| s.given_up.len()), Some(0));
}

/// What the member knows from its own last response.
fn w_view(member: &HttpMember) -> HeartbeatView {
    HeartbeatView {
        member: member.id.clone(),
        member_epoch: member.epoch,
        group_epoch: member.epoch,
        accepts_stalled: false,
        withheld: None,
        values: Default::default(),
        accepts_differences: false,
        granted: None,
        assignment_count: None,
        member_state: MemberState::Stable,
        heartbeat_interval_ms: 0,
        session_timeout_ms: 0,
        lease_ms: 0,
        assignment_revision: member.revision,
        assignment: None,
        pending_revocation: BTreeSet::new(),
        taken: BTreeSet::new(),
        topic_ids: BTreeMap::new(),
        waited_at_most_ms: 0,
        notices: Vec::new(),
        accepts_statements: true,
        keys: Default::default(),
        upcoming: Default::default(),
        accepts_load: Default::default(),
    }
}

#[test]
fn a_partition_whose_work_goes_on_is_taken_and_free_after_one_session() {
    let (mut w, [mut a, mut b]) = members(["a", "b"], 4);
    let p = a.owned.first().cloned().expect("it owns two");
    let (all, kept) = (a.owned.clone(), without(&a.owned, &p));
    let mut v = w.heartbeat(gives_up(&a, &p)).expect("accepted");
    assert_eq!((v.pending_revocation.len(), &v.taken), (0, &[p.clone()].into()));
    let view = match w.request(Command::Describe) {
        Ok(Response::Group(view)) => view,
        other => panic!("{other:?}"),
    };
    assert!(view.stuck_because.iter().any(|s| s.partition == p && s.at_most_ms == SESSION_MS));
    // The function hangs, and the member renews the lease of everything else.
    for _ in 0..14 {
        w.advance(1_000);
        v = w.heartbeat(uses(gives_up(&a, &p), &all, &v)).expect("still a member");
        assert_eq!(v.taken, [p.clone()].into());
        let other = w.heartbeat(states(&b)).expect("accepted");
        b.apply(&other);
        assert!(!b.owned.contains(&p), "a may use it until its last deadline");
    }
    w.advance(1_000);
    v = w.heartbeat(uses(states(&a), &all, &v)).expect("still a member");
    assert!(v.taken.is_empty() && kept.iter().all(|x| w.member("a").assigned.contains_key(x)));
    renew_all(&mut w, &mut [&mut b]);
    assert!(b.owned.contains(&p));
    a.apply(&v);
}

#[test]
fn a_taken_partition_is_free_as_soon_as_the_member_confirms() {
    let (mut w, [a, mut b]) = members(["a", "b"], 4);
    let p = a.owned.first().cloned().expect("it owns two");
    let v = w.heartbeat(gives_up(&a, &p)).expect("accepted");
    let kept = without(&a.owned, &p);
    let v = w.heartbeat(uses(gives_up(&a, &p), &kept, &v)).expect("accepted");
    assert_eq!((v.taken.len(), v.pending_revocation.len()), (0, 0));
    renew_all(&mut w, &mut [&mut b]);
    assert!(b.owned.contains(&p));
}

/// The member is alone, so its target keeps the partition. Its function hangs, and a new grant would
/// let it start a second one beside it (`safety.md` 14).
#[test]
fn a_taken_partition_does_not_return_to_its_member_until_it_is_free() {
    for confirms in [true, false] {
        let (mut w, [a]) = members(["a"], 2);
        let p = Partition::new("t", 0);
        let token = w.group().owners[&p].token;
        let mut v = w.heartbeat(gives_up(&a, &p)).expect("accepted");
        for _ in 1..SESSION_MS / 1_000 {
            w.advance(1_000);
            v = w.heartbeat(uses(states(&a), &a.owned, &v)).expect("still a member");
            assert!(w.group().target[&a.id].contains(&p));
            assert_eq!(v.taken, [p.clone()].into());
            assert!(!w.member("a").assigned.contains_key(&p));
            assert_eq!(w.group().owners[&p].token, token);
        }
        let owned = if confirms { without(&a.owned, &p) } else { a.owned.clone() };
        w.advance(if confirms { 0 } else { 1_000 });
        v = w.heartbeat(uses(states(&a), &owned, &v)).expect("still a member");
        assert!(v.taken.is_empty());
        assert!(v.assignment.expect("it returns")[&p] > token);
    }
}

/// A member that is alone, or whose others have given the partition up too.
#[test]
fn a_partition_that_nobody_else_can_have_returns_under_a_new_token() {
    let (mut w, [mut a]) = members(["a"], 2);
    let p = Partition::new("t", 0);
    let token = w.group().owners[&p].token;
    let kept = without(&a.owned, &p);
    let v = w.heartbeat(uses(gives_up(&a, &p), &kept, &w_view(&a))).expect("accepted");
    w.advance(200);
    let v = if v.pending_revocation.is_empty() {
        v
    } else {
        w.heartbeat(uses(gives_up(&a, &p), &kept, &v)).expect("accepted")
    };
    let returned = v.assignment.as_ref().and_then(|x| x.get(&p)).expect("it returns");
    assert!(*returned > token);
    a.apply(&v);
    renew_all(&mut w, &mut [&mut a]);
    assert_eq!(a.owned.len(), 2);
}

/// A copy of the heartbeat arrives when the member uses the partition again, under the same grant
/// or a later one.
#[test]
fn a_late_copy_of_a_statement_frees_nothing() {
    let (mut w, [a, mut b]) = members(["a", "b"], 4);
    let p = a.owned.first().cloned().expect("it owns two");
    let late = uses(gives_up(&a, &p), &without(&a.owned, &p), &w_view(&a));
    // The member has its answer from another copy, and works on after a pause of rebalancing.
    assert_eq!(
        w.request(Command::Pause { for_ms: 60_000 }),
        Ok(Response::Paused { remaining_ms: 60_000 })
    );
    let v = w.heartbeat(late.clone()).expect("accepted");
    let v = w.heartbeat(uses(states(&a), &without(&a.owned, &p), &v)).expect("accepted");
    let token = v.assignment.as_ref().and_then(|x| x.get(&p)).copied().expect("it returns");
    let copy = w.heartbeat(late).expect("accepted");
    assert_eq!(copy.assignment.as_ref().and_then(|x| x.get(&p)), Some(&token));
    w.request(Command::Resume).expect("accepted");
    renew_all(&mut w, &mut [&mut b]);
    assert!(!b.owned.contains(&p));
}

#[test]
fn a_rebalance_timeout_takes_only_what_is_not_confirmed() {
    let (mut w, [a]) = members(["a"], 12);
    let mut b = HttpMember::new("b", &["t"]);
    w.join(&mut b);
    let mut v = w.heartbeat(states(&a)).expect("accepted");
    assert_eq!(v.pending_revocation.len(), 6);
    // One of the six functions hangs.
    let hangs = v.pending_revocation.first().cloned().expect("one of them");
    let mut owned = a.owned.clone();
    owned.retain(|p| *p == hangs || !v.pending_revocation.contains(p));
    for _ in 0..61 {
        w.advance(1_000);
        v = w.heartbeat(uses(states(&a), &owned, &v)).expect("it stays a member");
        let other = w.heartbeat(states(&b)).expect("accepted");
        b.apply(&other);
    }
    assert_eq!((b.owned.len(), &v.taken), (5, &[hangs.clone()].into()));
    assert_eq!(w.member("a").assigned.len(), 6);
    w.advance(SESSION_MS - 2_500);
    renew_all(&mut w, &mut [&mut b]);
    assert_eq!(b.owned.len(), 5);
    w.heartbeat(uses(states(&a), &owned, &v)).expect("it stays a member");
    w.advance(1_000);
    renew_all(&mut w, &mut [&mut b]);
    assert_eq!(b.owned.len(), 6);
    assert!(w.group().holds.is_empty());
}

/// The new process may run an older client, which does not obey.
#[test]
fn another_process_of_the_member_has_made_no_statement() {
    let (mut w, [a, b]) = members(["a", "b"], 4);
    w.heartbeat(leaves(&a)).expect("accepted");
    let mut next = HttpMember { incarnation: Incarnation(99), ..HttpMember::new("a", &["t"]) };
    let join = Heartbeat { predecessor_dead: true, ..next.join_request() };
    let v = w.heartbeat(join).expect("accepted");
    next.apply(&v);
    assert_eq!(w.member("a").statements(), None);
    w.settle(&mut [&mut next, &mut b.clone()]);
    assert_eq!(next.owned.len(), 2);
}

/// The next leader arms the timers in full (`safety.md` 19).
#[test]
fn a_new_leader_releases_a_taken_partition_after_a_full_session() {
    let (mut w, [a, mut b]) = members(["a", "b"], 4);
    let p = a.owned.first().cloned().expect("it owns two");
    let mut v = w.heartbeat(gives_up(&a, &p)).expect("accepted");
    w.advance(10_000);
    w.lead_with_older_metadata(w.metadata.clone());
    for passed in 1..=SESSION_MS / 1_000 {
        assert!(w.group().owners.get(&p).is_some_and(|o| o.member == a.id), "after {passed} s");
        w.advance(1_000);
        v = w.heartbeat(uses(states(&a), &a.owned, &v)).expect("still a member");
        let other = w.heartbeat(states(&b)).expect("accepted");
        b.apply(&other);
    }
    renew_all(&mut w, &mut [&mut b]);
    assert!(b.owned.contains(&p));
}

#[test]
fn the_reason_is_one_line_of_the_history() {
    let (mut w, [a]) = members(["a"], 12);
    let give_up = a.owned.iter().map(|p| (p.clone(), "one\ntwo\x1b[2J".into())).collect();
    w.heartbeat(Heartbeat { give_up, ..states(&a) }).expect("accepted");
    let log = format!("{:?}", w.log);
    assert!(log.contains(" and 2 more: one two [2J"), "{log}");
}

#[test]
fn invalid_statements_are_refused_with_the_name_of_the_field() {
    let (mut w, [a]) = members(["a"], 1);
    let p = Partition::new("t", 0);
    let long = [(p.clone(), "x".repeat(1_025))].into();
    for (h, field) in [
        (Heartbeat { epoch: 0, ..leaves(&a) }, "leaving_ms"),
        (Heartbeat { leaving_ms: Some(3_600_001), ..leaves(&a) }, "leaving_ms"),
        (Heartbeat { epoch: 0, ..gives_up(&a, &p) }, "give_up"),
        (Heartbeat { give_up: long, ..gives_up(&a, &p) }, "give_up"),
        (Heartbeat { obeys_taken: false, ..leaves(&a) }, "obeys_taken"),
    ] {
        assert_eq!(invalid_field(w.heartbeat(h)).as_deref(), Some(field));
    }
}

#[test]
fn taking_a_partition_from_a_dead_member_does_not_restart_its_session() {
    let (mut w, [a]) = members(["a"], 2);
    w.heartbeat(Heartbeat { leaving_ms: Some(10_000), ..states(&a) }).expect("accepted");
    w.advance(SESSION_MS - 1);
    assert!(w.history.values().any(|r| r.kind.as_str() == "taken"));
    assert_eq!(w.group().owners.len(), 2);
    w.advance(100);
    assert!(w.group().owners.is_empty());
}
