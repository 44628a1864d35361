use super::*;
use baton_coordinator::types::state::MemberState;

fn response(revision: u64, partitions: i32) -> Result<Response, GroupError> {
    let assignment = (0..partitions).map(|n| (Partition::new("a", n), FencingToken(1))).collect();
    Ok(Response::Heartbeat(HeartbeatView {
        member: "m".into(),
        values: Default::default(),
        accepts_differences: false,
        granted: None,
        assignment_count: None,
        member_epoch: 1,
        group_epoch: 1,
        member_state: MemberState::Stable,
        heartbeat_interval_ms: 100,
        session_timeout_ms: 15_000,
        lease_ms: 13_500,
        assignment_revision: AssignmentRevision(revision),
        assignment: Some(assignment),
        pending_revocation: BTreeSet::new(),
        taken: BTreeSet::new(),
        topic_ids: BTreeMap::new(),
        waited_at_most_ms: 0,
        notices: Vec::new(),
        accepts_statements: false,
        keys: BTreeMap::new(),
        upcoming: BTreeMap::new(),
        accepts_load: false,
        accepts_stalled: false,
        withheld: None,
    }))
}

/// Sends request `id` at second `id`, and responds. Returns whether it carried the subscription.
fn exchange(member: &mut HttpMember, id: u64, result: Result<Response, GroupError>) -> bool {
    let (now, mut rng) = (id * 1_000, Rng(id));
    member.step(now);
    let Some(Command::Heartbeat(heartbeat)) = member.request(now, &mut rng, id) else {
        panic!("no heartbeat is due");
    };
    member.handle_response(now, &mut rng, id, member.attempt, now, &result);
    heartbeat.subscribed_topics.is_some()
}

#[test]
fn a_subscription_is_repeated_until_a_request_that_carries_it_succeeds() {
    let (clock, topics) = (DriftingClock::default(), BTreeSet::from(["a".into()]));
    let mut member = HttpMember::new("m", "m".into(), 1, "g".into(), clock, topics, 0);
    assert!(exchange(&mut member, 1, response(1, 1)));
    member.subscribe(BTreeSet::from(["b".into()]), None);
    assert!(exchange(&mut member, 2, Err(GroupError::Loading { have: 1, need: 2 })));

    // An earlier long poll revokes the partition. The member omits its subscription while it stops.
    member.handle_response(2_000, &mut Rng(0), 0, member.attempt, 0, &response(2, 0));
    member.stop_at = 3_500;
    assert!(!exchange(&mut member, 3, response(2, 0)));

    assert!(exchange(&mut member, 4, response(2, 0)));
    assert!(!exchange(&mut member, 5, response(2, 0)));
}
