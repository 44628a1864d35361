//! Measures the load of each grant: its CPU time, and what the program counts.

use crate::{
    clock::{MS, Nanos},
    cpu::CpuClock,
};
use std::{
    future::poll_fn,
    pin::Pin,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
};

/// A rate is taken over at least this time, so that the first step of a handler is not a peak.
const PERIOD_MIN: Nanos = 1_000 * MS;

/// The CPU time of all measured handlers and preparations in the process.
static ATTRIBUTED: AtomicU64 = AtomicU64::new(0);

/// The CPU time of the process that belongs to no handler or preparation.
pub(crate) fn unattributed_cpu() -> Nanos {
    CpuClock::PROCESS.read().saturating_sub(ATTRIBUTED.load(Relaxed))
}

pub(crate) fn per_second(amount: u64, period: Nanos) -> f64 {
    amount as f64 * 1e9 / period.max(PERIOD_MIN) as f64
}

/// What a member measures.
#[derive(Debug, Default)]
pub(crate) struct Metering {
    /// The group takes load reports.
    pub is_on: AtomicBool,
    /// The program has called `add_load`.
    pub has_counts: AtomicBool,
}

impl Metering {
    fn wants_cpu(&self) -> bool {
        self.is_on.load(Relaxed) && !self.has_counts.load(Relaxed)
    }

    /// Runs a future, and adds the CPU time of its polls to `meter`. Without one, the time is in no
    /// report.
    pub fn time<F: Future + Unpin>(
        &self,
        meter: Option<&Meter>,
        mut future: F,
    ) -> impl Future<Output = F::Output> {
        poll_fn(move |context| {
            let start = self.wants_cpu().then(|| CpuClock::READER.read());
            let poll = Pin::new(&mut future).poll(context);
            if let Some(start) = start {
                attribute(meter, CpuClock::READER.read().saturating_sub(start));
            }
            poll
        })
    }

    /// Runs blocking work. Its CPU time counts while it runs, because it may outlast many reports.
    #[cfg(not(madsim))]
    pub fn time_blocking<T>(&self, meter: &Meter, work: impl FnOnce() -> T) -> T {
        struct Running<'a>(&'a Meter, CpuClock);
        impl Drop for Running<'_> {
            fn drop(&mut self) {
                let mut threads = self.0.threads();
                let own = threads.iter().position(|(clock, _)| *clock == self.1);
                if let Some((clock, Some(last))) = own.map(|at| threads.swap_remove(at)) {
                    attribute(Some(self.0), clock.read().saturating_sub(last));
                }
            }
        }
        let _running = CpuClock::of_this_thread().map(|clock| {
            meter.threads().push((clock, self.wants_cpu().then(|| clock.read())));
            Running(meter, clock)
        });
        work()
    }
}

fn attribute(meter: Option<&Meter>, cpu: Nanos) {
    ATTRIBUTED.fetch_add(cpu, Relaxed);
    if let Some(meter) = meter {
        meter.cpu.fetch_add(cpu, Relaxed);
    }
}

/// The load of one grant since the last report.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    since: AtomicU64,
    cpu: AtomicU64,
    count: AtomicU64,
    /// The threads that run blocking work, with the last reading of their clocks.
    threads: Mutex<Vec<(CpuClock, Option<Nanos>)>>,
}

pub(crate) struct Rates {
    pub cores: f64,
    pub count: f64,
}

impl Meter {
    /// The work begins.
    pub fn start(&self, now: Nanos) {
        self.since.store(now, Relaxed);
    }

    pub fn add(&self, amount: u64) {
        let _ = self.count.try_update(Relaxed, Relaxed, |sum| Some(sum.saturating_add(amount)));
    }

    /// Returns the rates, and starts the next period.
    pub fn take(&self, now: Nanos) -> Rates {
        for (clock, last) in self.threads().iter_mut() {
            let reading = clock.read();
            attribute(Some(self), reading.saturating_sub(last.replace(reading).unwrap_or(reading)));
        }
        let period = now.saturating_sub(self.since.swap(now, Relaxed));
        Rates {
            cores: per_second(self.cpu.swap(0, Relaxed), period) / 1e9,
            count: per_second(self.count.swap(0, Relaxed), period),
        }
    }

    fn threads(&self) -> MutexGuard<'_, Vec<(CpuClock, Option<Nanos>)>> {
        self.threads.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
