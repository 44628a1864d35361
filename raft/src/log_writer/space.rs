//! The free space on the disk of the log: operators are warned before it is full, and checkpoints
//! wait while it is short.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use baton_storage::Disk;

use super::{Write, WriteCallback, Writer};

/// Room that a checkpoint must find. Its store does not survive a failed write.
const CHECKPOINT_BYTES: u64 = 64 << 20;
/// The most segments that a log grows to, besides those that a group may pin.
const SEGMENTS_MAX: u64 = 6;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// What the log writer has last seen of its disk.
#[derive(Default)]
pub struct DiskSpace {
    location: Mutex<String>,
    free: AtomicU64,
    wanted: AtomicU64,
}

impl DiskSpace {
    /// The directory of the log.
    pub fn location(&self) -> String {
        self.location.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
    pub fn free_bytes(&self) -> u64 {
        self.free.load(Ordering::Relaxed)
    }
    /// The free space below which the disk may soon be full.
    pub fn wanted_bytes(&self) -> u64 {
        self.wanted.load(Ordering::Relaxed)
    }
    /// Whether checkpoints and snapshots wait for space.
    pub(super) fn stops_checkpoints(&self) -> bool {
        self.free_bytes() <= CHECKPOINT_BYTES
    }
}

/// The checks of a log writer. They need the disk, so they are not repeated for each write.
#[derive(Default)]
pub(super) struct SpaceChecks {
    measured: Option<Instant>,
    is_low: bool,
    /// Whether a checkpoint has room, and when that was checked.
    room: Option<(Instant, bool)>,
    /// Callers that write a checkpoint as soon as they get their reply.
    pub waiting: Vec<Write>,
}

impl<D: Disk> Writer<D> {
    /// Holds back a caller that is about to write a checkpoint, while there is no room for it.
    /// Returns every other write.
    pub(super) fn hold_if_short(&mut self, write: Write) -> Option<Write> {
        let is_barrier = write.records.is_empty() && matches!(write.done, WriteCallback::Reply(_));
        if is_barrier && !self.has_checkpoint_room() {
            self.space.waiting.push(write);
            return None;
        }
        Some(write)
    }

    /// The callers that waited for room, once there is some.
    pub(super) fn take_waiting(&mut self) -> Vec<Write> {
        if self.space.waiting.is_empty() || !self.has_checkpoint_room() {
            return Vec::new();
        }
        std::mem::take(&mut self.space.waiting)
    }

    fn has_checkpoint_room(&mut self) -> bool {
        // Then nobody waits for anything.
        if self.failed.is_some() {
            return true;
        }
        match self.space.room {
            Some((at, has_room)) if at.elapsed() < CHECK_INTERVAL => has_room,
            _ => {
                let has_room = self.wal.disk().has_room(CHECKPOINT_BYTES);
                self.space.room = Some((Instant::now(), has_room));
                has_room
            }
        }
    }

    /// Measures the free space, and warns when it gets short.
    pub(super) fn watch_space(&mut self) {
        if self.space.measured.is_some_and(|at| at.elapsed() < CHECK_INTERVAL) {
            return;
        }
        self.space.measured = Some(Instant::now());
        // Without an answer of the file system the last one stays.
        let Ok(mut free) = self.wal.disk().free_bytes() else { return };
        if self.space.room.is_some_and(|(_, has_room)| !has_room) {
            // A quota allows less than the file system has.
            free = free.min(CHECKPOINT_BYTES);
        }
        let (bytes, segments) = (self.wal.bytes(), self.wal.segments() as u64);
        let longest = bytes / segments.max(1) * (self.pin_segments + SEGMENTS_MAX);
        // Twice the room of a checkpoint, so that there is time to act before checkpoints stop.
        let wanted = longest.saturating_sub(bytes) + 2 * CHECKPOINT_BYTES;
        let disk = &self.health.disk;
        disk.free.store(free, Ordering::Relaxed);
        disk.wanted.store(wanted, Ordering::Relaxed);
        let (disk, free_mib, wanted_mib) = (disk.location(), free >> 20, wanted >> 20);
        if free < wanted && !self.space.is_low {
            self.space.is_low = true;
            tracing::warn!(
                disk,
                free_mib,
                wanted_mib,
                "the disk is nearly full: free some space, or enlarge it. On a full disk this node \
                 accepts no changes"
            );
        } else if free > wanted + wanted / 8 && self.space.is_low {
            self.space.is_low = false;
            tracing::info!(disk, free_mib, "the disk has enough free space again");
        }
    }

    pub(super) fn note_full(&self, full: bool) {
        if full == self.health.full.swap(full, Ordering::AcqRel) {
            return;
        }
        let disk = self.health.disk.location();
        if full {
            tracing::error!(
                disk,
                "the disk is full: this node accepts no changes. Free some space, and it resumes \
                 automatically"
            );
        } else {
            tracing::info!(disk, "the disk has space again, accepting changes");
        }
        self.health.changed.notify_one();
    }

    pub(super) fn note_location(&self) {
        let location = self.wal.disk().location();
        *self.health.disk.location.lock().unwrap_or_else(PoisonError::into_inner) = location;
    }
}
