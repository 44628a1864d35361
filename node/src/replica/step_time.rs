//! The longest step of a shard: how long it has worked without a pause for other tasks.
//!
//! Other shards and requests may wait during a step. It is measured in CPU time of the thread, so
//! that other processes on a busy machine do not count.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

/// No step should take longer. This is a tenth of the time that a leader lease lasts.
const LIMIT: Duration = Duration::from_millis(48);

/// The longest step of one shard since the start of the node.
#[derive(Default)]
pub struct LongestStep {
    us: AtomicU64,
    begun: AtomicU64,
    finished: AtomicU64,
}

impl LongestStep {
    /// Runs one step and measures it.
    pub fn measure<T>(&self, shard: u16, step: impl FnOnce() -> T) -> T {
        let began = thread_cpu_time();
        self.begun.fetch_add(1, Relaxed);
        let result = step();
        self.finished.fetch_add(1, Relaxed);
        let took = thread_cpu_time().saturating_sub(began);
        let us = took.as_micros() as u64;
        // Only a new maximum, so that a large group does not fill the log.
        if self.us.fetch_max(us, Relaxed) < us && took > LIMIT {
            tracing::warn!(
                shard,
                ms = took.as_millis() as u64,
                limit_ms = LIMIT.as_millis() as u64,
                "a shard step took too long and other groups had to wait: use smaller groups"
            );
        }
        result
    }

    /// The number of finished steps, and whether one is running.
    pub fn progress(&self) -> (u64, bool) {
        let finished = self.finished.load(Relaxed);
        (finished, self.begun.load(Relaxed) > finished)
    }

    pub fn seconds(&self) -> f64 {
        self.us.load(Relaxed) as f64 / 1e6
    }
}

/// CPU time that the current thread has used.
#[cfg(not(madsim))]
fn thread_cpu_time() -> Duration {
    let mut t = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the pointer refers to a live timespec, which the call only writes.
    let rc = unsafe { libc::clock_gettime(libc::CLOCK_THREAD_CPUTIME_ID, &mut t) };
    if rc == 0 { Duration::new(t.tv_sec as u64, t.tv_nsec as u32) } else { Duration::ZERO }
}

/// Steps take no time in a simulation.
#[cfg(madsim)]
fn thread_cpu_time() -> Duration {
    Duration::ZERO
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;
    use std::time::Instant;

    #[test]
    fn longest_step_counts_work_and_no_waiting() {
        let longest = LongestStep::default();
        longest.measure(0, || std::thread::sleep(Duration::from_millis(30)));
        let seconds = longest.seconds();
        assert!(seconds < 0.02, "a thread that sleeps uses no CPU time: {seconds}");
        let work = |ms| {
            let (from, began) = (thread_cpu_time(), Instant::now());
            while thread_cpu_time() - from < Duration::from_millis(ms) {
                assert!(began.elapsed() < Duration::from_secs(60), "the CPU time does not advance");
            }
        };
        assert_eq!(longest.measure(0, || (work(30), 7).1), 7);
        longest.measure(0, || work(1));
        assert!(longest.seconds() >= 0.03, "the longest step remains: {}", longest.seconds());
    }
}
