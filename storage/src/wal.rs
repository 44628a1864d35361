//! Write-ahead log for all Raft groups of a node: one stream of frames, one fdatasync for each
//! group commit.
//!
//! Recovery repairs a torn tail and refuses any other damage, because a voter that forgets an
//! acknowledged entry or vote breaks Raft. The log is synchronous: call `open`, then `commit` from
//! one thread.
//!
//! After a failed write or sync the log is poisoned: the outcome is unknown, and only opening the
//! log again can determine it. A full disk does not poison the log. It is detected before anything
//! is written, and the log accepts entries again when space is free.

mod format;
mod records;
mod recovery;
mod spare;

pub use records::{GroupLog, WalRecord};

use crate::{Disk, DiskFile};
use format::*;
use records::{GroupIndex, StoredRecord, apply};
use spare::Spare;
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};
use thiserror::Error;

/// Space for entries after the disk was found full: some for each group, of the largest size.
const IN_FLIGHT_MAX: usize = 8 * FRAME_MAX;

/// Settings of a log.
#[derive(Clone, Debug)]
pub struct WalOptions {
    /// Length of a segment in bytes: a multiple of 512, at least 4,096. It never changes for a
    /// directory.
    pub segment_bytes: u64,
    /// Identifies cluster and node. A log with another value is refused.
    pub ident: [u8; 24],
}
impl WalOptions {
    pub fn new(segment_bytes: u64, ident: [u8; 24]) -> Self {
        Self { segment_bytes, ident }
    }
}

/// Why a log cannot be opened.
#[derive(Debug, Error)]
pub enum OpenError {
    #[error("the log cannot be read: {0}")]
    Io(#[from] io::Error),
    #[error("{0}")]
    Corrupt(String),
    #[error(
        "this log belongs to another node or cluster: start the node with its own directory, or \
         with an empty one and a new node id"
    )]
    WrongIdent,
}

/// Reads the log of each Raft group as [`Wal::open`] does, but writes nothing.
pub fn read<D: Disk>(disk: &D, options: &WalOptions) -> Result<BTreeMap<u16, GroupLog>, OpenError> {
    Ok(recovery::scan(disk, options)?.map(|mut r| r.take_logs()).unwrap_or_default())
}

/// An open log.
#[derive(Debug)]
pub struct Wal<D: Disk> {
    disk: D,
    options: WalOptions,
    positions: BTreeMap<u16, GroupIndex>,
    segments: BTreeSet<u64>,
    file: D::File,
    current: u64,
    offset: usize,
    frame: u64,
    /// The next segment, allocated in advance.
    spare: Spare<D::File>,
    poisoned: bool,
}

impl<D: Disk> Wal<D> {
    /// Opens the log, or creates an empty one. Also returns the recovered log of each Raft group.
    pub fn open(
        disk: D,
        options: WalOptions,
    ) -> Result<(Wal<D>, BTreeMap<u16, GroupLog>), OpenError> {
        let size = options.segment_bytes;
        if !size.is_multiple_of(SECTOR as u64) || size < 8 * SECTOR as u64 {
            return Err(OpenError::Io(io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("a segment of {size} bytes: it must be a multiple of 512, at least 4096"),
            )));
        }
        let Some(mut r) = recovery::recover(&disk, &options)? else {
            return Ok((Wal::create(disk, options)?, BTreeMap::new()));
        };
        let logs = r.take_logs();
        let file = disk.open(&segment_name(r.current))?;
        let mut wal = Wal {
            disk,
            options,
            positions: r.positions,
            segments: r.segments,
            file,
            current: r.current,
            offset: r.offset,
            frame: r.frame,
            spare: Spare::default(),
            poisoned: false,
        };
        if wal.offset == SECTOR {
            // Repeats an existing seal: it may be in the page cache only.
            if wal.segments.contains(&(wal.current - 1)) {
                seal(
                    &wal.disk.open(&segment_name(wal.current - 1))?,
                    &wal.options,
                    wal.current - 1,
                )?;
            }
            if !wal.positions.is_empty() {
                wal.write_base_records()?;
            }
        }
        Ok((wal, logs))
    }

    fn create(disk: D, options: WalOptions) -> io::Result<Wal<D>> {
        let mut spare = Spare::default();
        let file = spare.take(&disk, &options, 1)?;
        Ok(Wal {
            disk,
            options,
            positions: BTreeMap::new(),
            segments: [1].into(),
            file,
            current: 1,
            offset: SECTOR,
            frame: 1,
            spare,
            poisoned: false,
        })
    }

    /// Appends records in order and makes them durable, with one fdatasync for each frame. Records
    /// that do not fit into one frame use several.
    ///
    /// # Errors
    ///
    /// Two errors occur before anything is written and do not poison the log: `InvalidInput` for an
    /// entry out of order, and `StorageFull` if the next segment is needed and cannot be allocated.
    /// Entries are refused while a reserve is left, so that votes, truncations and purges still
    /// succeed. After any other error the log is poisoned and refuses all further calls.
    pub fn commit(&mut self, records: &[WalRecord]) -> io::Result<()> {
        self.check_usable()?;
        // Checked before the write: recovery would refuse the log if such a record became durable.
        self.check(records)?;
        let frames = self.frames(records);
        let bytes: usize = frames.iter().map(|f| frame_bytes(f)).sum();
        let entries = records.iter().any(|r| matches!(r, WalRecord::Entry { .. }));
        if bytes + if entries { self.reserve() } else { 0 } > self.remaining_bytes() {
            self.allocate_next_segment(usize::MAX)?;
            self.check_room_for_more_segments(bytes as u64)?;
        }
        let result = frames.iter().try_for_each(|f| self.append(f)).and_then(|()| {
            if records.iter().any(|r| matches!(r, WalRecord::Purge { .. })) {
                self.remove_old_segments()
            } else {
                Ok(())
            }
        });
        self.poisoned = result.is_err();
        result
    }
    /// Allocates up to about `bytes` of the next segment in advance. Returns whether the segment is
    /// ready; false also if the disk is full.
    pub fn prepare(&mut self, bytes: usize) -> io::Result<bool> {
        self.check_usable()?;
        match self.allocate_next_segment(bytes) {
            Err(e) if e.kind() == io::ErrorKind::StorageFull => Ok(false),
            other => other,
        }
    }
    /// A large commit can need more than the next segment, and cannot stop halfway. Frames may leave
    /// half of each segment unused.
    fn check_room_for_more_segments(&self, bytes: u64) -> io::Result<()> {
        let segment = self.options.segment_bytes;
        if bytes > segment / 2
            && self.disk.free_bytes().is_ok_and(|free| free < 2 * bytes + segment)
        {
            return Err(io::Error::new(
                io::ErrorKind::StorageFull,
                "the disk has no room for a large commit",
            ));
        }
        Ok(())
    }
    fn check_usable(&self) -> io::Result<()> {
        if self.poisoned {
            return Err(io::Error::other(
                "the log is poisoned by an earlier error: restart the node",
            ));
        }
        Ok(())
    }
    /// Whether the disk is so full that callers must stop adding entries. This happens before
    /// `commit` refuses them, to leave space for entries in flight and for a few important ones.
    /// Tries to allocate the next segment.
    pub fn is_full(&mut self) -> bool {
        let in_flight = (self.options.segment_bytes as usize / 2).min(IN_FLIGHT_MAX);
        !self.poisoned
            && self.remaining_bytes() < self.reserve() + in_flight
            && self
                .allocate_next_segment(usize::MAX)
                .is_err_and(|e| e.kind() == io::ErrorKind::StorageFull)
    }
    /// How many bytes of records the current segment still takes, if there are entries among them.
    pub fn room_for_entries(&self) -> usize {
        self.remaining_bytes().saturating_sub(self.reserve()) / SECTOR * PAYLOAD
    }
    /// Returns the groups whose oldest entry is more than `segments` segments behind the current
    /// one.
    pub fn pinning_groups(&self, segments: u64) -> Vec<u16> {
        self.positions
            .iter()
            .filter(|(_, p)| p.oldest().is_some_and(|s| s + segments < self.current))
            .map(|(g, _)| *g)
            .collect()
    }
    /// Last durable index of a group.
    pub fn last(&self, group: u16) -> u64 {
        self.positions.get(&group).map_or(0, |p| p.last)
    }

    /// Last index and metadata values of every group, as they are on disk.
    pub fn durable_positions(&self) -> impl Iterator<Item = (u16, u64, &BTreeMap<u8, Vec<u8>>)> {
        self.positions.iter().map(|(g, p)| (*g, p.last, &p.meta))
    }

    /// Bytes left in the current segment.
    fn remaining_bytes(&self) -> usize {
        (self.options.segment_bytes as usize - SECTOR).saturating_sub(self.offset)
    }
    /// Bytes kept for votes, truncations and purges when no new segment can be allocated.
    fn reserve(&self) -> usize {
        (self.options.segment_bytes as usize / 4).min(FRAME_MAX)
    }
    /// Writes up to about `bytes` of the next segment. Returns whether it is ready. Every error
    /// except `StorageFull` poisons the log.
    fn allocate_next_segment(&mut self, bytes: usize) -> io::Result<bool> {
        let result = self.spare.prepare(&self.disk, &self.options, self.current + 1, bytes);
        self.poisoned = matches!(&result, Err(e) if e.kind() != io::ErrorKind::StorageFull);
        result
    }
    /// The disk that the log is on.
    pub fn disk(&self) -> &D {
        &self.disk
    }
    /// Number of segments on disk.
    pub fn segments(&self) -> usize {
        self.segments.len()
    }
    /// Size of the log on disk, in bytes.
    pub fn bytes(&self) -> u64 {
        self.segments.len() as u64 * self.options.segment_bytes
    }

    /// Verifies that the entries of each group follow one another without a gap, also within this
    /// commit.
    fn check(&self, records: &[WalRecord]) -> io::Result<()> {
        let mut ends: BTreeMap<u16, (u64, u64)> = BTreeMap::new();
        for r in records {
            let (WalRecord::Entry { group, .. }
            | WalRecord::TruncateAfter { group, .. }
            | WalRecord::Purge { group, .. }
            | WalRecord::Meta { group, .. }) = r;
            let (purged, last) = ends.entry(*group).or_insert_with(|| {
                self.positions.get(group).map_or((0, 0), |p| (p.purged, p.last))
            });
            match r {
                WalRecord::Entry { index, .. } if *index != *last + 1 => {
                    return Err(io::Error::new(
                        io::ErrorKind::InvalidInput,
                        format!(
                            "group {group}: expected entry {}, got entry {index}; nothing written",
                            *last + 1
                        ),
                    ));
                }
                WalRecord::Entry { index, .. } => *last = *index,
                WalRecord::TruncateAfter { after, .. } => {
                    *last = (*last).min((*after).max(*purged))
                }
                WalRecord::Purge { upto, .. } => {
                    *purged = (*purged).max(*upto);
                    *last = (*last).max(*purged);
                }
                WalRecord::Meta { .. } => {}
            }
        }
        Ok(())
    }

    /// Distributes the records of a commit over frames.
    fn frames(&self, records: &[WalRecord]) -> Vec<Vec<StoredRecord>> {
        // A frame takes at most half a segment, so that one always fits after the base records of a
        // new segment.
        let capacity = (FRAME_MAX.min((self.options.segment_bytes as usize - 2 * SECTOR) / 2)
            / SECTOR)
            * PAYLOAD
            - 4;
        let (mut frames, mut used) = (Vec::new(), capacity);
        for stored in records.iter().flat_map(|r| split(r, capacity)) {
            if used + stored.length() > capacity {
                frames.push(Vec::new());
                used = 0;
            }
            used += stored.length();
            if let Some(frame) = frames.last_mut() {
                frame.push(stored);
            }
        }
        frames
    }

    fn append(&mut self, records: &[StoredRecord]) -> io::Result<()> {
        if self.write_frame(records)? {
            return Ok(());
        }
        self.rotate()?;
        if self.write_frame(records)? {
            Ok(())
        } else {
            Err(io::Error::other(
                "the state of the groups leaves no space for a frame: use larger segments",
            ))
        }
    }

    /// Writes one frame. Returns false if it does not fit into the current segment.
    fn write_frame(&mut self, records: &[StoredRecord]) -> io::Result<bool> {
        let mut body = vec![0; 4];
        records.iter().for_each(|r| r.encode(&mut body));
        let length = (body.len() - 4) as u32;
        body[..4].copy_from_slice(&length.to_le_bytes());
        let bytes = body.len().div_ceil(PAYLOAD) * SECTOR;
        if self.offset + bytes > self.options.segment_bytes as usize - SECTOR {
            return Ok(false);
        }
        self.file.write_at(
            self.offset as u64,
            &encode_sectors(self.current, (self.offset / SECTOR) as u64, self.frame, &body),
        )?;
        self.file.sync_data()?;
        self.offset += bytes;
        self.frame += 1;
        for r in records {
            apply(&mut self.positions, self.current, r.clone(), None).map_err(io::Error::other)?;
        }
        Ok(true)
    }

    /// Continues in a new segment. The old one is sealed only after the new one is durable under
    /// its name, so a seal proves that the next segment exists.
    fn rotate(&mut self) -> io::Result<()> {
        let next = self.current + 1;
        let file = self.spare.take(&self.disk, &self.options, next)?;
        seal(&self.file, &self.options, self.current)?;
        (self.file, self.current, self.offset) = (file, next, SECTOR);
        self.segments.insert(next);
        self.write_base_records()?;
        self.remove_old_segments()
    }

    /// Removes the segments that no group needs, oldest first: a missing segment in the middle is
    /// always an error.
    fn remove_old_segments(&mut self) -> io::Result<()> {
        let needed = self
            .positions
            .values()
            .filter_map(GroupIndex::oldest)
            .min()
            .unwrap_or(self.current)
            .min(self.current);
        while let Some(&oldest) = self.segments.first().filter(|n| **n < needed) {
            self.disk.remove(&segment_name(oldest))?;
            self.disk.sync_dir()?;
            self.segments.pop_first();
        }
        Ok(())
    }

    /// Writes the state of every group. Each segment starts with it, so that older segments can be
    /// removed.
    fn write_base_records(&mut self) -> io::Result<()> {
        let mut records = Vec::new();
        for (g, p) in &self.positions {
            records.push(StoredRecord::Base {
                group: *g,
                purged: p.purged,
                last: p.last,
                parts: p.parts_seen,
            });
            records.extend(p.meta.iter().map(|(slot, body)| {
                StoredRecord::Whole(WalRecord::Meta { group: *g, slot: *slot, body: body.clone() })
            }));
        }
        if records.is_empty() || self.write_frame(&records)? {
            Ok(())
        } else {
            Err(io::Error::other(
                "the state of the groups does not fit into a segment: use larger segments",
            ))
        }
    }
}

/// Splits an entry that is larger than a frame into parts for consecutive frames. The entry counts
/// only when its last part is durable.
fn split(r: &WalRecord, capacity: usize) -> Vec<StoredRecord> {
    const PART_HEADER: usize = 20;
    match r {
        WalRecord::Entry { group, index, body } if body.len() + PART_HEADER > capacity => {
            let pieces: Vec<&[u8]> = body.chunks(capacity - PART_HEADER).collect();
            let count = pieces.len();
            pieces
                .into_iter()
                .enumerate()
                .map(|(i, b)| StoredRecord::Part {
                    group: *group,
                    index: *index,
                    number: i as u32,
                    last: i + 1 == count,
                    body: b.to_vec(),
                })
                .collect()
        }
        r => vec![StoredRecord::Whole(r.clone())],
    }
}

/// Size of a frame on disk, in bytes.
fn frame_bytes(records: &[StoredRecord]) -> usize {
    (4 + records.iter().map(StoredRecord::length).sum::<usize>()).div_ceil(PAYLOAD) * SECTOR
}

fn seal<F: DiskFile>(f: &F, o: &WalOptions, n: u64) -> io::Result<()> {
    let sector = o.segment_bytes / SECTOR as u64 - 1;
    f.write_at(sector * SECTOR as u64, &encode_sectors(n, sector, SEAL, &[1]))?;
    f.sync_data()
}
