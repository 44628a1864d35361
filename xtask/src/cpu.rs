//! The CPU time of jobs. Steps overlap, so each thread counts the jobs that it has run.

use std::{cell::Cell, fs, thread::ScopedJoinHandle, time::Duration};

/// The unit of the times in `/proc`.
const TICK: Duration = Duration::from_millis(10);

thread_local! {
    static COUNTED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// The CPU time of a process and of the children that it has waited for.
pub fn of_process(pid: u32) -> Duration {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    // The name, in parentheses, is followed by 11 other fields and then by the four times.
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    TICK * fields.skip(11).take(4).flat_map(str::parse::<u32>).sum::<u32>()
}

pub fn count(time: Duration) {
    COUNTED.set(COUNTED.get() + time);
}

/// Returns the result of `work`, and the CPU time of its jobs.
pub fn measure<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let before = COUNTED.get();
    (work(), COUNTED.get() - before)
}

/// Waits for a thread that runs [`measure`], and counts its jobs as this thread's.
pub fn join(thread: ScopedJoinHandle<((), Duration)>) {
    count(thread.join().expect("a test thread does not panic").1);
}
