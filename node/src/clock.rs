//! The clocks of a node. The coordinator never reads a clock: it receives the time as an argument.
//!
//! Leases and sessions use a clock that includes suspended time, so that they have expired after a
//! suspension.

use crate::wall_clock::PeerClocks;
use baton_coordinator::{shard::Now, types::ids::Millis};
use std::{fmt, sync::Arc};

/// A source of both clocks. Tests can replace it.
#[derive(Clone, Default)]
pub struct Clock {
    custom: Option<Arc<dyn Fn() -> Now + Send + Sync>>,
    pub(crate) peers: Arc<PeerClocks>,
}

impl Clock {
    /// The clocks of the operating system, or of the simulation.
    pub fn system() -> Clock {
        Clock::default()
    }

    /// A clock for tests, for example one that drifts. `mono_ms` must never decrease.
    pub fn custom(read: impl Fn() -> Now + Send + Sync + 'static) -> Clock {
        Clock { custom: Some(Arc::new(read)), ..Clock::default() }
    }

    /// Both clocks. The wall clock is that of this machine as far as the other nodes agree.
    pub fn now(&self) -> Now {
        self.peers.correct(self.own())
    }

    /// Both clocks of this machine.
    pub(crate) fn own(&self) -> Now {
        let system = || Now { mono_ms: mono_ms(), wall_us: wall_us() };
        self.custom.as_ref().map_or_else(system, |read| read())
    }

    /// The clock of leases and sessions. Cheaper than [`now`](Clock::now), which reads both clocks.
    pub fn mono_ms(&self) -> Millis {
        self.custom.as_ref().map_or_else(mono_ms, |read| read().mono_ms)
    }
}

impl fmt::Debug for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Clock")
    }
}

#[cfg(not(madsim))]
fn wall_us() -> u64 {
    std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .map_or(0, |d| u64::try_from(d.as_micros()).unwrap_or(u64::MAX))
}

/// Counts suspended time.
#[cfg(not(any(madsim, target_vendor = "apple")))]
const CLOCK: libc::clockid_t = libc::CLOCK_BOOTTIME;
#[cfg(all(not(madsim), target_vendor = "apple"))]
const CLOCK: libc::clockid_t = libc::CLOCK_MONOTONIC_RAW;

#[cfg(not(madsim))]
fn mono_ms() -> Millis {
    let mut t = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the pointer refers to a live timespec, and the call only writes to it.
    let rc = unsafe { libc::clock_gettime(CLOCK, &mut t) };
    // Fails only on a kernel without this clock, and then at the first call.
    assert_eq!(rc, 0, "leases need a clock that counts suspended time");
    t.tv_sec as u64 * 1_000 + t.tv_nsec as u64 / 1_000_000
}

// The clocks of the simulated host, which can drift and jump.
#[cfg(madsim)]
fn wall_us() -> u64 {
    baton_raft::faults::wall_us()
}
#[cfg(madsim)]
fn mono_ms() -> Millis {
    baton_raft::faults::now_ns() / 1_000_000
}
