//! An HTTP server on loopback that responds as a script defines.
#![allow(dead_code, reason = "each test file uses a part")]

use baton_testkit::eventually_async;
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

pub type Log = Arc<Mutex<Vec<String>>>;

/// Whether a line of the log starts with `text`.
pub fn contains(log: &Log, text: &str) -> bool {
    log.lock().unwrap().iter().any(|line| line.starts_with(text))
}

/// Waits until a line of the log starts with `text`.
pub async fn wait_for(log: &Log, text: &str) {
    eventually_async(text, async || contains(log, text).then_some(()).ok_or(log)).await
}

/// Status, extra header lines with line ends, and body. None: the server never responds.
pub type Reply = Option<(u16, String, Value)>;

pub fn ok(body: Value) -> Reply {
    Some((200, String::new(), body))
}
pub fn no_content() -> Reply {
    Some((204, String::new(), Value::Null))
}
pub fn problem(status: u16, code: &str) -> Reply {
    let body = serde_json::to_value(baton_api_types::Problem::new(code, "from the test script"))
        .expect("a problem is JSON");
    Some((status, String::new(), body))
}

/// A heartbeat response with partitions and tokens of one topic.
pub fn heartbeat_response(
    topic: &str,
    epoch: i32,
    revision: u64,
    assigned: &[(i32, u64)],
    pending: &[i32],
    lease_ms: u64,
) -> Value {
    let partitions: Vec<Value> =
        assigned.iter().map(|(p, t)| json!({"partition": p, "token": t})).collect();
    let pending = if pending.is_empty() {
        json!([])
    } else {
        json!([{"topic": topic, "partitions": pending}])
    };
    json!({
        "member_id": "m",
        "member_epoch": epoch,
        "group_epoch": epoch,
        "member_state": "stable",
        "heartbeat_interval_ms": 50,
        "session_timeout_ms": lease_ms,
        "lease_ms": lease_ms,
        "assignment_revision": revision,
        "assignment": [{ "topic": topic, "topic_id": "", "partitions": partitions }],
        "pending_revocation": pending,
        "taken": [],
        "waited_at_most_ms": 0
    })
}

/// Starts a server that runs until the test ends. Returns its address.
pub async fn serve(script: impl Fn(&str, &str, &Value) -> Reply + Send + Sync + 'static) -> String {
    serve_raw(move |request| {
        let (status, headers, body) = script(&request.method, &request.path, &request.json())?;
        let headers = format!("x-baton-cluster: {}\r\n{headers}", "a".repeat(32));
        let body = if body.is_null() { String::new() } else { body.to_string() };
        Some(http(status, &headers, &body))
    })
    .await
}

type RawScript = dyn Fn(&Request) -> Option<String> + Send + Sync;

/// A request as a server receives it.
pub struct Request {
    /// The number of the connection, from 0.
    pub connection: usize,
    pub method: String,
    pub path: String,
    /// The header lines in lower case.
    pub headers: String,
    pub body: Vec<u8>,
}
impl Request {
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or(Value::Null)
    }
}

/// The bytes of a response.
pub fn http(status: u16, headers: &str, body: &str) -> String {
    format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n{headers}\r\n{body}", body.len())
}

/// As `serve`, but the script returns the bytes to send. None: the server never responds. The
/// server closes the connection after a response that contains `connection: close`.
pub async fn serve_raw(
    script: impl Fn(&Request) -> Option<String> + Send + Sync + 'static,
) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback has a free port");
    let address = listener.local_addr().expect("it is bound").to_string();
    let script: Arc<RawScript> = Arc::new(script);
    tokio::spawn(async move {
        for number in 0.. {
            let Ok((stream, _)) = listener.accept().await else { return };
            tokio::spawn(connection(stream, number, script.clone()));
        }
    });
    address
}

async fn connection(mut stream: TcpStream, number: usize, script: Arc<RawScript>) -> Option<()> {
    let mut buffer: Vec<u8> = Vec::new();
    loop {
        let request = read_request(&mut stream, number, &mut buffer).await?;
        let Some(response) = script(&request) else {
            return std::future::pending().await;
        };
        stream.write_all(response.as_bytes()).await.ok()?;
        stream.flush().await.ok()?;
        if response.contains("connection: close") {
            return None;
        }
    }
}

pub async fn read_request(
    stream: &mut TcpStream,
    connection: usize,
    buffer: &mut Vec<u8>,
) -> Option<Request> {
    loop {
        if let Some(end) = buffer.windows(4).position(|w| w == b"\r\n\r\n") {
            let head = String::from_utf8_lossy(&buffer[..end]).to_string();
            let headers = head.to_ascii_lowercase();
            let length = headers.lines().find_map(|l| l.strip_prefix("content-length:"));
            let length = length.map_or(0, |v| v.trim().parse().expect("the client sends a number"));
            if buffer.len() >= end + 4 + length {
                let body = buffer[end + 4..end + 4 + length].to_vec();
                buffer.drain(..end + 4 + length);
                let mut words = head.split(' ').map(String::from);
                let (method, path) = (words.next()?, words.next()?);
                return Some(Request { connection, method, path, headers, body });
            }
        }
        let mut chunk = [0; 4096];
        match stream.read(&mut chunk).await {
            Ok(0) | Err(_) => return None,
            Ok(n) => buffer.extend_from_slice(&chunk[..n]),
        }
    }
}

/// The guard of a partition of the topic `t`, if the member lists it.
pub fn listed(member: &baton_client::Member, number: i32) -> Option<baton_client::Guard> {
    let partition = baton_client::Partition::new("t", number);
    member.assignment().into_iter().find(|guard| *guard.partition() == partition)
}
