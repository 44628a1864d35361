//! The read budget.

use crate::fake::*;
use baton_coordinator::{command::Response, routes::Route};
use baton_node::{MEDIUM_READ_MAX, ReadBudget, ReadPurpose::Routes};
use baton_testkit::{PATIENCE, eventually_async};
use std::net::SocketAddr;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

const ROUTES: &str = "/v1/groups/g/routes";
const LARGE: usize = MEDIUM_READ_MAX + 1;

/// Every read is large, and one response uses up the budget. The routes exceed a socket's buffers.
async fn start_full_server() -> (SocketAddr, Fake) {
    let fake = Fake::default();
    {
        let inner = &mut *fake.0.lock().unwrap();
        inner.read_budget = ReadBudget::with_share(1);
        inner.read_size = LARGE;
        let address = Some("x".repeat(1 << 20));
        inner.routes.routes =
            vec![Route { partition: 0, key: None, member: None, address, is_suspended: false }; 16];
    }
    (start(&fake).await, fake)
}

async fn request(at: SocketAddr, path: &str) -> TcpStream {
    let mut stream = TcpStream::connect(at).await.unwrap();
    stream.write_all(format!("GET {path} HTTP/1.1\r\nhost: x\r\n\r\n").as_bytes()).await.unwrap();
    stream
}

async fn wait_for_queries(fake: &Fake, count: usize) {
    let has_all = async || fake.0.lock().unwrap().routes_queries.len() >= count;
    eventually_async("the node has the queries", has_all).await;
}

#[tokio::test]
async fn a_stalled_reader_makes_way_for_one_that_waits() {
    let (at, _) = start_full_server().await;
    let mut stalled = request(at, ROUTES).await;
    stalled.read_u8().await.unwrap();
    let mut reply = call(at, "GET", ROUTES, "").await;
    while reply.status == 503 {
        reply = call(at, "GET", ROUTES, "").await;
    }
    assert_eq!(reply.header("content-length"), Some(&*reply.body.len().to_string()));
    assert_eq!(reply.json()["routes"].as_array().unwrap().len(), 16);
    let mut received = Vec::new();
    let _ = timeout(PATIENCE, stalled.read_to_end(&mut received)).await.expect("it is closed");
    assert!(received.len() < reply.body.len());
}

#[tokio::test]
async fn heartbeats_small_reads_and_parked_polls_need_no_room() {
    let (at, fake) = start_full_server().await;
    let _parked = request(at, &format!("{ROUTES}?since={NO_NEWS}&wait_ms=10000")).await;
    wait_for_queries(&fake, 1).await;
    let budget = fake.0.lock().unwrap().read_budget.clone();
    let _all_room = (budget.admit(LARGE).await.unwrap(), budget.admit(LARGE - 1).await.unwrap());
    let _room_for_routes = budget.admit_for(Routes, LARGE).await.unwrap();
    fake.0.lock().unwrap().routes.routes.truncate(1);
    let fake = fake.respond(Ok(Response::Heartbeat(heartbeat_view())));
    assert_eq!(call(at, "POST", HEARTBEAT, &heartbeat().to_string()).await.status, 200);
    for path in ["/v1/groups/small/offsets", "/v1/groups/g/offsets?key=a"] {
        fake.clone().respond(Ok(Response::Offsets(Vec::new())));
        assert_eq!(call(at, "GET", path, "").await.body, "{\"offsets\":[]}\n");
    }
    for path in ["/readyz", "/v1/cluster", &format!("{ROUTES}?key=a")] {
        assert_eq!(call(at, "GET", path, "").await.status, 200, "{path}");
    }
}

#[tokio::test]
async fn a_reader_that_leaves_while_it_waits_causes_no_work() {
    let (at, fake) = start_full_server().await;
    let budget = fake.0.lock().unwrap().read_budget.clone();
    let all_room = budget.admit_for(Routes, LARGE).await.unwrap();
    let mut leaving = request(at, ROUTES).await;
    wait_for_queries(&fake, 1).await;
    leaving.shutdown().await.unwrap();
    let _ = timeout(PATIENCE, leaving.read_to_end(&mut Vec::new())).await.expect("it is closed");
    drop(all_room);
    budget.admit_for(Routes, LARGE).await.unwrap();
    assert!(fake.0.lock().unwrap().routes_queries.iter().all(|query| query.only_if_small));
}
