//! The budget of requests in progress.

use crate::fake::*;
use baton_api::*;
use baton_api_types::code;
use baton_coordinator::command::Response;
use baton_security::RequestBudget;
use baton_testkit::{PATIENCE, eventually_async};
use std::{future::pending, net::SocketAddr};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::timeout,
};

/// A server that admits one request per class, and lets one more wait.
async fn start_small_server() -> (SocketAddr, RequestBudget, Fake) {
    let respond = |fake: Fake, _| fake.respond(Ok(Response::Heartbeat(heartbeat_view())));
    let (fake, budget) = ((0..9).fold(Fake::default(), respond), RequestBudget::for_memory(0));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (at, routes) = (listener.local_addr().unwrap(), router(fake.clone()));
    let limits = baton_api::SharedLimits { budget: budget.clone(), ..Default::default() };
    tokio::spawn(serve_until(listener, routes, pending(), pending(), 99, limits, None));
    (at, budget, fake)
}

fn padded_heartbeat(length: usize) -> String {
    let body = heartbeat().to_string();
    " ".repeat(length - body.len()) + &body
}

fn head(headers: &str) -> String {
    format!("POST {HEARTBEAT} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n{headers}")
}

async fn send_part(at: SocketAddr, part: &str) -> TcpStream {
    let mut stream = TcpStream::connect(at).await.unwrap();
    stream.write_all(part.as_bytes()).await.unwrap();
    stream
}

#[tokio::test]
async fn a_full_class_refuses_only_its_own_requests() {
    let (at, budget, _) = start_small_server().await;
    let mut claim = budget.open_claim(BODY_MAX);
    claim.grow_to(BODY_MAX).await.unwrap();
    for length in [1_000, 60_000, 500_000] {
        assert_eq!(call(at, "POST", HEARTBEAT, &padded_heartbeat(length)).await.status, 200);
    }
    let refused = call(at, "PUT", "/v1/groups/g/offsets", &" ".repeat(BODY_MAX)).await;
    assert!(refused.problem(code::UNAVAILABLE).is_overload());
    drop(claim);
    assert_eq!(call(at, "POST", HEARTBEAT, &padded_heartbeat(LARGE_BODY_MAX)).await.status, 200);
}

#[tokio::test]
async fn stalled_bodies_and_heads_make_way() {
    let body = padded_heartbeat(0x8000);
    let sized = head(&format!("content-length: {}\r\n\r\n{body}", body.len()));
    let chunked = head(&format!("transfer-encoding: chunked\r\n\r\n8000\r\n{body}\r\n0\r\n\r\n"));
    let long_head = head(&format!("cookie: {}", "x".repeat(20_000)));
    for (stalled, next, has_response) in
        [(&sized, &sized, true), (&chunked, &chunked, true), (&long_head, &chunked, false)]
    {
        let (at, budget, _) = start_small_server().await;
        let mut stalled = send_part(at, &stalled[..15_000]).await;
        eventually_async("the request is charged", async || budget.is_overdrawn()).await;
        assert_eq!(raw(at, next.as_bytes()).await.status, 200);
        let mut response = String::new();
        timeout(PATIENCE, stalled.read_to_string(&mut response)).await.unwrap().unwrap();
        assert_eq!(response.contains(code::REQUEST_TIMEOUT), has_response, "{response}");
    }
}

#[tokio::test]
async fn announcing_a_length_takes_no_budget() {
    let (at, budget, _) = start_small_server().await;
    let head = head("content-length: 8000000\r\nexpect: 100-continue\r\n\r\n");
    let mut stream = send_part(at, &head).await;
    stream.read_exact(&mut [0; "HTTP/1.1 100 Continue".len()]).await.unwrap();
    assert!(!budget.is_overdrawn());
}

#[tokio::test]
async fn a_request_keeps_its_claim_unless_it_is_parked() {
    let (at, budget, fake) = start_small_server().await;
    fake.0.lock().unwrap().delay = Some(10 * PATIENCE);
    let arrived = || fake.0.lock().unwrap().requests.len();
    for (count, length) in [(1, 60_000), (2, BODY_MAX)] {
        tokio::spawn(async move { call(at, "POST", HEARTBEAT, &padded_heartbeat(length)).await });
        let is_parked = async || arrived() == count && !budget.is_overdrawn();
        eventually_async("the long poll has no claim", is_parked).await;
    }
    let commit = " ".repeat(9_000) + r#"{"offsets":[{"topic":"t","partition":0,"offset":1}]}"#;
    tokio::spawn(async move { call(at, "PUT", "/v1/groups/g/offsets", &commit).await });
    eventually_async("the commit arrives", async || arrived() == 3).await;
    assert!(budget.is_overdrawn());
}
