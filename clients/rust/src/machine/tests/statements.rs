//! What the member states about its partitions.

use super::*;
use baton_api_types::RequestField;

/// A response of a coordinator that accepts statements.
fn accepting(r: HeartbeatResponse) -> HeartbeatResponse {
    let accepts = vec![RequestField::ObeysTaken, RequestField::LeavingMs, RequestField::GiveUp];
    HeartbeatResponse { accepts, ..r }
}

/// As `joined`, but the coordinator accepts statements.
fn stating() -> MemberStateMachine {
    let mut m = joined(|_| {});
    let b = heartbeat(&mut m, 120);
    assert!(!b.body.obeys_taken, "no response has shown yet that the server knows the field");
    accept(&mut m, b.ticket, accepting(ok(1, 10, &[], &[])), 130);
    m
}

#[test]
fn each_partition_is_confirmed_when_its_own_use_has_ended() {
    let mut m = stating();
    let b = heartbeat(&mut m, 230);
    assert!(b.body.obeys_taken);
    accept(&mut m, b.ticket, accepting(ok(2, 11, &[], &[0, 1])), 240);
    m.callback_finished(Callback::Revoke, &[(p(1), 6)], 250 * MS);
    let b = heartbeat(&mut m, 250);
    assert_eq!((b.body.assignment_revision, owned(&b)), (Some(11), vec![0]));
    // The second one ends while the confirmation is on its way.
    m.callback_finished(Callback::Revoke, &[(p(0), 5)], 255 * MS);
    accept(&mut m, b.ticket, accepting(ok(2, 11, &[], &[0])), 260);
    let b = heartbeat(&mut m, 260);
    assert_eq!((b.body.assignment_revision, owned(&b)), (Some(11), vec![]));
}

#[test]
fn a_member_leaves_when_the_coordinator_knows_it_and_every_use_has_ended() {
    let mut m = stating();
    m.leave_within(25_000, 140 * MS);
    assert_eq!(effects(&mut m), vec![Effect::Revoke(vec![(p(0), 5), (p(1), 6)])]);
    let b = heartbeat(&mut m, 140);
    assert_eq!((b.body.leaving_ms, owned(&b)), (Some(25_000), vec![0, 1]));
    m.callback_finished(Callback::Revoke, &[(p(0), 5), (p(1), 6)], 150 * MS);
    assert!(!m.can_leave(), "it could be given a partition that it never learns of");
    // Another member has released partition 2 meanwhile.
    accept(&mut m, b.ticket, accepting(ok(2, 13, &[], &[0, 1, 2])), 160);
    assert!(m.can_leave());
    assert_eq!(m.seen(), 13, "the leave covers everything that the member was given");
}

#[test]
fn a_member_that_reaches_no_server_does_not_wait_to_say_that_it_leaves() {
    let mut m = stating();
    m.leave_within(25_000, 140 * MS);
    m.callback_finished(Callback::Revoke, &[(p(0), 5), (p(1), 6)], 140 * MS);
    for at in [140, 300, 500] {
        assert!(!m.can_leave());
        let b = heartbeat(&mut m, at);
        m.handle_response(b.ticket, HeartbeatOutcome::NoAnswer, (at + 10) * MS);
    }
    assert!(m.can_leave());
}

#[test]
fn a_member_of_an_older_cluster_leaves_as_before() {
    let mut m = joined(|_| {});
    m.leave_within(25_000, 40 * MS);
    let b = heartbeat(&mut m, 120);
    assert_eq!((b.body.leaving_ms, b.body.obeys_taken), (None, false));
    m.callback_finished(Callback::Revoke, &[(p(0), 5), (p(1), 6)], 130 * MS);
    assert!(m.can_leave());
}

#[test]
fn a_partition_that_was_given_up_starts_again_only_under_a_new_token() {
    let mut m = stating();
    assert!(!m.give_up(&(p(0), 4), "an earlier grant", true, 140 * MS));
    assert!(m.give_up(&(p(0), 5), "it fails", true, 140 * MS));
    assert_eq!(effects(&mut m), vec![Effect::Stop(vec![(p(0), 5)])]);
    let b = heartbeat(&mut m, 140);
    let given_up: Vec<_> = b.body.give_up.iter().map(|g| (g.partition, &g.reason[..])).collect();
    assert_eq!((given_up, owned(&b)), (vec![(0, "it fails")], vec![]));
    // The response does not know it yet, for example because it comes from another leader.
    let e = accept(&mut m, b.ticket, accepting(ok(1, 11, &[(0, 5), (1, 6)], &[])), 150);
    assert!(!e.iter().any(|e| matches!(e, Effect::Grant(_))), "{e:?}");
    let b = heartbeat(&mut m, 250);
    assert_eq!(b.body.give_up.len(), 1, "it is repeated");
    accept(&mut m, b.ticket, accepting(ok(2, 12, &[(1, 6)], &[0])), 260);
    let b = heartbeat(&mut m, 260);
    assert_eq!((b.body.assignment_revision, b.body.give_up.len()), (Some(12), 0));
    // No other member can have it.
    let e = accept(&mut m, b.ticket, accepting(ok(2, 14, &[(0, 13), (1, 6)], &[])), 270);
    assert_eq!(e[1], Effect::Grant(vec![(p(0), 13)]));
}

/// The function hangs: the partition is taken, and the others are renewed.
#[test]
fn a_given_up_partition_ends_at_its_last_deadline() {
    let mut m = stating();
    assert!(m.give_up(&(p(0), 5), "no progress", false, 140 * MS));
    assert_eq!(effects(&mut m), vec![Effect::Revoke(vec![(p(0), 5)])]);
    let b = heartbeat(&mut m, 140);
    assert_eq!(owned(&b), vec![0]);
    let taken = HeartbeatResponse { taken: topic(&[0]), ..ok(2, 12, &[(1, 6)], &[]) };
    let e = accept(&mut m, b.ticket, accepting(taken), 150);
    assert_eq!(
        e[..2],
        [Effect::Cap((p(0), 5), 1_120 * MS), Effect::Lease { deadline: 1_140 * MS }]
    );
    m.tick(1_120 * MS);
    let lost = Effect::Lose { granted: vec![(p(0), 5)], reason: StopReason::Taken, at: 1_120 * MS };
    assert_eq!(effects(&mut m), vec![lost]);
}

/// A balancer leads to an older server. Its refusal of the new fields costs no partition.
#[test]
fn an_older_server_that_refuses_the_fields_ends_nothing() {
    let mut m = stating();
    let b = heartbeat(&mut m, 230);
    assert_eq!(refuse(&mut m, b.ticket, code::INVALID_FIELD, 240), vec![]);
    let b = heartbeat(&mut m, 400);
    assert_eq!((b.body.obeys_taken, owned(&b)), (false, vec![]));
}

#[test]
fn a_leaving_member_loses_only_what_the_response_no_longer_lists() {
    for states in [false, true] {
        let respond = |r| if states { accepting(r) } else { r };
        let mut m = if states { stating() } else { joined(|_| {}) };
        m.leave_within(25_000, 140 * MS);
        effects(&mut m);
        let b = heartbeat(&mut m, 230);
        let e = accept(&mut m, b.ticket, respond(ok(2, 11, &[(0, 5)], &[1])), 240);
        assert_eq!(e, vec![Effect::Lease { deadline: 1_230 * MS }], "both may finish their work");

        let b = heartbeat(&mut m, 340);
        let e = accept(&mut m, b.ticket, respond(ok(2, 12, &[], &[1])), 350);
        let lost =
            Effect::Lose { granted: vec![(p(0), 5)], reason: StopReason::Taken, at: 350 * MS };
        assert_eq!(e, vec![Effect::Lease { deadline: 1_340 * MS }, lost]);
        m.callback_finished(Callback::Revoke, &[(p(0), 5), (p(1), 6)], 360 * MS);
        assert_eq!(effects(&mut m), vec![Effect::Stop(vec![(p(1), 6)])]);
        assert!(!m.can_leave());
        m.callback_finished(Callback::Lost, &[(p(0), 5)], 370 * MS);
        assert!(m.can_leave());
    }
}
