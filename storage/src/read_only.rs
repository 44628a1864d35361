//! A directory that is only read, for tools that inspect the data of a stopped node. It may be on a
//! read-only mount.

use crate::{Disk, DiskFile};
use std::{fs, io, os::unix::fs::FileExt, path::PathBuf};

/// [`Disk`] on a directory of the file system. Every change fails.
#[derive(Clone, Debug)]
pub struct ReadOnlyDisk(pub PathBuf);

/// An open file of a [`ReadOnlyDisk`].
#[derive(Debug)]
pub struct ReadOnlyFile(fs::File);

fn refuse<T>() -> io::Result<T> {
    Err(io::ErrorKind::ReadOnlyFilesystem.into())
}

impl Disk for ReadOnlyDisk {
    type File = ReadOnlyFile;
    fn create(&self, _: &str) -> io::Result<ReadOnlyFile> {
        refuse()
    }
    fn open(&self, name: &str) -> io::Result<ReadOnlyFile> {
        fs::File::open(self.0.join(name)).map(ReadOnlyFile)
    }
    fn list(&self) -> io::Result<Vec<String>> {
        crate::disk::list_files(&self.0)
    }
    fn rename(&self, _: &str, _: &str) -> io::Result<()> {
        refuse()
    }
    fn remove(&self, _: &str) -> io::Result<()> {
        refuse()
    }
    fn sync_dir(&self) -> io::Result<()> {
        refuse()
    }
}

impl DiskFile for ReadOnlyFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.0.read_exact_at(buffer, offset)
    }
    fn write_at(&self, _: u64, _: &[u8]) -> io::Result<()> {
        refuse()
    }
    fn sync_data(&self) -> io::Result<()> {
        refuse()
    }
}
