//! Whether a client sends other requests while its heartbeat is unanswered.
//!
//! A request ends a long poll only if it arrives. With `max.in.flight=1` it stays in the client
//! until the heartbeat is answered, and no request reveals that setting. So the gateway watches
//! what the client does.

use baton_coordinator::types::ids::Millis;
use std::time::{Duration, Instant};

/// The longest long poll for a client that may be unable to end it.
pub const CAUTIOUS_LONG_POLL_MS: Millis = 800;
/// A request that follows a long poll within this time has probably waited for it.
const AT_ONCE: Duration = Duration::from_millis(20);
/// How long such a client gets no long polls. It may have been a coincidence.
const PAUSE: Duration = Duration::from_secs(600);

/// What the client of one connection has shown.
#[derive(Debug, Default)]
pub struct Pipelining {
    /// A request has arrived before the previous one was answered.
    is_proven: bool,
    /// When the last long poll that ran to its end was answered.
    full_wait_ended: Option<Instant>,
    /// When a request last seemed to have waited for a heartbeat.
    waited_at: Option<Instant>,
}

impl Pipelining {
    pub fn is_proven(&self) -> bool {
        self.is_proven
    }
    pub fn note_overlap(&mut self) {
        self.is_proven = true;
    }
    pub fn note_full_wait(&mut self, now: Instant) {
        self.full_wait_ended = Some(now);
    }
    /// A request other than a heartbeat has arrived.
    pub fn note_request(&mut self, now: Instant) {
        if self.full_wait_ended.take().is_some_and(|at| now - at < AT_ONCE) {
            self.waited_at = Some(now);
        }
    }

    /// The longest long poll that does no harm. `is_doubtful`: applications of this client library
    /// often allow only one request in flight.
    pub fn longest_wait_ms(&self, is_doubtful: bool, now: Instant) -> Millis {
        match self.waited_at {
            _ if self.is_proven => Millis::MAX,
            Some(at) if now - at < PAUSE => 0,
            None if !is_doubtful => Millis::MAX,
            _ => CAUTIOUS_LONG_POLL_MS,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_waits_for_a_heartbeat_gets_no_long_polls_until_it_shows_otherwise() {
        let (mut client, now) = (Pipelining::default(), Instant::now());
        assert_eq!(client.longest_wait_ms(true, now), CAUTIOUS_LONG_POLL_MS);
        client.note_full_wait(now);
        client.note_request(now + AT_ONCE);
        assert_eq!(client.longest_wait_ms(false, now + AT_ONCE), Millis::MAX, "it was not waiting");
        client.note_full_wait(now);
        client.note_request(now);
        assert_eq!(client.longest_wait_ms(false, now), 0);
        assert_eq!(client.longest_wait_ms(false, now + PAUSE), CAUTIOUS_LONG_POLL_MS);
        client.note_overlap();
        assert_eq!(client.longest_wait_ms(true, now), Millis::MAX);
    }
}
