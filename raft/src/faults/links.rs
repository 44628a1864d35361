//! Delay and packet loss between two nodes. The simulator's own settings affect all links alike.

use super::with;
use baton_security::BoxStream;
use bytes::BytesMut;
use madsim::rand::{Rng, thread_rng};
use std::{io, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    sync::mpsc,
    time::{Instant, sleep_until},
};

/// Linux's shortest retransmission timeout. It doubles with each loss.
const RETRANSMISSION_MS: u64 = 200;
const RETRANSMISSIONS_MAX: u32 = 6;
const BUFFER_BYTES: usize = 1 << 16;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct LinkFaults {
    pub round_trip_ms: u64,
    pub loss_pct: u64,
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
    with(|table| table.links.insert((a.min(b), a.max(b)), faults));
}

fn get(a: u64, b: u64) -> Option<LinkFaults> {
    with(|table| table.links.get(&(a.min(b), a.max(b))).copied())
}

/// Subjects both directions of a connection to the faults of its link.
pub(crate) fn degrade(stream: BoxStream, from: u64, to: u64) -> BoxStream {
    if get(from, to).is_none() {
        return stream;
    }
    let delay = move || get(from, to).unwrap_or_default().draw_delay();
    let (near, far) = tokio::io::duplex(BUFFER_BYTES);
    tokio::spawn(async move {
        let (requests, to_node) = tokio::io::split(far);
        let (replies, to_peer) = tokio::io::split(stream);
        tokio::select! { biased;
            _ = relay(requests, to_peer, delay) => {}
            _ = relay(replies, to_node, delay) => {}
        }
    });
    Box::new(near)
}

/// Copies bytes in order, each read after its delay.
async fn relay(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    delay: impl Fn() -> Duration,
) -> io::Result<()> {
    let (sent, mut in_flight) = mpsc::unbounded_channel();
    let read = async move {
        let mut buffer = BytesMut::with_capacity(BUFFER_BYTES);
        while from.read_buf(&mut buffer).await.is_ok_and(|length| length > 0) {
            // The receiver lives as long as this future.
            let _ = sent.send((Instant::now() + delay(), buffer.split()));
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
