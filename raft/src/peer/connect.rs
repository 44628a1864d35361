//! Opens connections to peers: finds the address at which a node answers.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use baton_security::{BoxStream, Patience, Secret};
use bytes::BytesMut;
use tokio::io::AsyncReadExt;
use tokio::time::timeout;

use super::handshake::{LocalIdentity, ProofRefused, connect_handshake, exchange_statements};
use super::revocable::Revocable;
use super::{ANNOUNCE, HANDSHAKE, put_frame, take_frame, write_out};
use crate::ids::NodeId;
use crate::refused_connections::is_refusal;

const CONNECT: Duration = Duration::from_millis(500);
/// An outdated address does no harm, because the handshake shows which node is there.
const PATIENCE: Patience =
    Patience { lookup: Duration::from_millis(20), address: Duration::from_millis(100) };

/// Connects to a node at the first of its addresses where it answers.
pub async fn connect(own: &LocalIdentity, to: NodeId) -> io::Result<BoxStream> {
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "no address is known");
    let (mut reasons, mut refusal) = (Vec::new(), None);
    for address in own.addresses.candidates(to) {
        match connect_to(&address, &address, own, to).await {
            Ok(stream) => {
                own.addresses.note_reached(to, &address);
                own.refusals.note(to, None);
                return Ok(stream);
            }
            Err(e) => {
                refusal = refusal.or_else(|| is_refusal(&e).then(|| format!("{address}: {e}")));
                reasons.push(format!("{address}: {e}"));
                failure = io::Error::new(e.kind(), reasons.join("; "));
            }
        }
    }
    let stream = connect_back(own, to).await;
    own.refusals.note(to, refusal.filter(|_| stream.is_none()));
    stream.ok_or(failure)
}

/// The first address of a node whose lookups fail or hang.
pub fn unresolved(own: &LocalIdentity, node: NodeId) -> Option<String> {
    let mut addresses = own.addresses.candidates(node).into_iter();
    addresses.find(|address| own.resolver.problem(address).is_some())
}

/// Finds a node that has moved during a DNS outage, at the host from which it last connected.
async fn connect_back(own: &LocalIdentity, to: NodeId) -> Option<BoxStream> {
    let address = unresolved(own, to)?;
    let port = address.rsplit_once(':')?.1.parse().ok()?;
    let source = SocketAddr::new(own.addresses.source(to)?, port).to_string();
    let stream = connect_to(&source, &address, own, to).await.ok()?;
    tracing::warn!(
        node = to,
        address,
        source,
        "DNS lookup failed, using the peer's source address"
    );
    Some(stream)
}

/// Tries one secret after the other, each on a new connection to `dialed`. The peer's certificate
/// must be valid for `address`.
async fn connect_to(
    dialed: &str,
    address: &str,
    own: &LocalIdentity,
    to: NodeId,
) -> io::Result<BoxStream> {
    let secrets = own.secret.all();
    let (last, others) = secrets.split_last().expect("a node has a secret");
    for secret in others {
        match connect_with(secret, dialed, address, own, to).await {
            Err(e) if e.get_ref().is_some_and(|e| e.is::<ProofRefused>()) => {}
            result => return result,
        }
    }
    connect_with(last, dialed, address, own, to).await
}

async fn connect_with(
    secret: &Secret,
    dialed: &str,
    address: &str,
    own: &LocalIdentity,
    to: NodeId,
) -> io::Result<BoxStream> {
    let timed_out =
        |what: &str| io::Error::new(io::ErrorKind::TimedOut, format!("{what} timed out"));
    let opened = timeout(CONNECT, own.resolver.connect(dialed, PATIENCE)).await;
    let stream = opened.map_err(|_| own.resolver.explain(dialed, timed_out("connect")))??;
    // Otherwise a heartbeat may wait for the TCP acknowledgement of the previous one. An error is
    // harmless.
    let _ = stream.set_nodelay(true);
    // Closing the connection resets it. Otherwise the kernel would keep retransmitting requests
    // that have been reported as failed, and deliver them when the link returns (`safety.md` 5).
    #[cfg(not(madsim))]
    stream.set_zero_linger()?;
    let handshake = async {
        let mut stream = own.secure_outgoing(stream, address).await?;
        #[cfg(madsim)]
        {
            stream = crate::faults::links::degrade(stream, own.node, to)?;
        }
        connect_handshake(&mut stream, own, to, secret).await?;
        exchange_statements(&mut stream, &own.restore_guard, to).await?;
        Ok::<_, io::Error>(Revocable::wrap(stream, &own.secret, secret.clone()))
    };
    let mut stream = timeout(HANDSHAKE, handshake).await.map_err(|_| timed_out("handshake"))??;
    let announced = timeout(CONNECT, announce(&mut stream, own, to, dialed));
    announced.await.map_err(|_| timed_out("announcement"))??;
    Ok(stream)
}

/// Exchanges the addresses of both sides.
async fn announce(
    stream: &mut BoxStream,
    own: &LocalIdentity,
    to: NodeId,
    address: &str,
) -> io::Result<()> {
    let (mut out, mut input) = (BytesMut::new(), BytesMut::new());
    put_frame(&mut out, 0, 0, ANNOUNCE, &own.addresses.announcement(address)?);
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
