//! Opens connections to nodes.

use super::{HttpClient, Sender, failure::Failure, nodes::Address};
use crate::error::Error;
use baton_security::{BoxStream, Patience};
use hyper::client::conn::http1::handshake;
use hyper_util::rt::TokioIo;
use std::{io, time::Duration};

/// A heartbeat must not wait for DNS.
const PATIENCE: Patience = Patience { lookup: Duration::ZERO, address: Duration::from_millis(250) };

/// Opens a connection. If the certificate is rejected, the CA may have been replaced.
pub(super) async fn connect(
    http: &HttpClient,
    address: &Address,
    limit: Duration,
) -> Result<Sender, Failure> {
    match (connect_once(http, address, limit).await, http.tls_of(address)) {
        (Err(failure), Some(tls)) if failure.is_lasting => {
            tls.reload();
            connect_once(http, address, limit).await
        }
        (result, _) => result,
    }
}

async fn connect_once(
    http: &HttpClient,
    address: &Address,
    limit: Duration,
) -> Result<Sender, Failure> {
    let not_sent = |e: io::Error| Failure::not_sent(address, e);
    let open = async {
        let stream = http.resolver.connect(&address.host, PATIENCE).await.map_err(not_sent)?;
        let _ = stream.set_nodelay(true);
        #[cfg(all(unix, not(madsim)))]
        crate::fork::note_connection(&stream);
        #[cfg(madsim)]
        let stream = crate::flush_on_write::FlushOnWrite::new(stream);
        let stream: BoxStream = match http.tls_of(address) {
            None => Box::new(stream),
            Some(tls) => {
                Box::new(tls.connect(stream, &address.host).await.map_err(|e| match e.kind() {
                    // Without a valid certificate this may be another server.
                    io::ErrorKind::InvalidData => Failure::lasting(Error::Invalid(format!(
                        "cannot trust the node at {}: {e}; check the CA and the address",
                        address.host
                    ))),
                    _ => not_sent(e),
                })?)
            }
        };
        let (sender, connection) =
            handshake(TokioIo::new(stream)).await.map_err(|e| Failure::not_sent(address, e))?;
        // The task ends when the sender is dropped.
        tokio::spawn(async move {
            let _ = connection.await;
        });
        Ok(sender)
    };
    tokio::time::timeout(limit, open).await.unwrap_or_else(|_| {
        let e = format!("no connection in {} ms", limit.as_millis());
        let failure = not_sent(http.resolver.explain(&address.host, io::Error::other(e)));
        Err(Failure { silent_host: Some(address.host.clone()), ..failure })
    })
}
