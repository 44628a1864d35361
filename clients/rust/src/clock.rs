//! The clock for leases, in nanoseconds. It never jumps and continues while the machine sleeps. On Unix
//! it is the same for all processes of a machine. Simulations replace it.
//!
//! This clock stops while a container is checkpointed, but the wall clock keeps running. So the
//! wall clock's forward jumps count against leases too (`safety.md` 9).

#[cfg(not(madsim))]
mod wall;

use std::{future::poll_fn, pin::pin, task::Poll};
#[cfg(not(madsim))]
pub use wall::{jumps, wall};

/// Nanoseconds since an arbitrary fixed time.
pub type Nanos = u64;
/// One millisecond.
pub const MS: Nanos = 1_000_000;

#[cfg(madsim)]
thread_local! {
    static SOURCE: std::cell::Cell<Option<fn() -> Nanos>> = const { std::cell::Cell::new(None) };
    static JUMPS: std::cell::Cell<fn() -> Nanos> = const { std::cell::Cell::new(|| 0) };
}
/// Sets the clock of the current thread. Each simulated host has its own, which may drift.
#[cfg(madsim)]
pub fn set_source(source: fn() -> Nanos) {
    SOURCE.set(Some(source));
}

/// Sets the source of [`jumps`] for the current thread.
#[cfg(madsim)]
pub fn set_jumps_source(source: fn() -> Nanos) {
    JUMPS.set(source);
}

/// The sum of the wall clock's forward jumps.
#[cfg(madsim)]
pub fn jumps() -> Nanos {
    JUMPS.get()()
}

/// Returns once [`jumps`] exceeds `counted`. It looks whenever it is polled.
pub(crate) async fn jumped_beyond(counted: Nanos) {
    let mut wakeups = pin!(async {
        // In a simulation, the clock jumps only after a pause, when other timers are due.
        if cfg!(madsim) {
            std::future::pending::<()>().await;
        }
        loop {
            tokio::time::sleep(std::time::Duration::from_millis(250)).await;
        }
    });
    poll_fn(|cx| if jumps() > counted { Poll::Ready(()) } else { wakeups.as_mut().poll(cx) }).await
}

/// The current time.
pub fn now() -> Nanos {
    #[cfg(madsim)]
    if let Some(source) = SOURCE.get() {
        return source();
    }
    read()
}

/// A duration in nanoseconds, at most `Nanos::MAX`.
pub(crate) fn nanos(duration: std::time::Duration) -> Nanos {
    duration.as_nanos().try_into().unwrap_or(Nanos::MAX)
}

/// The clock that counts suspended time. On Apple systems, `CLOCK_MONOTONIC` can be adjusted.
#[cfg(all(unix, not(target_vendor = "apple")))]
const CLOCK: libc::clockid_t = libc::CLOCK_BOOTTIME;
#[cfg(target_vendor = "apple")]
const CLOCK: libc::clockid_t = libc::CLOCK_MONOTONIC_RAW;

#[cfg(unix)]
fn read() -> Nanos {
    let mut t = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: `t` is a valid, writable timespec during the call.
    let failed = unsafe { libc::clock_gettime(CLOCK, &mut t) } != 0;
    // If the clock fails, the maximum time makes every lease expired, which is safe.
    if failed { Nanos::MAX } else { t.tv_sec as u64 * 1_000_000_000 + t.tv_nsec as u64 }
}

/// `Instant` reads the performance counter there, which counts suspended time.
#[cfg(windows)]
fn read() -> Nanos {
    use std::{sync::OnceLock, time::Instant};
    /// Time before the first call, so that subtractions of short times stay positive.
    const BEFORE: Nanos = 3_600_000 * MS;
    static START: OnceLock<Instant> = OnceLock::new();
    BEFORE + START.get_or_init(Instant::now).elapsed().as_nanos() as Nanos
}
