//! Delay, packet loss, bandwidth and failing connections between two nodes. The simulator's own
//! settings affect all links alike.

use super::with;
use baton_security::BoxStream;
use bytes::BytesMut;
use madsim::rand::{Rng, thread_rng};
use std::{
    io,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    sync::mpsc,
    time::{Instant, sleep_until},
};

/// Linux's shortest retransmission timeout. It doubles with each loss.
const RETRANSMISSION_MS: u64 = 200;
const RETRANSMISSIONS_MAX: u32 = 6;
const BUFFER_BYTES: usize = 1 << 16;
/// On a thin link, connections take turns with this many bytes each.
const TURN_BYTES: u64 = 1 << 13;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct LinkFaults {
    pub round_trip_ms: u64,
    pub loss_pct: u64,
    /// In each direction, for all connections together. None: unlimited.
    pub kbit_per_s: Option<u64>,
    /// Open connections keep working.
    pub refuses_connections: bool,
}

#[derive(Default)]
pub(super) struct Link {
    faults: LinkFaults,
    /// When each direction has sent what it has accepted. The first starts at the lower node id.
    busy_until: [Option<Instant>; 2],
    /// For each connection, whether it is stalled.
    connections: Vec<Weak<AtomicBool>>,
}

impl LinkFaults {
    /// How long one segment takes, including its retransmissions.
    pub fn draw_delay(&self) -> Duration {
        let is_lost = |_: &u32| thread_rng().gen_range(0..100) < self.loss_pct;
        let losses = (0..RETRANSMISSIONS_MAX).take_while(is_lost);
        let waited: u64 = losses.map(|loss| RETRANSMISSION_MS << loss).sum();
        Duration::from_millis(self.round_trip_ms / 2 + waited)
    }
}

/// Sets the faults of a link. Connections from before the link's first call stay unaffected.
pub fn set(a: u64, b: u64, faults: LinkFaults) {
    with(|table| table.links.entry((a.min(b), a.max(b))).or_default().faults = faults);
}

fn with_link<T>(a: u64, b: u64, change: impl FnOnce(&mut Link) -> T) -> Option<T> {
    with(|table| table.links.get_mut(&(a.min(b), a.max(b))).map(change))
}

/// One of the link's open connections loses all its packets from now on.
pub fn stall_connection(a: u64, b: u64) {
    let open =
        with_link(a, b, |link| Vec::from_iter(link.connections.iter().flat_map(Weak::upgrade)));
    if let Some(open) = open.filter(|open| !open.is_empty()) {
        open[thread_rng().gen_range(0..open.len())].store(true, Relaxed);
    }
}

/// Subjects both directions of a new connection to the faults of its link.
pub(crate) fn degrade(stream: BoxStream, from: u64, to: u64) -> io::Result<BoxStream> {
    let is_stalled = Arc::new(AtomicBool::new(false));
    let faults = with_link(from, to, |link| {
        link.connections.retain(|connection| connection.strong_count() > 0);
        link.connections.push(Arc::downgrade(&is_stalled));
        link.faults
    });
    let Some(faults) = faults else { return Ok(stream) };
    if faults.refuses_connections {
        return Err(io::ErrorKind::ConnectionRefused.into());
    }
    let (near, far) = tokio::io::duplex(BUFFER_BYTES);
    tokio::spawn(async move {
        let (requests, to_node) = tokio::io::split(far);
        let (replies, to_peer) = tokio::io::split(stream);
        tokio::select! { biased;
            _ = relay(requests, to_peer, Direction { from, to }, &is_stalled) => {}
            _ = relay(replies, to_node, Direction { from: to, to: from }, &is_stalled) => {}
        }
    });
    Ok(Box::new(near))
}

#[derive(Clone, Copy)]
struct Direction {
    from: u64,
    to: u64,
}

impl Direction {
    fn faults(self) -> LinkFaults {
        with_link(self.from, self.to, |link| link.faults).unwrap_or_default()
    }

    /// Waits until the link has sent this many bytes, after those of other connections.
    async fn transmit(self, length: usize) {
        let Some(kbit_per_s) = self.faults().kbit_per_s else { return };
        let (now, time) =
            (Instant::now(), Duration::from_micros(length as u64 * 8_000 / kbit_per_s));
        let end = with_link(self.from, self.to, |link| {
            let busy_until = &mut link.busy_until[usize::from(self.from > self.to)];
            *busy_until.insert(busy_until.map_or(now, |until| until.max(now)) + time)
        });
        sleep_until(end.unwrap_or(now)).await;
    }
}

/// Copies bytes in order, each read after its delay.
async fn relay(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    direction: Direction,
    is_stalled: &AtomicBool,
) -> io::Result<()> {
    let (sent, mut in_flight) = mpsc::unbounded_channel();
    let read = async move {
        let mut buffer = BytesMut::with_capacity(BUFFER_BYTES);
        loop {
            let limit = direction.faults().kbit_per_s.map_or(u64::MAX, |_| TURN_BYTES);
            let read = (&mut from).take(limit).read_buf(&mut buffer).await;
            let Ok(length @ 1..) = read else { break };
            direction.transmit(length).await;
            let bytes = buffer.split();
            if !is_stalled.load(Relaxed) {
                // The receiver lives as long as this future.
                let _ = sent.send((Instant::now() + direction.faults().draw_delay(), bytes));
            }
            buffer.reserve(BUFFER_BYTES / 2);
        }
        Ok(())
    };
    let write = async {
        while let Some((arrival, bytes)) = in_flight.recv().await {
            if arrival > Instant::now() {
                sleep_until(arrival).await;
            }
            to.write_all(&bytes).await?;
            to.flush().await?;
        }
        Ok(())
    };
    futures_util::future::try_join(read, write).await.map(|((), ())| ())
}
