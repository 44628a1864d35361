//! Persistent HTTP connections with one request in flight each.

use anyhow::{Context, Result};
use baton_api_types::LEADER_HEADER;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::{
    Request,
    client::conn::http1::{SendRequest, handshake},
};
use hyper_util::rt::TokioIo;
use std::{
    io,
    net::SocketAddrV4,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
};
use tokio::net::{TcpSocket, TcpStream};

/// Connects to a loopback address from one of 250 others. From a single address, the search for a
/// free port becomes slow once about half of the ephemeral ports are in use.
async fn connect(address: &str) -> io::Result<TcpStream> {
    static OPENED: AtomicUsize = AtomicUsize::new(0);
    match address.parse::<SocketAddrV4>() {
        Ok(to) if cfg!(target_os = "linux") && to.ip().is_loopback() => {
            let (socket, host) = (TcpSocket::new_v4()?, OPENED.fetch_add(1, Relaxed) % 250 + 1);
            socket.bind(([127, 0, 1, host as u8], 0).into())?;
            socket.connect(to.into()).await
        }
        _ => TcpStream::connect(address).await,
    }
}

/// One persistent connection.
pub struct Connection {
    sender: SendRequest<Full<Bytes>>,
    host: String,
    /// The node that the last response has named as the leader.
    pub leader: Option<String>,
}

impl Connection {
    pub async fn open(address: &str) -> Result<Connection> {
        let stream = connect(address).await.with_context(|| address.to_string())?;
        stream.set_nodelay(true)?;
        let (sender, connection) = handshake(TokioIo::new(stream)).await?;
        // The task ends when the sender is dropped.
        tokio::spawn(async move {
            let _ = connection.await;
        });
        Ok(Connection { sender, host: address.into(), leader: None })
    }
    pub async fn send(&mut self, method: &str, path: &str, body: Bytes) -> Result<(u16, Bytes)> {
        self.sender.ready().await?;
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header("host", &self.host)
            .header("content-type", "application/json")
            .body(Full::new(body))?;
        let (head, body) = self.sender.send_request(request).await?.into_parts();
        let leader = head.headers.get(LEADER_HEADER).and_then(|value| value.to_str().ok());
        self.leader = leader.map(String::from);
        Ok((head.status.as_u16(), body.collect().await?.to_bytes()))
    }
}
