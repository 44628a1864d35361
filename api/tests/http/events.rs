//! The format, the limit and the end of event streams.

use crate::fake::*;
use baton_api::*;
use baton_api_types::code;
use baton_testkit::{PATIENCE, eventually_async};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

pub async fn open(at: std::net::SocketAddr, path: &str, header: &str) -> TcpStream {
    let mut stream = TcpStream::connect(at).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nhost: x\r\n{header}\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    stream
}

/// Reads until the text contains `end`.
pub async fn read_until(stream: &mut TcpStream, end: &str) -> String {
    let mut text = String::new();
    while !text.contains(end) {
        let mut bytes = [0; 4096];
        let read = tokio::time::timeout(PATIENCE, stream.read(&mut bytes));
        let n = read.await.unwrap_or_else(|_| panic!("no {end:?} in {text:?}")).unwrap();
        assert!(n > 0, "the server closed the stream: {text:?}");
        text.push_str(std::str::from_utf8(&bytes[..n]).unwrap());
    }
    text
}

#[tokio::test]
async fn events_have_a_name_an_id_and_json() {
    let at = start(&Fake::default()).await;
    let mut stream = open(at, "/v1/events?group=g&since=old", "last-event-id: new\r\n").await;
    let text = read_until(&mut stream, "keep-alive").await;
    assert!(text.contains("content-type: text/event-stream"), "{text}");
    let lines: Vec<&str> = text.lines().collect();
    for expected in [
        "event: change",
        r#"data: {"group":"g","record":{"revision":3,"at_ms":4,"kind":"joined","cause":"m joined","member_id":"m","moved":[],"took_ms":null}}"#,
        "id: new+1",
        "event: group",
        r#"data: {"group":"g","deleted":true}"#,
        "event: reset",
        "data: {}",
        "id: new+3",
        ": keep-alive",
    ] {
        assert!(lines.contains(&expected), "no {expected:?} in {text}");
    }
}

#[tokio::test]
async fn streams_are_limited_and_end_at_shutdown() {
    allow_many_connections();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let server = tokio::spawn(serve(listener, router(Fake::default()), async {
        let _ = stopped.await;
    }));
    let mut streams = Vec::new();
    for _ in 0..256 {
        let mut stream = open(at, "/v1/events?group=g", "").await;
        read_until(&mut stream, "event: change").await;
        streams.push(stream);
    }
    let refused = call(at, "GET", "/v1/events?group=g", "").await;
    let limit = refused.problem(code::TOO_MANY_CONNECTIONS).limit;
    assert_eq!(limit.as_deref(), Some("event streams"));

    drop(streams.pop());
    let mut next = eventually_async("another stream is accepted", async || {
        let mut next = open(at, "/v1/events?group=g", "").await;
        read_until(&mut next, "\r\n\r\n").await.contains("200 OK").then_some(next)
    })
    .await;
    stop.send(()).unwrap();
    let stops = tokio::time::timeout(PROMPT_SHUTDOWN, server).await;
    stops.expect("the server does not wait for open streams").unwrap();
    let mut rest = Vec::new();
    next.read_to_end(&mut rest).await.unwrap();
    assert!(rest.ends_with(b"0\r\n\r\n"), "the stream ends, it is not cut off: {rest:?}");
}

#[tokio::test]
async fn a_client_that_leaks_streams_locks_nobody_out() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();
    tokio::spawn(serve_limited(listener, router(Fake::default()), std::future::pending(), 8, None));
    let mut leaked = Vec::new();
    for expected in ["event: change", "event: change", "limit of 2 event streams"] {
        let mut stream = open(at, "/v1/events?group=g", "").await;
        read_until(&mut stream, expected).await;
        leaked.push(stream);
    }
    assert_eq!(call(at, "GET", "/v1/topics", "").await.status, 200);

    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.2:0".parse().unwrap()).unwrap();
    let mut other = socket.connect(at).await.unwrap();
    other.write_all(b"GET /v1/events?group=g HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
    read_until(&mut other, "event: change").await;
    read_until(&mut leaked[0], "0\r\n\r\n").await;
}
