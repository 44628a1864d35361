use super::*;
use baton_node::{Line, Work};
use futures_util::FutureExt;
use std::convert::Infallible;
use tokio::io::AsyncReadExt;

const LIMITS: IdleLimits =
    IdleLimits { timeout: Duration::from_millis(50), check_interval: Duration::from_millis(20) };

/// Sends `request` on a new connection and returns what the client reads until the server
/// closes it.
async fn read_until_closed(request: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (stream, _) = listener.accept().await.unwrap();
    client.write_all(request.as_bytes()).await.unwrap();
    let router = Router::new().route("/", axum::routing::get(|| async { "here" }));
    let (mut read, server) =
        (String::new(), connection(stream, Opener::default(), router, Stop::new(), LIMITS));
    let both = async { tokio::join!(server, client.read_to_string(&mut read)).1.unwrap() };
    tokio::time::timeout(Duration::from_secs(60), both)
        .await
        .expect("the server closes the connection");
    read
}

#[tokio::test]
async fn client_that_reads_nothing_is_disconnected() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (stream, _) = listener.accept().await.unwrap();
    client.write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
    let endless = || async {
        let chunks = futures_util::stream::repeat_with(|| Ok::<_, Infallible>(vec![0; 65_536]));
        axum::body::Body::from_stream(chunks)
    };
    let router = Router::new().route("/", axum::routing::get(endless));
    let server = connection(stream, Opener::default(), router, Stop::new(), LIMITS);
    tokio::time::timeout(Duration::from_secs(60), server)
        .await
        .expect("the server closes the connection");
}

/// Reads one response without closing the connection.
async fn read_response(client: &mut TcpStream) -> String {
    let (mut read, mut part) = (String::new(), [0; 1_000]);
    while !read.ends_with("here") {
        let length = client.read(&mut part).await.unwrap();
        assert_ne!(length, 0, "the server has closed the connection after {read:?}");
        read.push_str(std::str::from_utf8(&part[..length]).unwrap());
    }
    read
}

#[tokio::test]
async fn idle_connection_is_kept_while_others_are_free() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (stream, _) = listener.accept().await.unwrap();
    let router = Router::new().route("/", axum::routing::get(|| async { "here" }));
    let slots = Arc::new(Semaphore::new(4));
    let keep_alive = KeepAlive::new(Duration::from_secs(3_600), slots.clone(), 4);
    let server = tokio::spawn(serve_client(
        stream,
        Opener::default(),
        router,
        Stop::new(),
        LIMITS,
        keep_alive,
        None,
    ));
    for _ in 0..2 {
        client.write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
        read_response(&mut client).await;
        tokio::time::sleep(4 * LIMITS.timeout).await;
    }
    let _others = slots.acquire_many(3).await.unwrap();
    tokio::time::timeout(Duration::from_secs(60), server)
        .await
        .expect("the server closes the connection when few are free")
        .unwrap();
}

#[tokio::test]
async fn leaving_server_closes_connections_with_their_next_response() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let router = Router::new().route("/", axum::routing::get(|| async { "here" }));
    let (leave, leaving) = tokio::sync::oneshot::channel::<()>();
    let leaving = async {
        let _ = leaving.await;
    };
    tokio::spawn(serve_until(
        listener,
        router,
        leaving,
        std::future::pending(),
        9,
        SharedLimits::default(),
        None,
    ));
    let mut old = TcpStream::connect(address).await.unwrap();
    let request = b"GET / HTTP/1.1\r\nhost: x\r\n\r\n";
    old.write_all(request).await.unwrap();
    assert!(!read_response(&mut old).await.contains("connection: close"));
    leave.send(()).unwrap();
    // The second connection is accepted after the signal.
    let mut new = TcpStream::connect(address).await.unwrap();
    for client in [&mut new, &mut old] {
        client.write_all(request).await.unwrap();
        let mut response = String::new();
        client.read_to_string(&mut response).await.unwrap();
        assert!(response.contains("connection: close") && response.ends_with("here"));
    }
}

#[tokio::test]
async fn idle_connections_and_incomplete_requests_are_closed() {
    assert_eq!(read_until_closed("").await, "");
    assert_eq!(read_until_closed("GET / HTTP/1.1\r\nho").await, "");
    let response = read_until_closed("GET / HTTP/1.1\r\nhost: x\r\n\r\n").await;
    assert!(response.ends_with("here"), "{response}");
}

#[tokio::test]
async fn only_a_probe_skips_the_line_of_connections() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    for (request, is_probe) in [
        ("GET /healthz HTTP/1.1", true),
        ("HEAD /readyz?verbose HTTP/1.0", true),
        ("GET /readyz/../v1/groups HTTP/1.1", false),
        ("POST /healthz HTTP/1.1", false),
        ("GET /metrics HTTP/1.1", false),
    ] {
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        client.write_all(request.as_bytes()).await.unwrap();
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.readable().await.unwrap();
        // This uses up the current period, which cannot end before the test awaits something.
        let (admission, large) = (Admission::default(), Work::Change { items: 100_000 });
        let _permit = admission.admit(large, &Line::Named("flood"), LIMITS.timeout).await;
        let turn = admit_plain(&admission, &mut stream, LIMITS.timeout).now_or_never();
        assert_eq!(turn, is_probe.then_some(true), "{request}");
    }
}
