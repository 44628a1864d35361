//! Opens connections to peers: finds the address at which a node answers.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::time::Duration;

use baton_security::{BoxStream, Secret};
use bytes::BytesMut;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

use super::handshake::{LocalIdentity, ProofRefused, connect_handshake, exchange_statements};
use super::refusals::is_refusal;
use super::revocable::Revocable;
use super::{ANNOUNCE, HANDSHAKE, put_frame, take_frame, write_out};
use crate::api::NodeId;
use crate::types::encode;

const CONNECT: Duration = Duration::from_millis(500);
/// Time for one address of a host before the next one is tried too.
const NEXT_ADDRESS: Duration = Duration::from_millis(100);

/// Connects to a node at the first of its addresses where it answers.
pub async fn connect(own: &LocalIdentity, to: NodeId) -> io::Result<BoxStream> {
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "no address is known");
    let (mut reasons, mut refusal) = (Vec::new(), None);
    for address in own.addresses.candidates(to) {
        match connect_to(&address, own, to).await {
            Ok(stream) => {
                own.addresses.note_reached(to, &address);
                own.refusals.note(to, None);
                return Ok(stream);
            }
            Err(e) => {
                refusal = refusal.or_else(|| is_refusal(&e).then(|| e.to_string()));
                reasons.push(format!("{address}: {e}"));
                failure = io::Error::new(e.kind(), reasons.join("; "));
            }
        }
    }
    own.refusals.note(to, refusal);
    Err(failure)
}

/// Tries one secret after the other, each on a new connection.
async fn connect_to(address: &str, own: &LocalIdentity, to: NodeId) -> io::Result<BoxStream> {
    let secrets = own.secret.all();
    let (last, others) = secrets.split_last().expect("a node has a secret");
    for secret in others {
        match connect_with(secret, address, own, to).await {
            Err(e) if e.get_ref().is_some_and(|e| e.is::<ProofRefused>()) => {}
            result => return result,
        }
    }
    connect_with(last, address, own, to).await
}

async fn connect_with(
    secret: &Secret,
    address: &str,
    own: &LocalIdentity,
    to: NodeId,
) -> io::Result<BoxStream> {
    let timed_out =
        |what: &str| io::Error::new(io::ErrorKind::TimedOut, format!("{what} timed out"));
    let opened = async {
        let found: Vec<SocketAddr> = lookup_host(address).await?.collect();
        first_open(found.into_iter(), TcpStream::connect).await
    };
    let stream = timeout(CONNECT, opened).await.map_err(|_| timed_out("connect"))??;
    // Otherwise a heartbeat may wait for the TCP acknowledgement of the previous one. An error is
    // harmless.
    let _ = stream.set_nodelay(true);
    let handshake = async {
        let mut stream = own.secure_outgoing(stream, address).await?;
        connect_handshake(&mut stream, own, to, secret).await?;
        exchange_statements(&mut stream, &own.restore_guard, to).await?;
        Ok::<_, io::Error>(Revocable::wrap(stream, &own.secret, secret.clone()))
    };
    let mut stream = timeout(HANDSHAKE, handshake).await.map_err(|_| timed_out("handshake"))??;
    let announced = timeout(CONNECT, announce(&mut stream, own, to, address));
    announced.await.map_err(|_| timed_out("announcement"))??;
    Ok(stream)
}

/// Opens the first address that works. Each next one starts when the one before it has failed or
/// takes long, for example because a firewall drops its packets.
fn first_open<T: Send + 'static, F>(
    mut addresses: std::vec::IntoIter<SocketAddr>,
    open: fn(SocketAddr) -> F,
) -> Pin<Box<dyn Future<Output = io::Result<T>> + Send>>
where
    F: Future<Output = io::Result<T>> + Send + 'static,
{
    Box::pin(async move {
        let Some(first) = addresses.next() else {
            return Err(io::Error::new(io::ErrorKind::NotFound, "the host has no address"));
        };
        let mut attempt = pin!(open(first));
        if addresses.as_slice().is_empty() {
            return attempt.await;
        }
        match timeout(NEXT_ADDRESS, &mut attempt).await {
            Ok(Ok(opened)) => return Ok(opened),
            Ok(Err(_)) => return first_open(addresses, open).await,
            Err(_) => {}
        }
        let mut others = first_open(addresses, open);
        tokio::select! { biased;
            result = &mut attempt => match result {
                Ok(opened) => Ok(opened),
                Err(_) => others.await,
            },
            result = &mut others => match result {
                Ok(opened) => Ok(opened),
                Err(_) => attempt.await,
            },
        }
    })
}

/// Exchanges the addresses of both sides. Earlier versions do not understand it, but reply.
async fn announce(
    stream: &mut BoxStream,
    own: &LocalIdentity,
    to: NodeId,
    address: &str,
) -> io::Result<()> {
    let (mut out, mut input) = (BytesMut::new(), BytesMut::new());
    put_frame(&mut out, 0, 0, ANNOUNCE, &encode(&own.addresses.announcement(address))?);
    write_out(stream, &mut out).await?;
    let reply = loop {
        if let Some(frame) = take_frame(&mut input)? {
            break frame.body;
        }
        if stream.read_buf(&mut input).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    };
    own.addresses.receive_reply(to, &reply)?.map_err(|reason| {
        // Each restart would raise the number of this process, until it displaced the later one.
        own.restore_guard.mark_refused(to, &reason);
        own.report_superseded(to, reason)
    })
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;

    /// Port 1 drops packets, port 2 refuses connections, and port 3 accepts them slowly.
    async fn open(address: SocketAddr) -> io::Result<u16> {
        match address.port() {
            1 => std::future::pending().await,
            2 => return Err(io::ErrorKind::ConnectionRefused.into()),
            3 => tokio::time::sleep(NEXT_ADDRESS * 2).await,
            _ => {}
        }
        Ok(address.port())
    }

    async fn opened(ports: &[u16]) -> io::Result<u16> {
        let addresses: Vec<SocketAddr> =
            ports.iter().map(|port| SocketAddr::from(([127, 0, 0, 1], *port))).collect();
        let found = timeout(CONNECT, first_open(addresses.into_iter(), open));
        found.await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
    }

    #[tokio::test]
    async fn host_is_reached_at_any_of_its_addresses() {
        for (ports, expected) in [
            (&[4][..], 4),
            (&[4, 5], 4),
            (&[1, 4], 4),
            (&[2, 4], 4),
            (&[1, 2, 1, 4], 4),
            (&[3, 1], 3),
            (&[3, 2], 3),
            (&[1, 3, 2], 3),
        ] {
            assert_eq!(opened(ports).await.unwrap(), expected, "{ports:?}");
        }
        assert_eq!(opened(&[1, 2]).await.unwrap_err().kind(), io::ErrorKind::TimedOut);
        assert_eq!(opened(&[2, 2]).await.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
        assert_eq!(opened(&[]).await.unwrap_err().kind(), io::ErrorKind::NotFound);
    }
}
