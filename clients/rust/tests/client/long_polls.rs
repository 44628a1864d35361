//! The connections of long polls, which quick takeover watches.

use crate::common::{Log, contains, heartbeat_response, http, read_request, wait_for};
use baton_client::{Guard, Member};
use baton_testkit::{PATIENCE, eventually_async};
use serde_json::json;
use std::future::pending;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

/// Accepts every heartbeat, but holds a long poll until its client closes it.
async fn respond(mut stream: TcpStream, log: Log) -> Option<()> {
    let note = |line: &str| log.lock().unwrap().push(line.into());
    loop {
        let request = read_request(&mut stream, 0, &mut Vec::new()).await?.json();
        if request["wait_ms"].as_u64() > Some(0) {
            note("poll");
            let _ = stream.read_u8().await;
            note("closed");
            return None;
        }
        note("heartbeat");
        let mut body = heartbeat_response("t", 1, 10, &[(0, 5)], &[], 600_000);
        body["accepts"] = json!(["obeys_taken", "leaving_ms", "give_up"]);
        stream.write_all(http(200, "", &body.to_string()).as_bytes()).await.ok()?;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replaced_poll_stays_open_after_later_heartbeats_are_accepted() {
    let (listener, log) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Log::default());
    let (node, seen) = (listener.local_addr().unwrap().to_string(), log.clone());
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(respond(stream, seen.clone()));
        }
    });
    let events = log.clone();
    let member =
        Member::builder([node], "g").topics(["t"]).long_poll(PATIENCE).work(move |_: Guard| {
            events.lock().unwrap().push("running".into());
            pending()
        });
    let member = member.spawn().await.unwrap();
    wait_for(&log, "poll").await;
    wait_for(&log, "running").await;
    log.lock().unwrap().clear();
    // Announcing the leave replaces the poll. The handler never returns, so heartbeats continue.
    tokio::spawn(async move { member.leave_within(PATIENCE).await });
    eventually_async("further heartbeats", async || log.lock().unwrap().len() > 3).await;
    assert!(!contains(&log, "closed"), "{log:?}");
}
