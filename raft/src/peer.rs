//! Connections between nodes: one for each peer, shared by all groups, and a second one for
//! snapshots and large reads, which would delay other messages.
//!
//! A connection starts with a [`handshake`] and then carries frames: length, request id, group,
//! kind, body. A request is sent at most once. If it is lost, the caller learns whether the peer
//! may have received it. Without TLS, bodies are neither encrypted nor authenticated, and the peer
//! network must be private.

mod addresses;
mod connect;
mod frames;
mod handshake;
mod revocable;

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use baton_security::BoxStream;
use bytes::BytesMut;
use futures_util::future::OptionFuture;
use tokio::io::{AsyncReadExt, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::{Instant, timeout};

use crate::api::PeerError;
use crate::ids::{GroupNo, NodeId};
use crate::restore_guard::RestoreGuard;
use crate::runtime::Executor;
pub use addresses::Addresses;
pub(crate) use frames::MAX_BODY;
use frames::{Frame, STALL, put_frame, take_frame, write_out, write_reply};
pub use handshake::LocalIdentity;
use handshake::{accept_handshake, exchange_statements};
use revocable::Revocable;

/// With TLS, a handshake takes several round trips and waits for both disks.
const HANDSHAKE: Duration = Duration::from_millis(2000);
/// Silence after which a ping is sent, if replies are pending.
const PING_AFTER: Duration = Duration::from_millis(300);
/// How many transfers of log entries may start a window to one peer at once, and how many snapshots.
const TRANSFERS_PER_LANE: usize = 2;
const PING: u8 = 255;
/// The first frame of a connection: the sender's [`addresses::Announcement`].
const ANNOUNCE: u8 = 254;

type Reply = oneshot::Sender<Result<Vec<u8>, PeerError>>;

/// How a request travels to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    Normal,
    /// On the second connection, so that a large request or reply does not delay Raft's messages.
    Bulk,
    /// Like `Normal`, but dropped if its caller gives up before it is written to the socket.
    WhileAwaited,
}

struct Request {
    delivery: Delivery,
    group: GroupNo,
    kind: u8,
    body: Vec<u8>,
    reply: Reply,
}

/// Handles a frame of a peer: sender, group, kind, body. Returns the body of the reply.
pub type Handler = Arc<
    dyn Fn(NodeId, GroupNo, u8, Vec<u8>) -> Pin<Box<dyn Future<Output = Vec<u8>> + Send>>
        + Send
        + Sync,
>;

// ---- outgoing

#[derive(Clone)]
struct Peer {
    queue: mpsc::Sender<Request>,
    /// See [`Addresses::version`].
    version: u64,
}

impl Peer {
    async fn call(
        &self,
        group: GroupNo,
        kind: u8,
        body: Vec<u8>,
        delivery: Delivery,
    ) -> Result<Vec<u8>, PeerError> {
        if body.len() > MAX_BODY {
            return Err(PeerError::NotSent("the message is too large".into()));
        }
        let (reply, answer) = oneshot::channel();
        self.queue
            .try_send(Request { delivery, group, kind, body, reply })
            .map_err(|_| PeerError::NotSent("the peer's send queue is full".into()))?;
        answer
            .await
            .unwrap_or_else(|_| Err(PeerError::OutcomeUnknown("the connection broke".into())))
    }
}

/// By node and use. True: for the parts of snapshots.
type Lanes = BTreeMap<(NodeId, bool), Arc<Semaphore>>;

/// All outgoing connections of this node. Clones share them.
#[derive(Clone)]
pub struct Peers {
    own: LocalIdentity,
    /// By node and use. True: the connection for snapshots and large reads.
    open: Arc<Mutex<BTreeMap<(NodeId, bool), Peer>>>,
    lanes: Arc<Mutex<Lanes>>,
    /// Runs the connections.
    executor: Executor,
}

impl Peers {
    /// `addresses` are those in the settings of this node.
    pub fn new(
        own: LocalIdentity,
        addresses: BTreeMap<NodeId, String>,
        executor: Executor,
    ) -> Peers {
        own.addresses.configure(addresses);
        Peers { own, open: Arc::default(), lanes: Arc::default(), executor }
    }

    pub fn restore_guard(&self) -> &RestoreGuard {
        &self.own.restore_guard
    }

    /// Where the other nodes are.
    pub fn addresses(&self) -> &Addresses {
        &self.own.addresses
    }

    /// Notes an address from the members of a Raft group, if the address of the node is not known.
    pub fn set_address(&self, node: NodeId, address: &str) {
        self.own.addresses.store_if_unknown(node, address);
    }

    /// Sends one request and waits for its reply.
    pub async fn call(
        &self,
        to: NodeId,
        group: GroupNo,
        kind: u8,
        body: Vec<u8>,
        delivery: Delivery,
        timeout_after: Duration,
    ) -> Result<Vec<u8>, PeerError> {
        let peer = self
            .peer(to, delivery == Delivery::Bulk)
            .ok_or_else(|| PeerError::NotSent(format!("the address of node {to} is unknown")))?;
        timeout(timeout_after, peer.call(group, kind, body, delivery)).await.unwrap_or_else(|_| {
            Err(PeerError::OutcomeUnknown("timed out waiting for a reply".into()))
        })
    }

    /// Limits the parts that are on their way to a peer. Each peer has its own limit, so a silent
    /// one delays no other.
    pub fn lane(&self, to: NodeId, is_for_snapshots: bool) -> Arc<Semaphore> {
        let mut lanes = self.lanes.lock().unwrap_or_else(PoisonError::into_inner);
        let lane = lanes.entry((to, is_for_snapshots));
        lane.or_insert_with(|| Arc::new(Semaphore::new(TRANSFERS_PER_LANE))).clone()
    }

    /// All other nodes with a known address.
    pub fn known(&self) -> Vec<NodeId> {
        let mut nodes = self.own.addresses.nodes();
        nodes.retain(|node| *node != self.own.node);
        nodes
    }

    /// Closes all connections.
    pub fn close(&self) {
        self.lock().clear();
    }

    /// The connection to a node. If the node has moved, a new one replaces it, and the former one
    /// ends after its last reply.
    fn peer(&self, to: NodeId, bulk: bool) -> Option<Peer> {
        let version = self.own.addresses.version(to)?;
        let mut open = self.lock();
        if let Some(peer) = open.get(&(to, bulk)).filter(|peer| peer.version == version) {
            return Some(peer.clone());
        }
        let (queue, requests) = mpsc::channel(4096);
        self.executor.spawn(run(self.own.clone(), to, !bulk, requests));
        let peer = Peer { queue, version };
        open.insert((to, bulk), peer.clone());
        Some(peer)
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeMap<(NodeId, bool), Peer>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Maintains one connection while there are requests for it. The one for Raft's messages
/// `is_main`: it logs once when the peer becomes unreachable, once if its lookups then fail, and once
/// when it is back.
async fn run(own: LocalIdentity, to: NodeId, is_main: bool, mut requests: mpsc::Receiver<Request>) {
    // While the peer is unreachable: whether a failing lookup has been logged.
    let mut unreachable = None;
    while let Some(first) = requests.recv().await {
        // The caller may have given up while the connection was down.
        if first.reply.is_closed() {
            continue;
        }
        match connect::connect(&own, to).await {
            Ok(stream) => {
                if is_main && unreachable.take().is_some() {
                    tracing::info!(node = to, "peer reachable again");
                }
                let heard = || own.addresses.note_answer(to);
                let _open = is_main.then(|| own.addresses.count_connection(to));
                if let Err(e) = run_connection(stream, first, &mut requests, heard).await {
                    tracing::debug!(peer = to, error = %e, "peer connection closed");
                }
            }
            Err(e) => {
                let is_unresolved = connect::unresolved(&own, to).is_some();
                if is_main && unreachable < Some(is_unresolved) {
                    unreachable = Some(is_unresolved);
                    tracing::warn!(node = to, error = %e, "peer unreachable, retrying");
                }
                let mut failed = Some(first);
                while let Some(request) = failed.take() {
                    // A closed channel means that the caller has given up.
                    let _ = request.reply.send(Err(PeerError::NotSent(e.to_string())));
                    failed = requests.try_recv().ok();
                }
            }
        }
    }
}

/// Sends requests and dispatches replies until the connection fails. Requests without a reply have
/// an unknown outcome then. Calls `heard` when the peer has answered.
async fn run_connection(
    stream: BoxStream,
    first: Request,
    requests: &mut mpsc::Receiver<Request>,
    heard: impl Fn(),
) -> io::Result<()> {
    let (mut read, mut write) = tokio::io::split(stream);
    let (mut input, mut out) = (BytesMut::with_capacity(8192), BytesMut::new());
    let mut pending: BTreeMap<u64, Reply> = BTreeMap::new();
    let mut last_id = 0u64;
    let (mut last_received, mut pinged) = (Instant::now(), false);
    let mut next = Some(first);
    loop {
        if next.is_some() && pending.is_empty() && !pinged {
            last_received = Instant::now();
        }
        while let Some(request) = next.take() {
            if request.delivery != Delivery::WhileAwaited || !request.reply.is_closed() {
                last_id += 1;
                put_frame(&mut out, last_id, request.group, request.kind, &request.body);
                pending.insert(last_id, request.reply);
            }
            next = requests.try_recv().ok();
        }
        if !out.is_empty() {
            let large = out.len() > 1 << 20;
            write_out(&mut write, &mut out).await?;
            if large {
                (last_received, pinged) = (Instant::now(), false);
            }
        }
        let wake = last_received + if pinged { STALL } else { PING_AFTER };
        tokio::select! { biased;
            n = read.read_buf(&mut input) => {
                if n? == 0 {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
                (last_received, pinged) = (Instant::now(), false);
                heard();
                while let Some(frame) = take_frame(&mut input)? {
                    if let Some(reply) = pending.remove(&frame.id) {
                        // A closed channel means that the caller has given up.
                        let _ = reply.send(Ok(frame.into_body(&mut input)));
                    }
                }
            }
            request = requests.recv() => match request {
                Some(request) => next = Some(request),
                None => return Ok(()),
            },
            // A ping needs its reply even if all callers have given up, because their requests may
            // still be in the socket.
            _ = tokio::time::sleep_until(wake), if pinged || !pending.is_empty() => {
                if pinged {
                    return Err(io::Error::new(io::ErrorKind::TimedOut, "the peer is silent"));
                }
                pending.retain(|_, reply| !reply.is_closed());
                put_frame(&mut out, 0, 0, PING, &[]);
                pinged = true;
            }
        }
    }
}

// ---- incoming

/// Accepts peers until the task is aborted. Once `closing` is set, open connections end at their
/// next frame.
pub async fn serve(
    listener: TcpListener,
    own: LocalIdentity,
    handler: Handler,
    closing: Arc<AtomicBool>,
) {
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(e) => {
                // Usually all file descriptors are in use, which is temporary. The pause prevents a
                // busy loop.
                tracing::warn!(error = %e, "cannot accept a peer connection, retrying");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        let (own, handler, closing) = (own.clone(), handler.clone(), closing.clone());
        tokio::spawn(async move {
            if let Err(e) = answer(stream, &own, handler, closing).await {
                tracing::debug!(error = %e, "incoming peer connection closed");
            }
        });
    }
}

/// Writes replies until the connection ends.
async fn write_replies(
    mut write: impl AsyncWrite + Unpin,
    mut ready: mpsc::Receiver<(u64, Vec<u8>)>,
) -> io::Result<()> {
    let mut out = BytesMut::new();
    while let Some(first) = ready.recv().await {
        let mut next = Some(first);
        while let Some((id, body)) = next {
            write_reply(&mut write, &mut out, id, &body).await?;
            next = ready.try_recv().ok();
        }
        write_out(&mut write, &mut out).await?;
    }
    Ok(())
}

/// Replies to the announcement of a peer. Returns the number of its process.
///
/// # Errors
///
/// A later process of the node is known, or an earlier one still answers.
fn receive_announcement(
    own: &LocalIdentity,
    from: NodeId,
    frame: &Frame,
    replies: &mpsc::Sender<(u64, Vec<u8>)>,
) -> io::Result<u64> {
    let (start, reply) =
        own.addresses.receive(from, &frame.body).inspect_err(|e| own.log_refusal(e))?;
    // The queue is empty at the start of a connection.
    let _ = replies.try_send((frame.id, reply));
    if own.addresses.is_superseded(from, start) {
        return Err(io::Error::other("a newer process of the node is known"));
    }
    Ok(start)
}

/// Requests are handled concurrently, but the parts of a transfer must keep their order.
#[derive(Default)]
struct PartOrder(BTreeMap<(GroupNo, u8), oneshot::Receiver<()>>);

impl PartOrder {
    /// If the frame is a part, makes its work wait for the previous one.
    fn enqueue<W: Future>(
        &mut self,
        frame: &Frame,
        work: W,
    ) -> impl Future<Output = W::Output> + use<W> {
        let (handled, previous) = crate::message_kinds::is_part(frame.kind)
            .then(|| {
                let (handled, is_handled) = oneshot::channel();
                (handled, self.0.insert((frame.group, frame.kind), is_handled))
            })
            .unzip();
        async move {
            OptionFuture::from(previous.flatten()).await;
            let reply = work.await;
            drop(handled);
            reply
        }
    }
}

async fn answer(
    stream: TcpStream,
    own: &LocalIdentity,
    handler: Handler,
    closing: Arc<AtomicBool>,
) -> io::Result<()> {
    // As in `connect`.
    let _ = stream.set_nodelay(true);
    let source = stream.peer_addr().ok().map(|address| address.ip());
    let handshake = async {
        let mut stream = own.secure_incoming(stream).await?;
        let (from, secret) = accept_handshake(&mut stream, own).await?;
        exchange_statements(&mut stream, &own.restore_guard, from).await?;
        Ok::<_, io::Error>((Revocable::wrap(stream, &own.secret, secret), from))
    };
    let accepted = timeout(HANDSHAKE, handshake).await.map_err(|_| io::ErrorKind::TimedOut)?;
    let (stream, from) = accepted.inspect_err(|e| own.log_refusal(e))?;
    own.addresses.note_source(from, source);
    let (mut read, write) = tokio::io::split(stream);
    let (replies, ready) = mpsc::channel(1024);
    tokio::spawn(write_replies(write, ready));
    let (mut input, mut start) = (BytesMut::with_capacity(8192), None);
    let mut part_order = PartOrder::default();
    while read.read_buf(&mut input).await? > 0 {
        if let Some(start) = start {
            // A peer sends more only if it has accepted the reply to its announcement.
            own.addresses.note_accepted();
            if own.addresses.is_superseded(from, start) {
                return Err(io::Error::other("a newer process of the node has connected"));
            }
        }
        while let Some(frame) = take_frame(&mut input)? {
            if closing.load(Ordering::SeqCst) {
                return Ok(());
            }
            if frame.kind == ANNOUNCE {
                start = Some(receive_announcement(own, from, &frame, &replies)?);
                continue;
            }
            if frame.kind == PING {
                // If the queue is full, its replies show that this node is alive.
                let _ = replies.try_send((frame.id, Vec::new()));
                continue;
            }
            #[cfg(madsim)]
            if frame.kind <= crate::message_kinds::TRANSFER
                && let Some(later) = crate::faults::copy()
            {
                let again = handler(from, frame.group, frame.kind, frame.body.to_vec());
                tokio::spawn(async move {
                    tokio::time::sleep(later).await;
                    again.await
                });
            }
            let work = handler(from, frame.group, frame.kind, frame.body.to_vec());
            let (work, replies) = (part_order.enqueue(&frame, work), replies.clone());
            tokio::spawn(async move {
                // A closed channel means that the connection has ended. The peer treats the outcome
                // as unknown.
                let _ = replies.send((frame.id, work.await)).await;
            });
        }
    }
    Ok(())
}

#[cfg(all(test, not(madsim)))]
mod tests;
