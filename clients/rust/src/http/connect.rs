//! Opens connections to nodes.

use super::{
    Sender,
    failure::{ATTEMPT_TIMEOUT, Failure},
    nodes::Address,
};
use crate::error::Error;
use baton_security::{BoxStream, ClientTls};
use hyper::client::conn::http1::handshake;
use hyper_util::rt::TokioIo;
use std::io;

/// Opens a connection, with TLS if `tls` is set. If the host name has several addresses, `turn`
/// selects the first one to try.
pub(super) async fn connect(
    address: &Address,
    tls: Option<&ClientTls>,
    turn: usize,
) -> Result<Sender, Failure> {
    let not_sent = |e: io::Error| Failure::not_sent(address, e);
    let open = async {
        let stream = connect_host(&address.host, turn).await.map_err(not_sent)?;
        let _ = stream.set_nodelay(true);
        #[cfg(all(unix, not(madsim)))]
        crate::fork::note_connection(&stream);
        #[cfg(madsim)]
        let stream = crate::flush_on_write::FlushOnWrite::new(stream);
        let stream: BoxStream = match tls {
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
async fn connect_host(host: &str, _turn: usize) -> io::Result<tokio::net::TcpStream> {
    tokio::net::TcpStream::connect(host).await
}

#[cfg(not(madsim))]
use by_address::connect_host;

/// A host name can have several addresses, of which the first may drop every packet.
#[cfg(not(madsim))]
mod by_address {
    use futures_util::{StreamExt, stream::FuturesUnordered};
    use std::{io, net::SocketAddr, time::Duration};
    use tokio::{
        net::{TcpStream, lookup_host},
        select,
        time::sleep,
    };

    /// Time until the next address is tried as well (RFC 8305).
    const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(250);

    pub(super) async fn connect_host(host: &str, turn: usize) -> io::Result<TcpStream> {
        let mut addresses = alternate(lookup_host(host).await?.collect());
        // Each address can be another node, and the first one may not be able to serve.
        let turn = turn % addresses.len().max(1);
        addresses.rotate_left(turn);
        connect_any(addresses).await
    }

    /// Orders the addresses so that IPv6 and IPv4 take turns: often one of them as a whole does not
    /// work.
    fn alternate(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
        let is_first_kind =
            |a: &SocketAddr| addresses.first().is_some_and(|f| f.is_ipv6() == a.is_ipv6());
        let (first, second): (Vec<_>, Vec<_>) = addresses.iter().copied().partition(is_first_kind);
        let (mut first, mut second) = (first.into_iter(), second.into_iter());
        let mut ordered = Vec::with_capacity(addresses.len());
        while ordered.len() < addresses.len() {
            ordered.extend(first.next().into_iter().chain(second.next()));
        }
        ordered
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

        #[test]
        fn kinds_of_addresses_take_turns() {
            let parse = |a: &str| a.parse::<SocketAddr>().expect("an address");
            let found = ["[::1]:1", "[::2]:1", "[::3]:1", "127.0.0.1:1"].map(parse);
            let expected = ["[::1]:1", "127.0.0.1:1", "[::2]:1", "[::3]:1"].map(parse);
            assert_eq!(alternate(found.to_vec()), expected);
        }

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
