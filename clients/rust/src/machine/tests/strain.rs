//! Heartbeats during an overload.

use super::*;
use baton_api_types::LOAD_LIMIT;

/// Sends the next heartbeat when it is due. Returns it with the pause before it.
fn next(m: &mut MemberStateMachine, now: &mut u64) -> (OutgoingHeartbeat, u64) {
    let pause = (m.next_wakeup() / MS).saturating_sub(*now);
    *now += pause;
    (heartbeat(m, *now), pause)
}

/// The timeout of each join as a multiple of the first, and the pause before the last one. A join
/// ends with its outcome after this percentage of its timeout.
fn joins(outcomes: &[(HeartbeatOutcome, u64)]) -> (Vec<u64>, u64) {
    let (mut m, mut now) = (machine_with(|_| {}), 0);
    let (mut timeouts, mut last_pause) = (Vec::new(), 0);
    for (outcome, percent) in outcomes {
        let (join, pause) = next(&mut m, &mut now);
        now += join.timeout_ms * percent / 100;
        m.handle_response(join.ticket, outcome.clone(), now * MS);
        timeouts.push(join.timeout_ms);
        last_pause = pause;
    }
    (timeouts.iter().map(|ms| ms / timeouts[0]).collect(), last_pause)
}

#[test]
fn timeouts_and_pauses_of_joins_grow_only_while_nodes_are_silent_or_overloaded() {
    let unavailable = Problem::new(code::UNAVAILABLE, "");
    let overloaded = (HeartbeatOutcome::Refused(unavailable.clone().at_limit(LOAD_LIMIT)), 30);
    let unavailable = (HeartbeatOutcome::Refused(unavailable), 100);
    let (silent, closed) = ((HeartbeatOutcome::NoAnswer, 100), (HeartbeatOutcome::NoAnswer, 0));
    for strained in [&silent, &overloaded] {
        let (timeouts, pause) = joins(&vec![strained.clone(); 7]);
        assert_eq!(timeouts, [1, 1, 2, 4, 4, 4, 4]);
        assert!((2_000..=4_000).contains(&pause), "{pause} ms");
    }
    for failed in [&closed, &unavailable] {
        let (timeouts, pause) = joins(&vec![failed.clone(); 7]);
        assert_eq!(timeouts, [1; 7]);
        assert!(pause <= 1_000, "{pause} ms");
    }
    let outage = [silent.clone(), silent.clone(), unavailable, silent];
    assert_eq!(joins(&outage).0, [1, 1, 2, 1]);
}

#[test]
fn hedging_stops_when_no_node_responds_and_resumes_after_a_success() {
    let (mut m, mut now) = (machine_with(|c| c.request_timeout_ms = 600), 0);
    let mut hedged = Vec::new();
    for succeeds in [true, false, false, false, false, true, false, false] {
        let (sent, _) = next(&mut m, &mut now);
        assert_eq!(sent.timeout_ms, 600, "a member with a lease must try several nodes");
        hedged.push(sent.hedged);
        if succeeds {
            let response = HeartbeatResponse { lease_ms: 12_750, ..ok(1, 10, &[], &[]) };
            accept(&mut m, sent.ticket, response, now);
        } else {
            now += sent.timeout_ms;
            m.handle_response(sent.ticket, HeartbeatOutcome::NoAnswer, now * MS);
        }
    }
    assert_eq!(hedged, [false, false, true, true, false, false, false, true]);
}
