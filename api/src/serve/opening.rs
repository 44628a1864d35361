//! Opens a client's connection. That costs as much as several requests, so it waits for its turn.

use baton_node::Admission;
use baton_security::{NodeTls, Stream};
use std::{sync::Arc, time::Duration};
use tokio::net::TcpStream;

#[derive(Clone, Default)]
pub struct Opener {
    pub tls: Option<Arc<NodeTls>>,
    pub admission: Admission,
}

/// Waits for the first request, at most for `limit`, and then for the connection's turn. A probe needs
/// no turn. Returns false if the connection should be closed.
pub async fn admit_plain(admission: &Admission, stream: &mut TcpStream, limit: Duration) -> bool {
    match begins_with_probe(stream, limit).await {
        Some(is_probe) => is_probe || admission.admit_connection(stream, false).await,
        None => false,
    }
}

/// None if the client sends nothing.
#[cfg(not(madsim))]
async fn begins_with_probe(stream: &mut TcpStream, limit: Duration) -> Option<bool> {
    let mut first = [0; 16];
    tokio::time::timeout(limit, stream.peek(&mut first)).await.ok()?.ok()?;
    let mut words = first.split(|byte| b" ?".contains(byte));
    Some(matches!(
        (words.next(), words.next()),
        (Some(b"GET" | b"HEAD"), Some(b"/healthz" | b"/readyz"))
    ))
}

/// The simulated network cannot peek.
#[cfg(madsim)]
async fn begins_with_probe(_: &mut TcpStream, _: Duration) -> Option<bool> {
    Some(false)
}

/// Starts TLS. Also returns the DNS names in the client's certificate.
pub async fn accept_tls(
    tls: &NodeTls,
    admission: &Admission,
    stream: TcpStream,
) -> Option<(Box<impl Stream + use<>>, Vec<String>)> {
    let client = stream.peer_addr().ok();
    #[cfg(not(madsim))]
    let stream = await_hello(stream).await?;
    let mut stream = stream;
    if !admission.admit_connection(&mut stream, true).await {
        return None;
    }
    let accepted = tls.accept(stream).await.map(|(stream, names)| (Box::new(stream), names));
    accepted.inspect_err(|error| tracing::debug!(?client, %error, "TLS handshake failed")).ok()
}

/// Waits for the client's first byte, so that a silent client takes no turn. A client without TLS
/// is told what is wrong.
#[cfg(not(madsim))]
async fn await_hello(stream: TcpStream) -> Option<TcpStream> {
    use baton_api_types::{Problem, code};
    const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(10);
    // TLS starts with a record of type 22, HTTP with a letter.
    let mut first = [22];
    tokio::time::timeout(FIRST_BYTE_TIMEOUT, stream.peek(&mut first)).await.ok()?.ok()?;
    if first[0].is_ascii_alphabetic() {
        let why = "this address accepts only TLS: use https://";
        super::send_problem(stream, &Problem::new(code::INVALID_REQUEST, why)).await;
        return None;
    }
    Some(stream)
}
