//! The only writer of the write-ahead log. It commits all waiting records of all groups with one
//! sync and then notifies their callers.
//!
//! After a failed write it never writes again: every later record gets the error, and openraft
//! stops. A full disk is not a failure. Callers offer only entries that fit (`admission`). A write
//! that still does not fit waits until space is free, and so do the later writes of its group
//! (`order`). Other groups continue.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use baton_storage::Disk;
use baton_storage::wal::{Wal, WalRecord};
use openraft::storage::IOFlushed;
use tokio::sync::{Notify, mpsc, oneshot};

use crate::failure::NodeFailure;
use crate::histogram::Histogram;
use crate::ids::GroupNo;
use crate::log_slots::{DurablePosition, durable_position};
use crate::timings::Timings;
use crate::types::TypeConfig;

mod admission;
mod order;
mod space;
mod tasks;

pub use admission::Admission;
use admission::{Room, stored_size};
use order::WriteOrder;
use space::{DiskSpace, SpaceChecks};

/// Maximum size of the entries in one commit, in bytes.
const MAX_COMMIT_BYTES: usize = 4 << 20;
/// Interval between two steps that allocate the next segment, if the log is idle.
const PREALLOCATE_INTERVAL: Duration = Duration::from_millis(20);
const FULL_DISK_RETRY: Duration = Duration::from_millis(500);
const PREALLOCATE_BYTES: usize = 1 << 20;
/// Segments beyond `pin_segments` at which new entries are delayed.
const EXTRA_SEGMENTS: u64 = 4;
const SPACE_TIMEOUT_MS: u64 = 600;
const SPACE_POLL_MS: u64 = 10;

/// How to report that a write is durable.
pub enum WriteCallback {
    Ignore,
    Append(IOFlushed<TypeConfig>),
    Reply(oneshot::Sender<io::Result<()>>),
}

/// Like `io::Result`, but can be cloned for each write of a commit.
type WriteResult = Result<(), (io::ErrorKind, String)>;
/// The callbacks of the writes that one commit has completed.
type Completed = (Vec<WriteCallback>, WriteResult);

impl WriteCallback {
    fn complete(self, result: &WriteResult) {
        let result = result.clone().map_err(|(kind, text)| io::Error::new(kind, text));
        match self {
            WriteCallback::Ignore => {}
            WriteCallback::Append(callback) => callback.io_completed(result),
            // A closed channel means that the caller has stopped.
            WriteCallback::Reply(tx) => drop(tx.send(result)),
        }
    }
}

struct Write {
    group: GroupNo,
    records: Vec<WalRecord>,
    done: WriteCallback,
    /// See [`WriteOrder`]. Set when the writer receives the write.
    place: u64,
}

impl Write {
    fn has_entries(&self) -> bool {
        self.records.iter().any(|r| matches!(r, WalRecord::Entry { .. }))
    }

    fn bytes(&self) -> usize {
        self.records
            .iter()
            .map(|r| {
                if let WalRecord::Entry { body, .. } | WalRecord::Meta { body, .. } = r {
                    body.len()
                } else {
                    0
                }
            })
            .sum()
    }
}

/// Durable positions of all groups, with the sequence number of the request.
type NumberedPositions = (u64, BTreeMap<GroupNo, DurablePosition>);

enum Job {
    Write(Write),
    /// Requests the durable positions.
    Positions(oneshot::Sender<io::Result<NumberedPositions>>),
    /// Stops the writer and closes the log, so that its files can be opened again.
    Stop(oneshot::Sender<()>),
}

/// State of the log, for log retention, back pressure and metrics.
#[derive(Default)]
pub struct LogHealth {
    full: AtomicBool,
    room: Room,
    pub disk: DiskSpace,
    bytes: AtomicU64,
    oversized: AtomicBool,
    /// The entries in memory exceed their limit.
    pub cache_full: AtomicBool,
    /// Groups that pin more old segments than allowed.
    pinning: Mutex<BTreeSet<GroupNo>>,
    /// How long it takes to write and sync a batch of records.
    pub sync_time: Histogram,
    pub recent_syncs: Mutex<Timings>,
    pub changed: Notify,
}

impl LogHealth {
    /// Whether the disk is full. A small part of the log is still free then.
    pub fn has_full_disk(&self) -> bool {
        self.full.load(Ordering::Acquire)
    }
    /// Size of the log on disk, in bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Acquire)
    }
    /// Waits while the log is larger than its limit, so that snapshots can shrink it. Returns after
    /// [`SPACE_TIMEOUT_MS`] in any case, because a snapshot may hang.
    ///
    /// Does not wait on a nearly full disk. No snapshot is written there, so every entry would be
    /// late until space is freed, and with it the heartbeats of its group.
    pub async fn wait_for_log_space(&self) {
        for _ in 0..SPACE_TIMEOUT_MS / SPACE_POLL_MS {
            let is_too_large =
                self.oversized.load(Ordering::Acquire) || self.cache_full.load(Ordering::Acquire);
            if !is_too_large || self.disk.stops_checkpoints() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(SPACE_POLL_MS)).await;
        }
    }
    fn record_sync(&self, took: Duration) {
        // A simulated sync spends its time before the write.
        #[cfg(madsim)]
        let took = took + crate::faults::slow_disk();
        self.sync_time.record(took);
        let mut recent = self.recent_syncs.lock().unwrap_or_else(PoisonError::into_inner);
        recent.record(Some(took), tokio::time::Instant::now());
    }
    pub fn is_pinning(&self, group: GroupNo) -> bool {
        self.pinning.lock().unwrap_or_else(PoisonError::into_inner).contains(&group)
    }
}

/// Handle of the log writer. Clones share it.
#[derive(Clone)]
pub struct LogWriter {
    jobs: mpsc::UnboundedSender<Job>,
    health: Arc<LogHealth>,
}

impl LogWriter {
    /// Submits records of one group. Without records, `done` reports that earlier records are
    /// durable.
    pub fn submit(
        &self,
        group: GroupNo,
        records: Vec<WalRecord>,
        done: WriteCallback,
    ) -> io::Result<()> {
        self.jobs.send(Job::Write(Write { group, records, done, place: 0 })).map_err(|_| stopped())
    }

    /// Returns the durable positions of all groups.
    pub async fn durable_positions(&self) -> io::Result<NumberedPositions> {
        let (tx, rx) = oneshot::channel();
        self.jobs.send(Job::Positions(tx)).map_err(|_| stopped())?;
        rx.await.map_err(|_| stopped())?
    }

    pub fn health(&self) -> &Arc<LogHealth> {
        &self.health
    }

    /// Stops the writer after all submitted records are written.
    pub async fn stop(&self) {
        let (tx, rx) = oneshot::channel();
        if self.jobs.send(Job::Stop(tx)).is_ok() {
            // An error means that the writer has already stopped.
            let _ = rx.await;
        }
    }
}

pub fn stopped() -> io::Error {
    io::Error::other("the log writer has stopped")
}

struct Writer<D: Disk> {
    wal: Wal<D>,
    pin_segments: u64,
    /// Writes that wait for free disk space, in order.
    stalled: Vec<Write>,
    order: WriteOrder,
    /// Number of requests for durable positions so far.
    requested: u64,
    next_segment_ready: bool,
    space: SpaceChecks,
    failed: Option<(io::ErrorKind, String)>,
    failure: Arc<NodeFailure>,
    health: Arc<LogHealth>,
    completed: mpsc::UnboundedSender<Completed>,
    /// Dropped after `wal`, so that the files are closed when the caller of `stop` is notified.
    stopped: Option<oneshot::Sender<()>>,
}

impl<D: Disk> Writer<D> {
    fn new(
        wal: Wal<D>,
        pin_segments: u64,
        failure: Arc<NodeFailure>,
        health: Arc<LogHealth>,
        completed: mpsc::UnboundedSender<Completed>,
    ) -> Self {
        health.bytes.store(wal.bytes(), Ordering::Release);
        health.room.set_free(wal.room_for_entries());
        let mut writer = Writer {
            wal,
            pin_segments,
            stalled: Vec::new(),
            order: WriteOrder::default(),
            requested: 0,
            next_segment_ready: false,
            space: SpaceChecks::default(),
            failed: None,
            failure,
            health,
            completed,
            stopped: None,
        };
        writer.note_location();
        writer.watch_space();
        writer
    }

    /// How long to wait for the next job before an idle step. `None`: no idle step is needed.
    fn idle_timeout(&self) -> Option<Duration> {
        match () {
            () if self.failed.is_some() => None,
            () if self.health.has_full_disk()
                || !self.stalled.is_empty()
                || !self.space.waiting.is_empty() =>
            {
                Some(FULL_DISK_RETRY)
            }
            () if !self.next_segment_ready => Some(PREALLOCATE_INTERVAL),
            () => None,
        }
    }

    /// Commits stalled writes, then `jobs`.
    fn write_batch(&mut self, jobs: impl IntoIterator<Item = Job>) -> ControlFlow<()> {
        let (mut work, mut stop, mut requested) =
            (std::mem::take(&mut self.stalled), None, Vec::new());
        work.append(&mut self.take_waiting());
        for job in jobs {
            match job {
                Job::Write(mut w) => {
                    self.order.note_received(&mut w);
                    work.extend(self.hold_if_short(w));
                }
                Job::Positions(tx) => requested.push(tx),
                Job::Stop(tx) => {
                    stop = Some(tx);
                    break;
                }
            }
        }
        let mut bytes = 0;
        while !work.is_empty() {
            let (mut count, mut taken) = (0, 0);
            while count < work.len() && taken < MAX_COMMIT_BYTES {
                taken += work[count].bytes();
                count += 1;
            }
            bytes += taken;
            match self.try_commit(&work[..count]) {
                Some(result) => self.complete(work.drain(..count).collect(), result),
                None => self.stalled = self.commit_what_fits(std::mem::take(&mut work)),
            }
        }
        for tx in requested {
            let failed = self.failed.clone().map(|(kind, text)| io::Error::new(kind, text));
            self.requested += 1;
            let positions = failed.map_or_else(
                || {
                    self.wal
                        .durable_positions()
                        .map(|(g, last, meta)| Ok((g, durable_position(last, meta)?)))
                        .collect()
                },
                Err,
            );
            // A closed channel means that the caller has given up.
            let _ =
                tx.send(positions.map(|m: BTreeMap<GroupNo, DurablePosition>| (self.requested, m)));
        }
        self.update_health(bytes);
        if stop.is_some() {
            let end = Err((
                io::ErrorKind::StorageFull,
                "the disk is full and the node is stopping: the entry is not in the log"
                    .to_string(),
            ));
            let mut waiting = std::mem::take(&mut self.stalled);
            waiting.append(&mut self.space.waiting);
            self.report(waiting, end);
            self.stopped = stop;
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    }

    /// Tells the callers the result of their writes.
    fn complete(&mut self, batch: Vec<Write>, result: WriteResult) {
        crate::failpoint_sync!(
            "records durable, nobody told",
            batch.first().map_or(0, |w| w.group)
        );
        batch.iter().for_each(|write| self.order.note_completed(write));
        self.report(batch, result);
    }

    fn report(&self, batch: Vec<Write>, result: WriteResult) {
        let callbacks = batch.into_iter().map(|write| write.done);
        let callbacks: Vec<_> =
            callbacks.filter(|done| !matches!(done, WriteCallback::Ignore)).collect();
        if !callbacks.is_empty() {
            // A closed channel means that the node has stopped.
            let _ = self.completed.send((callbacks, result));
        }
    }

    /// Commits each group's writes up to the first one that does not fit on the full disk. Returns
    /// the others, in the order of their group.
    fn commit_what_fits(&mut self, work: Vec<Write>) -> Vec<Write> {
        let mut room = self.wal.room_for_entries();
        let mut stalled_groups = BTreeSet::new();
        let (mut ready, mut rest) = (Vec::new(), Vec::new());
        for write in work {
            let size = stored_size(write.records.len(), write.bytes());
            // The log keeps a reserve for writes without entries.
            let fits = size <= room || !write.has_entries();
            if fits && !stalled_groups.contains(&write.group) {
                room = room.saturating_sub(size);
                ready.push(write);
            } else {
                stalled_groups.insert(write.group);
                rest.push(write);
            }
        }
        match self.try_commit(&ready) {
            Some(result) => self.complete(ready, result),
            None => drop(rest.splice(..0, ready)),
        }
        rest
    }

    /// Returns `None` if the disk is full. Nothing was written then.
    fn try_commit(&mut self, batch: &[Write]) -> Option<WriteResult> {
        let records: Vec<WalRecord> =
            batch.iter().flat_map(|w| w.records.iter().cloned()).collect();
        if self.failed.is_none() && !records.is_empty() {
            let began = Instant::now();
            match self.wal.commit(&records) {
                Ok(()) => self.health.record_sync(began.elapsed()),
                Err(e) if e.kind() == io::ErrorKind::StorageFull => return None,
                Err(e) => self.fail(e),
            }
            // Before the callers end their admissions.
            self.health.room.set_free(self.wal.room_for_entries());
        }
        Some(self.failed.clone().map_or(Ok(()), Err))
    }

    fn fail(&mut self, e: io::Error) {
        tracing::error!(
            error = %e,
            "write-ahead log failed; this node stops until it is restarted"
        );
        self.failure.report_failure(format!(
            "the log cannot be written: {e}. The last entries may be lost: check the disk, then \
             restart the node; recovery determines which entries are durable"
        ));
        self.failed = Some((e.kind(), format!("write-ahead log: {e}")));
    }

    /// Allocates the next segment and updates the published state. Runs after callers are notified.
    fn update_health(&mut self, bytes: usize) {
        if self.failed.is_some() {
            return;
        }
        // Allocates at more than twice the growth of the log, so that the segment is ready in time.
        match self.wal.prepare(PREALLOCATE_BYTES.max(3 * bytes)) {
            Ok(ready) => self.next_segment_ready = ready,
            Err(e) => return self.fail(e),
        }
        self.watch_space();
        let full = !self.stalled.is_empty() || !self.next_segment_ready && self.wal.is_full();
        self.note_full(full);
        let grew = self.wal.bytes() > self.health.bytes.swap(self.wal.bytes(), Ordering::AcqRel);
        self.health.oversized.store(
            self.wal.segments() as u64 >= self.pin_segments + EXTRA_SEGMENTS,
            Ordering::Release,
        );
        let pinning: BTreeSet<GroupNo> =
            self.wal.pinning_groups(self.pin_segments).into_iter().collect();
        let mut before = self.health.pinning.lock().unwrap_or_else(PoisonError::into_inner);
        if *before != pinning || grew && !pinning.is_empty() {
            *before = pinning;
            self.health.changed.notify_one();
        }
    }
}

#[cfg(all(test, not(madsim)))]
mod tests;
