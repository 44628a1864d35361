//! Shutdown and the limit of connections.

use crate::fake::*;
use baton_api::*;
use baton_api_types::code;
use baton_coordinator::command::*;
use baton_testkit::{eventually_async, reserve_address};
use std::{net::SocketAddr, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpSocket, TcpStream},
};

/// A connection on which the server waits for the body of a request.
async fn open_request(at: SocketAddr) -> TcpStream {
    let mut stream = TcpStream::connect(at).await.unwrap();
    let head = "PUT /v1/topics/t HTTP/1.1\r\nhost: x\r\ncontent-length: 2\r\nconnection: close\r\n\
                expect: 100-continue\r\n\r\n";
    stream.write_all(head.as_bytes()).await.unwrap();
    stream.read_exact(&mut [0; "HTTP/1.1 100 Continue\r\n\r\n".len()]).await.unwrap();
    stream
}

#[tokio::test]
async fn shutdown_completes_open_requests_and_frees_the_port() {
    let fake = Fake::default().respond(Ok(Response::Heartbeat(heartbeat_view())));
    fake.0.lock().unwrap().delay = Some(Duration::from_millis(300));
    let listener = TcpListener::bind(reserve_address()).await.unwrap();
    let at = listener.local_addr().unwrap();
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let server = tokio::spawn(serve(listener, router(fake.clone()), async {
        let _ = stopped.await;
    }));
    let _idle = TcpStream::connect(at).await.unwrap();
    let body = heartbeat().to_string();
    // Without `connection: close` the server must close the connection itself.
    let request = format!(
        "POST {HEARTBEAT} HTTP/1.1\r\nhost: x\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    let held = tokio::spawn(async move { raw(at, request.as_bytes()).await });
    eventually_async("the request is open", async || !fake.0.lock().unwrap().requests.is_empty())
        .await;
    stop.send(()).unwrap();
    assert_eq!(held.await.unwrap().status, 200);
    tokio::time::timeout(PROMPT_SHUTDOWN, server)
        .await
        .expect("the server stops as soon as no request is open")
        .unwrap();
    assert!(TcpStream::connect(at).await.is_err());
}

#[tokio::test]
async fn connections_above_the_limit_get_a_problem_document() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();
    tokio::spawn(serve_limited(listener, router(Fake::default()), std::future::pending(), 1, None));
    let first = open_request(at).await;
    let mut second = TcpStream::connect(at).await.unwrap();
    let mut text = String::new();
    second.read_to_string(&mut text).await.unwrap();
    assert!(
        text.starts_with("HTTP/1.1 503 ") && text.contains(code::TOO_MANY_CONNECTIONS),
        "{text}"
    );
    drop(first);
    eventually_async("the server accepts a connection again", async || {
        let mut s = TcpStream::connect(at).await.unwrap();
        s.write_all(b"GET /v1/topics HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n")
            .await
            .unwrap();
        let mut text = String::new();
        s.read_to_string(&mut text).await.is_ok() && text.starts_with("HTTP/1.1 200")
    })
    .await;
}

/// As many open requests as the node accepts, and more idle clients than it reserves connections for.
#[tokio::test]
async fn health_is_served_when_all_connections_are_in_use() {
    allow_many_connections();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();
    tokio::spawn(serve_limited(
        listener,
        router(Fake::default()),
        std::future::pending(),
        100,
        None,
    ));
    let mut open = Vec::new();
    for _ in 0..100 {
        open.push(open_request(at).await);
    }
    for _ in 0..700 {
        open.push(TcpStream::connect(at).await.unwrap());
    }
    for _ in 0..20 {
        for path in ["/healthz", "/readyz", "/metrics", "/v1/cluster"] {
            // Without `connection: close`: the server must not keep the connection.
            let reply = raw(at, format!("GET {path} HTTP/1.1\r\nhost: x\r\n\r\n").as_bytes()).await;
            assert_eq!(reply.status, 200, "{path}");
        }
    }
    let mut pauses = Vec::new();
    for _ in 0..3 {
        let refused = call(at, "POST", HEARTBEAT, &heartbeat().to_string()).await;
        pauses.push(refused.problem(code::TOO_MANY_CONNECTIONS).retry_after_ms);
    }
    assert!(pauses[0] != pauses[1] && pauses[1] != pauses[2], "{pauses:?}");
    let metrics = call(at, "GET", "/metrics", "").await.body;
    assert!(metrics.contains("baton_http_connections_refused_total 3\n"), "{metrics}");
}

#[tokio::test]
async fn client_that_leaks_connections_loses_its_own() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();
    tokio::spawn(serve_limited(listener, router(Fake::default()), std::future::pending(), 9, None));
    let (mut polls, mut leaked) = (Vec::new(), Vec::new());
    for _ in 0..5 {
        polls.push(open_request(at).await);
    }
    for _ in 0..4 {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.2:0".parse().unwrap()).unwrap();
        leaked.push(socket.connect(at).await.unwrap());
    }
    eventually_async("a request is served", async || {
        call(at, "GET", "/v1/topics", "").await.status == 200
    })
    .await;
    assert_eq!(leaked[0].read(&mut [0]).await.unwrap(), 0, "the oldest one is closed");
    let metrics = call(at, "GET", "/metrics", "").await.body;
    assert!(metrics.contains("baton_http_largest_client_connections{client=\"127.0.0.1\"}"));
    assert!(metrics.contains("baton_http_connections_max 9"), "{metrics}");
    for mut poll in polls {
        let mut response = String::new();
        poll.write_all(b"{}").await.unwrap();
        poll.read_to_string(&mut response).await.unwrap();
        assert!(response.starts_with("HTTP/1.1 40"), "an open request is answered: {response}");
    }
}
