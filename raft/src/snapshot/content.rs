//! Content of a snapshot file, written and read in blocks, so that no state has to fit into memory
//! twice.
//!
//! A file consists of a header, the position of the snapshot, and its pairs. The header has the
//! length and the checksum of the rest.

use std::io::{self, BufRead, BufReader, Read};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use baton_storage::{DiskFile, Pair, Visitor};

use super::copies::CopyGuard;
use crate::types::{SnapshotMeta, decode, encode};

const MAGIC: &[u8; 8] = b"BATSNAP2";
const HEADER: usize = 8 + 4 + 8;
/// Bytes that are read or written at once.
const BLOCK: usize = 1 << 20;

fn invalid(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.to_string())
}

fn header(checksum: u32, length: u64) -> Vec<u8> {
    [&MAGIC[..], &checksum.to_le_bytes(), &length.to_le_bytes()].concat()
}

/// Writes the pairs of a snapshot. The parts before them, which contain their length, come last.
pub struct Writer<'a, F> {
    file: &'a F,
    /// The encoded position.
    position: Vec<u8>,
    block: Vec<u8>,
    /// Length and checksum of all pairs so far.
    length: u64,
    checksum: u32,
}

impl<'a, F: DiskFile> Writer<'a, F> {
    pub fn new(file: &'a F, meta: &SnapshotMeta) -> io::Result<Writer<'a, F>> {
        let position = encode(meta)?;
        Ok(Writer { file, position, block: Vec::new(), length: 0, checksum: 0 })
    }

    /// Adds encoded pairs.
    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        for part in bytes.chunks(BLOCK) {
            self.length += part.len() as u64;
            self.checksum = crc32c::crc32c_append(self.checksum, part);
            self.block.extend_from_slice(part);
            if self.block.len() >= BLOCK {
                let at = self.pairs_at() + self.length - self.block.len() as u64;
                self.file.write_at(at, &self.block)?;
                self.block.clear();
            }
        }
        Ok(())
    }

    /// Adds a pair: the key and the value, each after its length.
    pub fn write_pair(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        for part in [key, value] {
            self.write(&(part.len() as u32).to_be_bytes())?;
            self.write(part)?;
        }
        Ok(())
    }

    fn pairs_at(&self) -> u64 {
        (HEADER + self.position.len() + 8) as u64
    }

    /// Writes the rest.
    pub fn finish(self) -> io::Result<()> {
        let before = [&self.position[..], &self.length.to_le_bytes()].concat();
        let checksum = crc32c::crc32c_combine(
            crc32c::crc32c(&before),
            self.checksum,
            usize::try_from(self.length).map_err(io::Error::other)?,
        );
        let mut start = header(checksum, before.len() as u64 + self.length);
        start.extend(before);
        if self.length == self.block.len() as u64 {
            start.extend(self.block);
        } else {
            let at = self.pairs_at() + self.length - self.block.len() as u64;
            self.file.write_at(at, &self.block)?;
        }
        self.file.write_at(0, &start)
    }
}

/// An open snapshot file. It stays readable when a newer snapshot replaces it.
#[derive(Clone)]
pub struct StoredSnapshot {
    file: Arc<Mutex<dyn DiskFile>>,
    length: u64,
    checksum: u32,
    /// Where the pairs begin.
    pairs_at: u64,
    /// Set while the snapshot is sent to another node.
    pub copy: Option<Arc<CopyGuard>>,
}

impl StoredSnapshot {
    /// Opens a file and reads its position. Does not verify the checksum.
    pub fn open(file: Arc<Mutex<dyn DiskFile>>) -> io::Result<(SnapshotMeta, StoredSnapshot)> {
        let mut stored =
            StoredSnapshot { file, length: HEADER as u64, checksum: 0, pairs_at: 0, copy: None };
        let start = stored.read(0, HEADER)?;
        if &start[..8] != MAGIC {
            return Err(invalid("this is not a snapshot"));
        }
        let number = |bytes: &[u8]| bytes.iter().rev().fold(0u64, |n, b| n << 8 | u64::from(*b));
        stored.checksum = number(&start[8..12]) as u32;
        stored.length = number(&start[12..]).saturating_add(HEADER as u64);
        if stored.lock().len()? < stored.length {
            return Err(invalid("the file is not complete"));
        }
        let meta: SnapshotMeta = decode(&stored.read(HEADER as u64, BLOCK)?)?;
        stored.pairs_at = (HEADER + encode(&meta)?.len() + 8) as u64;
        Ok((meta, stored))
    }

    fn lock(&self) -> MutexGuard<'_, dyn DiskFile + 'static> {
        self.file.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the snapshot was opened from this handle.
    pub(super) fn is_in(&self, file: &Weak<Mutex<dyn DiskFile>>) -> bool {
        Arc::downgrade(&self.file).ptr_eq(file)
    }

    /// Length of the file in bytes.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// Identifies the content.
    pub fn id(&self) -> u128 {
        u128::from(self.checksum) << 64 | u128::from(self.length)
    }

    /// Reads up to `size` bytes of the file.
    pub fn read(&self, at: u64, size: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; size.min(self.length.saturating_sub(at) as usize)];
        self.lock().read_at(at, &mut bytes)?;
        Ok(bytes)
    }

    fn blocks(&self, from: u64) -> impl Iterator<Item = io::Result<Vec<u8>>> + '_ {
        (from..self.length).step_by(BLOCK).map(|at| self.read(at, BLOCK))
    }

    /// Verifies the checksum.
    pub fn verify(&self) -> io::Result<()> {
        let mut checksum = 0;
        for block in self.blocks(HEADER as u64) {
            checksum = crc32c::crc32c_append(checksum, &block?);
        }
        if checksum == self.checksum { Ok(()) } else { Err(invalid("the checksum does not match")) }
    }

    /// Copies the whole file.
    pub fn copy_to(&self, file: &impl DiskFile) -> io::Result<()> {
        let mut at = 0;
        for block in self.blocks(0) {
            let block = block?;
            file.write_at(at, &block)?;
            at += block.len() as u64;
        }
        Ok(())
    }

    /// All pairs, encoded.
    #[cfg(test)]
    pub fn dump(&self) -> io::Result<Vec<u8>> {
        self.read(self.pairs_at, usize::MAX)
    }
}

/// Reads a snapshot file from a position to its end.
struct FileReader<'a>(&'a StoredSnapshot, u64);

impl Read for FileReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self.0.read(self.1, buffer.len())?;
        buffer[..bytes.len()].copy_from_slice(&bytes);
        self.1 += bytes.len() as u64;
        Ok(bytes.len())
    }
}

/// Reads what [`Writer::write_pair`] wrote. None at the end of the input.
fn read_pair(input: &mut dyn BufRead) -> io::Result<Option<Pair>> {
    if input.fill_buf()?.is_empty() {
        return Ok(None);
    }
    let mut read_part = || {
        let mut length = [0; 4];
        input.read_exact(&mut length)?;
        let length = u32::from_be_bytes(length) as usize;
        let mut part = Vec::with_capacity(length.min(BLOCK));
        (&mut *input).take(length as u64).read_to_end(&mut part)?;
        if part.len() == length { Ok(part) } else { Err(invalid("the last pair is not complete")) }
    };
    Ok(Some((read_part()?, read_part()?)))
}

impl StoredSnapshot {
    /// Reads the pairs one at a time.
    pub fn pairs(&self) -> impl Iterator<Item = io::Result<Pair>> + '_ {
        let mut input = BufReader::with_capacity(BLOCK / 16, FileReader(self, self.pairs_at));
        std::iter::from_fn(move || read_pair(&mut input).transpose())
    }

    /// Verifies that all pairs can be read.
    pub fn verify_pairs(&self) -> io::Result<()> {
        self.pairs().try_for_each(|pair| pair.map(drop))
    }
}

/// Visits all pairs of a checkpoint.
pub type Pairs<'a> = &'a dyn Fn(Visitor) -> io::Result<()>;

#[cfg(test)]
mod tests {
    use baton_storage::{Disk, SimDisk};

    use super::*;

    #[test]
    fn truncated_pairs_are_rejected() {
        let dump = b"\0\0\0\x01a\0\0\0\0\0\0\0\x01b\0\0\0\x02cd";
        for end in 0..=dump.len() {
            let mut input = &dump[..end];
            let mut pairs = std::iter::from_fn(|| read_pair(&mut input).transpose());
            assert_eq!(pairs.all(|pair| pair.is_ok()), [0, 9, dump.len()].contains(&end), "{end}");
        }
    }

    #[test]
    fn pairs_of_every_size_survive_blocks() {
        let disk = SimDisk::new();
        for sizes in [&[][..], &[0, 0], &[BLOCK - 30, 1, 40], &[3 * BLOCK, 0, BLOCK, 7]] {
            let file = disk.create("file").unwrap();
            let mut writer = Writer::new(&file, &SnapshotMeta::default()).unwrap();
            let pairs: Vec<Pair> =
                sizes.iter().enumerate().map(|(i, size)| (vec![i as u8], vec![7; *size])).collect();
            pairs.iter().for_each(|(key, value)| writer.write_pair(key, value).unwrap());
            writer.finish().unwrap();
            let (meta, stored) = StoredSnapshot::open(Arc::new(Mutex::new(file))).unwrap();
            assert_eq!((meta, stored.verify().is_ok()), (SnapshotMeta::default(), true));
            assert!(stored.pairs().map(Result::unwrap).eq(pairs), "{sizes:?}");
            disk.damage("file", |bytes| *bytes.last_mut().unwrap() ^= 1);
            assert!(stored.verify().is_err());
            disk.damage("file", |bytes| bytes.truncate(bytes.len() - 1));
            assert!(StoredSnapshot::open(stored.file).is_err(), "a part is missing");
        }
    }
}
