//! Sends requests to each key's owner.

use baton_client::{ListenerError, NotOwner, Router, http::escape};
use std::{env, io, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{sleep, timeout},
};

pub async fn call(group: &str, keys: &[String]) -> Result<(), ListenerError> {
    let timeout_ms = env::var("TIMEOUT_MS").map_or(Ok(30_000), |text| text.parse())?;
    let router = Router::from_env(group).timeout(Duration::from_millis(timeout_ms)).spawn().await?;
    for key in keys.iter().cycle() {
        println!("{}", router.call(key, |address| post(address, key)).await?);
        sleep(Duration::from_millis(10)).await;
    }
    Ok(())
}

async fn post(address: String, key: &str) -> Result<String, ListenerError> {
    let headers = format!("host: {address}\r\nconnection: close\r\ncontent-length: 0");
    let delay_ms = env::var("DELAY_MS").unwrap_or_else(|_| "0".into());
    let path = format!("/count?key={}&delay_ms={delay_ms}", escape(key));
    let request = format!("POST {path} HTTP/1.1\r\n{headers}\r\n\r\n");
    let mut response = String::new();
    let exchange = async {
        let mut stream = TcpStream::connect(&address).await?;
        stream.write_all(request.as_bytes()).await?;
        stream.read_to_string(&mut response).await
    };
    // The router does not retry after this timeout, because the request may still be running.
    timeout(Duration::from_secs(10), exchange).await??;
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
