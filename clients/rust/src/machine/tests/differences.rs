//! A member whose coordinator lists only the new grants.

use super::*;
use baton_api_types::RequestField::*;

fn whole(revision: u64, assigned: &[(i32, u64)], pending: &[i32]) -> HeartbeatResponse {
    let accepts = vec![ObeysTaken, LeavingMs, GiveUp, Differences];
    HeartbeatResponse { accepts, ..ok(1, revision, assigned, pending) }
}

fn difference(revision: u64, new: &[(i32, u64)], pending: &[i32], count: u64) -> HeartbeatResponse {
    let mut response = whole(revision, new, pending);
    (response.granted, response.assignment_count) = (response.assignment.take(), Some(count));
    response
}

/// A member with the partitions 0, 1 and 2, and its first long poll, sent at 20.
fn polling() -> (MemberStateMachine, OutgoingHeartbeat) {
    let mut m = machine_with(|c| c.long_poll_ms = 200);
    let join = heartbeat(&mut m, 0);
    assert!(!join.body.differences);
    accept(&mut m, join.ticket, whole(10, &[(0, 5), (1, 6), (2, 7)], &[]), 20);
    let poll = heartbeat(&mut m, 20);
    assert!(poll.body.differences && poll.body.wait_ms > 0);
    (m, poll)
}

#[test]
fn the_next_poll_follows_at_once_and_lists_only_what_is_stopping() {
    let (mut m, poll) = polling();
    let effects = accept(&mut m, poll.ticket, difference(11, &[(3, 12)], &[1], 3), 30);
    assert_eq!(effects[1..], [Effect::Revoke(vec![(p(1), 6)]), Effect::Grant(vec![(p(3), 12)])]);
    let next = heartbeat(&mut m, 30);
    assert_eq!((owned(&next), next.body.assignment_revision), (vec![1], Some(11)));
    assert!(next.body.wait_ms > 0);

    m.callback_finished(Callback::Revoke, &[(p(1), 6)], 40 * MS);
    assert_eq!(heartbeat(&mut m, 40).body.owned, Some(vec![]));
}

#[test]
fn a_wrong_count_renews_nothing_and_asks_for_the_whole_assignment() {
    let (mut m, poll) = polling();
    assert_eq!(accept(&mut m, poll.ticket, difference(11, &[(3, 12)], &[], 3), 30), []);
    let retry = heartbeat(&mut m, 200);
    assert_eq!((retry.body.differences, retry.body.assignment_revision), (false, Some(10)));
    let effects = accept(&mut m, retry.ticket, whole(11, &[(0, 5), (1, 6), (3, 12)], &[]), 210);
    assert!(matches!(&effects[1], Effect::Lose { granted, .. } if *granted == [(p(2), 7)]));
    assert!(heartbeat(&mut m, 210).body.differences);
}

#[test]
fn a_lost_partition_is_owned_until_its_handler_has_returned() {
    let (mut m, poll) = polling();
    let taken = HeartbeatResponse { taken: topic(&[0]), ..difference(11, &[], &[], 2) };
    accept(&mut m, poll.ticket, taken, 900);
    let poll = heartbeat(&mut m, 1_000);
    assert!(matches!(effects(&mut m)[..], [Effect::Lose { .. }]));
    assert_eq!(owned(&poll), [0]);
}

#[test]
fn a_stopping_partition_that_no_list_has_is_lost() {
    let (mut m, poll) = polling();
    accept(&mut m, poll.ticket, difference(11, &[], &[0], 2), 30);
    let poll = heartbeat(&mut m, 30);
    let effects = accept(&mut m, poll.ticket, difference(12, &[], &[], 2), 40);
    assert!(matches!(&effects[1], Effect::Lose { granted, .. } if *granted == [(p(0), 5)]));
}
