//! The requests of an administrative call.

use crate::common::{Log, Request, http, serve_raw};
use baton_api_types::Problem;
use baton_client::Admin;

fn problem(code: &str) -> Option<String> {
    let problem = Problem::new(code, "from the test script");
    Some(http(problem.status, "", &serde_json::to_string(&problem).unwrap()))
}

fn ticket(json: &str) -> Option<String> {
    Some(http(200, "", &format!(r#"{{"ticket": {json}}}"#)))
}

fn changed() -> Option<String> {
    let change = baton_api_types::KeysChangeResponse::default();
    Some(http(200, "", &serde_json::to_string(&change).unwrap()))
}

/// A node that gives these responses in order. Its log has the ticket that each request names.
async fn node(responses: Vec<Option<String>>) -> (Admin, Log) {
    let log = Log::default();
    let lines = log.clone();
    let script = move |request: &Request| {
        let used = request.headers.lines().find_map(|line| line.strip_prefix("x-baton-ticket: "));
        let json = request.json();
        let named = used.or(json["replaces"].as_str()).unwrap_or("-");
        let mut lines = lines.lock().unwrap();
        lines.push(format!("{} {named}", request.path.trim_start_matches("/v1/groups/g/")));
        responses[lines.len() - 1].clone()
    };
    (Admin::new([serve_raw(script).await]).unwrap(), log)
}

#[tokio::test]
async fn each_attempt_replaces_the_last_ticket_and_none_goes_without_one() {
    let (admin, log) = node(vec![
        ticket(r#""a""#),
        problem("UNAVAILABLE"),
        problem("NOT_FOUND"),
        ticket(r#""b""#),
        problem("TICKET_EXPIRED"),
        ticket(r#""c""#),
        changed(),
    ])
    .await;
    admin.add_keys("g", ["k"], None).await.unwrap();
    let expected = [
        "tickets -",
        "keys?restore=true a",
        "tickets a",
        "tickets a",
        "keys?restore=true b",
        "tickets b",
        "keys?restore=true c",
    ];
    assert_eq!(*log.lock().unwrap(), expected);
}

#[tokio::test]
async fn change_goes_without_a_ticket_to_a_cluster_that_has_none() {
    for response in [ticket("null"), problem("NOT_FOUND")] {
        let (admin, log) = node(vec![response, changed()]).await;
        admin.restore_keys(false).replace_keys("g", ["k"], false).await.unwrap();
        assert_eq!(*log.lock().unwrap(), ["tickets -", "keys?restore=false&force=false -"]);
    }
}

#[tokio::test]
async fn page_of_a_proxy_does_not_mean_that_the_cluster_has_no_tickets() {
    for page in ["{}", "<h1>Please log in</h1>"] {
        let (admin, log) = node(vec![Some(http(200, "", page)), ticket(r#""a""#), changed()]).await;
        admin.add_keys("g", ["k"], None).await.unwrap();
        assert_eq!(*log.lock().unwrap(), ["tickets -", "tickets -", "keys?restore=true a"]);
    }
}

#[tokio::test]
async fn call_with_an_unknown_outcome_cancels_its_ticket() {
    let bad_gateway = Some(http(502, "", ""));
    let (admin, log) = node(vec![ticket(r#""a""#), bad_gateway, ticket(r#""b""#)]).await;
    let error = admin.delete("/v1/topics/t").await.unwrap_err();
    assert!(error.to_string().contains("outcome is unknown"), "{error}");
    assert_eq!(*log.lock().unwrap(), ["/v1/tickets -", "/v1/topics/t a", "/v1/tickets a"]);
}
