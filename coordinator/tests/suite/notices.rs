//! Accepted heartbeats that do not achieve what their sender may expect say so.

use crate::common::*;

fn ignored(view: &HeartbeatView) -> bool {
    view.notices.iter().any(|n| matches!(n, Notice::MetadataIgnored { .. }))
}

/// The second join was sent before the response to the first one, so it counts as a retry.
#[test]
fn repeated_join_with_another_subscription_says_that_it_was_taken_for_a_retry() {
    let mut w = ShardHarness::new(&[("t", 2), ("u", 2)]);
    let mut a = HttpMember::new("a", &["t"]);
    let join = a.join_request();
    assert_eq!(w.heartbeat(join.clone()).expect("accepted").notices, []);
    assert_eq!(w.heartbeat(join.clone()).expect("a retry").notices, []);
    let others: [fn(&mut Heartbeat); 7] = [
        |h| h.subscribed_topics = Some(topics(&["u"])),
        |h| h.subscribed_regex = Some("u.*".into()),
        |h| h.assignor = Some("range".into()),
        |h| h.rack = Some("north".into()),
        |h| h.capacity = Some(7),
        |h| h.rebalance_timeout_ms = Some(30_000),
        |h| h.instance_id = Some("one".into()),
    ];
    for (i, change) in others.iter().enumerate() {
        let mut other = join.clone();
        change(&mut other);
        assert!(ignored(&w.heartbeat(other).expect("accepted")), "change {i}");
    }
    // The notice says how to make the change.
    let mut changed = Heartbeat { subscribed_topics: Some(topics(&["u"])), ..join };
    let v = w.heartbeat(changed.clone()).expect("accepted");
    let Some(Notice::MetadataIgnored { epoch, revision }) = v.notices.first() else {
        panic!("{v:?}")
    };
    (changed.epoch, changed.assignment_revision) = (*epoch, *revision);
    a.apply(&v);
    changed.owned = Some(a.owned.clone());
    assert_eq!(w.heartbeat(changed).expect("accepted").notices, []);
    assert_eq!(*w.member("a").subscribed, topics(&["u"]));
}

/// The other protocols have no retries of this kind: a repeated join has the new subscription.
#[test]
fn repeated_join_of_a_kafka_member_changes_its_subscription() {
    let mut w = ShardHarness::new(&[("t", 2), ("u", 2)]);
    w.join_kafka(&mut KafkaMember::new("a", &["t"]));
    let mut again = KafkaMember::new("a", &["u"]);
    w.join_kafka(&mut again);
    w.settle_kafka(&mut [&mut again]);
    assert!(w.member("a").assigned.keys().all(|p| p.topic.as_str() == "u"));
    assert_eq!(again.partitions().len(), 2);
}

#[test]
fn heartbeat_that_cannot_confirm_a_revocation_says_what_to_send() {
    let (mut w, mut a, _b) = rebalance_in_progress();
    let revision = w.member("a").assignment_revision;
    let unconfirmed = vec![Notice::RevocationUnconfirmed { partitions: 2, revision }];
    for _ in 0..3 {
        w.advance(1_000);
        let silent = Heartbeat { owned: None, ..a.heartbeat_request() };
        assert_eq!(w.heartbeat(silent).expect("accepted").notices, unconfirmed);
    }
    let owned = Some((0..4).map(|number| Partition::new("misspelled", number)).collect());
    let misspelled = Heartbeat { owned, assignment_revision: revision, ..a.heartbeat_request() };
    assert_eq!(w.heartbeat(misspelled).expect("accepted").notices, unconfirmed);
    let old = Heartbeat { assignment_revision: AssignmentRevision(1), ..a.heartbeat_request() };
    assert_eq!(w.heartbeat(old).expect("accepted").notices, unconfirmed);
    let Ok(Response::Group(view)) = w.request(Command::Describe) else { panic!("no group") };
    assert_eq!(view.stuck_because.len(), 2);
    for s in view.stuck_because {
        assert!(s.reason.contains("without a list of partitions confirms nothing"), "{}", s.reason);
    }
    // A member that still uses the partitions names them and needs no advice.
    let mut owned = a.owned.clone();
    owned.extend(w.member("a").pending.keys().cloned());
    let busy = Heartbeat { owned: Some(owned), ..a.heartbeat_request() };
    assert_eq!(w.heartbeat(busy).expect("accepted").notices, []);
    assert_eq!(w.renew(&mut a).notices, []);
    assert!(w.member("a").pending.is_empty());
}

#[test]
fn idle_member_that_omits_its_partitions_needs_no_advice() {
    let (mut w, a, _) = two_stable_members(6);
    let idle = Heartbeat { owned: None, wait_ms: 3_000, ..a.heartbeat_request() };
    let long_poll = w.send(Command::Heartbeat(idle));
    w.join(&mut HttpMember::new("c", &["t"]));
    w.advance(200);
    let Some(Ok(Response::Heartbeat(v))) = w.response(long_poll) else { panic!("no response") };
    assert_eq!((v.pending_revocation.len(), v.notices), (1, vec![]));
}
