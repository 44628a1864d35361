//! Allocates the next segment in advance, so that a commit never waits for a new file and a full
//! disk is detected early. The file is filled with zeros and synced before it is renamed, and the
//! new name is durable before its first use.

use super::{WalOptions, format::*};
use crate::{Disk, DiskFile};
use std::io;

/// File name until the segment is used.
pub const NAME: &str = "spare.tmp";
/// Bytes for each sync: syncing a whole segment at once would delay a concurrent commit.
const PIECE: u64 = 1 << 20;
/// Bytes for each write. The kernel caches a file in pieces as large as the writes that created
/// them, and a commit costs less CPU time in a small piece.
static ZEROS: [u8; 16 << 10] = [0; _];

/// The next segment while it is being allocated.
#[derive(Debug)]
pub struct Spare<F> {
    file: Option<F>,
    written: u64,
    ready: bool,
}
impl<F> Default for Spare<F> {
    fn default() -> Self {
        Self { file: None, written: 0, ready: false }
    }
}

impl<F: DiskFile> Spare<F> {
    /// Writes up to about `bytes` more of segment `n`. Returns whether it is ready. If the disk is
    /// full, removes the incomplete file.
    pub fn prepare<D: Disk<File = F>>(
        &mut self,
        disk: &D,
        o: &WalOptions,
        n: u64,
        bytes: usize,
    ) -> io::Result<bool> {
        let result = self.write(disk, o, n, bytes as u64);
        match result {
            Err(e) if e.kind() == io::ErrorKind::StorageFull => {
                *self = Spare::default();
                match disk.remove(NAME) {
                    Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(e),
                    _ => {}
                }
                Err(io::Error::new(
                    e.kind(),
                    "the disk is full: no log segment can be allocated, so new entries are \
                     rejected until space is freed",
                ))
            }
            other => other,
        }
    }

    fn write<D: Disk<File = F>>(
        &mut self,
        disk: &D,
        o: &WalOptions,
        n: u64,
        bytes: u64,
    ) -> io::Result<bool> {
        if self.ready {
            return Ok(true);
        }
        let file = match self.file.take() {
            Some(f) => f,
            None => disk.create(NAME)?,
        };
        let end = o.segment_bytes.min(self.written.saturating_add(bytes.max(1)));
        while self.written < end {
            let piece = PIECE.min(o.segment_bytes - self.written);
            for offset in (0..piece).step_by(ZEROS.len()) {
                let length = ZEROS.len().min((piece - offset) as usize);
                file.write_at(self.written + offset, &ZEROS[..length])?;
            }
            self.written += piece;
            if self.written < o.segment_bytes {
                file.sync_data()?;
            }
        }
        if self.written == o.segment_bytes {
            file.write_at(0, &encode_sectors(n, 0, 0, &header(n, o.segment_bytes, &o.ident)))?;
            file.sync_data()?;
            self.ready = true;
        }
        self.file = Some(file);
        Ok(self.ready)
    }

    /// Returns segment `n` under its final name. Allocates it now if it is not ready.
    pub fn take<D: Disk<File = F>>(&mut self, disk: &D, o: &WalOptions, n: u64) -> io::Result<F> {
        self.prepare(disk, o, n, usize::MAX)?;
        let spare = std::mem::take(self);
        disk.rename(NAME, &segment_name(n))?;
        disk.sync_dir()?;
        spare.file.ok_or_else(|| io::Error::other("the next segment is not ready"))
    }
}
