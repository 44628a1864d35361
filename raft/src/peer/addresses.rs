//! The addresses of the other nodes, and which process of a node is its present one (`safety.md`
//! 34).
//!
//! A node can be known under four addresses: the one that its own process announces in every
//! connection, the one that the cluster has stored, the one that another node reports, and the one
//! in the settings of this node. They are tried in this order. Each counts only for a connection
//! whose handshake has shown the right node.
//!
//! A process is a *newcomer* until some peer has accepted it. A newcomer does not displace an earlier
//! process that still answers, because it may run on a copy of that one's disk. An accepted process
//! does, at every peer. Otherwise each of the two could complete a quorum with other peers.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::ids::NodeId;
use crate::types::{decode, encode};

/// The first byte of a reply to an announcement.
const REPLY: u8 = 2;
/// Follows the announcement of a newcomer. The announcement ends in UTF-8, which lacks this byte.
const NEWCOMER: u8 = 0xff;
/// An answer is recent for this long. Nodes send something to each other every second.
const RECENT: Duration = Duration::from_secs(3);

/// What a process says about itself when a connection starts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announcement {
    /// The number of the process among those that have used its data directory. 0: not known.
    pub start: u64,
    /// The address at which other nodes reach it. Empty: not known.
    pub address: String,
    /// The address at which it has reached the receiver. Empty in a reply.
    pub reached_at: String,
}

#[derive(Default)]
struct Peer {
    configured: Option<String>,
    stored: Option<String>,
    /// Where another node has reached the peer. Kept until the peer announces itself.
    reported: Option<String>,
    announced: Option<String>,
    /// The peer answers at another address than the announced one only.
    announced_fails: bool,
    /// The highest number of a process that was seen.
    start: u64,
    /// Where the last connection to the node was made.
    reached: Option<String>,
    /// The host from which the node has last connected.
    source: Option<IpAddr>,
    /// When the node has last answered this one.
    answered: Option<Instant>,
    /// Each open connection for Raft's messages has a clone. They close if the node falls silent.
    connections: Arc<()>,
    /// Changes when new connections should go to another address than the open ones.
    version: u64,
}

impl Peer {
    fn candidates(&self) -> Vec<String> {
        let mut order = [&self.announced, &self.stored, &self.reported, &self.configured];
        if self.announced_fails {
            order.rotate_left(1);
        }
        let mut found: Vec<String> = Vec::new();
        for address in order.into_iter().flatten() {
            if !found.contains(address) {
                found.push(address.clone());
            }
        }
        found
    }

    fn is_connected(&self) -> bool {
        Arc::strong_count(&self.connections) > 1 && self.answers()
    }

    fn answers(&self) -> bool {
        self.answered.is_some_and(|at| at.elapsed() < RECENT)
    }
}

#[derive(Default)]
struct Known {
    /// The announcement of this node.
    own: Announcement,
    /// A peer has reached this node at its announced address.
    own_is_confirmed: bool,
    /// A peer has accepted this process.
    own_is_accepted: bool,
    peers: BTreeMap<NodeId, Peer>,
}

/// Clones share the addresses.
#[derive(Clone, Default)]
pub struct Addresses(Arc<Mutex<Known>>);

impl Addresses {
    /// `own` is the address at which other nodes reach this one.
    pub fn new(own: &str) -> Addresses {
        // Such an address is good for listening only: each node would reach itself there.
        let reaches_all = own.parse::<SocketAddr>().is_ok_and(|a| a.ip().is_unspecified());
        let address = if reaches_all { String::new() } else { own.into() };
        let own = Announcement { address, ..Announcement::default() };
        Addresses(Arc::new(Mutex::new(Known { own, ..Known::default() })))
    }

    /// Sets the number of this process among those that have used the data directory.
    pub fn set_start(&self, start: u64) {
        self.lock().own.start = start;
    }

    pub fn configure(&self, addresses: BTreeMap<NodeId, String>) {
        for (node, address) in addresses {
            self.lock().peers.entry(node).or_default().configured = Some(address);
        }
    }

    /// Notes the address that the cluster has stored.
    pub fn store(&self, node: NodeId, address: &str) {
        self.change(node, |peer| peer.stored = Some(address.into()));
    }

    /// Notes the address that one Raft group has stored, which may be older than that of others.
    pub fn store_if_unknown(&self, node: NodeId, address: &str) {
        self.change(node, |peer| {
            peer.stored.get_or_insert_with(|| address.into());
        });
    }

    /// Notes the address at which another node has reached a node.
    pub fn report(&self, node: NodeId, address: &str) {
        self.change(node, |peer| peer.reported = Some(address.into()));
    }

    /// Changes what is known of a node. Open connections end if another address is now the first.
    fn change<T>(&self, node: NodeId, change: impl FnOnce(&mut Peer) -> T) -> T {
        let mut known = self.lock();
        let peer = known.peers.entry(node).or_default();
        let before = peer.candidates().into_iter().next();
        let result = change(peer);
        let first = peer.candidates().into_iter().next();
        if before.is_some() && first != before && first != peer.reached {
            peer.version += 1;
        }
        result
    }

    /// The addresses at which to look for a node, the best one first.
    pub fn candidates(&self, node: NodeId) -> Vec<String> {
        self.lock().peers.get(&node).map_or_else(Vec::new, Peer::candidates)
    }

    /// Changes when an open connection to the node should be replaced. None: no address is known.
    pub fn version(&self, node: NodeId) -> Option<u64> {
        let known = self.lock();
        let peer = known.peers.get(&node)?;
        (!peer.candidates().is_empty()).then_some(peer.version)
    }

    /// All nodes with a known address.
    pub fn nodes(&self) -> Vec<NodeId> {
        let known = self.lock();
        let has_address = |peer: &Peer| !peer.candidates().is_empty();
        known.peers.iter().filter(|(_, peer)| has_address(peer)).map(|(node, _)| *node).collect()
    }

    /// Notes that a connection to the node at this address has passed the handshake.
    pub fn note_reached(&self, node: NodeId, address: &str) {
        let mut known = self.lock();
        let peer = known.peers.entry(node).or_default();
        peer.reached = Some(address.into());
        peer.announced_fails = peer.announced.as_ref().is_some_and(|a| a != address);
        peer.answered = Some(Instant::now());
    }

    /// Notes that a connection from this host has passed the handshake.
    pub fn note_source(&self, node: NodeId, source: Option<IpAddr>) {
        self.lock().peers.entry(node).or_default().source = source;
    }

    pub fn source(&self, node: NodeId) -> Option<IpAddr> {
        self.lock().peers.get(&node)?.source
    }

    pub fn note_answer(&self, node: NodeId) {
        self.lock().peers.entry(node).or_default().answered = Some(Instant::now());
    }

    /// Counts a connection for Raft's messages to the node as open, until the result is dropped.
    pub fn count_connection(&self, node: NodeId) -> Arc<()> {
        self.lock().peers.entry(node).or_default().connections.clone()
    }

    /// Time since the node has last answered this one.
    pub fn time_since_answer(&self, node: NodeId) -> Option<Duration> {
        self.lock().peers.get(&node)?.answered.map(|at| at.elapsed())
    }

    /// The addresses at which nodes answer now, and that of this node if a peer has used it. Not
    /// those of nodes that announce another address.
    pub fn in_use(&self, own: NodeId) -> BTreeMap<NodeId, String> {
        let known = self.lock();
        let mut found: BTreeMap<NodeId, String> = (known.peers.iter())
            .filter(|(_, peer)| peer.answers() && !peer.announced_fails)
            .filter_map(|(node, peer)| Some((*node, peer.reached.clone()?)))
            .collect();
        found.remove(&own);
        let is_alone = known.peers.keys().all(|node| *node == own) && !known.own.address.is_empty();
        if known.own_is_confirmed || is_alone {
            found.insert(own, known.own.address.clone());
        }
        found
    }

    // ---- announcements

    /// The number of this process among those that have used the data directory. 0: not counted.
    pub fn start(&self) -> u64 {
        self.lock().own.start
    }

    /// What this node says about itself to a node that it has reached at `address`.
    pub fn announcement(&self, address: &str) -> io::Result<Vec<u8>> {
        let own = Announcement { reached_at: address.into(), ..self.lock().own.clone() };
        Ok(self.mark_if_newcomer(encode(&own)?))
    }

    fn mark_if_newcomer(&self, mut announcement: Vec<u8>) -> Vec<u8> {
        announcement.extend((!self.lock().own_is_accepted).then_some(NEWCOMER));
        announcement
    }

    /// Takes the announcement of a peer that has connected. Returns its number of starts and the
    /// reply, which is a refusal if a later process of the node is known.
    ///
    /// # Errors
    ///
    /// The peer is a newcomer that must wait. It gets no refusal, which would be permanent: after an
    /// ordinary restart, this node only has to notice that the earlier process is gone.
    pub fn receive(&self, from: NodeId, announcement: &[u8]) -> io::Result<(u64, Vec<u8>)> {
        let theirs: Announcement = decode(announcement)?;
        self.check_newcomer(from, &theirs, announcement)?;
        let accepted = self.accept(from, &theirs);
        if accepted.is_ok() {
            let mut known = self.lock();
            known.own_is_confirmed |=
                !known.own.address.is_empty() && theirs.reached_at == known.own.address;
        }
        let reply = accepted.map(|()| self.lock().own.clone());
        let mut bytes = vec![REPLY];
        bytes.extend(encode(&reply)?);
        Ok((theirs.start, self.mark_if_newcomer(bytes)))
    }

    /// Takes the reply of a peer that this node has connected to. Returns its refusal: this process
    /// is not the present one of its node.
    ///
    /// # Errors
    ///
    /// The peer is not the present process of its node.
    pub fn receive_reply(&self, from: NodeId, reply: &[u8]) -> io::Result<Result<(), String>> {
        let reply = reply.strip_prefix(&[REPLY]).ok_or(io::ErrorKind::InvalidData)?;
        match decode::<Result<Announcement, String>>(reply)? {
            Ok(theirs) => {
                self.note_accepted();
                self.check_newcomer(from, &theirs, reply)?;
                self.accept(from, &theirs).map(Ok).map_err(io::Error::other)
            }
            Err(refusal) => Ok(Err(refusal)),
        }
    }

    /// Notes that a peer has accepted this process.
    pub fn note_accepted(&self) {
        self.lock().own_is_accepted = true;
    }

    /// Fails for a newcomer while an earlier process of its node answers.
    fn check_newcomer(&self, from: NodeId, theirs: &Announcement, bytes: &[u8]) -> io::Result<()> {
        let is_taken = |peer: &Peer| peer.start < theirs.start && peer.is_connected();
        if bytes.ends_with(&[NEWCOMER]) && self.lock().peers.get(&from).is_some_and(is_taken) {
            return Err(io::Error::other(format!(
                "a second process of node {from} has started at {}, but the first one still \
                 answers: stop the second one if it runs on a copy of the data directory",
                theirs.address
            )));
        }
        Ok(())
    }

    fn accept(&self, from: NodeId, theirs: &Announcement) -> Result<(), String> {
        if self.is_superseded(from, theirs.start) {
            return Err(format!(
                "a later process with the data directory of node {from} is known{}",
                match &self.lock().peers[&from].announced {
                    Some(address) => format!(", at {address}"),
                    None => String::new(),
                }
            ));
        }
        let moved = self.change(from, |peer| {
            peer.start = peer.start.max(theirs.start);
            let address = Some(&theirs.address).filter(|a| !a.is_empty());
            if address.is_some() {
                peer.reported = None;
            }
            let is_new = address.is_some() && peer.announced.as_ref() != address;
            if is_new {
                peer.announced_fails = false;
                return peer.announced.replace(theirs.address.clone());
            }
            None
        });
        if let Some(former) = moved {
            tracing::info!(node = from, former, address = theirs.address, "node has moved");
        }
        Ok(())
    }

    /// Whether a later process of the node is known than its process with this number.
    pub fn is_superseded(&self, node: NodeId, start: u64) -> bool {
        start != 0 && self.lock().peers.get(&node).is_some_and(|peer| start < peer.start)
    }

    // The map is consistent after every statement, so a panic elsewhere does not corrupt it.
    fn lock(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(all(test, not(madsim)))]
mod tests;
