//! Responses that list only the new grants (rule 55).

use crate::{
    common::*,
    keys::{change, send},
    placement::add,
};
use baton_coordinator::types::keys::KEYS_TOPIC;

fn request(member: &HttpMember) -> Heartbeat {
    let owned = Some(BTreeSet::new());
    Heartbeat { obeys_taken: true, differences: true, owned, ..member.heartbeat_request() }
}

/// One member with 500 keys.
fn start() -> (ShardHarness, HttpMember) {
    let (mut h, mut a) = (ShardHarness::new(&[]), HttpMember::new("a", &[KEYS_TOPIC]));
    add(&mut h, "k", 500);
    assert!(h.join(&mut a).accepts_differences);
    h.heartbeat(request(&a)).unwrap();
    (h, a)
}

fn granted(view: &HeartbeatView) -> Vec<&str> {
    let granted = view.granted.as_ref().expect("a difference");
    granted.keys().map(|p| view.keys[&p.partition].as_str()).collect()
}

#[test]
fn a_response_has_only_the_changes_and_a_short_report_releases_nothing_else() {
    let (mut h, mut a) = start();
    let values = [("new".into(), "red".into())].into();
    send(&mut h, KeysChange { values, ..change(&["new"], &["k0"]) }).unwrap();
    let view = h.heartbeat(request(&a)).unwrap();
    assert_eq!((granted(&view), view.assignment_count), (vec!["new"], Some(500)));
    assert_eq!((view.keys.len(), view.values.len(), view.pending_revocation.len()), (1, 1, 1));
    assert_eq!((&view.assignment, &view.notices), (&None, &vec![]));

    a.revision = view.assignment_revision;
    let view = h.heartbeat(request(&a)).unwrap();
    assert_eq!((view.granted, view.pending_revocation.len()), (None, 0));
    assert_eq!(h.group().owners.len(), 500);
}

#[test]
fn lost_responses_are_made_up_for_by_any_leader() {
    for (lost, changes_leader) in [(1, false), (300, false), (1, true)] {
        let (mut h, a) = start();
        for n in 0..lost {
            add(&mut h, &format!("lost{n}-"), 1);
            h.heartbeat(request(&a)).unwrap();
        }
        if changes_leader {
            h.shard = Shard::restore(1, Limits::default(), &h.shard.snapshot()).unwrap();
            h.pass_metadata();
            h.shard.lead(2, 2, h.now);
        }
        add(&mut h, "last", 1);
        assert_eq!(granted(&h.heartbeat(request(&a)).unwrap()).len(), lost + 1);
    }
}

#[test]
fn a_revision_from_before_the_join_gets_the_whole_assignment() {
    let (mut h, a) = start();
    // The process does not know that a late copy of its join has arrived.
    h.heartbeat(a.join_request()).unwrap();
    let view = h.heartbeat(request(&a)).unwrap();
    assert_eq!((view.granted, view.assignment.map(|all| all.len())), (None, Some(500)));
}

#[test]
fn only_a_member_that_obeys_taken_may_ask() {
    let (mut h, a) = start();
    let plain = Heartbeat { obeys_taken: false, ..request(&a) };
    assert_eq!(invalid_field(h.heartbeat(plain)).as_deref(), Some("obeys_taken"));
    let join = Heartbeat { epoch: 0, ..request(&a) };
    assert_eq!(invalid_field(h.heartbeat(join)).as_deref(), Some("differences"));
}
