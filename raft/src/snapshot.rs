//! Snapshot file of one group.
//!
//! The file is written under a temporary name, synced and renamed, and the directory is synced,
//! before openraft learns of the snapshot. The log is purged only up to such a file. An older
//! snapshot never replaces a newer one.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use baton_storage::{Disk, DiskFile};

use crate::ids::GroupNo;
use crate::types::{LogId, SnapshotMeta, TypeConfig};

mod content;
mod copies;
#[cfg(test)]
mod tests;

use content::Writer;
pub use content::{Pairs, StoredSnapshot};
pub use copies::{Copies, InstalledCopies};

pub type Snapshot = openraft::alias::SnapshotOf<TypeConfig, StoredSnapshot>;

/// Storage of the newest snapshot of one group.
pub trait SnapshotFile: Send + Sync + 'static {
    /// Replaces the snapshot by the present state.
    fn write(&self, meta: &SnapshotMeta, pairs: Pairs) -> io::Result<()>;
    /// Replaces the snapshot by one with these encoded pairs.
    #[cfg(test)]
    fn save(&self, meta: &SnapshotMeta, dump: &[u8]) -> io::Result<()>;
    /// Replaces the snapshot by one that has arrived as a file.
    fn adopt(&self, meta: &SnapshotMeta, snapshot: &StoredSnapshot) -> io::Result<()>;
    /// Opens the newest snapshot.
    fn open(&self) -> io::Result<Option<(SnapshotMeta, StoredSnapshot)>>;
    /// Creates the file for a snapshot that arrives in parts. It replaces an incomplete one.
    fn receive(&self) -> io::Result<Arc<Mutex<dyn DiskFile>>>;
    /// Removes the file of a snapshot that has not arrived completely.
    fn discard_received(&self) -> io::Result<()>;
    fn remove(&self) -> io::Result<()>;
}

/// [`SnapshotFile`] on a [`Disk`].
pub struct SnapshotDir<D> {
    disk: D,
    group: GroupNo,
    /// Held while the temporary file is written, which may take long.
    writing: Mutex<()>,
    /// The file that `received_name` refers to. Held while that name changes.
    receiving: Mutex<Option<Weak<Mutex<dyn DiskFile>>>>,
    /// Last log id of the file.
    newest: Mutex<Option<LogId>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<D: Disk + Sync> SnapshotDir<D> {
    pub fn new(disk: D, group: GroupNo) -> SnapshotDir<D> {
        SnapshotDir {
            disk,
            group,
            writing: Mutex::new(()),
            receiving: Mutex::new(None),
            newest: Mutex::new(None),
        }
    }

    fn name(&self) -> String {
        format!("snapshot-{:05}", self.group)
    }

    fn received_name(&self) -> String {
        format!("{}.part", self.name())
    }

    fn remove_file(&self, name: &str) -> io::Result<()> {
        if self.disk.list()?.iter().any(|n| n == name) {
            self.disk.remove(name)?;
            self.disk.sync_dir()?;
        }
        Ok(())
    }

    /// Replaces the snapshot by what `fill` writes, unless it is newer.
    fn replace(
        &self,
        meta: &SnapshotMeta,
        fill: impl FnOnce(&D::File) -> io::Result<()>,
    ) -> io::Result<()> {
        let _writing = lock(&self.writing);
        if *lock(&self.newest) > meta.last_log_id {
            return Ok(());
        }
        let temporary = format!("{}.tmp", self.name());
        let written = self
            .disk
            .create(&temporary)
            .and_then(|file| fill(&file).and_then(|()| file.sync_data()));
        if let Err(e) = written {
            // An incomplete file would occupy space on a full disk. The first error is the one to
            // report.
            let _ = self.disk.remove(&temporary);
            return Err(e);
        }
        self.publish(&temporary, meta)
    }

    /// Gives a complete and synced file its final name.
    fn publish(&self, file: &str, meta: &SnapshotMeta) -> io::Result<()> {
        crate::failpoint_sync!("snapshot file written", self.group);
        self.disk.rename(file, &self.name())?;
        crate::failpoint_sync!("snapshot file named", self.group);
        self.disk.sync_dir()?;
        *lock(&self.newest) = meta.last_log_id;
        Ok(())
    }
}

impl<D: Disk + Sync> SnapshotFile for SnapshotDir<D> {
    fn write(&self, meta: &SnapshotMeta, pairs: Pairs) -> io::Result<()> {
        self.replace(meta, |file| {
            let mut writer = Writer::new(file, meta)?;
            pairs(&mut |key, value| writer.write_pair(key, value))?;
            writer.finish()
        })
    }

    #[cfg(test)]
    fn save(&self, meta: &SnapshotMeta, dump: &[u8]) -> io::Result<()> {
        self.replace(meta, |file| {
            let mut writer = Writer::new(file, meta)?;
            writer.write(dump)?;
            writer.finish()
        })
    }

    fn adopt(&self, meta: &SnapshotMeta, snapshot: &StoredSnapshot) -> io::Result<()> {
        {
            let _writing = lock(&self.writing);
            let mut receiving = lock(&self.receiving);
            if receiving.take_if(|file| snapshot.is_in(file)).is_some() {
                if *lock(&self.newest) > meta.last_log_id {
                    return self.remove_file(&self.received_name());
                }
                return self.publish(&self.received_name(), meta);
            }
        }
        // The next transfer can take over the name while a snapshot waits to be installed. The
        // snapshot's own file is still open, so it can be copied.
        self.replace(meta, |file| snapshot.copy_to(file))
    }

    fn open(&self) -> io::Result<Option<(SnapshotMeta, StoredSnapshot)>> {
        if !self.disk.list()?.contains(&self.name()) {
            return Ok(None);
        }
        let (meta, stored) =
            StoredSnapshot::open(Arc::new(Mutex::new(self.disk.open(&self.name())?)))
                .map_err(|e| io::Error::new(e.kind(), format!("{}: {e}", self.name())))?;
        let mut newest = lock(&self.newest);
        *newest = (*newest).max(meta.last_log_id);
        Ok(Some((meta, stored)))
    }

    fn receive(&self) -> io::Result<Arc<Mutex<dyn DiskFile>>> {
        let mut receiving = lock(&self.receiving);
        *receiving = None;
        // A late part of an earlier snapshot must not end up in the new file.
        self.remove_file(&self.received_name())?;
        let file: Arc<Mutex<dyn DiskFile>> =
            Arc::new(Mutex::new(self.disk.create(&self.received_name())?));
        *receiving = Some(Arc::downgrade(&file));
        Ok(file)
    }

    fn discard_received(&self) -> io::Result<()> {
        let mut receiving = lock(&self.receiving);
        *receiving = None;
        self.remove_file(&self.received_name())
    }

    fn remove(&self) -> io::Result<()> {
        self.discard_received()?;
        self.remove_file(&self.name())
    }
}
