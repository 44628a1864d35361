//! Guards: a worker checks its guard before each use of a partition. All guards of a member share
//! one table, which the driver updates.

mod detached;
mod requests;
mod stalls;
mod table;

pub use crate::offsets::Offset;
pub(crate) use requests::Admission;
pub(crate) use table::Table;

use crate::{
    clock::{self, Nanos},
    error::Error,
    keys::Key,
    meter::{Meter, Metering},
    offsets::Offsets,
    partition::{Granted, Partition},
};
use baton_api_types::CommittedOffset;
use detached::MemoryOffset;
use requests::Requests;
use stalls::Stalls;
use std::{
    fmt,
    panic::AssertUnwindSafe,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};
use tokio::{select, sync::Notify, time::sleep};

/// The member may no longer use the partition under this guard.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the member no longer owns the partition")]
pub struct Lost;

/// The text for users, as for [`Error`](crate::Error).
impl std::fmt::Debug for Lost {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}

/// Permission to use a partition under one grant. Clones share the grant; a later grant of the same
/// partition has a new guard.
#[derive(Clone, Debug)]
pub struct Guard {
    partition: Partition,
    cell: Arc<Cell>,
    lease: Arc<Lease>,
}

#[derive(Debug)]
struct Cell {
    token: u64,
    key: Option<Key>,
    /// Whether the member hands out guards: from the end of `on_assigned` to the start of
    /// `on_revoked`.
    open: AtomicBool,
    stopped: AtomicBool,
    /// Deadline of this partition, if the lease is no longer renewed for it.
    cap: AtomicU64,
    /// The handler has been asked to stop.
    ending: AtomicBool,
    ending_notify: Notify,
    /// A check has seen the deadline pass.
    lapsed: AtomicBool,
    /// The last progress of the handler. `Nanos::MAX` while none is expected.
    progressed: AtomicU64,
    /// When the running handler was called, or `Nanos::MAX`.
    called_at: AtomicU64,
    /// The number of calls of `run_blocking` whose work is not over.
    blocking: AtomicUsize,
    requests: Mutex<Requests>,
    /// Blocking work or the last request has finished.
    idle_notify: Notify,
    meter: Meter,
}

impl Cell {
    fn new(token: u64, key: Option<Key>, cap: Nanos, stopped: bool) -> Arc<Cell> {
        let meter = Meter::default();
        meter.start(clock::now());
        Arc::new(Cell {
            token,
            key,
            open: AtomicBool::new(false),
            stopped: AtomicBool::new(stopped),
            cap: AtomicU64::new(cap),
            ending: AtomicBool::new(stopped),
            ending_notify: Notify::new(),
            lapsed: AtomicBool::new(false),
            progressed: AtomicU64::new(Nanos::MAX),
            called_at: AtomicU64::new(Nanos::MAX),
            blocking: AtomicUsize::new(0),
            requests: Mutex::default(),
            idle_notify: Notify::new(),
            meter,
        })
    }
    /// The member hands out no more guards, and the work has to end.
    fn close(&self) {
        self.begin_release();
        self.open.store(false, SeqCst);
    }
    fn ask_to_end(&self) {
        self.ending.store(true, SeqCst);
        self.ending_notify.notify_waiters();
    }
    fn stop(&self) {
        self.stopped.store(true, SeqCst);
        self.close();
        self.ask_to_end();
    }
}

/// Counts as blocking work until it is dropped.
#[cfg(not(madsim))]
struct Blocking(Arc<Cell>);

#[cfg(not(madsim))]
impl Drop for Blocking {
    fn drop(&mut self) {
        self.0.blocking.fetch_sub(1, SeqCst);
        self.0.idle_notify.notify_waiters();
    }
}

/// The lease of the member. Every renewal moves the deadline.
#[derive(Debug)]
struct Lease {
    group: String,
    /// The process that owns the partitions. A child made by `fork` owns none.
    process: u32,
    /// As with the caps, it is compared with the clock plus the wall clock's jumps. A jump thus
    /// counts even before the driver has noticed it.
    deadline: AtomicU64,
    /// The wall clock's jumps before the last accepted heartbeat was sent.
    jumps_at_renewal: AtomicU64,
    /// Whether the deadline ends the use; see `Config::self_fencing`.
    fences: bool,
    /// A cell has lapsed since the driver last looked.
    has_lapsed: AtomicBool,
    metering: Metering,
    stalls: Mutex<Stalls>,
    /// Tells the driver that a partition has finished loading, or has begun to fail.
    stall_notify: Notify,
    /// The wrapper lets programs use a guard inside `catch_unwind`.
    offsets: AssertUnwindSafe<OffsetStore>,
}

#[derive(Debug)]
enum OffsetStore {
    Cluster(Arc<Offsets>),
    Memory(MemoryOffset),
}

impl Lease {
    fn new(group: &str, fences: bool, offsets: OffsetStore) -> Lease {
        Lease {
            group: group.into(),
            process: std::process::id(),
            deadline: AtomicU64::new(0),
            jumps_at_renewal: AtomicU64::new(0),
            fences,
            has_lapsed: AtomicBool::new(false),
            metering: Metering::default(),
            stalls: Mutex::default(),
            stall_notify: Notify::new(),
            offsets: AssertUnwindSafe(offsets),
        }
    }
    fn stalls(&self) -> MutexGuard<'_, Stalls> {
        self.stalls.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Guard {
    pub fn partition(&self) -> &Partition {
        &self.partition
    }
    /// The name of the key. None for a partition of a topic.
    pub fn key(&self) -> Option<&str> {
        self.cell.key.as_ref().map(|key| &*key.name)
    }
    /// The key's value, if it has one. It is fixed for this grant: a change restarts the handler.
    pub fn value(&self) -> Option<&str> {
        self.cell.key.as_ref()?.value.as_deref()
    }
    /// The fencing token of the grant. It does not tell whether the grant is still valid.
    pub fn token(&self) -> u64 {
        self.cell.token
    }
    /// Returns the fencing token if the partition may be used now.
    ///
    /// Call it before *each* side effect, not once for a batch of them. Once it has failed, it
    /// always fails.
    pub fn check(&self) -> Result<u64, Lost> {
        if self.lease.process != std::process::id() {
            return Err(Lost);
        }
        // Read the deadline before `stopped`. When a lease expires, the cells are stopped before a
        // later join moves the deadline, so a check that sees the new deadline also sees `stopped`.
        let (deadline, cap) = (self.lease.deadline.load(SeqCst), self.cell.cap.load(SeqCst));
        let now = clock::now().saturating_add(clock::jumps());
        if self.lease.fences && now >= deadline {
            // The driver may be accepting a renewal at this moment. It then gives the grant up.
            self.cell.stopped.store(true, SeqCst);
            self.cell.lapsed.store(true, SeqCst);
            self.lease.has_lapsed.store(true, SeqCst);
        }
        let is_over = self.cell.stopped.load(SeqCst) || (self.lease.fences && now >= cap);
        if is_over { Err(Lost) } else { Ok(self.cell.token) }
    }
    /// Whether the handler may keep working. It becomes false when the handler must stop, while
    /// [`check`](Self::check) may still succeed. A release first waits for running
    /// [requests](crate::Service).
    pub fn is_active(&self) -> bool {
        !self.cell.ending.load(SeqCst) && self.check().is_ok()
    }
    /// Returns when the partition must be released. The handler should then finish its work.
    pub async fn ended(&self) {
        let notified = self.cell.ending_notify.notified();
        tokio::pin!(notified);
        // Register before the check, so that an end between check and wait is not missed.
        notified.as_mut().enable();
        if self.is_active() {
            notified.await;
        }
    }
    /// Sleeps, but wakes early if the handler must stop. Returns
    /// [`is_active`](Self::is_active).
    pub async fn sleep(&self, time: Duration) -> bool {
        select! { biased;
            () = self.ended() => {}
            () = sleep(time) => {}
        }
        self.is_active()
    }
    /// Runs blocking work on tokio's blocking pool. The partition is not released while the work
    /// runs, even if this future is dropped. If the work panics, the panic propagates to the
    /// caller.
    ///
    /// Fails without starting the work if [`check`](Self::check) fails.
    #[cfg(not(madsim))]
    pub async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Lost> {
        self.cell.blocking.fetch_add(1, SeqCst);
        let (blocking, guard) = (Blocking(self.cell.clone()), self.clone());
        let task = tokio::task::spawn_blocking(move || {
            let _blocking = blocking;
            // The work may have waited long for a thread.
            guard.check().map(|_| guard.lease.metering.time_blocking(&guard.cell.meter, work))
        });
        task.await.unwrap_or_else(|e| match e.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            Err(_) => Err(Lost), // The runtime shuts down.
        })
    }
    /// Returns when no work of [`run_blocking`](Self::run_blocking) runs.
    pub(crate) async fn idle(&self) {
        self.wait_while(|| self.cell.blocking.load(SeqCst) > 0).await
    }
    async fn wait_while(&self, is_busy: impl Fn() -> bool) {
        loop {
            // It receives `notify_waiters` from its creation on.
            let notified = self.cell.idle_notify.notified();
            if !is_busy() {
                return;
            }
            notified.await;
        }
    }
    /// Reports that the handler is making progress, for the
    /// [`progress_timeout`](crate::Builder::progress_timeout).
    pub fn progress(&self) {
        let renew = |last| (last != Nanos::MAX).then(clock::now);
        let _ = self.cell.progressed.try_update(SeqCst, SeqCst, renew);
    }
    /// Adds bytes, rows or requests to the partition's load, for the `load` assignor. From
    /// the first call on, the member reports these instead of its CPU time. All members of a group
    /// have to count the same thing.
    pub fn add_load(&self, amount: u64) {
        let has_counts = &self.lease.metering.has_counts;
        // Only the first call writes to what all threads share.
        if !has_counts.load(SeqCst) {
            has_counts.store(true, SeqCst);
        }
        self.cell.meter.add(amount);
    }
    /// Runs a future whose CPU time is load of the partition.
    pub(crate) fn timed<F: Future + Unpin>(&self, future: F) -> impl Future<Output = F::Output> {
        self.lease.metering.time(Some(&self.cell.meter), future)
    }
    /// Whether the member hands out this guard. It never does once the work has to end.
    pub(crate) fn set_open(&self, on: bool) {
        self.cell.meter.start(clock::now());
        self.cell.open.store(on, SeqCst);
        if self.cell.ending.load(SeqCst) {
            self.cell.open.store(false, SeqCst);
        }
    }
    pub(crate) fn granted(&self) -> Granted {
        (self.partition.clone(), self.cell.token)
    }
    pub(crate) fn note_grant(&self, is_cold: bool) {
        self.lease.stalls().note_grant(self.resource(), self.granted(), is_cold);
    }
    /// The handler is called now, which starts the progress timeout.
    pub(crate) fn note_start(&self) {
        let now = clock::now();
        self.cell.progressed.store(now, SeqCst);
        self.cell.called_at.store(now, SeqCst);
        self.allow_publishing();
        if self.lease.stalls().note_start(&self.resource(), self.token(), now) {
            self.lease.stall_notify.notify_one();
        }
    }
    pub(crate) fn stop_progress_timeout(&self) {
        self.cell.progressed.store(Nanos::MAX, SeqCst);
    }
    /// A handler that returns because it was told to stop has not recovered.
    pub(crate) fn note_success(&self) {
        if !self.cell.ending.load(SeqCst) {
            self.lease.stalls().note_success(&self.resource(), self.token());
        }
    }
    pub(crate) fn note_failure(&self, error: &str) {
        let ran = clock::now().saturating_sub(self.cell.called_at.swap(Nanos::MAX, SeqCst));
        // Baton must learn of a new failure before it moves more partitions.
        if self.lease.stalls().note_failure(self.resource(), self.granted(), error, ran) {
            self.lease.stall_notify.notify_one();
        }
    }
    /// Commits an offset under this grant's fencing token, and retries until `limit`. If the server
    /// rejects it, [`Error::code`] says why.
    pub async fn commit(&self, offset: i64, limit: Duration) -> Result<(), Error> {
        match &*self.lease.offsets {
            OffsetStore::Cluster(offsets) => {
                offsets.commit_one(self.offset(offset), &self.to_string(), limit).await
            }
            OffsetStore::Memory(memory) => memory.commit(self, offset),
        }
    }
    /// The committed offset of the partition, with its metadata. Retries until `limit`.
    pub async fn committed(&self, limit: Duration) -> Result<Option<CommittedOffset>, Error> {
        let offsets = match &*self.lease.offsets {
            OffsetStore::Cluster(offsets) => offsets,
            OffsetStore::Memory(memory) => return Ok(memory.fetch(self)),
        };
        if let Some(key) = self.key() {
            return Ok(offsets.fetch_key(key, limit).await?.pop());
        }
        let Partition { topic, partition } = &self.partition;
        Ok(offsets.fetch(Some(topic), Some(*partition), limit).await?.pop())
    }
    /// The name of the partition in a fence. It contains the group, because each group has its own
    /// fencing tokens. A key is `group/@name`, with `%` and `/` in the name percent-encoded.
    pub fn resource(&self) -> String {
        let group = &self.lease.group;
        match self.key() {
            Some(key) => format!("{group}/@{}", key.replace('%', "%25").replace('/', "%2F")),
            None => format!("{group}/{}", self.partition),
        }
    }
    /// When the permission expires unless it is renewed, in nanoseconds of CLOCK_BOOTTIME. A
    /// forward jump of the wall clock makes it earlier.
    pub fn deadline(&self) -> Nanos {
        let deadline = self.lease.deadline.load(SeqCst).min(self.cell.cap.load(SeqCst));
        deadline.saturating_sub(clock::jumps())
    }
    /// The deadline without the wall clock's later jumps. If they were mere steps, the cluster keeps
    /// the partition for this member until then.
    pub(crate) fn granted_until(&self) -> Nanos {
        let deadline = self.lease.deadline.load(SeqCst).min(self.cell.cap.load(SeqCst));
        deadline.saturating_sub(self.lease.jumps_at_renewal.load(SeqCst))
    }
    /// An offset to commit under this grant's fencing token.
    pub fn offset(&self, offset: i64) -> Offset {
        Offset { partition: self.partition.clone(), token: self.cell.token, offset, metadata: None }
    }
}

impl fmt::Display for Guard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.key() {
            Some(key) => f.pad(key),
            None => self.partition.fmt(f),
        }
    }
}
