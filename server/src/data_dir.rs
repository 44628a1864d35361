//! A node's data directory.
//!
//! `node.json` names its node and cluster; a lock on `LOCK` keeps a second process out. This module
//! never repairs or deletes data: if something does not match, the error says what to do.

use crate::upgrade::{Origin, UpgradeTime};
use anyhow::{Context, Result, bail};
use baton_coordinator::types::encoding::FeatureLevel;
use baton_node::storage_ident;
use baton_storage::{
    ReadOnlyDisk,
    wal::{self, WalOptions},
};
use serde::{Deserialize, Serialize};
use std::{
    fs::{self, DirBuilder, File, OpenOptions},
    io::{
        ErrorKind::{QuotaExceeded, StorageFull},
        Read, Write,
    },
    os::{
        fd::AsRawFd,
        unix::fs::{DirBuilderExt, MetadataExt},
    },
    path::{Path, PathBuf},
};

/// The content of `node.json`. It is written when the directory is created and again when the
/// cluster is known.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct NodeFile {
    /// Feature level of the data. A version that does not support it refuses the directory.
    pub format: u16,
    pub node_id: u64,
    /// 128 random bits in hexadecimal. They distinguish this directory from any other that had the
    /// same node id.
    pub directory: String,
    pub wal_segment_bytes: u64,
    /// Id of the cluster in hexadecimal; absent until it is known, fixed afterwards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// The node joined an existing cluster. It never forms a new one.
    #[serde(default)]
    pub joined: bool,
}

impl NodeFile {
    /// Reads `node.json` in `dir`. Returns None if it does not exist.
    fn read(dir: &Path) -> Result<Option<NodeFile>> {
        let path = dir.join("node.json");
        let bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(e) => return Err(e).with_context(|| format!("cannot read {}", path.display())),
        };
        let node: NodeFile = serde_json::from_slice(&bytes).with_context(|| {
            format!(
                "{} is damaged; restore the file from a backup, or start with an empty data \
                 directory and a new node id",
                path.display()
            )
        })?;
        if !FeatureLevel(node.format).is_supported() {
            bail!(
                "the data in {} has feature level {}, and baton {} supports {} to {}; start the \
                 version that wrote it or a newer one",
                dir.display(),
                node.format,
                env!("CARGO_PKG_VERSION"),
                FeatureLevel::OLDEST,
                FeatureLevel::NEWEST
            );
        }
        Ok(Some(node))
    }

    /// Writes a new `node.json` with a random directory id.
    fn create(dir: &Path, node_id: u64, wal_segment_bytes: u64, joined: bool) -> Result<NodeFile> {
        let directory = hex::encode(random_bytes::<16>()?);
        let format = FeatureLevel::default().0;
        let node =
            NodeFile { format, node_id, directory, wal_segment_bytes, cluster: None, joined };
        node.write(dir)?;
        Ok(node)
    }

    fn write(&self, dir: &Path) -> Result<()> {
        write_new(&dir.join("node.json"), serde_json::to_string_pretty(self)?.as_bytes(), 0o644)
    }

    /// Whether the directory has never held a vote or an entry, and so belongs to no node yet.
    fn is_unused(&self, dir: &Path) -> bool {
        let has_empty_log = |directory| {
            let ident = storage_ident(directory, self.node_id);
            let options = WalOptions::new(self.wal_segment_bytes, ident);
            let logs = wal::read(&ReadOnlyDisk(dir.join("wal")), &options);
            logs.is_ok_and(|logs| logs.values().all(|log| log.last == 0 && log.meta.is_empty()))
        };
        self.cluster.is_none()
            && !has_files(&dir.join("snapshots"))
            && (!has_files(&dir.join("wal")) || self.directory_id().is_ok_and(has_empty_log))
    }

    /// Gives an unused directory to the node that starts on it. The directory keeps its id, which a
    /// cluster may have registered.
    fn reassign(self, dir: &Path, node_id: u64, joined: bool) -> Result<NodeFile> {
        // The empty log and checkpoints are labeled with the node id.
        for path in ["state", "wal"].map(|name| dir.join(name)) {
            clear(&path).with_context(|| format!("cannot empty {}", path.display()))?;
        }
        let node = NodeFile { node_id, joined, ..self };
        node.write(dir)?;
        Ok(node)
    }

    /// The id of the cluster; 0 if it is not known yet.
    pub fn cluster_id(&self) -> Result<u128> {
        self.cluster.as_ref().map_or(Ok(0), |text| parse_id("cluster", text))
    }

    /// The id of the directory.
    pub fn directory_id(&self) -> Result<u128> {
        parse_id("directory", &self.directory)
    }

    /// Stores the id of the cluster and the feature level of the data in `dir`.
    pub fn update(&mut self, dir: &Path, cluster: u128, level: u16) -> Result<()> {
        let cluster = self.cluster.clone().unwrap_or_else(|| format!("{cluster:032x}"));
        let new = NodeFile { cluster: Some(cluster), format: level, ..self.clone() };
        if new != *self {
            new.write(dir)?;
            *self = new;
        }
        Ok(())
    }
}

fn has_files(dir: &Path) -> bool {
    dir.read_dir().is_ok_and(|mut files| files.next().is_some())
}

/// Creates a directory that only its owner can enter. An existing directory keeps its mode, and
/// missing parents get the usual one.
pub fn create_private(dir: &Path) -> std::io::Result<()> {
    if let Some(parent) = dir.parent() {
        fs::create_dir_all(parent)?;
    }
    DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

/// Keeps the directory itself, which may be a mount point.
fn clear(dir: &Path) -> std::io::Result<()> {
    create_private(dir)?;
    for file in dir.read_dir()? {
        let path = file?.path();
        if path.is_dir() { fs::remove_dir_all(path)? } else { fs::remove_file(path)? }
    }
    File::open(dir)?.sync_all()
}

fn parse_id(field: &str, text: &str) -> Result<u128> {
    match u128::from_str_radix(text, 16) {
        Ok(id) if id != 0 => Ok(id),
        _ => bail!("node.json: {field} {text:?} is not an id of 32 hexadecimal digits"),
    }
}

/// Random bytes of the operating system.
pub fn random_bytes<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes)
        .map_err(|e| anyhow::anyhow!("cannot get random bytes from the operating system: {e}"))?;
    Ok(bytes)
}

/// An open data directory. Dropping it releases the lock.
pub struct DataDir {
    pub node: NodeFile,
    pub dir: PathBuf,
    pub wal: PathBuf,
    pub snapshots: PathBuf,
    /// The checkpoints. If they are lost, the node rebuilds them from snapshots and log.
    pub state: PathBuf,
    pub upgrade: UpgradeTime,
    _lock: Lock,
}

/// The lock of a data directory. Dropping it releases the lock.
pub struct Lock {
    file: File,
    /// When `LOCK` was last changed, in ns of Unix time, by this process and before.
    pub changed_ns: u64,
    pub changed_before_ns: Option<u64>,
}

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing is not enough while a child process that is starting has a copy of the descriptor.
        let _ = self.file.unlock();
    }
}

/// Locks `dir` and creates it if it is missing. `program` appears in the error if another process
/// holds the lock.
pub fn lock(dir: &Path, program: &str) -> Result<Lock> {
    create_private(dir)
        .with_context(|| format!("cannot create the data directory {}", dir.display()))?;
    let path = dir.join("LOCK");
    let exists = path.exists();
    let mut file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(&path)
        .with_context(|| format!("cannot open {}", path.display()))?;
    // SAFETY: the descriptor is open while `file` exists.
    if unsafe { libc::flock(file.as_raw_fd(), libc::LOCK_EX | libc::LOCK_NB) } != 0 {
        let mut pid = String::new();
        let _ = file.read_to_string(&mut pid);
        let holder = match pid.trim() {
            "" => "another process".to_string(),
            pid => format!("process {pid}"),
        };
        bail!(
            "{holder} already runs {program} on {}; stop it, or set another directory with --data",
            dir.display()
        );
    }
    // The process id is only for the message above, so a full disk may leave it out. The kernel
    // releases the lock when the process exits.
    let changed_before_ns = exists.then(|| changed_ns(&file)).transpose();
    changed_before_ns
        .and_then(|changed_before_ns| {
            file.set_len(0)?;
            match write!(file, "{}", std::process::id()).and_then(|()| file.sync_all()) {
                Err(e) if matches!(e.kind(), StorageFull | QuotaExceeded) => {}
                written => written?,
            }
            Ok(Lock { changed_ns: changed_ns(&file)?, changed_before_ns, file })
        })
        .with_context(|| format!("cannot write {}", path.display()))
}

fn changed_ns(file: &File) -> std::io::Result<u64> {
    let metadata = file.metadata()?;
    Ok(metadata.mtime() as u64 * 1_000_000_000 + metadata.mtime_nsec() as u64)
}

impl DataDir {
    /// Opens or creates the data directory of node `node_id`. An existing directory keeps its
    /// segment size, which is part of the log's format. `join` is for an unused directory.
    pub fn open(dir: &Path, node_id: u64, wal_segment_bytes: u64, join: bool) -> Result<DataDir> {
        let lock = lock(dir, "a node")?;
        let (wal, snapshots) = (dir.join("wal"), dir.join("snapshots"));
        let first_start = if join { Origin::Joining } else { Origin::Forming };
        let (node, origin) = match NodeFile::read(dir)? {
            Some(node) if (node.node_id, node.joined) != (node_id, join) && node.is_unused(dir) => {
                (node.reassign(dir, node_id, join)?, first_start)
            }
            Some(NodeFile { node_id: owner, .. }) if owner != node_id => bail!(
                "{} belongs to node {owner}, not to node {node_id}. If node {node_id} replaces it, \
                 move the directory's contents aside, or set an empty one with --data. Otherwise \
                 start it with --node-id {owner}",
                dir.display()
            ),
            Some(node) if node.cluster.is_some() && node.format < FeatureLevel::V0_5.0 => {
                (node, Origin::WithoutHistoryBudget)
            }
            Some(node) => (node, Origin::Existing),
            None if has_files(&wal) => bail!(
                "{} has a log but no node.json; restore the file from a backup, or start with an \
                 empty data directory and a new node id",
                dir.display()
            ),
            None => (NodeFile::create(dir, node_id, wal_segment_bytes, join)?, first_start),
        };
        // Like the checkpoints, these are private even in a volume that others can enter.
        for d in [&wal, &snapshots] {
            create_private(d).with_context(|| format!("cannot create {}", d.display()))?;
        }
        // Otherwise a power loss could take the new directories with it, and the log in them.
        File::open(dir)
            .and_then(|dir| dir.sync_all())
            .with_context(|| format!("cannot sync {}", dir.display()))?;
        Ok(DataDir {
            node,
            dir: dir.to_path_buf(),
            wal,
            snapshots,
            state: dir.join("state"),
            upgrade: UpgradeTime::read(dir, &lock, origin),
            _lock: lock,
        })
    }
}

/// The data directory of a stopped node, open for reading. No node can start on it meanwhile.
pub struct StoppedDir {
    pub node: NodeFile,
    pub dir: PathBuf,
    _lock: Option<File>,
}

impl StoppedDir {
    /// Changes nothing in the directory, not even `LOCK`.
    pub fn open(dir: &Path) -> Result<StoppedDir> {
        let path = dir.join("LOCK");
        let lock = match File::open(&path) {
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => None,
            file => Some(file.with_context(|| format!("cannot open {}", path.display()))?),
        };
        // SAFETY: the descriptor is open while the file exists.
        let is_held = |file: &File| unsafe {
            libc::flock(file.as_raw_fd(), libc::LOCK_SH | libc::LOCK_NB) != 0
        };
        if lock.as_ref().is_some_and(is_held) {
            bail!("{} is in use; stop its node first", dir.display());
        }
        let node = NodeFile::read(dir)?.with_context(|| {
            format!("{} is not the data directory of a node: it has no node.json", dir.display())
        })?;
        Ok(StoppedDir { node, dir: dir.into(), _lock: lock })
    }
}

/// Replaces a file atomically: writes a temporary file, syncs it and renames it. After a crash the
/// old or the new content is complete.
pub fn write_new(path: &Path, bytes: &[u8], mode: u32) -> Result<()> {
    use std::os::unix::fs::OpenOptionsExt;
    let temporary = path.with_extension("part");
    let write = || -> std::io::Result<()> {
        let mut f = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(mode)
            .open(&temporary)?;
        f.write_all(bytes)?;
        f.sync_all()?;
        fs::rename(&temporary, path)?;
        match path.parent() {
            Some(dir) if dir != Path::new("") => File::open(dir)?.sync_all(),
            _ => Ok(()),
        }
    };
    write().with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    fn missing_dir(name: &str) -> PathBuf {
        let dir =
            std::env::temp_dir().join(format!("baton-data-dir-{name}-{}", std::process::id()));
        let _ = fs::remove_dir_all(&dir);
        dir
    }

    #[test]
    fn a_data_directory_belongs_to_one_node_and_one_process() {
        let dir = missing_dir("keep");
        let first = DataDir::open(&dir, 1, 1 << 20, false).unwrap();
        let again = DataDir::open(&dir, 1, 1 << 20, false).err().unwrap().to_string();
        assert!(
            again.contains("already runs a node")
                && again.contains(&std::process::id().to_string()),
            "{again}"
        );
        let mut node = first.node.clone();
        node.update(&dir, 7, FeatureLevel::NEWEST.0).unwrap();
        drop(first);
        let wrong = DataDir::open(&dir, 2, 1 << 20, false).err().unwrap().to_string();
        assert!(wrong.contains("belongs to node 1"), "{wrong}");
        assert_eq!(DataDir::open(&dir, 1, 2 << 20, false).unwrap().node, node);
        fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn a_directory_belongs_to_nobody_until_its_log_has_a_record() {
        let dir = missing_dir("unused");
        let start = |node, join| {
            let data = DataDir::open(&dir, node, 1 << 20, join)?;
            let options = WalOptions::new(1 << 20, storage_ident(data.node.directory_id()?, node));
            let (log, _) = wal::Wal::open(baton_storage::RealDisk::open(&data.wal)?, options)?;
            anyhow::Ok((data.node, log))
        };
        let first = start(3, false).unwrap().0;
        for (node_id, joined) in [(4, false), (4, true), (3, false), (4, true)] {
            let expected = NodeFile { node_id, joined, ..first.clone() };
            assert_eq!(start(node_id, joined).unwrap().0, expected);
        }
        let vote = wal::WalRecord::Meta { group: 0, slot: 1, body: vec![1] };
        start(4, true).unwrap().1.commit(&[vote]).unwrap();
        assert!(start(5, true).err().unwrap().to_string().contains("belongs to node 4"));
        assert!(start(4, false).unwrap().0.joined);
        fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn an_incomplete_data_directory_is_refused() {
        let dir = missing_dir("half");
        fs::create_dir_all(dir.join("wal")).unwrap();
        fs::write(dir.join("wal/x"), b"x").unwrap();
        assert!(
            DataDir::open(&dir, 1, 1 << 20, false)
                .err()
                .unwrap()
                .to_string()
                .contains("no node.json")
        );
        fs::write(dir.join("node.json"), b"{").unwrap();
        assert!(DataDir::open(&dir, 1, 1 << 20, false).is_err());
        fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn data_of_a_newer_version_is_refused() {
        let dir = missing_dir("newer");
        let mut node = DataDir::open(&dir, 1, 1 << 20, false).unwrap().node;
        node.update(&dir, 7, FeatureLevel::NEWEST.0).unwrap();
        assert_eq!(DataDir::open(&dir, 1, 1 << 20, false).unwrap().node, node);
        node.update(&dir, 7, FeatureLevel::NEWEST.0 + 1).unwrap();
        let refused = DataDir::open(&dir, 1, 1 << 20, false).err().unwrap().to_string();
        assert!(refused.contains("start the version that wrote it or a newer one"), "{refused}");
        fs::remove_dir_all(&dir).unwrap();
    }
}
