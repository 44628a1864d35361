//! A leader accepts a change with a ticket once, and only while the ticket is valid (rule 50).

use crate::common::*;
use baton_coordinator::types::change_tickets::{CHANGE_TICKETS_MAX, ChangeTicket, TicketOrder};

const VALID_FOR_MS: u64 = 1_000;

fn issue(harness: &mut ShardHarness, replaces: Option<ChangeTicket>) -> ChangeTicket {
    let order = TicketOrder { valid_for_ms: VALID_FOR_MS, replaces };
    match harness.request(Command::IssueTicket(order)) {
        Ok(Response::TicketIssued(ticket)) => ticket,
        other => panic!("{other:?}"),
    }
}

fn commit(ticket: ChangeTicket, offset: i64) -> Request {
    let request = Request::new("g".into(), admin_commit("t", 0, offset));
    Request { change_ticket: Some(ticket), ..request }
}

fn send(harness: &mut ShardHarness, request: Request) -> Result<Response, GroupError> {
    harness.shard.handle(Ticket(u64::MAX), request, harness.now);
    harness.run();
    harness.response(Ticket(u64::MAX)).expect("it is decided")
}

fn assert_refused(harness: &mut ShardHarness, ticket: ChangeTicket, why: &str) {
    let entries = harness.log.len();
    assert_eq!(send(harness, commit(ticket, 99)), Err(GroupError::TicketExpired), "{why}");
    assert_eq!(harness.log.len(), entries, "{why}");
}

#[test]
fn ticket_is_refused_once_it_is_used_replaced_expired_or_from_another_leader() {
    let mut harness = ShardHarness::new(&[("t", 1)]);
    let used = issue(&mut harness, None);
    assert!(harness.log.is_empty(), "a ticket creates no group, and is not logged");
    assert!(send(&mut harness, commit(used, 1)).is_ok());
    assert_refused(&mut harness, used, "used");

    let replaced = issue(&mut harness, None);
    let expired = issue(&mut harness, Some(replaced));
    assert_refused(&mut harness, replaced, "replaced");
    harness.advance(VALID_FOR_MS);
    assert_refused(&mut harness, expired, "expired");

    for term in [1, 2] {
        let earlier = issue(&mut harness, None);
        harness.shard.step_down();
        harness.shard.lead(1, term, harness.now);
        assert_ne!(issue(&mut harness, None), earlier);
        assert_refused(&mut harness, earlier, "issued before the leader stepped down");
    }
}

#[test]
fn request_that_is_not_queued_keeps_its_ticket() {
    let mut harness = ShardHarness::new(&[("t", 1)]);
    let ticket = issue(&mut harness, None);
    let early = Request { min_meta_revision: harness.metadata.revision + 1, ..commit(ticket, 1) };
    assert!(matches!(send(&mut harness, early), Err(GroupError::Loading { .. })));
    let foreign = Request { group: "other".into(), ..commit(ticket, 1) };
    assert_eq!(send(&mut harness, foreign), Err(GroupError::TicketExpired));
    assert!(send(&mut harness, commit(ticket, 1)).is_ok());
}

#[test]
fn oldest_ticket_makes_room() {
    let mut harness = ShardHarness::new(&[("t", 1)]);
    let tickets: Vec<_> = (0..=CHANGE_TICKETS_MAX).map(|_| issue(&mut harness, None)).collect();
    assert_refused(&mut harness, tickets[0], "forgotten");
    assert!(send(&mut harness, commit(tickets[1], 1)).is_ok());
}
