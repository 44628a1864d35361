//! Tests with a lease of 1,000 ms and a heartbeat interval of 100 ms. All times are in ms.

mod clock_jumps;
mod differences;
mod schedule;
mod statements;
mod strain;

use super::*;
use crate::clock::MS;
use baton_api_types::{AssignedPartition, AssignedTopic, MemberState, TopicPartitions};

fn machine_with(edit: impl FnOnce(&mut Config)) -> MemberStateMachine {
    let mut config = Config {
        member_id: "m".into(),
        member_id_is_random: false,
        topics: vec!["t".into()],
        rebalance_timeout_ms: 5_000,
        instance_id: None,
        rack: None,
        assignor: None,
        predecessor_dead: false,
        long_poll_ms: 0,
        request_timeout_ms: 1_500,
        self_fencing: true,
    };
    edit(&mut config);
    let mut n = 0;
    MemberStateMachine::new(
        config,
        Box::new(move || {
            n += 1;
            n
        }),
    )
}
fn p(n: i32) -> Partition {
    Partition::new("t", n)
}
fn topic(partitions: &[i32]) -> Vec<TopicPartitions> {
    if partitions.is_empty() {
        vec![]
    } else {
        vec![TopicPartitions {
            topic: "t".into(),
            partitions: partitions.to_vec(),
            keys: Default::default(),
        }]
    }
}
fn ok(epoch: i32, revision: u64, assigned: &[(i32, u64)], pending: &[i32]) -> HeartbeatResponse {
    let partitions = assigned
        .iter()
        .map(|(partition, token)| AssignedPartition {
            value: None,
            partition: *partition,
            token: *token,
            key: None,
        })
        .collect();
    HeartbeatResponse {
        member_id: "m".into(),
        member_epoch: epoch,
        group_epoch: epoch,
        member_state: MemberState::Stable,
        heartbeat_interval_ms: 100,
        session_timeout_ms: 1_200,
        lease_ms: 1_000,
        assignment_revision: revision,
        assignment: Some(vec![AssignedTopic {
            topic: "t".into(),
            topic_id: String::new(),
            partitions,
        }]),
        granted: None,
        assignment_count: None,
        pending_revocation: topic(pending),
        taken: vec![],
        waited_at_most_ms: 0,
        notices: vec![],
        accepts: vec![],
        upcoming: Default::default(),
    }
}
fn accept(
    m: &mut MemberStateMachine,
    t: HeartbeatTicket,
    r: HeartbeatResponse,
    ms: u64,
) -> Vec<Effect> {
    m.handle_response(t, HeartbeatOutcome::Accepted(Box::new(r)), ms * MS);
    effects(m)
}
fn refuse(m: &mut MemberStateMachine, t: HeartbeatTicket, code: &str, ms: u64) -> Vec<Effect> {
    m.handle_response(t, HeartbeatOutcome::Refused(Problem::new(code, "")), ms * MS);
    effects(m)
}
fn effects(m: &mut MemberStateMachine) -> Vec<Effect> {
    std::iter::from_fn(|| m.next_effect()).collect()
}
/// The heartbeat that is due at `ms`.
fn heartbeat(m: &mut MemberStateMachine, ms: u64) -> OutgoingHeartbeat {
    m.next_heartbeat(ms * MS).unwrap_or_else(|| {
        panic!("no heartbeat is due at {ms}, the next wakeup is {}", m.next_wakeup() / MS)
    })
}
fn owned(b: &OutgoingHeartbeat) -> Vec<i32> {
    b.body.owned.as_ref().expect("a report").iter().flat_map(|o| o.partitions.clone()).collect()
}
/// A member that joined at 0 with partitions 0 and 1 at revision 10, and confirmed them at 20. Its
/// deadline is 1,020.
fn joined(edit: impl FnOnce(&mut Config)) -> MemberStateMachine {
    let mut m = machine_with(edit);
    let b = heartbeat(&mut m, 0);
    assert_eq!(
        (b.body.member_epoch, b.body.assignment_revision, b.body.subscribed_topics.clone()),
        (0, Some(0), Some(vec!["t".into()]))
    );
    let e = accept(&mut m, b.ticket, ok(1, 10, &[(0, 5), (1, 6)], &[]), 20);
    assert_eq!(
        e,
        vec![
            Effect::Joined,
            Effect::Lease { deadline: 1_000 * MS },
            Effect::Grant(vec![(p(0), 5), (p(1), 6)])
        ]
    );
    let b = heartbeat(&mut m, 20);
    assert_eq!(
        (b.body.member_epoch, b.body.assignment_revision, owned(&b), b.body.subscribed_topics),
        (1, Some(10), vec![], None)
    );
    assert_eq!(
        accept(&mut m, b.ticket, ok(1, 10, &[], &[]), 30),
        vec![Effect::Lease { deadline: 1_020 * MS }]
    );
    assert!(m.next_heartbeat(31 * MS).is_none(), "no heartbeat before the interval");
    m
}

#[test]
fn an_old_assignment_revision_only_renews_the_lease() {
    let mut m = joined(|_| {});
    for (at, revision) in [(200, 10), (400, 9)] {
        let b = heartbeat(&mut m, at);
        let e = accept(&mut m, b.ticket, ok(1, revision, &[(2, 99)], &[0]), at + 50);
        assert_eq!(e, vec![Effect::Lease { deadline: (at + 1_000) * MS }]);
    }
    let b = heartbeat(&mut m, 600);
    assert_eq!((b.body.assignment_revision, owned(&b)), (Some(10), vec![]));
}

#[test]
fn a_response_after_its_own_deadline_grants_nothing() {
    let mut m = machine_with(|_| {});
    let b = heartbeat(&mut m, 0);
    assert_eq!(accept(&mut m, b.ticket, ok(1, 10, &[(0, 5)], &[]), 1_000), vec![]);
    let b = heartbeat(&mut m, 3_000);
    assert_eq!(b.body.member_epoch, 0, "the member rejoins");
}

#[test]
fn a_newer_revision_without_an_assignment_is_ignored() {
    let mut m = joined(|_| {});
    let b = heartbeat(&mut m, 200);
    let mut r = ok(2, 11, &[], &[]);
    r.assignment = None;
    assert_eq!(accept(&mut m, b.ticket, r, 210), vec![]);
}

#[test]
fn a_revocation_is_confirmed_as_soon_as_the_callback_returns() {
    let mut m = joined(|_| {});
    let b = heartbeat(&mut m, 200);
    let e = accept(&mut m, b.ticket, ok(2, 11, &[(1, 6)], &[0]), 210);
    assert_eq!(e, vec![Effect::Lease { deadline: 1_200 * MS }, Effect::Revoke(vec![(p(0), 5)])]);
    // During the callback heartbeats renew the lease and list the partition at the old revision.
    let b = heartbeat(&mut m, 320);
    assert_eq!((b.body.assignment_revision, owned(&b)), (Some(10), vec![0]));
    accept(&mut m, b.ticket, ok(2, 11, &[(1, 6)], &[0]), 330);
    m.callback_finished(Callback::Revoke, &[(p(0), 5)], 340 * MS);
    assert_eq!(effects(&mut m), vec![Effect::Stop(vec![(p(0), 5)])]);
    let b = heartbeat(&mut m, 340);
    assert_eq!((b.body.assignment_revision, owned(&b)), (Some(11), vec![]));
    // The confirmation is repeated until it is answered.
    m.handle_response(b.ticket, HeartbeatOutcome::NoAnswer, 400 * MS);
    let b = heartbeat(&mut m, 600);
    assert_eq!((b.body.assignment_revision, owned(&b)), (Some(11), vec![]));
}

#[test]
fn a_partition_returned_during_its_revocation_is_granted_again_after_the_stop() {
    let mut m = joined(|_| {});
    let b = heartbeat(&mut m, 200);
    accept(&mut m, b.ticket, ok(2, 11, &[(1, 6)], &[0]), 210);
    let b = heartbeat(&mut m, 320);
    assert_eq!(
        accept(&mut m, b.ticket, ok(2, 12, &[(0, 8), (1, 6)], &[]), 330),
        vec![Effect::Lease { deadline: 1_320 * MS }]
    );
    m.callback_finished(Callback::Revoke, &[(p(0), 5)], 340 * MS);
    assert_eq!(
        effects(&mut m),
        vec![Effect::Stop(vec![(p(0), 5)]), Effect::Grant(vec![(p(0), 8)])]
    );
    let b = heartbeat(&mut m, 340);
    assert_eq!((b.body.assignment_revision, owned(&b)), (Some(12), vec![]));
}

#[test]
fn a_new_token_revokes_the_old_grant_first() {
    let mut m = joined(|_| {});
    let b = heartbeat(&mut m, 200);
    let e = accept(&mut m, b.ticket, ok(2, 12, &[(0, 8), (1, 6)], &[]), 210);
    assert_eq!(e[1..], [Effect::Revoke(vec![(p(0), 5)])]);
}

#[test]
fn an_expired_lease_loses_all_partitions_and_the_rejoin_waits_for_the_listener() {
    let mut m = joined(|_| {});
    let late = heartbeat(&mut m, 500);
    assert_eq!(m.next_wakeup(), 1_020 * MS);
    m.tick(1_020 * MS);
    assert_eq!(
        effects(&mut m),
        vec![Effect::Lose {
            granted: vec![(p(0), 5), (p(1), 6)],
            reason: StopReason::Lapsed,
            at: 1_020 * MS
        }]
    );
    // The response in flight is ignored, although its own deadline has not passed.
    assert_eq!(accept(&mut m, late.ticket, ok(1, 13, &[(0, 9)], &[]), 1_030), vec![]);
    assert!(m.next_heartbeat(2_000 * MS).is_none(), "on_lost still runs");
    m.callback_finished(Callback::Lost, &[(p(0), 5), (p(1), 6)], 2_000 * MS);
    assert_eq!(effects(&mut m), vec![]);
    let b = heartbeat(&mut m, 2_100);
    assert_eq!(
        (b.body.member_epoch, b.body.assignment_revision, owned(&b), b.body.incarnation),
        (0, Some(10), vec![], late.body.incarnation)
    );
    let e = accept(&mut m, b.ticket, ok(3, 20, &[(0, 15)], &[]), 2_120);
    assert_eq!(e[2], Effect::Grant(vec![(p(0), 15)]));
}

#[test]
fn a_late_response_does_not_renew_an_expired_lease() {
    let mut m = joined(|_| {});
    let b = heartbeat(&mut m, 500);
    let e = accept(&mut m, b.ticket, ok(1, 10, &[], &[]), 1_100);
    assert_eq!(
        e,
        vec![Effect::Lose {
            granted: vec![(p(0), 5), (p(1), 6)],
            reason: StopReason::Lapsed,
            at: 1_020 * MS
        }]
    );
}

#[test]
fn after_a_lapse_during_a_revocation_the_rejoin_waits_for_both_callbacks() {
    let mut m = joined(|_| {});
    let b = heartbeat(&mut m, 200);
    accept(&mut m, b.ticket, ok(2, 11, &[(1, 6)], &[0]), 210);
    m.tick(1_200 * MS);
    assert!(matches!(&effects(&mut m)[..], [Effect::Lose { granted, .. }] if granted.len() == 2));
    m.callback_finished(Callback::Revoke, &[(p(0), 5)], 1_300 * MS);
    assert_eq!(effects(&mut m), vec![], "the loss already ended its use");
    assert!(m.next_heartbeat(1_500 * MS).is_none());
    m.callback_finished(Callback::Lost, &[(p(0), 5), (p(1), 6)], 1_600 * MS);
    let b = heartbeat(&mut m, 1_700);
    assert_eq!((b.body.member_epoch, b.body.assignment_revision), (0, Some(11)));
}

#[test]
fn fenced_or_unknown_members_lose_all_partitions_and_rejoin() {
    for (code, reason) in [
        (code::FENCED_MEMBER_EPOCH, StopReason::Fenced),
        (code::UNKNOWN_MEMBER, StopReason::UnknownMember),
        (code::FENCED_REMOVED, StopReason::Removed),
    ] {
        let mut m = joined(|_| {});
        let b = heartbeat(&mut m, 200);
        let e = refuse(&mut m, b.ticket, code, 210);
        assert_eq!(
            e,
            vec![Effect::Lose { granted: vec![(p(0), 5), (p(1), 6)], reason, at: 210 * MS }]
        );
        m.callback_finished(Callback::Lost, &[(p(0), 5), (p(1), 6)], 220 * MS);
        let b = heartbeat(&mut m, 300);
        assert_eq!(
            (b.body.member_epoch, b.body.assignment_revision, owned(&b)),
            (0, Some(10), vec![]),
            "{code}: the join confirms the losses"
        );
    }
}

/// The statement covers only processes before the first join. Later another process may use the id.
#[test]
fn predecessor_dead_is_sent_only_until_the_first_join() {
    let mut m = machine_with(|c| c.predecessor_dead = true);
    let b = heartbeat(&mut m, 0);
    assert!(b.body.predecessor_dead);
    m.handle_response(b.ticket, HeartbeatOutcome::NoAnswer, 500 * MS);
    let b = heartbeat(&mut m, 1_500);
    assert!(b.body.predecessor_dead, "the first join was not answered");
    accept(&mut m, b.ticket, ok(1, 10, &[(0, 5)], &[]), 1_520);
    let b = heartbeat(&mut m, 1_620);
    assert!(!b.body.predecessor_dead);
    refuse(&mut m, b.ticket, code::FENCED_MEMBER_EPOCH, 1_630);
    m.callback_finished(Callback::Lost, &[(p(0), 5)], 1_640 * MS);
    let again = heartbeat(&mut m, 3_000);
    assert_eq!((again.body.member_epoch, again.body.predecessor_dead), (0, false));
}

#[test]
fn a_replaced_member_rejoins_as_a_new_incarnation() {
    for drawn in [false, true] {
        let mut m = joined(|c| (c.member_id_is_random, c.predecessor_dead) = (drawn, true));
        let b = heartbeat(&mut m, 200);
        let e = refuse(&mut m, b.ticket, code::FENCED_INCARNATION, 210);
        assert!(matches!(
            e[..],
            [Effect::Lose { reason: StopReason::Replaced, .. }, Effect::IncarnationChanged { .. }]
        ));
        m.callback_finished(Callback::Lost, &[(p(0), 5), (p(1), 6)], 220 * MS);
        let again = heartbeat(&mut m, 3_000);
        assert_eq!(
            (again.body.member_epoch, again.body.assignment_revision, again.body.predecessor_dead),
            (0, Some(0), false)
        );
        assert_ne!(again.body.incarnation, b.body.incarnation);
        assert_eq!(again.member_id == "m", !drawn);
    }
}

#[test]
fn a_join_with_a_used_member_id_is_retried_unchanged() {
    let mut m = machine_with(|_| {});
    let b = heartbeat(&mut m, 0);
    m.handle_response(
        b.ticket,
        HeartbeatOutcome::Refused(Problem::new(code::MEMBER_ID_IN_USE, "").after(9_000)),
        MS,
    );
    assert_eq!(effects(&mut m), vec![]);
    assert!(m.next_heartbeat(400 * MS).is_none());
    let again = heartbeat(&mut m, 1_100);
    assert_eq!(again.body, b.body);
}

#[test]
fn failed_heartbeats_keep_the_partitions_until_the_deadline() {
    let mut m = joined(|_| {});
    let mut at = 200;
    while at < 1_000 {
        let Some(b) = m.next_heartbeat(at * MS) else {
            at = m.next_wakeup() / MS + 1;
            continue;
        };
        if at % 2 == 0 {
            m.handle_response(b.ticket, HeartbeatOutcome::NoAnswer, (at + 1) * MS);
        } else {
            assert_eq!(refuse(&mut m, b.ticket, code::UNAVAILABLE, at + 1), vec![]);
        }
        assert_eq!(effects(&mut m), vec![]);
        at += 1;
    }
    m.tick(1_020 * MS);
    assert!(matches!(effects(&mut m)[..], [Effect::Lose { reason: StopReason::Lapsed, .. }]));
}

#[test]
fn a_taken_partition_ends_at_its_previous_deadline() {
    let mut m = joined(|_| {});
    let b = heartbeat(&mut m, 200);
    let mut r = ok(2, 11, &[(1, 6)], &[]);
    r.taken = topic(&[0]);
    let e = accept(&mut m, b.ticket, r, 210);
    assert_eq!(
        e,
        vec![
            Effect::Cap((p(0), 5), 1_020 * MS),
            Effect::Lease { deadline: 1_200 * MS },
            Effect::Revoke(vec![(p(0), 5)])
        ]
    );
    m.tick(1_020 * MS);
    assert_eq!(
        effects(&mut m),
        vec![Effect::Lose { granted: vec![(p(0), 5)], reason: StopReason::Taken, at: 1_020 * MS }]
    );
}

#[test]
fn a_partition_missing_from_the_response_is_lost_immediately() {
    let mut m = joined(|_| {});
    let b = heartbeat(&mut m, 200);
    let e = accept(&mut m, b.ticket, ok(2, 11, &[(1, 6)], &[]), 210);
    assert_eq!(
        e[1],
        Effect::Lose { granted: vec![(p(0), 5)], reason: StopReason::Taken, at: 210 * MS }
    );
    let b = heartbeat(&mut m, 320);
    assert_eq!(
        b.body.assignment_revision,
        Some(10),
        "the assignment is not applied before on_lost returns"
    );
}

#[test]
fn a_leaving_member_stops_all_partitions_and_accepts_no_new_ones() {
    let mut m = joined(|_| {});
    m.leave();
    assert_eq!(effects(&mut m), vec![Effect::Revoke(vec![(p(0), 5), (p(1), 6)])]);
    assert!(!m.can_leave());
    let b = heartbeat(&mut m, 200);
    assert_eq!((b.body.assignment_revision, owned(&b)), (Some(10), vec![0, 1]));
    assert_eq!(
        accept(&mut m, b.ticket, ok(2, 11, &[(1, 6), (2, 9)], &[0]), 210),
        vec![Effect::Lease { deadline: 1_200 * MS }]
    );
    m.callback_finished(Callback::Revoke, &[(p(0), 5), (p(1), 6)], 300 * MS);
    assert!(m.can_leave());
    assert_eq!(m.seen(), 10);
    assert!(m.next_heartbeat(2_000 * MS).is_none());
}

#[test]
fn a_leave_does_not_overtake_the_join() {
    for answer in [Some(ok(1, 10, &[(0, 5)], &[])), None] {
        let mut m = machine_with(|_| {});
        let join = heartbeat(&mut m, 0);
        m.leave();
        assert!(!m.can_leave(), "the coordinator may still accept the join");
        let seen = if answer.is_some() { 10 } else { 0 };
        let answer =
            answer.map_or(HeartbeatOutcome::NoAnswer, |r| HeartbeatOutcome::Accepted(Box::new(r)));
        m.handle_response(join.ticket, answer, 20 * MS);
        assert!(m.can_leave());
        assert_eq!(m.seen(), seen, "the leave frees what the join has brought");
        assert!(m.next_heartbeat(2_000 * MS).is_none());
    }
}

#[test]
fn a_shorter_lease_ends_earlier() {
    let mut m = joined(|_| {});
    let b = heartbeat(&mut m, 200);
    let response = HeartbeatResponse { lease_ms: 300, ..ok(1, 10, &[(0, 5), (1, 6)], &[]) };
    let e = accept(&mut m, b.ticket, response, 210);
    assert_eq!(e, vec![Effect::Lease { deadline: 500 * MS }]);
}

#[test]
fn a_leaving_member_does_not_rejoin_after_a_lapse() {
    let mut m = joined(|_| {});
    m.leave();
    m.tick(1_020 * MS);
    m.callback_finished(Callback::Lost, &[(p(0), 5), (p(1), 6)], 1_100 * MS);
    assert!(m.can_leave());
    assert!(m.next_heartbeat(5_000 * MS).is_none());
}

#[test]
fn without_self_fencing_no_lease_expires() {
    let mut m = joined(|c| c.self_fencing = false);
    m.tick(1_000_000 * MS);
    assert_eq!(effects(&mut m), vec![]);
}
