//! Chooses the ports of `baton dev` and `baton stress`.
//!
//! The nodes bind their ports after they are chosen, and again after each restart. To keep other
//! clusters away in between, ports come in blocks, and a UDP socket on a block's first port is its
//! lock. The kernel releases the lock when this process exits.

use crate::data_dir;
use anyhow::{Context, Result, bail};
use baton_kafka::upstream::SLOTS;
use std::{
    collections::{BTreeMap, btree_map::Entry},
    net::{Ipv4Addr, TcpListener, UdpSocket},
    ops::Range,
    path::Path,
};

/// Above the default Kafka ports of nine nodes, and below both 29092, a common port of local
/// brokers, and the ports of outgoing connections.
const RANGE: Range<u16> = 20_016..29_088;
const BLOCK: u16 = 16;
const KAFKA_DEFAULT: u16 = 19_092;
const KAFKA_PER_NODE: u16 = SLOTS + 1;
const _: () = assert!(KAFKA_DEFAULT + 9 * KAFKA_PER_NODE <= RANGE.start);
const _: () = assert!(RANGE.start.is_multiple_of(BLOCK));

/// The addresses of a cluster, one per node. No other `baton dev` picks them until this is dropped.
pub struct Ports {
    pub http: Vec<String>,
    pub peers: Vec<u16>,
    /// Empty without an upstream.
    pub kafka: Vec<String>,
    picked_kafka: bool,
    listen_all: bool,
    _locks: Locks,
}

impl Ports {
    /// `stored` are the peer ports of the previous start, read from `file`.
    pub fn choose(options: &super::Options, stored: Option<&[u16]>, file: &Path) -> Result<Ports> {
        let (nodes, picks_all) = (options.nodes as u16, options.http_port == 0);
        let kafka_port = options.kafka_port.unwrap_or(if picks_all { 0 } else { KAFKA_DEFAULT });
        let kafka_count = if options.upstream.is_some() { nodes * KAFKA_PER_NODE } else { 0 };
        let mut http = options.http_port..options.http_port + nodes;
        let mut kafka = kafka_port..kafka_port + kafka_count;
        let picked_kafka = kafka.contains(&0);

        // The user's ports are locked first, so that they are not picked for something else.
        let mut locks = Locks::default();
        locks.lock(http.clone().chain(kafka.clone()));
        if !picks_all {
            check_fixed(http.clone(), stored.unwrap_or_default(), file)?;
        }
        let stored = stored.filter(|ports| {
            let is_usable = |port: &u16| !kafka.contains(port) && check(*port).is_ok();
            locks.lock(ports.iter().copied()) && ports.iter().all(is_usable) || !picks_all
        });
        let peers = match stored {
            Some(ports) => ports.to_vec(),
            None => locks.pick(nodes)?.collect(),
        };
        if picks_all {
            http = locks.pick(nodes)?;
        }
        if picked_kafka {
            kafka = locks.pick(kafka_count)?;
        }
        let kafka = kafka.step_by(KAFKA_PER_NODE.into()).map(address).collect();
        Ok(Ports {
            http: http.map(address).collect(),
            peers,
            kafka,
            picked_kafka,
            listen_all: options.listen_all,
            _locks: locks,
        })
    }

    /// Picks all ports of a cluster without Kafka clients.
    pub fn pick(nodes: u16) -> Result<Ports> {
        let mut locks = Locks::default();
        Ok(Ports {
            http: locks.pick(nodes)?.map(address).collect(),
            peers: locks.pick(nodes)?.collect(),
            kafka: Vec::new(),
            picked_kafka: false,
            listen_all: false,
            _locks: locks,
        })
    }

    /// Where a node listens for the clients of one of these addresses.
    pub fn listen_address(&self, address: &str) -> String {
        if self.listen_all { address.replace("127.0.0.1", "0.0.0.0") } else { address.into() }
    }

    /// The last line of the startup output. Programs parse it.
    pub fn ready_line(&self) -> String {
        let kafka = self.picked_kafka.then(|| format!(" kafka={}", self.kafka.join(",")));
        format!("ready http={}{}", self.http.join(","), kafka.unwrap_or_default())
    }
}

/// The locked blocks, by their first port.
#[derive(Default)]
struct Locks(BTreeMap<u16, UdpSocket>);

impl Locks {
    /// Locks every available block that contains one of `ports`. Returns false if another process
    /// holds one of the blocks.
    fn lock(&mut self, ports: impl Iterator<Item = u16>) -> bool {
        let mut holds_all = true;
        for block in ports.filter(|port| RANGE.contains(port)).map(|port| port - port % BLOCK) {
            if let Entry::Vacant(entry) = self.0.entry(block) {
                let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, block));
                holds_all &= socket.map(|socket| entry.insert(socket)).is_ok();
            }
        }
        holds_all
    }

    /// Locks `count` consecutive free ports. The search starts at a random block, so that the
    /// clients of a stopped cluster rarely reach a new one.
    fn pick(&mut self, count: u16) -> Result<Range<u16>> {
        let mut starts: Vec<_> = (RANGE.start..=RANGE.end - count).step_by(BLOCK.into()).collect();
        let random = usize::from(u16::from_le_bytes(data_dir::random_bytes()?)) % starts.len();
        starts.rotate_left(random);
        for ports in starts.into_iter().map(|first| first..first + count) {
            let mut new = Locks::default();
            if new.lock(ports.clone()) && ports.clone().all(|port| check(port).is_ok()) {
                self.0.append(&mut new.0);
                return Ok(ports);
            }
        }
        bail!(
            "found no {count} consecutive free ports on 127.0.0.1 between {} and {}; stop another \
             `baton dev`",
            RANGE.start,
            RANGE.end - 1
        )
    }
}

fn address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

fn check(port: u16) -> std::io::Result<()> {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).map(drop)
}

fn check_fixed(http: Range<u16>, peers: &[u16], file: &Path) -> Result<()> {
    for port in http {
        check(port).with_context(|| {
            format!(
                "127.0.0.1:{port} is not available; stop the other process or choose other ports \
                 with --http-port"
            )
        })?;
    }
    for port in peers {
        check(*port).with_context(|| {
            format!(
                "127.0.0.1:{port} is not available, but the nodes need it as a peer port (see {}); \
                 stop the other process",
                file.display()
            )
        })?;
    }
    Ok(())
}
