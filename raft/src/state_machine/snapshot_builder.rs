//! Builds snapshots of the state machine.

use std::io;
use std::time::Duration;

use openraft::{AsyncRuntime, RaftSnapshotBuilder};
use tokio::time::Instant;

use super::{FREE_SPACE_RETRY, StateMachineAdapter, store_failed};
use crate::checkpoint::{AppliedPosition, MIN_FREE_BYTES};
use crate::runtime::Rt;
use crate::snapshot::{Snapshot, StoredSnapshot};
use crate::types::{SnapshotMeta, TypeConfig};

/// Interval between two checks whether the log before the next snapshot is still needed.
const COPY_INTERVAL: Duration = Duration::from_millis(200);

/// The state that a snapshot contains. The checkpoint does not advance until it is dropped.
pub(super) struct FrozenState(pub(super) StateMachineAdapter);

impl Drop for FrozenState {
    fn drop(&mut self) {
        if let Ok(mut state) = self.0.lock() {
            state.snapshots -= 1;
        }
    }
}

impl FrozenState {
    /// Writes the snapshot file. Retries while the disk is full, because an error would stop the
    /// group.
    async fn into_snapshot(self) -> io::Result<Snapshot> {
        let adapter = &self.0;
        crate::failpoint!("snapshot about to be saved", adapter.group);
        loop {
            match self.write_snapshot().await {
                Err(e) if e.kind() == io::ErrorKind::StorageFull => {
                    Rt::sleep(FREE_SPACE_RETRY).await
                }
                written => break written?,
            }
        }
        crate::failpoint!("snapshot saved", adapter.group);
        let file = adapter.file.clone();
        let written = Rt::spawn_blocking(move || file.open()).await??;
        let (meta, stored) = written.ok_or_else(|| io::Error::other("the snapshot is missing"))?;
        Ok(Snapshot { meta, snapshot: stored })
    }

    async fn write_snapshot(&self) -> io::Result<()> {
        let adapter = &self.0;
        let mut checkpoint = adapter.checkpoint.lock().await;
        checkpoint.as_ref().ok_or_else(store_failed)?.wait_for_space(MIN_FREE_BYTES).await?;
        adapter.write_checkpoint(&mut checkpoint).await?;
        let writer = checkpoint.take().ok_or_else(store_failed)?;
        let file = adapter.file.clone();
        let (writer, written) = Rt::spawn_blocking(move || {
            // The position of the stored data. It may be newer than the requested one if a snapshot
            // of the leader was installed meanwhile.
            let AppliedPosition { last, membership } = writer.applied_position();
            let meta = SnapshotMeta { last_log_id: last, last_membership: membership };
            let stored = writer.stored();
            let written = file.write(&meta, &|each| stored.visit(&[], &[], each));
            (writer, written)
        })
        .await?;
        *checkpoint = Some(writer);
        written
    }
}

/// Builds one snapshot.
pub struct SnapshotBuilder {
    adapter: StateMachineAdapter,
    /// `None` if the state is not frozen yet.
    frozen: Option<io::Result<FrozenState>>,
}

impl SnapshotBuilder {
    pub(super) async fn new(adapter: &StateMachineAdapter) -> SnapshotBuilder {
        let frozen = if must_wait(adapter, 0) { None } else { Some(freeze(adapter).await) };
        SnapshotBuilder { adapter: adapter.clone(), frozen }
    }
}

async fn freeze(adapter: &StateMachineAdapter) -> io::Result<FrozenState> {
    adapter.executor.run(adapter.clone().freeze()).await.flatten()
}

/// Whether a node that gets a copy needs the log up to `index`, which openraft removes after the
/// next snapshot. With index 0, only copies in progress count.
fn must_wait(adapter: &StateMachineAdapter, index: u64) -> bool {
    adapter.copies.need_log(index, adapter.log.appended(), Instant::now())
        && !adapter.log.is_oversized()
        && adapter.lock().is_ok_and(|state| !state.closed)
}

async fn wait_for_copies(adapter: &StateMachineAdapter, index: u64) {
    while must_wait(adapter, index) {
        Rt::sleep(COPY_INTERVAL).await;
    }
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = StoredSnapshot;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let frozen = match self.frozen.take() {
            Some(frozen) => frozen?,
            None => {
                wait_for_copies(&self.adapter, 0).await;
                // Fails if the node has stopped meanwhile. Its files may be in use again.
                self.adapter.log.barrier().await?;
                freeze(&self.adapter).await?
            }
        };
        let snapshot = self.adapter.executor.run(frozen.into_snapshot()).await??;
        let last = snapshot.meta.last_log_id.map_or(0, |entry| entry.index);
        wait_for_copies(&self.adapter, last).await;
        Ok(snapshot)
    }
}
