//! Content of a snapshot file, written and read in blocks, so that no state has to fit into memory
//! twice.
//!
//! A file consists of a header, the position of the snapshot, and its pairs. The header has the
//! length and the checksum of the rest.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use baton_storage::{DiskFile, Pair, Visitor};

use super::copies::CopyGuard;
use crate::checkpoint::parse_dump;
use crate::types::{Payload, SnapshotMeta, decode, encode};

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

    /// Adds a pair, encoded like in `GroupCheckpoint::dump`.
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
    /// The file has arrived from the leader, and does not have its final name yet.
    pub received: bool,
    /// Set while the snapshot is sent to another node.
    pub copy: Option<Arc<CopyGuard>>,
}

impl StoredSnapshot {
    /// Opens a file and reads its position. Does not verify the checksum.
    pub fn open(file: Arc<Mutex<dyn DiskFile>>) -> io::Result<(SnapshotMeta, StoredSnapshot)> {
        let mut stored = StoredSnapshot {
            file,
            length: HEADER as u64,
            checksum: 0,
            pairs_at: 0,
            received: false,
            copy: None,
        };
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

    fn pairs(&self) -> io::Result<Vec<Pair>> {
        let (mut pairs, mut rest) = (Vec::new(), Vec::new());
        for block in self.blocks(self.pairs_at) {
            rest.extend(block?);
            let complete = complete_pairs(&rest);
            pairs.extend(parse_dump(&rest[..complete]).unwrap_or_default());
            rest.drain(..complete);
        }
        if rest.is_empty() { Ok(pairs) } else { Err(invalid("the last pair is not complete")) }
    }

    /// All pairs in the encoding of `GroupCheckpoint::dump`.
    pub fn dump(&self) -> io::Result<Vec<u8>> {
        self.read(self.pairs_at, usize::MAX)
    }
}

/// Length of the complete pairs at the start of `bytes`.
fn complete_pairs(bytes: &[u8]) -> usize {
    let end_of_part = |at: usize| {
        let (length, rest) = bytes.get(at..)?.split_first_chunk::<4>()?;
        let length = u32::from_be_bytes(*length) as usize;
        (length <= rest.len()).then_some(at + 4 + length)
    };
    let mut end = 0;
    while let Some(next) = end_of_part(end).and_then(end_of_part) {
        end = next;
    }
    end
}

/// The content of a snapshot as openraft passes it on.
#[derive(Clone)]
pub enum SnapshotData {
    Stored(StoredSnapshot),
    /// All pairs in one message. Nodes of earlier versions send it.
    Whole(Payload),
}

impl SnapshotData {
    /// Reads all pairs.
    pub fn pairs(&self) -> io::Result<Vec<Pair>> {
        match self {
            SnapshotData::Stored(stored) => stored.pairs(),
            SnapshotData::Whole(dump) => {
                parse_dump(&dump.0).ok_or_else(|| invalid("the pairs cannot be decoded"))
            }
        }
    }
}

/// Visits all pairs of a checkpoint.
pub type Pairs<'a> = &'a dyn Fn(Visitor) -> io::Result<()>;

#[cfg(test)]
mod tests {
    use baton_storage::{Disk, SimDisk};

    use super::*;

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
            assert!(stored.pairs().unwrap() == pairs, "{sizes:?}");
            assert!(parse_dump(&stored.dump().unwrap()).unwrap() == pairs, "{sizes:?}");
            disk.damage("file", |bytes| *bytes.last_mut().unwrap() ^= 1);
            assert!(stored.verify().is_err());
            disk.damage("file", |bytes| bytes.truncate(bytes.len() - 1));
            assert!(StoredSnapshot::open(stored.file).is_err(), "a part is missing");
        }
    }
}
