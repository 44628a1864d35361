//! Opens connections to nodes.

use super::{
    HttpClient, Sender,
    failure::{ATTEMPT_TIMEOUT, Failure},
    nodes::Address,
};
use crate::error::Error;
use baton_security::BoxStream;
use hyper::client::conn::http1::handshake;
use hyper_util::rt::TokioIo;
use std::io;

/// Opens a connection. If the certificate is rejected, the CA may have been replaced.
pub(super) async fn connect(http: &HttpClient, address: &Address) -> Result<Sender, Failure> {
    match (connect_once(http, address).await, http.tls_of(address)) {
        (Err(failure), Some(tls)) if failure.is_lasting => {
            tls.reload();
            connect_once(http, address).await
        }
        (result, _) => result,
    }
}

async fn connect_once(http: &HttpClient, address: &Address) -> Result<Sender, Failure> {
    let not_sent = |e: io::Error| Failure::not_sent(address, e);
    let open = async {
        let stream = connect_host(http, &address.host).await.map_err(not_sent)?;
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
    tokio::time::timeout(ATTEMPT_TIMEOUT, open).await.unwrap_or_else(|_| {
        let e = format!("no connection in {} ms", ATTEMPT_TIMEOUT.as_millis());
        Err(Failure::not_sent(address, e))
    })
}

#[cfg(madsim)]
async fn connect_host(_: &HttpClient, host: &str) -> io::Result<tokio::net::TcpStream> {
    tokio::net::TcpStream::connect(host).await
}

#[cfg(not(madsim))]
use by_address::connect_host;

/// A host name can have several addresses, of which the first may drop every packet.
#[cfg(not(madsim))]
mod by_address {
    use futures_util::{StreamExt, stream::FuturesUnordered};
    use std::{io, net::SocketAddr, time::Duration};
    use tokio::{net::TcpStream, select, time::sleep};

    /// Time until the next address is tried as well (RFC 8305).
    const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(250);

    pub(super) async fn connect_host(
        http: &super::HttpClient,
        host: &str,
    ) -> io::Result<TcpStream> {
        connect_any(http.resolver.resolve(host).await?).await
    }

    /// Returns the first connection. The next address is tried after a failure or a short delay.
    async fn connect_any(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
        let mut left = addresses.into_iter();
        let mut attempts = FuturesUnordered::new();
        let mut error = io::Error::new(io::ErrorKind::NotFound, "the host name has no address");
        loop {
            attempts.extend(left.next().map(TcpStream::connect));
            if attempts.is_empty() {
                return Err(error);
            }
            select! { biased;
                Some(attempt) = attempts.next() => match attempt {
                    Ok(stream) => return Ok(stream),
                    Err(e) => error = e,
                },
                () = sleep(NEXT_ADDRESS_DELAY), if left.len() > 0 => {}
            }
        }
    }

    #[cfg(test)]
    mod tests {
        use super::*;
        use tokio::net::TcpSocket;

        #[tokio::test]
        async fn an_address_that_drops_packets_does_not_keep_others_from_being_tried() {
            // Linux drops packets for new connections while the queue of a listener is full.
            let silent = TcpSocket::new_v4().expect("a socket");
            silent.bind("127.0.0.1:0".parse().expect("an address")).expect("a free port");
            let silent = silent.listen(0).expect("it listens");
            let silent_address = silent.local_addr().expect("it is bound");
            let _fills_the_queue = TcpStream::connect(silent_address).await.expect("the first one");
            let good = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
            let good_address = good.local_addr().expect("it is bound");

            let found = connect_any(vec![silent_address, good_address]).await.expect("the second");
            assert_eq!(found.peer_addr().ok(), Some(good_address));
            let closed = baton_testkit::reserve_address().parse().expect("an address");
            let error = connect_any(vec![closed, closed]).await.expect_err("closed");
            assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
            assert!(connect_any(Vec::new()).await.is_err());
        }
    }
}
