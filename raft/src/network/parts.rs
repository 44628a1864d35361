//! Sends messages that would occupy a slow link for long: in parts.
//!
//! The other messages of this node share the link, and a leader that hears no reply to its
//! heartbeats in time loses its lease. A transfer therefore limits its bytes in flight to a window,
//! which grows until parts wait for 50 ms in a queue. Parts have a connection of their own.
//!
//! The window holds several parts, so that replies keep the link busy. A single large part would
//! not do: TCP spreads it over a round trip, which looks like a queue.
//!
//! The receiver tells how much it has. A transfer continues there after a lost connection.

use std::io;
use std::time::Duration;

use futures_util::stream::{FuturesOrdered, StreamExt};
use openraft::AsyncRuntime;
use rand_core::Rng;
use serde::{Deserialize, Serialize};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::{Failure, PeerClient};
use crate::message_kinds::SNAPSHOT_PART;
use crate::runtime::Rt;
use crate::snapshot::StoredSnapshot;
use crate::types::encode;

/// Larger messages are sent in parts.
pub const MAX_WHOLE: usize = 32 << 10;
const MIN_WINDOW: usize = 16 << 10;
const MAX_WINDOW: usize = 2 << 20;
const MIN_PART: usize = 8 << 10;
const PARTS_PER_WINDOW: usize = 4;
/// How long a part should wait on its way. A heartbeat has to be answered within 100 ms.
const QUEUE: Duration = Duration::from_millis(50);
/// A part counts as having waited at least this long, so the window at most doubles per round trip.
const QUEUE_MIN: Duration = Duration::from_millis(25);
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

/// How much one transfer may send.
struct Pace {
    /// The limit for the bytes in flight.
    window: usize,
    /// The fastest reply of this transfer. The rest of a longer time is spent in a queue.
    round_trip: Duration,
    /// The best rate of the last parts in bytes per second. Single parts may be late because a
    /// processor or a disk is busy. A smaller window would not help then.
    rate: f64,
}

impl Pace {
    fn new(round_trip: Duration) -> Pace {
        Pace { window: MAX_WHOLE, round_trip, rate: 0.0 }
    }

    /// The size of the next part. None if the window has no room for it.
    fn next_size(&self, in_flight: usize) -> Option<usize> {
        let size = (self.window / PARTS_PER_WINDOW).max(MIN_PART);
        (in_flight + size <= self.window).then_some(size)
    }

    /// An optimistic estimate, because the window of a distant link grows for several seconds.
    fn time_for(&self, bytes: u64) -> Option<Duration> {
        Duration::try_from_secs_f64(bytes as f64 / self.rate).ok()
    }

    /// Adapts the window to a reply. `in_flight`: the bytes of that part and of those ahead of it.
    fn record(&mut self, in_flight: usize, took: Duration) {
        self.round_trip = self.round_trip.min(took);
        let queued = (took - self.round_trip).max(QUEUE_MIN);
        self.rate = (self.rate * 0.95).max(in_flight as f64 / queued.as_secs_f64());
        self.window = ((self.rate * QUEUE.as_secs_f64()) as usize).clamp(MIN_WINDOW, MAX_WINDOW);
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
    /// Sends everything that the peer does not have yet. After each part, `on_part` learns how much
    /// it has, and how long the rest may take.
    pub(super) async fn send_parts(
        &self,
        kind: u8,
        transfer: u128,
        content: Content<'_>,
        mut on_part: impl FnMut(u64, Option<Duration>),
    ) -> Result<(), Failure> {
        // The first part is empty. It finds out how fast the peer replies, and what it has.
        let mut part = Part { transfer, length: content.length(), offset: 0 };
        let (until, round_trip) = self.send_part(kind, part, &[]).await?;
        let (mut pace, mut replies) = (Pace::new(round_trip), FuturesOrdered::new());
        let mut confirmed = until;
        part.offset = until;
        on_part(confirmed, None);
        while confirmed < part.length {
            while part.offset < part.length
                && let Some(size) = pace.next_size((part.offset - confirmed) as usize)
            {
                let bytes = content.read(part.offset, size).await.map_err(Failure::local)?;
                // The parts that follow are covered by the window.
                let turn = if replies.is_empty() { self.take_turn(kind).await } else { None };
                let (sent, end) = (part, part.offset + bytes.len() as u64);
                let in_flight = (end - confirmed) as usize;
                part.offset = end;
                replies.push_back(async move {
                    let reply = self.send_part(kind, sent, &bytes).await;
                    drop(turn);
                    (reply, end, in_flight)
                });
            }
            let Some((reply, end, in_flight)) = replies.next().await else { break };
            let (until, took) = reply?;
            pace.record(in_flight, took);
            if until != end {
                // The receiver has more or less than this node has sent, so continue from there.
                (replies, part.offset) = (FuturesOrdered::new(), until);
            }
            confirmed = until;
            on_part(confirmed, pace.time_for(part.length.saturating_sub(confirmed)));
        }
        Ok(())
    }

    /// Waits until few other transfers to this peer are starting a window. Their smallest windows
    /// would otherwise add up to a long queue.
    async fn take_turn(&self, kind: u8) -> Option<OwnedSemaphorePermit> {
        self.peers.lane(self.to, kind == SNAPSHOT_PART).acquire_owned().await.ok()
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
        let began = Instant::now();
        let received: Received = self.call(kind, body, true, PART_TIMEOUT).await?;
        let stored = Duration::from_micros(received.stored_us);
        Ok((received.until, began.elapsed().saturating_sub(stored)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::VecDeque;

    struct Outcome {
        ms: f64,
        /// The mean time for which a part has waited for the link.
        queue_ms: f64,
    }

    /// Sends `length` bytes over a link with the given rate and round trip. Each reply is late by up
    /// to `noise_ms`.
    fn transfer(length: usize, bytes_per_ms: f64, round_trip_ms: f64, noise_ms: u64) -> Outcome {
        let duration = |ms: f64| Duration::from_secs_f64(ms / 1_000.0);
        let (mut pace, mut random) = (Pace::new(duration(round_trip_ms)), 7u64);
        let (mut now, mut link_free_at, mut sent, mut confirmed) = (0.0, 0.0, 0, 0);
        let (mut replies, mut queues) = (VecDeque::new(), Vec::new());
        while confirmed < length {
            while let Some(size) = pace.next_size(sent - confirmed) {
                sent += size;
                link_free_at = f64::max(link_free_at, now) + size as f64 / bytes_per_ms;
                queues.push(link_free_at - now);
                random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                let late = ((random >> 33) % (noise_ms + 1)) as f64;
                replies.push_back((
                    now,
                    link_free_at + round_trip_ms + late,
                    size,
                    sent - confirmed,
                ));
            }
            let (sent_at, replied_at, size, in_flight) = replies.pop_front().unwrap();
            now = f64::max(now, replied_at);
            pace.record(in_flight, duration(now - sent_at));
            confirmed += size;
        }
        Outcome { ms: now, queue_ms: queues.iter().sum::<f64>() / queues.len() as f64 }
    }

    #[test]
    fn a_distant_link_is_filled_within_a_few_round_trips() {
        for round_trip_ms in [50.0, 150.0, 200.0] {
            let Outcome { ms, .. } = transfer(4 << 20, 125_000.0, round_trip_ms, 0);
            assert!(ms < 10.0 * round_trip_ms, "{ms} ms at 1 Gbit/s and {round_trip_ms} ms");
        }
    }

    #[test]
    fn a_thin_link_is_used_and_its_queue_stays_short() {
        for (bytes_per_ms, round_trip_ms) in
            [500.0, 2_500.0].into_iter().flat_map(|rate| [1.0, 50.0, 150.0].map(|ms| (rate, ms)))
        {
            let Outcome { ms, queue_ms } = transfer(20 << 20, bytes_per_ms, round_trip_ms, 0);
            let used = f64::from(20 << 20) / bytes_per_ms / ms;
            let case =
                format!("{bytes_per_ms} bytes/ms, {round_trip_ms} ms: {used}, {queue_ms} ms");
            assert!(used > 0.5 && queue_ms < 100.0, "{case}");
        }
    }

    #[test]
    fn busy_machine_does_not_make_the_window_small() {
        let Outcome { ms, .. } = transfer(100 << 20, 125_000.0, 1.0, 100);
        assert!(ms < 20_000.0, "{ms} ms for 100 MiB");
    }
}
