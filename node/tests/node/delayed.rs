//! Requests that wait for metadata, and requests whose clients have disconnected.

use crate::common::*;
use baton_coordinator::command::{Command, Request, Response};
use baton_node::{ClientSocket, RequestError};
use baton_testkit::{PATIENCE, eventually_async};
use std::{pin::pin, time::Duration};
use tokio::{
    io::AsyncReadExt,
    net::{TcpListener, TcpStream},
    time::timeout,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn every_node_retries_until_the_leader_has_the_metadata() {
    let w = NodeHarness::start(3).await;
    let mut partitions = 0;
    for node in w.nodes.values() {
        // A change of leadership can fail an attempt.
        let response = eventually_async("a commit outlasts the usual retries", async || {
            partitions += 1;
            let min_meta_revision = node.fresh_metadata().await.ok()?.revision + 1;
            let commit =
                Request { min_meta_revision, ..request("g", admin_commit(partitions, 7, "")) };
            let mut waiting = pin!(node.request(commit, PATIENCE));
            timeout(Duration::from_secs(2), &mut waiting).await.err()?;
            declare(node, partitions).await;
            waiting.await.ok()
        })
        .await;
        assert!(matches!(response, Response::Committed(all) if all.iter().all(|(_, r)| r.is_ok())));
    }
    w.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_administrative_changes_are_dropped_after_a_disconnect() {
    let w = NodeHarness::start(1).await;
    let node = w.any(0);
    declare(node, 6).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    drop(TcpStream::connect(listener.local_addr().unwrap()).await.unwrap());
    let mut stream = listener.accept().await.unwrap().0;
    assert_eq!(stream.read(&mut [0]).await.unwrap(), 0);
    let requests = async {
        let join = Command::Heartbeat(Member::new("m").next_heartbeat());
        ask_until_available(node, "g", join).await;
        let removal = ask(node, Command::RemoveMember { member: "m".into() }).await;
        let Err(RequestError::Unavailable { reason, .. }) = removal else { panic!("{removal:?}") };
        assert!(reason.contains("disconnected"), "{reason}");
        let group = ask_until_available(node, "g", Command::Describe).await;
        assert!(matches!(group, Response::Group(view) if view.members.len() == 1));
    };
    ClientSocket::of(&stream).scope(requests).await;
    w.stop_all().await;
}
