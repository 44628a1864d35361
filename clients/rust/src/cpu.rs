//! Clocks of CPU time. They read 0 in simulations, and where the system has none.

use crate::clock::Nanos;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CpuClock(#[cfg(all(unix, not(madsim)))] libc::clockid_t);

#[cfg(all(unix, not(madsim)))]
impl CpuClock {
    pub const PROCESS: CpuClock = CpuClock(libc::CLOCK_PROCESS_CPUTIME_ID);
    /// Of the thread that reads it.
    pub const READER: CpuClock = CpuClock(libc::CLOCK_THREAD_CPUTIME_ID);

    pub fn read(self) -> Nanos {
        let mut t = libc::timespec { tv_sec: 0, tv_nsec: 0 };
        // SAFETY: `t` is a valid, writable timespec during the call.
        unsafe { libc::clock_gettime(self.0, &mut t) };
        t.tv_sec as u64 * 1_000_000_000 + t.tv_nsec as u64
    }
}

#[cfg(not(all(unix, not(madsim))))]
impl CpuClock {
    pub const PROCESS: CpuClock = CpuClock();
    pub const READER: CpuClock = CpuClock();

    pub fn read(self) -> Nanos {
        0
    }
}

#[cfg(not(madsim))]
impl CpuClock {
    /// The clock of the calling thread, which other threads can read while it runs.
    pub fn of_this_thread() -> Option<CpuClock> {
        #[cfg(target_os = "linux")]
        {
            let mut id = 0;
            // SAFETY: the calling thread exists, and `id` is writable during the call.
            if unsafe { libc::pthread_getcpuclockid(libc::pthread_self(), &mut id) } == 0 {
                return Some(CpuClock(id));
            }
        }
        None
    }
}
