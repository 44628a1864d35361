//! Sends messages that would occupy a slow link for long: in parts, one after another.
//!
//! The other messages of this node share the link, and a leader that hears no reply to its
//! heartbeats in time loses its lease. The size of a part therefore follows the speed of the link,
//! so that a part takes less time than a heartbeat may take. Parts have a connection of their own,
//! and only a few are on their way to one peer at a time, however many groups send.
//!
//! The receiver tells how much it has. A transfer continues there after a lost connection.

use std::io;
use std::time::Duration;

use openraft::AsyncRuntime;
use rand_core::Rng;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{Failure, PeerClient, SNAPSHOT_PART};
use crate::runtime::Rt;
use crate::snapshot::StoredSnapshot;
use crate::types::encode;

/// Larger messages are sent in parts.
pub const MAX_WHOLE: usize = 32 << 10;
const MIN_PART: usize = 16 << 10;
const MAX_PART: usize = 1 << 20;
/// How long a part should occupy the link. A heartbeat has to be answered within 100 ms.
const ON_LINK: Duration = Duration::from_millis(50);
/// A part counts as having taken at least this long, so the next one is at most 1.75 times as large.
/// TCP's slow start doubles its window per round trip, and a part beyond it would look slow.
const ON_LINK_MIN: Duration = Duration::from_micros(28_500);
const PART_TIMEOUT: Duration = Duration::from_secs(10);

/// Precedes the bytes of a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// Identifies the message that the part belongs to.
    pub transfer: u128,
    /// Length of the whole message in bytes.
    pub length: u64,
    pub offset: u64,
}

/// Reply to a part.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Received {
    /// The receiver has all bytes before this one.
    pub until: u64,
    /// How long the receiver took to store the part.
    pub stored_us: u64,
}

/// The size of the next part of one transfer.
struct Pace {
    size: usize,
    /// The fastest reply of this transfer. The rest of a longer time is for the bytes.
    round_trip: Duration,
    /// The best rate of the last parts in bytes per second. Single parts may be late because a
    /// processor or a disk is busy. Smaller parts would not help then.
    rate: f64,
}

impl Pace {
    fn new(round_trip: Duration) -> Pace {
        Pace { size: MAX_WHOLE, round_trip, rate: 0.0 }
    }

    /// Adapts the size after a part of `sent` bytes.
    fn record(&mut self, sent: usize, took: Duration) {
        self.round_trip = self.round_trip.min(took);
        let on_link = (took - self.round_trip).max(ON_LINK_MIN);
        self.rate = (self.rate * 0.9).max(sent as f64 / on_link.as_secs_f64());
        self.size = ((self.rate * ON_LINK.as_secs_f64()) as usize).clamp(MIN_PART, MAX_PART);
    }
}

/// What is sent in parts.
pub enum Content<'a> {
    Message(&'a [u8]),
    Snapshot(&'a StoredSnapshot),
}

impl Content<'_> {
    fn length(&self) -> u64 {
        match self {
            Content::Message(bytes) => bytes.len() as u64,
            Content::Snapshot(stored) => stored.length(),
        }
    }

    async fn read(&self, at: u64, size: usize) -> io::Result<Vec<u8>> {
        match self {
            Content::Message(bytes) => {
                let rest = usize::try_from(at).ok().and_then(|at| bytes.get(at..));
                Ok(rest.map(|rest| rest[..size.min(rest.len())].to_vec()).unwrap_or_default())
            }
            Content::Snapshot(stored) => {
                let stored = (*stored).clone();
                Rt::spawn_blocking(move || stored.read(at, size)).await?
            }
        }
    }
}

pub fn new_transfer() -> u128 {
    let mut random = Rt::thread_rng();
    u128::from(random.next_u64()) << 64 | u128::from(random.next_u64())
}

impl PeerClient {
    /// Sends everything that the peer does not have yet, and calls `on_part` after each part.
    pub(super) async fn send_parts(
        &self,
        kind: u8,
        transfer: u128,
        content: Content<'_>,
        mut on_part: impl FnMut(u64),
    ) -> Result<(), Failure> {
        // The first part is empty. It finds out how fast the peer replies, and what it has.
        let mut part = Part { transfer, length: content.length(), offset: 0 };
        let (until, mut round_trip) = self.send_part(kind, part, &[]).await?;
        if round_trip > ON_LINK_MIN {
            // That time may include the opening of the connection.
            round_trip = round_trip.min(self.send_part(kind, part, &[]).await?.1);
        }
        let mut pace = Pace::new(round_trip);
        part.offset = until;
        on_part(until);
        while part.offset < part.length {
            let bytes = content.read(part.offset, pace.size).await.map_err(Failure::local)?;
            let (until, took) = self.send_part(kind, part, &bytes).await?;
            pace.record(bytes.len(), took);
            part.offset = until;
            on_part(until);
        }
        Ok(())
    }

    /// Sends one part. Returns how much the peer has, and how long the part and its reply travelled.
    pub(super) async fn send_part(
        &self,
        kind: u8,
        part: Part,
        bytes: &[u8],
    ) -> Result<(u64, Duration), Failure> {
        let mut body = encode(&part).map_err(Failure::local)?;
        body.extend_from_slice(bytes);
        let lane = self.peers.lane(self.to, kind == SNAPSHOT_PART);
        // The semaphore is never closed.
        let _turn = lane.acquire().await;
        let began = Instant::now();
        let received: Received = self.call(kind, body, true, PART_TIMEOUT).await?;
        let stored = Duration::from_micros(received.stored_us);
        Ok((received.until, began.elapsed().saturating_sub(stored)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The mean size of a part on a link with the given rate and delay. With `noise`, each reply is
    /// late by up to this time.
    fn mean_size(bytes_per_ms: usize, delay_ms: u64, noise: u64) -> usize {
        let (mut pace, mut random) = (Pace::new(Duration::from_millis(delay_ms)), 7u64);
        let mut sizes = Vec::new();
        for _ in 0..200 {
            sizes.push(pace.size);
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let late = (random >> 33) % (noise + 1);
            let on_link = (pace.size / bytes_per_ms) as u64;
            pace.record(pace.size, Duration::from_millis(delay_ms + on_link + late));
        }
        sizes[20..].iter().sum::<usize>() / 180
    }

    #[test]
    fn parts_are_short_on_slow_links_and_large_on_fast_ones() {
        for delay in [1, 50, 150, 200] {
            assert_eq!(mean_size(125_000, delay, 0), MAX_PART, "1 Gbit/s, {delay} ms");
            let size = mean_size(2_500, delay, 0);
            assert!((40..60).contains(&(size / 2_500)), "{size} bytes at 20 Mbit/s");
            assert_eq!(mean_size(250, delay, 0), MIN_PART, "2 Mbit/s, {delay} ms");
        }
    }

    #[test]
    fn busy_machine_does_not_make_parts_small() {
        let size = mean_size(125_000, 1, 100);
        assert!(size > MAX_PART / 2, "{size} bytes at 1 Gbit/s");
        let size = mean_size(2_500, 1, 100);
        assert!((20..60).contains(&(size / 2_500)), "{size} bytes at 20 Mbit/s");
    }
}
