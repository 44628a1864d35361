//! File system access of the log and of snapshot files: one flat directory. The interface is
//! synchronous, so that the log also runs inside a simulation.

use std::{
    fs, io,
    os::unix::{ffi::OsStrExt, fs::FileExt},
    path::{Path, PathBuf},
    time::Duration,
};

/// A flat directory of files. Created, renamed and removed names survive a crash only after
/// `sync_dir`.
pub trait Disk: Send + 'static {
    type File: DiskFile;
    /// Creates an empty file and replaces an existing one of the same name.
    fn create(&self, name: &str) -> io::Result<Self::File>;
    /// Opens an existing file for reading and writing.
    fn open(&self, name: &str) -> io::Result<Self::File>;
    /// Returns the names of all files, in no particular order.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Renames a file and replaces `to` if it exists.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Makes earlier creations, renames and removals durable.
    fn sync_dir(&self) -> io::Result<()>;

    /// Where the files are, for messages to operators.
    fn location(&self) -> String {
        "a simulated disk".into()
    }
    /// Free bytes on the file system. A quota may allow less.
    fn free_bytes(&self) -> io::Result<u64> {
        Ok(1 << 50)
    }
    /// Whether a file of this size could be written now. Also considers quotas.
    fn has_room(&self, _bytes: u64) -> bool {
        true
    }
}

/// An open file. Writes survive a crash only after `sync_data`. If the disk is full, or a quota is
/// used up, the error is `StorageFull`.
pub trait DiskFile: Send + 'static {
    fn len(&self) -> io::Result<u64>;
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Fills the whole buffer, or fails.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;
    /// Writes all bytes, or fails. Extends the file where needed.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    fn sync_data(&self) -> io::Result<()>;
}

/// [`Disk`] on a directory of the file system.
#[derive(Clone, Debug)]
pub struct RealDisk {
    directory: PathBuf,
}
impl RealDisk {
    /// Opens the directory and creates it if it is missing.
    pub fn open(directory: &Path) -> io::Result<RealDisk> {
        fs::create_dir_all(directory)?;
        Ok(RealDisk { directory: directory.to_path_buf() })
    }
}
impl Disk for RealDisk {
    type File = RealFile;
    fn create(&self, name: &str) -> io::Result<RealFile> {
        let mut options = fs::File::options();
        options.create(true).truncate(true).read(true).write(true);
        options.open(self.directory.join(name)).map(RealFile).map_err(as_full)
    }
    fn open(&self, name: &str) -> io::Result<RealFile> {
        Ok(RealFile(fs::File::options().read(true).write(true).open(self.directory.join(name))?))
    }
    fn list(&self) -> io::Result<Vec<String>> {
        list_files(&self.directory)
    }
    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.directory.join(from), self.directory.join(to))
    }
    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.directory.join(name))
    }
    fn sync_dir(&self) -> io::Result<()> {
        fs::File::open(&self.directory)?.sync_all()
    }
    fn location(&self) -> String {
        self.directory.display().to_string()
    }
    fn free_bytes(&self) -> io::Result<u64> {
        free_bytes(&self.directory)
    }
    // Elsewhere nothing can be allocated for a file without a name.
    #[cfg(target_os = "linux")]
    fn has_room(&self, bytes: u64) -> bool {
        use std::os::{fd::AsRawFd, unix::fs::OpenOptionsExt};
        // Allocating memory costs about a millisecond of CPU time per MiB. A node with a CPU limit
        // would then be throttled for so long that it loses its leaderships.
        if is_in_memory(&self.directory) {
            return self.free_bytes().is_ok_and(|free| free >= bytes);
        }
        let mut options = fs::File::options();
        options.write(true).custom_flags(libc::O_TMPFILE);
        let is_full = |e: io::Error| as_full(e).kind() == io::ErrorKind::StorageFull;
        let file = match options.open(&self.directory) {
            Ok(file) => file,
            // Some file systems have no files without a name, or cannot allocate in advance. The
            // free bytes are all that is known there.
            Err(e) => return !is_full(e),
        };
        let length = libc::off_t::try_from(bytes).unwrap_or(libc::off_t::MAX);
        // SAFETY: the file is open during the call, which accesses no memory.
        let allocated = unsafe { libc::fallocate(file.as_raw_fd(), 0, 0, length) } == 0;
        allocated || !is_full(io::Error::last_os_error())
    }
}

/// Whether a directory is on tmpfs.
#[cfg(target_os = "linux")]
fn is_in_memory(directory: &Path) -> bool {
    let Ok(path) = std::ffi::CString::new(directory.as_os_str().as_bytes()) else { return false };
    let mut stat = std::mem::MaybeUninit::<libc::statfs>::uninit();
    // SAFETY: `path` ends with a zero byte, and a successful call initializes the whole structure.
    unsafe {
        libc::statfs(path.as_ptr(), stat.as_mut_ptr()) == 0
            && i128::from(stat.assume_init().f_type) == i128::from(libc::TMPFS_MAGIC)
    }
}

/// The names of the files in a directory.
pub(crate) fn list_files(directory: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            names.push(entry.file_name().to_string_lossy().into_owned());
        }
    }
    Ok(names)
}

/// Free bytes on the file system of `path`.
pub(crate) fn free_bytes(path: &Path) -> io::Result<u64> {
    let path = std::ffi::CString::new(path.as_os_str().as_bytes())?;
    let mut stat = std::mem::MaybeUninit::<libc::statvfs>::uninit();
    // SAFETY: `path` ends with a zero byte, and a successful call initializes the whole structure.
    let stat = unsafe {
        if libc::statvfs(path.as_ptr(), stat.as_mut_ptr()) != 0 {
            return Err(io::Error::last_os_error());
        }
        stat.assume_init()
    };
    // The types differ between systems.
    #[allow(clippy::unnecessary_cast)]
    Ok(stat.f_bavail as u64 * stat.f_frsize as u64)
}

/// A used-up quota ends like a full disk: when somebody makes room.
fn as_full(e: io::Error) -> io::Error {
    match e.kind() {
        io::ErrorKind::QuotaExceeded => io::Error::new(io::ErrorKind::StorageFull, e),
        _ => e,
    }
}

/// An open file of a [`RealDisk`].
#[derive(Debug)]
pub struct RealFile(fs::File);
impl DiskFile for RealFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.0.read_exact_at(buffer, offset)
    }
    /// Waits while the disk is full if the bytes replace others. Their space was allocated before,
    /// but a file system that copies on write needs new space for them.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let replaces = || Ok(offset + bytes.len() as u64 <= self.len()?);
        let wait = || std::thread::sleep(FULL_DISK_RETRY);
        write_with_room(replaces, wait, || self.0.write_all_at(bytes, offset))
    }
    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data().map_err(as_full)
    }
}

const FULL_DISK_RETRY: Duration = Duration::from_millis(500);

/// Writes. While the disk is full and `repeat` returns true, retries after each `wait`.
fn write_with_room(
    repeat: impl Fn() -> io::Result<bool>,
    wait: impl Fn(),
    mut write: impl FnMut() -> io::Result<()>,
) -> io::Result<()> {
    loop {
        match write().map_err(as_full) {
            Err(e) if e.kind() == io::ErrorKind::StorageFull && repeat()? => wait(),
            other => return other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[test]
    fn used_up_quota_is_a_full_disk() {
        for code in [libc::EDQUOT, libc::ENOSPC] {
            let write = || Err(io::Error::from_raw_os_error(code));
            let error = write_with_room(|| Ok(false), || panic!("it waits"), write).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::StorageFull, "{error}");
        }
    }

    #[test]
    fn bytes_with_space_of_their_own_wait_for_room_but_not_for_other_errors() {
        let waited = Cell::new(0);
        let wait = || waited.set(waited.get() + 1);
        let codes = [libc::ENOSPC, libc::EDQUOT, libc::EIO];
        let write = || Err(io::Error::from_raw_os_error(codes[waited.get()]));
        let error = write_with_room(|| Ok(true), wait, write).unwrap_err();
        assert_eq!((waited.get(), error.raw_os_error()), (2, Some(libc::EIO)));
    }

    #[test]
    fn room_is_what_the_file_system_has() {
        let disk = RealDisk::open(&std::env::temp_dir()).unwrap();
        assert!(disk.free_bytes().unwrap() > 0 && disk.has_room(1));
        assert_eq!(disk.has_room(1 << 43), cfg!(not(target_os = "linux")));
        assert_eq!(disk.location(), std::env::temp_dir().display().to_string());
    }
}
