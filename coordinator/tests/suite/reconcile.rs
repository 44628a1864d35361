//! Reconciliation: a partition is revoked, confirmed and then assigned to its next owner.

use crate::common::*;

#[test]
fn revoked_partition_goes_to_the_next_owner_after_confirmation() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let (mut a, mut b) = (HttpMember::new("a", &["t"]), HttpMember::new("b", &["t"]));
    w.join(&mut a);
    assert_eq!(a.owned.len(), 4);
    w.advance(200);
    let v = w.join(&mut b);
    assert_eq!((b.owned.len(), v.member_state), (0, MemberState::UnreleasedPartitions));
    let v = w.renew(&mut a);
    assert_eq!((v.member_state, v.pending_revocation.len()), (MemberState::UnrevokedPartitions, 2));
    assert_eq!(w.renew(&mut b).assignment.map(|x| x.len()).unwrap_or(0), 0, "not confirmed");
    w.renew(&mut a); // owns the two it keeps, at the new revision: that confirms
    w.renew(&mut b);
    assert_eq!((a.owned.len(), b.owned.len()), (2, 2));
    assert!(a.owned.is_disjoint(&b.owned));
    w.settle(&mut [&mut a, &mut b]);
}

#[test]
fn fencing_tokens_increase_across_deletion_of_the_group() {
    let mut w = ShardHarness::new(&[("t", 1)]);
    let mut last = 0;
    for round in 0..3 {
        let mut a = HttpMember::new(&format!("a{round}"), &["t"]);
        w.join(&mut a);
        let token = w.member(&format!("a{round}")).assigned[&Partition::new("t", 0)].token.0;
        assert!(token > last, "{token} after {last}");
        last = token;
        assert_eq!(w.request(a.leave_request()), Ok(Response::Left));
        assert_eq!(w.request(Command::DeleteGroup { force: false }), Ok(Response::Deleted));
        w.advance(200);
    }
}

/// KIP-848: a missing field means that the value has not changed.
#[test]
fn missing_owned_set_confirms_nothing() {
    let (mut w, mut a, _b) = rebalance_in_progress();
    let mut h = a.heartbeat_request();
    h.owned = None;
    let v = w.heartbeat(h).expect("accepted");
    assert_eq!((v.member_state, v.pending_revocation.len()), (MemberState::UnrevokedPartitions, 2));
    a.apply(&v);
    assert_eq!(
        w.renew(&mut a).pending_revocation.len(),
        0,
        "the owned set confirms the revocation"
    );
}

/// Rule 8: this is a delayed copy of a heartbeat from before the revocation.
#[test]
fn earlier_revision_confirms_nothing() {
    let (mut w, a, _b) = rebalance_in_progress();
    let mut h = a.heartbeat_request();
    h.owned = Some(Default::default());
    h.assignment_revision = AssignmentRevision(a.revision.0 - 1);
    let v = w.heartbeat(h).expect("accepted");
    assert_eq!(v.pending_revocation.len(), 2);
}

#[test]
fn revision_above_the_current_one_is_rejected() {
    let (mut w, a, _b) = rebalance_in_progress();
    let mut h = a.heartbeat_request();
    h.assignment_revision = AssignmentRevision(a.revision.0 + 1);
    assert!(matches!(
        w.heartbeat(h),
        Err(GroupError::Invalid { field, .. }) if field == "assignment_revision"
    ));
}

/// Rule 8.
#[test]
fn confirmed_partition_is_free_while_others_are_still_pending() {
    let mut w = ShardHarness::new(&[("t", 4)]);
    let (mut a, mut b) = (HttpMember::new("a", &["t"]), HttpMember::new("b", &["t"]));
    w.join(&mut a);
    w.settle(&mut [&mut a]);
    let before = w.member("a").epoch;
    w.join(&mut b);
    w.advance(200);
    let v = w.renew(&mut a);
    let asked: Vec<Partition> = v.pending_revocation.iter().cloned().collect();
    assert_eq!(asked.len(), 2);
    assert_eq!(
        (w.member("a").epoch, w.member("a").previous_epoch <= before),
        (before, true),
        "the epoch changes when all revocations are confirmed"
    );
    // a releases one of the two partitions.
    a.owned.insert(asked[1].clone());
    let v = w.renew(&mut a);
    assert_eq!(
        v.pending_revocation,
        BTreeSet::from([asked[1].clone()]),
        "the other revocation is pending"
    );
    assert!(!w.group().owners.contains_key(&asked[0]), "free");
    w.advance(200);
    w.renew(&mut b);
    assert_eq!(b.owned, BTreeSet::from([asked[0].clone()]));
    a.owned.remove(&asked[1]);
    let v = w.renew(&mut a);
    assert!(v.pending_revocation.is_empty());
    let m = w.member("a");
    assert_eq!((m.state, m.epoch, m.previous_epoch), (MemberState::Stable, before + 1, before));
    w.settle(&mut [&mut a, &mut b]);
}

#[test]
fn confirmed_partitions_are_free_when_a_newer_target_revokes_more() {
    let mut w = ShardHarness::new(&[("t", 6)]);
    let (mut a, mut b, mut c) =
        (HttpMember::new("a", &["t"]), HttpMember::new("b", &["t"]), HttpMember::new("c", &["t"]));
    w.join(&mut a);
    w.settle(&mut [&mut a]);
    let first = w.member("a").epoch;
    w.join(&mut b);
    w.advance(2_000);
    let v = w.renew(&mut a);
    assert_eq!(v.pending_revocation.len(), 3);
    w.join(&mut c);
    w.advance(2_000);
    let (v, before) = (w.renew(&mut a), v);
    assert_eq!(v.pending_revocation.len(), 1, "one partition for c");
    let m = w.member("a");
    assert_eq!(
        (m.state, m.epoch, m.previous_epoch, m.assigned.len()),
        (MemberState::UnrevokedPartitions, first + 1, first, 2)
    );
    assert!(
        before.pending_revocation.iter().all(|p| w
            .group()
            .owners
            .get(p)
            .is_none_or(|o| o.member != a.id)),
        "{:?}",
        w.group().owners
    );
    w.renew(&mut a);
    let m = w.member("a");
    assert_eq!(
        (m.epoch, m.previous_epoch, m.pending.len()),
        (w.group().target_epoch, first + 1, 0)
    );
    w.settle(&mut [&mut a, &mut b, &mut c]);
}

/// Rule 7: a member that rejoins may still use a grant from a response that is on its way.
#[test]
fn rejoin_frees_only_grants_up_to_its_revision() {
    let (mut w, mut a, b) = two_stable_members(4);
    let (known, unheard) = (a.owned.clone(), b.owned.clone());
    w.request(b.leave_request()).expect("the leave is accepted");
    w.advance(2_000);
    w.heartbeat(a.heartbeat_request()).expect("accepted, the response is lost");
    assert_eq!(w.member("a").assigned.len(), 4);
    let mut b = HttpMember { incarnation: Incarnation(77), ..HttpMember::new("b", &["t"]) };
    w.join(&mut b);
    w.advance(2_000);
    w.renew(&mut b);
    assert_eq!(w.group().target[&b.id].len(), 2);
    let theirs: BTreeSet<Partition> = w.group().target[&b.id].iter().cloned().collect();
    let v = w.join(&mut a);
    assert_eq!(
        v.pending_revocation,
        theirs.intersection(&unheard).cloned().collect(),
        "unknown grants are revoked"
    );
    w.renew(&mut b);
    assert_eq!(b.owned, theirs.intersection(&known).cloned().collect(), "known grants are free");
    w.settle(&mut [&mut a, &mut b]);
    assert_eq!(b.owned, theirs);
}

/// KAFKA-19431.
#[test]
fn partitions_of_an_unsubscribed_topic_are_revoked_before_the_next_target() {
    let mut w = ShardHarness::new(&[("t", 2), ("u", 2)]);
    let mut a = HttpMember::new("a", &["t", "u"]);
    w.join(&mut a);
    let epoch = w.group().epoch;
    let mut h = a.heartbeat_request();
    h.subscribed_topics = Some(topics(&["t"]));
    let v = w.heartbeat(h).expect("accepted");
    assert_eq!(v.pending_revocation, partition_set(&[("u", 0), ("u", 1)]));
    assert!(w.group().epoch > epoch);
}

#[test]
fn new_epoch_with_the_same_partitions_keeps_the_revision() {
    let mut w = ShardHarness::new(&[("t", 1), ("u", 1)]);
    let (mut a, mut b) = (KafkaMember::new("a", &["t"]), KafkaMember::new("b", &["u"]));
    w.join_kafka(&mut a);
    w.settle_kafka(&mut [&mut a]);
    let (revision, epoch) = (w.member("a").assignment_revision, a.epoch);
    w.join_kafka(&mut b);
    w.settle_kafka(&mut [&mut a, &mut b]);
    assert!(a.epoch > epoch);
    assert_eq!(w.member("a").assignment_revision, revision);
}

#[test]
fn change_of_one_topic_keeps_the_tokens_of_all_other_partitions() {
    let mut w = ShardHarness::new(&[("t", 4), ("u", 2)]);
    let (mut a, mut b) = (HttpMember::new("a", &["t", "u"]), HttpMember::new("b", &["t", "u"]));
    w.join(&mut a);
    w.join(&mut b);
    w.settle(&mut [&mut a, &mut b]);
    let tokens = |w: &ShardHarness, topic: &str, below: i32| -> Vec<(Partition, FencingToken)> {
        w.group()
            .owners
            .iter()
            .filter(|(p, _)| p.topic.as_str() == topic && p.partition < below)
            .map(|(p, o)| (p.clone(), o.token))
            .collect()
    };
    let (t, u) = (tokens(&w, "t", 4), tokens(&w, "u", 2));
    w.declare("t", 6);
    for m in [&mut a, &mut b] {
        assert!(w.renew(m).pending_revocation.is_empty(), "no revocation");
    }
    w.settle(&mut [&mut a, &mut b]);
    assert_eq!((tokens(&w, "t", 4), tokens(&w, "u", 2)), (t.clone(), u));
    // With one member no partition moves for balance.
    w.request(b.leave_request()).expect("the leave is accepted");
    w.settle(&mut [&mut a]);
    let t = tokens(&w, "t", 6);
    w.delete_topic("u");
    assert_eq!(w.renew(&mut a).pending_revocation, [0, 1].map(|p| Partition::new("u", p)).into());
    w.settle(&mut [&mut a]);
    assert_eq!(tokens(&w, "t", 6), t);
}

#[test]
fn owned_is_needless_only_if_no_later_state_lets_it_confirm_anything() {
    use baton_coordinator::reconcile::owned_is_needless;
    let (mut w, mut a, _) = two_stable_members(6);
    let (outdated, idle) = (w.group().clone(), a.heartbeat_request());
    assert!(owned_is_needless(&outdated, &idle));
    let give_up = [(Partition::new("t", 0), "it fails".to_string())].into();
    for other in [Heartbeat { give_up, ..idle.clone() }, Heartbeat { epoch: 0, ..idle.clone() }] {
        assert!(!owned_is_needless(&outdated, &other));
    }
    w.join(&mut HttpMember::new("c", &["t"]));
    w.advance(200);
    assert_eq!(w.renew(&mut a).pending_revocation.len(), 1);
    let confirmation = a.heartbeat_request();
    assert!(!owned_is_needless(&outdated, &confirmation));
    assert!(!owned_is_needless(w.group(), &confirmation));
}
