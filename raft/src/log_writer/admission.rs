//! Decides whether a node takes new entries, before openraft sees them.
//!
//! An entry that does not fit on the disk holds up the votes of its group (`safety.md` 48). A node
//! with a full disk therefore refuses entries. If no quorum has space, it takes those that fit into
//! the rest of its log: what a leader needs to take over, and to remove members that died.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

use super::LogHealth;

/// Covers the header of a record, and the log id that a proposal gets.
const RECORD_OVERHEAD: usize = 64;
/// Covers the committed position, and the rest of the sectors in which a write's frames end.
const WRITE_OVERHEAD: usize = 2 << 10;

/// The most space that a write takes in the log, if its records have `bytes` in total.
pub(super) fn stored_size(records: usize, bytes: usize) -> usize {
    bytes + records * RECORD_OVERHEAD + WRITE_OVERHEAD
}

/// The space for entries in the current segment.
#[derive(Default)]
pub(super) struct Room {
    free: AtomicUsize,
    /// The total size of all current admissions.
    admitted: AtomicUsize,
    /// Whether entries may use this space on a full disk.
    is_open: AtomicBool,
}

impl Room {
    pub fn set_free(&self, bytes: usize) {
        self.free.store(bytes, SeqCst);
    }
}

/// Reserves space for entries. Keep it until they are durable.
pub struct Admission<'a> {
    room: &'a Room,
    size: usize,
}

impl Drop for Admission<'_> {
    fn drop(&mut self) {
        self.room.admitted.fetch_sub(self.size, SeqCst);
    }
}

impl LogHealth {
    /// Admits entries with `bytes` in total. `None`: the disk is full, and the caller must refuse
    /// them.
    pub fn admit(&self, entries: usize, bytes: usize) -> Option<Admission<'_>> {
        let room = &self.room;
        let size = stored_size(entries, bytes);
        let needed = room.admitted.fetch_add(size, SeqCst) + size;
        let admission = Admission { room, size };
        let fits = room.is_open.load(SeqCst) && needed <= room.free.load(SeqCst);
        (fits || !self.has_full_disk()).then_some(admission)
    }

    /// Lets entries use the rest of the log on a full disk, because no quorum has space.
    pub fn accept_on_full_disk(&self, accept: bool) {
        self.room.is_open.store(accept, SeqCst);
    }
}
