//! Runtime of openraft on tokio, with a clock that counts suspended time (`safety.md` 9).
//!
//! Leases and promises use this clock, so that they expire while a machine is suspended; the usual
//! monotonic clock stops then. Timers are those of tokio and fire late after a suspension, but the
//! decisions made at that time use this clock.

use std::cell::Cell;
use std::future::Future;
use std::io;
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::time::Duration;

use openraft_rt::{AsyncRuntime, Instant, OptionalSend};
use openraft_rt_tokio::TokioRuntime;

#[derive(Debug)]
pub struct BootRuntime(TokioRuntime);

/// Time since boot, including suspended time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BootInstant(pub(super) Duration);

/// Counts suspended time.
#[cfg(not(target_vendor = "apple"))]
const CLOCK: libc::clockid_t = libc::CLOCK_BOOTTIME;
#[cfg(target_vendor = "apple")]
const CLOCK: libc::clockid_t = libc::CLOCK_MONOTONIC_RAW;

impl Add<Duration> for BootInstant {
    type Output = Self;
    fn add(self, d: Duration) -> Self {
        BootInstant(self.0 + d)
    }
}
impl AddAssign<Duration> for BootInstant {
    fn add_assign(&mut self, d: Duration) {
        self.0 += d;
    }
}
impl Sub<Duration> for BootInstant {
    type Output = Self;
    /// Saturates at zero: openraft subtracts long durations even shortly after boot.
    fn sub(self, d: Duration) -> Self {
        BootInstant(self.0.saturating_sub(d))
    }
}
impl Sub for BootInstant {
    type Output = Duration;
    fn sub(self, other: Self) -> Duration {
        self.0.saturating_sub(other.0)
    }
}
impl SubAssign<Duration> for BootInstant {
    fn sub_assign(&mut self, d: Duration) {
        *self = *self - d;
    }
}
impl Instant for BootInstant {
    fn now() -> Self {
        let mut t = libc::timespec { tv_sec: 0, tv_nsec: 0 };
        // SAFETY: the pointer refers to a live timespec, which the call only writes.
        let rc = unsafe { libc::clock_gettime(CLOCK, &mut t) };
        // Fails only on a kernel without this clock, and then at the first call.
        assert_eq!(rc, 0, "leases need a clock that counts suspended time");
        BootInstant(Duration::new(t.tv_sec as u64, t.tv_nsec as u32))
    }
    fn checked_add(&self, d: Duration) -> Option<Self> {
        self.0.checked_add(d).map(BootInstant)
    }
    fn checked_sub(&self, d: Duration) -> Option<Self> {
        self.0.checked_sub(d).map(BootInstant)
    }
}

/// The common tick of the Raft groups on one thread.
///
/// openraft gives each group its own heartbeat timer, which waits in `timeout_at`. With a common
/// tick, the thread wakes once, and the heartbeats of all groups share a write. Failover does not
/// wait for a tick, because `election` has its own timer.
#[derive(Clone, Copy)]
struct Tick {
    period: Duration,
    next: BootInstant,
}

thread_local! { static TICK: Cell<Option<Tick>> = const { Cell::new(None) }; }

/// Gives the groups on this thread a common tick. It is a fifth longer than the heartbeat interval,
/// so that a heartbeat is due at every tick.
pub(super) fn share_ticks(heartbeat: Duration) {
    TICK.set(Some(Tick { period: heartbeat * 6 / 5, next: BootInstant::now() }));
}

impl Tick {
    /// Postpones `t` to the next tick, unless it is due: openraft collects proposals until such a
    /// deadline. A group whose heartbeat is due after the tick joins it within five heartbeats.
    fn align(&mut self, t: BootInstant, now: BootInstant) -> BootInstant {
        if t - now <= Duration::from_micros(1) {
            return t;
        }
        if self.next <= now {
            self.next = now + self.period;
        }
        t.max(self.next)
    }
}

impl AsyncRuntime for BootRuntime {
    type JoinError = tokio::task::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = tokio::task::JoinHandle<T>;
    type Sleep = tokio::time::Sleep;
    type Instant = BootInstant;
    type TimeoutError = tokio::time::error::Elapsed;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = tokio::time::Timeout<T>;
    type ThreadLocalRng = <TokioRuntime as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = openraft_rt_tokio::TokioMpsc;
    type Watch = openraft_rt_tokio::TokioWatch;
    type Oneshot = openraft_rt_tokio::TokioOneshot;
    type Mutex<T: OptionalSend + 'static> = openraft_rt_tokio::TokioMutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        TokioRuntime::spawn(future)
    }
    fn sleep(d: Duration) -> Self::Sleep {
        TokioRuntime::sleep(d)
    }
    fn sleep_until(t: BootInstant) -> Self::Sleep {
        TokioRuntime::sleep(t - BootInstant::now())
    }
    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        d: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(d, future)
    }
    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        t: BootInstant,
        future: F,
    ) -> Self::Timeout<R, F> {
        let (now, mut tick) = (BootInstant::now(), TICK.get());
        let t = tick.as_mut().map_or(t, |tick| tick.align(t, now));
        TICK.set(tick);
        TokioRuntime::timeout(t - now, future)
    }
    fn is_panic(e: &Self::JoinError) -> bool {
        e.is_panic()
    }
    fn thread_rng() -> Self::ThreadLocalRng {
        TokioRuntime::thread_rng()
    }
    fn new(threads: usize) -> Self {
        BootRuntime(TokioRuntime::new(threads))
    }
    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }
    fn spawn_blocking<F, T>(f: F) -> impl Future<Output = Result<T, io::Error>> + Send
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        let task = tokio::task::spawn_blocking(f);
        async { task.await.map_err(io::Error::other) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The test suite of openraft for runtimes.
    #[test]
    fn runtime_passes_the_openraft_suite() {
        openraft_rt::testing::Suite::<BootRuntime>::test_all();
    }

    #[test]
    fn groups_share_a_tick_and_a_late_one_does_not_shorten_the_next() {
        let at = |ms: u64| BootInstant(Duration::from_millis(ms));
        let mut tick = Tick { period: Duration::from_millis(120), next: at(0) };
        let asked = [(5, 0), (20, 1), (165, 150), (152, 151), (900, 151)];
        let aligned = asked.map(|(t, now)| tick.align(at(t), at(now)));
        assert_eq!(aligned, [120, 120, 270, 270, 900].map(at));
        let write = at(160) + Duration::from_micros(1);
        assert_eq!(tick.align(write, at(160)), write);
    }

    #[test]
    fn instants_count_suspended_time() {
        let read = |clock| {
            let mut t = libc::timespec { tv_sec: 0, tv_nsec: 0 };
            // SAFETY: the pointer refers to a live timespec, which the call only writes.
            assert_eq!(unsafe { libc::clock_gettime(clock, &mut t) }, 0);
            Duration::new(t.tv_sec as u64, t.tv_nsec as u32)
        };
        let (before, now, after) = (read(CLOCK), BootInstant::now(), read(CLOCK));
        assert!(before <= now.0 && now.0 <= after);
        assert_eq!(
            BootInstant(Duration::from_secs(1)) - Duration::from_secs(5),
            BootInstant(Duration::ZERO)
        );
    }
}
