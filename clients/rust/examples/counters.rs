//! A service that keeps one counter for each key in memory, and its client.
//!
//! ```sh
//! baton keys add counters acme globex
//! cargo run -p baton-client --example counters -- serve 8081   # and 8082, and so on
//! cargo run -p baton-client --example counters -- call acme globex
//! ```

use baton_client::{Guard, ListenerError, Member, NotOwner, Router, http::escape};
use serde_json::json;
use std::{
    collections::HashMap,
    io,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
    select,
    signal::unix::{SignalKind, signal},
    time::{sleep, timeout},
};

/// The counter of each key that this process owns, with its guard.
type Counters = Arc<Mutex<HashMap<String, (Guard, u64)>>>;

#[tokio::main]
async fn main() -> Result<(), ListenerError> {
    let group = std::env::var("GROUP").unwrap_or_else(|_| "counters".into());
    let args: Vec<String> = std::env::args().skip(1).collect();
    match args.split_first() {
        Some((command, [port])) if command == "serve" => serve(&group, port.parse()?).await,
        Some((command, keys @ [_, ..])) if command == "call" => {
            let mut terminate = signal(SignalKind::terminate())?;
            select! {
                result = call(&group, keys) => result,
                _ = terminate.recv() => Ok(()),
            }
        }
        _ => Err("usage: counters serve PORT | counters call KEY...".into()),
    }
}

async fn serve(group: &str, port: u16) -> Result<(), ListenerError> {
    let listener = TcpListener::bind(("127.0.0.1", port)).await?;
    let (address, counters) = (listener.local_addr()?.to_string(), Counters::default());
    let shared = counters.clone();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(respond(stream, shared.clone()));
        }
    });
    let member = Member::from_env(group).keys().address(address).work(move |guard| {
        let counters = counters.clone();
        async move {
            counters.lock().unwrap().insert(guard.to_string(), (guard.clone(), 0));
            guard.ended().await;
            counters.lock().unwrap().remove(&guard.to_string());
            Ok(())
        }
    });
    Ok(member.run().await?)
}

async fn respond(stream: TcpStream, counters: Counters) -> io::Result<()> {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while !head.ends_with("\r\n\r\n") && stream.read_line(&mut head).await? > 0 {}
    let query = head.strip_prefix("POST /count?key=").and_then(|rest| rest.split(' ').next());
    let (status, body) = match query.map(|key| count(&counters, &unescape(key))) {
        Some(Some(body)) => ("200 OK", body),
        Some(None) => ("421 Misdirected Request", String::new()),
        None => ("404 Not Found", String::new()),
    };
    let headers = format!("connection: close\r\ncontent-length: {}", body.len());
    stream.write_all(format!("HTTP/1.1 {status}\r\n{headers}\r\n\r\n{body}").as_bytes()).await
}

/// None if this process does not own the key.
fn count(counters: &Counters, key: &str) -> Option<String> {
    let mut counters = counters.lock().unwrap();
    let (guard, count) = counters.get_mut(key)?;
    let token = guard.check().ok()?;
    *count += 1;
    Some(json!({"key": key, "count": count, "token": token}).to_string())
}

fn unescape(query: &str) -> String {
    let query = query.replace('+', " ");
    let mut parts = query.split('%');
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for (hex, rest) in parts.filter_map(|part| part.split_at_checked(2)) {
        bytes.extend(u8::from_str_radix(hex, 16).into_iter().chain(rest.bytes()));
    }
    String::from_utf8_lossy(&bytes).into()
}

async fn call(group: &str, keys: &[String]) -> Result<(), ListenerError> {
    let router = Router::from_env(group).spawn().await?;
    for key in keys.iter().cycle() {
        println!("{}", router.call(key, |address| post(address, key)).await?);
        sleep(Duration::from_millis(10)).await;
    }
    Ok(())
}

async fn post(address: String, key: &str) -> Result<String, ListenerError> {
    let headers = format!("host: {address}\r\nconnection: close\r\ncontent-length: 0");
    let request = format!("POST /count?key={} HTTP/1.1\r\n{headers}\r\n\r\n", escape(key));
    let mut response = String::new();
    let exchange = async {
        let mut stream = TcpStream::connect(&address).await?;
        stream.write_all(request.as_bytes()).await?;
        stream.read_to_string(&mut response).await
    };
    timeout(Duration::from_secs(5), exchange).await.map_err(io::Error::from)??;
    let truncated = || io::Error::from(io::ErrorKind::UnexpectedEof);
    let (head, body) = response.split_once("\r\n\r\n").ok_or_else(truncated)?;
    match head.split(' ').nth(1) {
        // A server can use chunks, so take only the JSON object.
        Some("200") => {
            let (start, end) = body.find('{').zip(body.rfind('}')).ok_or_else(truncated)?;
            Ok(body[start..=end].into())
        }
        Some("421") => Err(NotOwner.into()),
        _ => Err(format!("unexpected response: {head}").into()),
    }
}
