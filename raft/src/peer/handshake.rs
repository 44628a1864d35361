//! Handshake of a peer connection. Both sides prove that they know the cluster secret (HMAC over
//! nonces, node ids and claims), verify the other's cluster and data directory (`identity`), and
//! compare its durable positions with earlier ones (`restore_guard`).
//!
//! The connecting side proves one secret. The accepting side answers with the same one, if it is
//! among its own, and closes the connection otherwise.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use baton_security::{BoxStream, ClusterSecret, NodeTls, Resolver, Secret};
use hmac::{Hmac, KeyInit, Mac};
use openraft::AsyncRuntime;
use rand_core::Rng;
use sha2::Sha256;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::Instant;

use crate::config::RaftConfig;
use crate::identity::{IdentityClaim, IdentityVerifier};
use crate::ids::NodeId;
use crate::refused_connections::Refusals;
use crate::restore_guard::RestoreGuard;
use crate::runtime::Rt;

use super::addresses::Addresses;

/// Version of the handshake, the frames and all message bodies. Nodes with different versions
/// refuse each other.
const MAGIC: &[u8; 8] = b"BATPEER3";
const LOG_AGAIN: Duration = Duration::from_secs(10);
/// At most so many refusals are logged in that time.
const LOGGED_MAX: usize = 32;
const STATEMENT_MAX: usize = 1 << 20;

fn hmac(secret: &[u8], parts: &[&[u8]]) -> Hmac<Sha256> {
    let mut mac = <Hmac<Sha256>>::new_from_slice(secret).expect("HMAC takes keys of every length");
    parts.iter().for_each(|p| mac.update(p));
    mac
}

fn nonce() -> [u8; 16] {
    let mut bytes = [0; 16];
    Rt::thread_rng().fill_bytes(&mut bytes);
    bytes
}

fn refused(why: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, why)
}

/// The peer has closed the connection after the proof. It may accept another secret.
#[derive(Debug, thiserror::Error)]
#[error("the peer refused: different secret, protocol version or node id")]
pub(super) struct ProofRefused;

fn tls_failed(e: io::Error) -> io::Error {
    io::Error::new(e.kind(), format!("TLS failed: {e}"))
}

/// What this node presents in every handshake.
#[derive(Clone)]
pub struct LocalIdentity {
    pub(super) node: NodeId,
    pub(super) secret: ClusterSecret,
    pub(super) refusals: Refusals,
    pub(super) tls: Option<Arc<NodeTls>>,
    identity: Arc<dyn IdentityVerifier>,
    pub(super) restore_guard: RestoreGuard,
    pub(super) addresses: Addresses,
    pub(super) resolver: Resolver,
    /// The refusals that were logged lately, and when.
    logged: Arc<Mutex<BTreeMap<String, Instant>>>,
}

impl LocalIdentity {
    pub fn of(config: &RaftConfig, restore_guard: RestoreGuard) -> LocalIdentity {
        LocalIdentity {
            node: config.node,
            secret: config.secret.clone(),
            refusals: config.refusals.clone(),
            tls: config.tls.clone(),
            identity: config.identity.clone(),
            restore_guard,
            addresses: Addresses::new(&config.advertise),
            resolver: config.resolver.clone(),
            logged: Arc::default(),
        }
    }

    /// Reports that a peer knows a later process with the data directory of this node. This one must
    /// stop.
    pub(super) fn report_superseded(&self, by: NodeId, reason: String) -> io::Error {
        self.identity.superseded(by, &reason);
        refused(format!("node {by} refused: {reason}"))
    }

    /// Starts TLS on a connection to a peer, if it is configured.
    pub(super) async fn secure_outgoing(
        &self,
        stream: TcpStream,
        address: &str,
    ) -> io::Result<BoxStream> {
        Ok(match &self.tls {
            Some(tls) => Box::new(tls.connect_peer(stream, address).await.map_err(tls_failed)?),
            None => Box::new(stream),
        })
    }

    /// Accepts TLS on a connection of a peer, if it is configured.
    pub(super) async fn secure_incoming(&self, stream: TcpStream) -> io::Result<BoxStream> {
        Ok(match &self.tls {
            Some(tls) => Box::new(tls.accept_peer(stream).await.map_err(tls_failed)?),
            None => Box::new(stream),
        })
    }

    pub(super) fn log_refusal(&self, error: &io::Error) {
        if self.should_log_refusal(&error.to_string()) {
            tracing::warn!(%error, "peer refused");
        }
    }

    /// Whether to log this refusal. Refused peers reconnect many times a second, so the same reason
    /// is logged every ten seconds.
    pub(super) fn should_log_refusal(&self, reason: &str) -> bool {
        let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        logged.retain(|_, at| now < *at + LOG_AGAIN);
        let is_new = logged.len() < LOGGED_MAX && !logged.contains_key(reason);
        if is_new {
            logged.insert(reason.into(), now);
        }
        is_new
    }

    /// Makes the logged refusals older, for tests.
    #[cfg(all(test, not(madsim)))]
    pub(super) fn age_refusals(&self, by: Duration) {
        let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        logged.values_mut().for_each(|at| *at -= by);
    }
}

const HELLO: usize = 8 + 8 + 8 + 16 + IdentityClaim::BYTES;
/// Maximum length of the reason for a refusal, in bytes.
const REASON: usize = 255;

/// The connecting side. The accepting side sends its nonce first, so that an old proof cannot be
/// replayed.
pub(super) async fn connect_handshake(
    s: &mut (impl AsyncRead + AsyncWrite + Unpin),
    own: &LocalIdentity,
    to: NodeId,
    secret: &[u8],
) -> io::Result<()> {
    let mut hello = [0u8; 24];
    s.read_exact(&mut hello).await?;
    let (magic, theirs) = hello.split_at(8);
    if magic != MAGIC {
        return Err(refused("the peer uses another protocol version"));
    }
    let mine = nonce();
    let (from, peer, claim) =
        (own.node.to_be_bytes(), to.to_be_bytes(), own.identity.claim().encode());
    let mut message = MAGIC.to_vec();
    for part in [
        &from[..],
        &peer,
        &mine,
        &claim,
        &hmac(secret, &[b"connect", theirs, &mine, &from, &peer, &claim]).finalize().into_bytes(),
    ] {
        message.extend_from_slice(part);
    }
    s.write_all(&message).await?;
    s.flush().await?;
    let mut answer = [0u8; IdentityClaim::BYTES + 2];
    s.read_exact(&mut answer).await.map_err(|_| refused(ProofRefused))?;
    let mut reason = vec![0u8; usize::from(answer[IdentityClaim::BYTES + 1])];
    s.read_exact(&mut reason).await?;
    let mut proof = [0u8; 32];
    s.read_exact(&mut proof).await?;
    if hmac(secret, &[b"accept", theirs, &mine, &from, &peer, &answer, &reason])
        .verify_slice(&proof)
        .is_err()
    {
        return Err(refused("the peer does not know the cluster secret"));
    }
    let (claim, _) = answer.split_first_chunk().expect("the answer starts with a claim");
    let claim = IdentityClaim::decode(claim);
    if answer[IdentityClaim::BYTES] != 0 {
        let reason = String::from_utf8_lossy(&reason).into_owned();
        own.identity.claim_refused(to, &claim, &reason);
        return Err(refused(format!("node {to} refused: {reason}")));
    }
    own.identity.verify_reached(to, &claim).map_err(refused)?;
    own.identity.claim_accepted(to);
    Ok(())
}

/// The accepting side. Returns the node id of the peer, and the secret that it has proven.
pub(super) async fn accept_handshake(
    s: &mut (impl AsyncRead + AsyncWrite + Unpin),
    own: &LocalIdentity,
) -> io::Result<(NodeId, Secret)> {
    let mine = nonce();
    let mut hello = MAGIC.to_vec();
    hello.extend_from_slice(&mine);
    s.write_all(&hello).await?;
    s.flush().await?;
    let mut message = [0u8; HELLO + 32];
    s.read_exact(&mut message).await?;
    let mut rest = &message[..];
    let mut take = |n: usize| {
        let (head, tail) = rest.split_at(n);
        rest = tail;
        head
    };
    let (magic, from, to, theirs, claim) =
        (take(8), take(8), take(8), take(16), take(IdentityClaim::BYTES));
    let mut proof = [0u8; 32];
    proof.copy_from_slice(take(32));
    if magic != MAGIC {
        return Err(refused("different protocol version"));
    }
    let is_proven = |secret: &&Secret| {
        hmac(secret, &[b"connect", &mine, theirs, from, to, claim]).verify_slice(&proof).is_ok()
    };
    let Some(secret) = own.secret.all().iter().find(is_proven).cloned() else {
        return Err(refused("wrong cluster secret"));
    };
    let number = |b: &[u8]| b.iter().fold(0u64, |n, x| n << 8 | u64::from(*x));
    if number(to) != own.node {
        return Err(refused("the peer addressed another node"));
    }
    let peer = number(from);
    let claimed = IdentityClaim::decode(claim.first_chunk().expect("the claim has a fixed length"));
    let verdict = own.identity.verify_claim(peer, &claimed);
    let reason =
        verdict.as_ref().err().map(|r| &r.as_bytes()[..r.len().min(REASON)]).unwrap_or_default();
    let mut answer = own.identity.claim().encode().to_vec();
    answer.extend_from_slice(&[u8::from(verdict.is_err()), reason.len() as u8]);
    answer.extend_from_slice(reason);
    let proof =
        hmac(&secret, &[b"accept", &mine, theirs, from, to, &answer]).finalize().into_bytes();
    answer.extend_from_slice(&proof);
    s.write_all(&answer).await?;
    s.flush().await?;
    verdict.map(|()| (peer, secret)).map_err(|r| refused(format!("node {peer}: {r}")))
}

// ---- durable positions

async fn put(s: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    s.write_all(&(bytes.len() as u32).to_be_bytes()).await?;
    s.write_all(bytes).await?;
    s.flush().await
}

async fn take(s: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    s.read_exact(&mut length).await?;
    let length = u32::from_be_bytes(length) as usize;
    if length > STATEMENT_MAX {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "statement length"));
    }
    let mut bytes = vec![0; length];
    s.read_exact(&mut bytes).await?;
    Ok(bytes)
}

/// Exchanges the durable positions of both sides, and then whether they are accepted. An empty
/// reply accepts them. No Raft message passes before this.
pub(super) async fn exchange_statements(
    s: &mut (impl AsyncRead + AsyncWrite + Unpin),
    restore_guard: &RestoreGuard,
    peer: NodeId,
) -> io::Result<()> {
    put(s, &restore_guard.make_statement().await?).await?;
    let verdict = restore_guard.verify_statement(peer, &take(s).await?);
    put(s, verdict.as_ref().err().map_or(&[][..], |e| e.as_bytes())).await?;
    let theirs = take(s).await?;
    if !theirs.is_empty() {
        restore_guard.report_refusal(peer, &String::from_utf8_lossy(&theirs));
        return Err(refused("the peer refuses this node's data directory"));
    }
    verdict.map_err(|_| refused("the peer's data directory was restored from an old copy"))
}
