//! The backup file: how it is written, and how it is read and checked. `baton backup` and `baton
//! restore` share this, so that a file that one has written passes the checks of the other.

mod summary;

pub use summary::Summary;

use baton_api_types::{BACKUP_FORMAT, BackupRecord};
use std::{
    fs::{self, File},
    io::{self, BufRead, BufReader, BufWriter, Write},
    path::{Path, PathBuf},
};

/// Why a backup cannot be written or read, and what to do.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

/// Writes a backup under a temporary name, so that the file is complete or absent. Dropping it
/// removes the temporary file.
pub struct Writer {
    path: PathBuf,
    temporary: PathBuf,
    file: BufWriter<File>,
    checksum: u32,
}

impl Writer {
    /// Starts the backup of a cluster. Only the owner can read the file: it has the offsets of all
    /// groups.
    pub fn create(path: &Path, cluster_id: String) -> Result<Writer, Error> {
        if path.exists() {
            return Err(Error(format!("{} already exists; choose another name", path.display())));
        }
        let mut temporary = path.as_os_str().to_owned();
        temporary.push(".part");
        // The file of a killed command would keep its mode.
        let _ = fs::remove_file(&temporary);
        let mut options = File::options();
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let file = options.write(true).create_new(true).open(&temporary);
        let file = BufWriter::new(file.map_err(|e| cannot("write", path, e))?);
        let mut writer =
            Writer { path: path.into(), temporary: temporary.into(), file, checksum: 0 };
        let version = env!("CARGO_PKG_VERSION").to_string();
        writer.record(&BackupRecord::Backup { format: BACKUP_FORMAT, version, cluster_id })?;
        Ok(writer)
    }

    pub fn record(&mut self, record: &BackupRecord) -> Result<(), Error> {
        let mut line = serde_json::to_vec(record).expect("a record can be written as JSON");
        line.push(b'\n');
        self.line(&line)
    }

    /// Adds a record as a node has sent it, with the fields that this version does not know.
    pub(crate) fn line(&mut self, line: &[u8]) -> Result<(), Error> {
        self.checksum = crc32c::crc32c_append(self.checksum, line);
        self.file.write_all(line).map_err(|e| cannot("write", &self.path, e))
    }

    /// Reads the file as a restore does, and only then gives it its name. `has_all_topics` is that
    /// of [`BackupRecord::End`].
    pub fn finish(mut self, has_all_topics: bool) -> Result<Summary, Error> {
        self.record(&BackupRecord::End { checksum: self.checksum, has_all_topics })?;
        let synced = self.file.flush().and_then(|()| self.file.get_ref().sync_all());
        synced.map_err(|e| cannot("write", &self.path, e))?;
        let summary = Summary::read(&self.temporary)?;
        if let Some(doubt) = summary.doubt() {
            return Err(Error(format!("{doubt}; run the command again later")));
        }
        rename(&self.temporary, &self.path).map_err(|e| cannot("write", &self.path, e))?;
        Ok(summary)
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.temporary);
    }
}

/// Renames a file, and syncs its directory where the file system supports that.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    let directory = to.parent().filter(|p| !p.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let _ = File::open(directory).and_then(|d| d.sync_all());
    Ok(())
}

fn cannot(verb: &str, path: &Path, e: io::Error) -> Error {
    Error(format!("cannot {verb} {}: {e}", path.display()))
}

/// Reads a backup line by line and verifies its checksum.
pub struct Reader {
    path: PathBuf,
    file: BufReader<File>,
    checksum: u32,
    line: u64,
    /// That of [`BackupRecord::End`], once it is read.
    has_all_topics: bool,
}

impl Reader {
    pub fn open(path: &Path) -> Result<Reader, Error> {
        let file = BufReader::new(File::open(path).map_err(|e| cannot("open", path, e))?);
        let mut reader =
            Reader { path: path.into(), file, checksum: 0, line: 0, has_all_topics: false };
        match reader.next_record() {
            Ok(Some(BackupRecord::Backup { format: BACKUP_FORMAT, .. })) => Ok(reader),
            Ok(Some(BackupRecord::Backup { format, version, .. })) => Err(Error(format!(
                "{} has format {format} of baton {version}, and this version reads format \
                 {BACKUP_FORMAT}; restore it with the version that wrote it",
                path.display()
            ))),
            _ => Err(Error(format!("{} is not a Baton backup, or it is damaged", path.display()))),
        }
    }

    /// The next record. None after the last one, if the checksum matches.
    pub fn next_record(&mut self) -> Result<Option<BackupRecord>, Error> {
        let mut line = Vec::new();
        self.file.read_until(b'\n', &mut line).map_err(|e| cannot("read", &self.path, e))?;
        self.line += 1;
        if line.last() != Some(&b'\n') {
            return Err(self.damaged("is incomplete"));
        }
        match serde_json::from_slice(&line) {
            Ok(BackupRecord::End { checksum, has_all_topics }) if checksum == self.checksum => {
                self.has_all_topics = has_all_topics;
                Ok(None)
            }
            Ok(BackupRecord::End { .. }) => {
                Err(self.damaged("has a checksum that does not match the file"))
            }
            Ok(record) => {
                self.checksum = crc32c::crc32c_append(self.checksum, &line);
                Ok(Some(record))
            }
            Err(e) => Err(self.damaged(&format!("cannot be read ({e})"))),
        }
    }

    fn damaged(&self, why: &str) -> Error {
        let (path, line) = (self.path.display(), self.line);
        Error(format!("{path} is damaged: line {line} {why}; use another backup"))
    }
}
