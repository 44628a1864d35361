//! Tickets for administrative changes, and the revision that an administrator's commit needs.

use crate::fake::*;
use baton_api::Backend;
use baton_coordinator::{
    command::{Command, Response},
    types::{
        change_tickets::{ChangeTicket, TicketOrder},
        encoding::FeatureLevel,
        topics::MetaCommand,
    },
};
use serde_json::json;

const ROUTES: [&str; 2] = ["/v1/tickets", "/v1/groups/g/tickets"];
const TICKET: ChangeTicket = ChangeTicket { term: 1, number: 2 };
const TEXT: &str = "00000000000000010000000000000002";
const ORDER: &str = r#"{"valid_for_ms": 900}"#;

fn replacement() -> String {
    json!({"valid_for_ms": 900, "replaces": TEXT}).to_string()
}

#[tokio::test]
async fn ticket_reaches_the_leader_with_a_change_only() {
    let fake = Fake::default().respond(Ok(Response::TicketIssued(TICKET)));
    let at = start(&fake).await;
    for route in ROUTES {
        assert_eq!(call(at, "POST", route, &replacement()).await.json(), json!({"ticket": TEXT}));
    }
    let order = TicketOrder { valid_for_ms: 900, replaces: Some(TICKET) };
    assert_eq!(fake.last_request().0.command, Command::IssueTicket(order));

    let header = format!("x-baton-ticket: {TEXT}\r\n");
    for (method, expected) in [("DELETE", Some(TICKET)), ("GET", None)] {
        call_with(at, method, "/v1/groups/g", &header, "").await;
        assert_eq!(fake.last_request().0.change_ticket, expected);
    }
    let garbled = call_with(at, "DELETE", "/v1/groups/g", "x-baton-ticket: 7\r\n", "").await;
    garbled.problem("INVALID_FIELD");
}

#[tokio::test]
async fn new_cluster_lets_a_client_wait_for_its_ticket() {
    let fake = Fake::at_level(FeatureLevel::OLDEST);
    let at = start(&fake).await;
    for route in ROUTES {
        call(at, "POST", route, ORDER).await.problem("NOT_READY");
    }
}

#[tokio::test]
async fn administrator_commits_against_the_current_topics() {
    let fake = Fake::default();
    let topic = MetaCommand::DeclareTopic { name: "t".into(), partitions: 1, id_if_new: 1 };
    let revision = fake.change_metadata(topic, None).await.unwrap();
    let offsets = r#"{"offsets": [{"topic": "t", "partition": 0, "offset": 7}]}"#;
    call(start(&fake).await, "PUT", "/v1/groups/g/offsets", offsets).await;
    assert_eq!(fake.last_request().0.min_meta_revision, revision);
}
