//! The backup file: how it is written, and how it is read and checked. `baton backup` and `baton
//! restore` share this, so that a file that one has written passes the checks of the other.

mod summary;

pub use summary::Summary;

use crate::output::make_output_private;
use baton_api_types::{BACKUP_FORMAT, BackupRecord, backup_format};
use encoding_rs::{Encoding, UTF_8};
use std::{
    fs::{self, File},
    io::{self, BufRead, BufReader, BufWriter, Write},
    path::{Path, PathBuf},
};

/// Why a backup cannot be written or read, and what to do.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

/// Whether a file name means standard input or output.
pub fn is_stream(path: &Path) -> bool {
    path.as_os_str() == "-"
}

/// Writes a backup, and checks each record as a restore does. After a failure there is no file, and
/// a stream lacks the last record, without which it cannot be restored.
pub struct Writer {
    path: PathBuf,
    /// None for standard output.
    temporary: Option<Temporary>,
    out: BufWriter<Box<dyn Write>>,
    checksum: u32,
    summary: Summary,
}

impl Writer {
    /// Starts the backup of a cluster.
    pub fn create(path: &Path, cluster_id: String, feature_level: u16) -> Result<Writer, Error> {
        let (path, temporary, out): (PathBuf, _, Box<dyn Write>) = if is_stream(path) {
            make_output_private();
            ("standard output".into(), None, Box::new(io::stdout()))
        } else if path.exists() {
            return Err(Error(format!("{} already exists; choose another name", path.display())));
        } else {
            let failed = |e| cannot("write", path, e);
            let temporary = Temporary::create(path.with_added_extension("part")).map_err(failed)?;
            let file = temporary.file.try_clone().map_err(failed)?;
            (path.into(), Some(temporary), Box::new(file))
        };
        let (out, summary) = (BufWriter::new(out), Summary::default());
        let mut writer = Writer { path, temporary, out, checksum: 0, summary };
        let version = env!("CARGO_PKG_VERSION").to_string();
        let format = backup_format(feature_level);
        writer.record(&BackupRecord::Backup { format, version, cluster_id })?;
        Ok(writer)
    }

    pub fn record(&mut self, record: &BackupRecord) -> Result<(), Error> {
        let mut line = serde_json::to_vec(record).expect("a record can be written as JSON");
        line.push(b'\n');
        self.line(&line)
    }

    /// Adds a record as a node has sent it, with the fields that this version does not know.
    pub(crate) fn line(&mut self, line: &[u8]) -> Result<(), Error> {
        let record = serde_json::from_slice(line).map_err(|e| format!("cannot be read ({e})"));
        record
            .and_then(|record| self.summary.add(record))
            .map_err(|why| Error(format!("a record {why}; run the command again")))?;
        self.summary.bytes += line.len() as u64;
        self.checksum = crc32c::crc32c_append(self.checksum, line);
        self.out.write_all(line).map_err(|e| cannot("write", &self.path, e))
    }

    /// Completes the backup. The caller must have written all topics.
    pub fn finish(mut self) -> Result<Summary, Error> {
        self.summary.has_all_topics = true;
        self.record(&BackupRecord::End { checksum: self.checksum, has_all_topics: true })?;
        let failed = |e| cannot("write", &self.path, e);
        self.out.flush().map_err(failed)?;
        if let Some(temporary) = self.temporary {
            // Another command with the same file name may have replaced it.
            Summary::read(&temporary.path)?;
            temporary.persist(&self.path).map_err(failed)?;
        }
        Ok(self.summary)
    }
}

/// A backup under a temporary name. Dropping it removes the file.
pub struct Temporary {
    pub path: PathBuf,
    pub file: File,
}

impl Temporary {
    /// Only the owner can read the file: it has the offsets of all groups.
    pub fn create(path: PathBuf) -> io::Result<Temporary> {
        // The file of a killed command would keep its mode.
        let _ = fs::remove_file(&path);
        let mut options = File::options();
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        Ok(Temporary { file: options.write(true).create_new(true).open(&path)?, path })
    }

    /// Syncs and renames the file, and syncs its directory where the file system supports that.
    pub fn persist(self, to: &Path) -> io::Result<()> {
        self.file.sync_all()?;
        fs::rename(&self.path, to)?;
        let directory = to.parent().filter(|p| !p.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let _ = File::open(directory).and_then(|d| d.sync_all());
        Ok(())
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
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
        Reader::open_copy(path, path)
    }

    /// Reads `copy`. Errors name its original, `path`.
    pub fn open_copy(copy: &Path, path: &Path) -> Result<Reader, Error> {
        let mut file = BufReader::new(File::open(copy).map_err(|e| cannot("open", copy, e))?);
        // Byte order marks, from Notepad and from `>` in Windows PowerShell.
        match Encoding::for_bom(file.fill_buf().map_err(|e| cannot("read", copy, e))?) {
            Some((encoding, length)) if encoding == UTF_8 => file.consume(length),
            Some(_) => {
                return Err(Error(format!("{} is in UTF-16; convert it to UTF-8", path.display())));
            }
            None => {}
        }
        let mut reader =
            Reader { path: path.into(), file, checksum: 0, line: 0, has_all_topics: false };
        match reader.next_record() {
            Ok(Some(BackupRecord::Backup { format: 1..=BACKUP_FORMAT, .. })) => Ok(reader),
            Ok(Some(BackupRecord::Backup { format, version, .. })) => Err(Error(format!(
                "{} has format {format} of baton {version}, and this version reads formats up \
                 to {BACKUP_FORMAT}; restore it with the version that wrote it",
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
        // Git and terminals add carriage returns, which the checksum does not cover.
        while line.ends_with(b"\r\n") {
            line.remove(line.len() - 2);
        }
        match serde_json::from_slice(&line) {
            Ok(BackupRecord::End { checksum, has_all_topics }) if checksum == self.checksum => {
                self.has_all_topics = has_all_topics;
                Ok(None)
            }
            Ok(BackupRecord::End { .. }) => {
                Err(self.damaged("has a checksum that does not match the file"))
            }
            // Only the last record may lack its newline, which a shell's `$(…)` removes.
            _ if !line.ends_with(b"\n") => Err(self.damaged("is incomplete")),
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
