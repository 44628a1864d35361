//! The store with the checkpoints of all groups: opened and verified at start, written in the
//! background.
//!
//! Losing the store costs a longer replay, never data, because snapshots and the log restore the
//! state. A damaged store therefore does not stop a node. It is renamed, not deleted.

use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use baton_storage::{Kv, KvLocation};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::checkpoint::{CheckpointReader, GroupCheckpoint, Ident};
use crate::failure::NodeFailure;
use crate::ids::GroupNo;
use crate::state_machine::StateMachineAdapter;

/// The longest pause after a slow checkpoint, which may have waited for hours on a full disk.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The checkpoint store of a node.
pub struct CheckpointStore {
    kv: Arc<dyn Kv>,
    ident: Ident,
    /// Verified checkpoints whose groups are not started yet.
    checked: Mutex<BTreeMap<GroupNo, GroupCheckpoint>>,
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl CheckpointStore {
    /// Opens the store and verifies the checkpoints of `groups`. A damaged store, or one of another
    /// node, is set aside and replaced by an empty one.
    ///
    /// # Errors
    ///
    /// The store is in use by another process, the disk is full, or access is denied.
    pub fn open(
        location: &dyn KvLocation,
        ident: Ident,
        groups: impl Iterator<Item = GroupNo> + Clone,
    ) -> io::Result<CheckpointStore> {
        let error = match CheckpointStore::try_open(location, ident, groups.clone()) {
            Ok(checkpoints) => return Ok(checkpoints),
            // These errors do not mean that the store is damaged.
            Err(e)
                if matches!(
                    e.kind(),
                    io::ErrorKind::ResourceBusy
                        | io::ErrorKind::StorageFull
                        | io::ErrorKind::QuotaExceeded
                        | io::ErrorKind::PermissionDenied
                ) =>
            {
                return Err(e);
            }
            Err(e) => e,
        };
        let name = location.set_aside()?;
        tracing::error!(
            reason = %error,
            kept_as = name,
            "the checkpoint store is damaged and was renamed; snapshots and the log restore its \
             content. Delete the renamed store after inspection"
        );
        CheckpointStore::try_open(location, ident, groups)
    }

    fn try_open(
        location: &dyn KvLocation,
        ident: Ident,
        groups: impl Iterator<Item = GroupNo>,
    ) -> io::Result<CheckpointStore> {
        // sled may panic on damaged files. Treat this as damage.
        let opened = catch_unwind(AssertUnwindSafe(|| {
            let kv = location.open()?;
            let mut checked = BTreeMap::new();
            for group in groups {
                checked.insert(group, GroupCheckpoint::open(kv.clone(), group, ident)?);
            }
            Ok((kv, checked))
        }));
        let (kv, checked) = opened.unwrap_or_else(|_| {
            Err(io::Error::new(io::ErrorKind::InvalidData, "the database panicked while opening"))
        })?;
        Ok(CheckpointStore { kv, ident, checked: Mutex::new(checked), turn: Arc::default() })
    }

    pub(crate) fn ident(&self) -> Ident {
        self.ident
    }

    pub(crate) fn free_bytes(&self) -> io::Result<u64> {
        self.kv.free_bytes()
    }

    /// Whether no group has a checkpoint.
    pub fn is_empty(&self) -> bool {
        self.lock().values().all(|c| c.applied_position().last.is_none())
    }

    /// Takes the checkpoint of a group out of the store, for its only writer.
    pub(crate) fn group(&self, group: GroupNo) -> io::Result<GroupCheckpoint> {
        let mut checkpoint = match self.lock().remove(&group) {
            Some(checkpoint) => checkpoint,
            None => GroupCheckpoint::open(self.kv.clone(), group, self.ident)?,
        };
        checkpoint.turn = self.turn.clone();
        Ok(checkpoint)
    }

    /// Takes back the checkpoint of a group that has stopped, and may start again.
    pub(crate) fn put_back(&self, group: GroupNo, checkpoint: GroupCheckpoint) {
        self.lock().insert(group, checkpoint);
    }

    /// Reads the stored pairs of a group.
    pub fn stored(&self, group: GroupNo) -> io::Result<CheckpointReader> {
        self.lock().get(&group).map_or_else(
            || GroupCheckpoint::open(self.kv.clone(), group, self.ident).map(|c| c.stored()),
            |c| Ok(c.stored()),
        )
    }

    // The map is consistent after every statement, so a panic elsewhere does not corrupt it.
    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeMap<GroupNo, GroupCheckpoint>> {
        self.checked.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Writes checkpoints of all groups until `stop`, one after another. Uses at most a thirtieth of
/// the time, so large states are written less often.
pub async fn run(
    adapters: impl Fn() -> Option<Vec<(GroupNo, StateMachineAdapter)>>,
    every: Duration,
    stop: Arc<Notify>,
    failure: Arc<NodeFailure>,
) {
    let mut pause = every;
    loop {
        tokio::select! { biased;
            _ = stop.notified() => return,
            _ = tokio::time::sleep(pause) => {}
        }
        let began = Instant::now();
        let Some(adapters) = adapters() else { return };
        for (group, adapter) in adapters {
            if let Err(e) = adapter.checkpoint().await {
                failure.report_failure(format!(
                    "group {group}: the checkpoint cannot be written: {e}. No data is lost: repair \
                     the disk, then restart the node"
                ));
                return;
            }
        }
        pause = pause_after(began.elapsed(), every);
    }
}

fn pause_after(took: Duration, every: Duration) -> Duration {
    (took * 29).min(PAUSE_MAX).max(every)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkpoints_resume_soon_after_a_long_wait_for_the_disk() {
        let pause = |ms| pause_after(Duration::from_millis(ms), Duration::from_secs(2)).as_secs();
        assert_eq!([pause(10), pause(1_000), pause(86_400_000)], [2, 29, 60]);
    }
}
