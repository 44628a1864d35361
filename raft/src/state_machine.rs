//! State machine adapter of openraft (`RaftStateMachine`): applies committed entries, writes
//! checkpoints, and builds and installs snapshots.
//!
//! Applying an entry only collects changes. They are written to the checkpoint in the background,
//! never ahead of the durable log (`safety.md` 28). A snapshot is a checkpoint as a file. After a
//! restart the newer of the two is loaded, and openraft replays the log after it.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{AsyncRuntime, EntryPayload, OptionalSend};

use crate::api::{FrozenChanges, RaftStartError, StateMachine};
use crate::checkpoint::{
    AppliedPosition, CheckpointReader, FREE_SPACE_RETRY, GroupCheckpoint, MIN_FREE_BYTES,
};
use crate::ids::GroupNo;
use crate::log_store::GroupLogStore;
use crate::runtime::{Executor, Rt, background};
use crate::snapshot::{Copies, Snapshot, SnapshotFile, StoredSnapshot};
use crate::types::{LogId, Payload, SnapshotMeta, StoredMembership, TypeConfig};

mod recovery;
mod snapshot_builder;

use recovery::recover_checkpoint;
use snapshot_builder::{FrozenState, SnapshotBuilder};

pub type Raft = openraft::Raft<TypeConfig, StateMachineAdapter>;

struct MachineState {
    machine: Box<dyn StateMachine>,
    last: Option<LogId>,
    membership: StoredMembership,
    /// Changes that are not in the checkpoint yet, oldest first.
    frozen: VecDeque<(AppliedPosition, FrozenChanges)>,
    frozen_at: Option<LogId>,
    /// Number of snapshots that are being built. The checkpoint must not advance meanwhile.
    snapshots: usize,
    /// The data of the group is being removed from this node.
    closed: bool,
}

impl MachineState {
    fn freeze(&mut self) {
        if self.last > self.frozen_at {
            self.frozen.push_back((
                AppliedPosition { last: self.last, membership: self.membership.clone() },
                self.machine.freeze(),
            ));
            self.frozen_at = self.last;
        }
    }
}

/// Applies the log of one group to its [`StateMachine`]. Clones share it.
#[derive(Clone)]
pub struct StateMachineAdapter {
    group: GroupNo,
    state: Arc<Mutex<MachineState>>,
    /// Locked during a whole checkpoint, snapshot or installation, so that only one runs at a time.
    /// `None` after a failed write.
    checkpoint: Arc<tokio::sync::Mutex<Option<GroupCheckpoint>>>,
    file: Arc<dyn SnapshotFile>,
    log: GroupLogStore,
    /// Copies of the snapshot that are being sent.
    copies: Arc<Copies>,
    /// Runs everything that openraft asks for. Applying an entry or waiting for a lock may take
    /// longer than the Raft thread can afford to block.
    executor: Executor,
}

/// Maximum number of entries that are passed to `executor` together.
const APPLY_BATCH: usize = 64;
/// After applying entries for this long, a task lets others run.
const APPLY_SLICE: Duration = Duration::from_millis(1);
/// How often to check whether the last snapshot is complete.
const CLOSE_INTERVAL: Duration = Duration::from_millis(20);

fn store_failed() -> io::Error {
    io::Error::other("the checkpoint store has failed: restart the node")
}

impl StateMachineAdapter {
    /// Restores the state from the checkpoint or the snapshot file, whichever is newer. openraft
    /// replays the log after it.
    pub async fn open(
        group: GroupNo,
        mut machine: Box<dyn StateMachine>,
        mut checkpoint: GroupCheckpoint,
        file: Arc<dyn SnapshotFile>,
        log: GroupLogStore,
    ) -> Result<StateMachineAdapter, RaftStartError> {
        recover_checkpoint(group, &mut checkpoint, &*file, &log).await?;
        if checkpoint.applied_position().last.is_none() && log.has_entries() {
            tracing::warn!(group, "no checkpoint found, replaying the whole log");
        }
        machine.attach_checkpoint(checkpoint.stored());
        let AppliedPosition { last, membership } = checkpoint.applied_position();
        if let Some(id) = &last {
            machine
                .load(&checkpoint.stored())
                .map_err(|reason| RaftStartError::Checkpoint { group, reason })?;
            machine.on_applied(id.index + 1, id.leader_id.term);
        }
        let state = MachineState {
            machine,
            last,
            membership,
            frozen: VecDeque::new(),
            frozen_at: last,
            snapshots: 0,
            closed: false,
        };
        Ok(StateMachineAdapter {
            group,
            state: Arc::new(Mutex::new(state)),
            checkpoint: Arc::new(tokio::sync::Mutex::new(Some(checkpoint))),
            file,
            log,
            copies: Arc::default(),
            executor: Executor::current(),
        })
    }

    // A panic in the state machine poisons the lock. openraft then stops this group, so that a
    // partly applied entry has no effect.
    fn lock(&self) -> io::Result<MutexGuard<'_, MachineState>> {
        self.state.lock().map_err(|_| io::Error::other("the state machine panicked"))
    }

    pub fn last_applied(&self) -> io::Result<Option<LogId>> {
        Ok(self.lock()?.last)
    }

    /// Advances the checkpoint to the last applied entry. Does nothing while a snapshot is being
    /// built or the disk is nearly full; a restart then replays more of the log.
    pub async fn checkpoint(&self) -> io::Result<()> {
        let mut checkpoint = self.checkpoint.lock().await;
        {
            let mut state = self.lock()?;
            if state.closed
                || state.snapshots > 0
                || checkpoint.as_ref().ok_or_else(store_failed)?.free_bytes()? < MIN_FREE_BYTES
            {
                return Ok(());
            }
            state.freeze();
        }
        self.write_checkpoint(&mut checkpoint).await
    }

    /// Waits until nothing writes data of this group any more, after the group has stopped. openraft
    /// does not wait for its last requests. Returns the checkpoint.
    pub async fn close(&self) -> io::Result<GroupCheckpoint> {
        self.lock()?.closed = true;
        while self.lock()?.snapshots > 0 {
            Rt::sleep(CLOSE_INTERVAL).await;
        }
        self.checkpoint.lock().await.take().ok_or_else(store_failed)
    }

    /// Writes the collected changes. The caller holds the lock on the checkpoint.
    async fn write_checkpoint(&self, checkpoint: &mut Option<GroupCheckpoint>) -> io::Result<()> {
        let frozen: Vec<_> = self.lock()?.frozen.drain(..).collect();
        if frozen.is_empty() {
            return Ok(());
        }
        let count = frozen.len();
        // openraft applies entries that are not durable on this node yet. They must be durable
        // before they are part of a checkpoint (`safety.md` 28).
        if checkpoint.is_some() {
            self.log.barrier().await?;
        }
        crate::failpoint!("checkpoint about to be written", self.group);
        let turn = checkpoint.as_ref().ok_or_else(store_failed)?.wait_for_turn().await?;
        let mut writer = checkpoint.take().ok_or_else(store_failed)?;
        let written = background(move || {
            let _turn = turn;
            for (at, changes) in frozen {
                writer.advance(at, changes())?;
            }
            writer.flush()?;
            Ok::<GroupCheckpoint, io::Error>(writer)
        });
        // Stays `None` after an error: these changes are lost, so later checkpoints would be
        // incomplete.
        *checkpoint = Some(written.await??);
        crate::failpoint!("checkpoint written", self.group);
        let mut state = self.lock()?;
        (0..count).for_each(|_| state.machine.on_changes_persisted());
        Ok(())
    }

    /// Saves a received snapshot. Retries while the disk is full, because an error would stop the
    /// group.
    async fn save_snapshot(&self, meta: &SnapshotMeta, data: &StoredSnapshot) -> io::Result<()> {
        loop {
            let (file, meta, data) = (self.file.clone(), meta.clone(), data.clone());
            let saved = Rt::spawn_blocking(move || file.adopt(&meta, &data));
            match saved.await? {
                Err(e) if e.kind() == io::ErrorKind::StorageFull => {
                    Rt::sleep(FREE_SPACE_RETRY).await
                }
                saved => return saved,
            }
        }
    }

    /// The snapshot file, for a snapshot that arrives in parts.
    pub fn file(&self) -> Arc<dyn SnapshotFile> {
        self.file.clone()
    }
}

/// The work behind the requests of openraft.
impl StateMachineAdapter {
    async fn apply_batch(self, entries: Vec<EntryResponder<TypeConfig>>) -> io::Result<()> {
        let mut yielded = tokio::time::Instant::now();
        for (entry, responder) in entries {
            #[cfg(madsim)]
            crate::faults::delay_apply(self.group).await;
            crate::failpoint!("entry about to be applied", self.group);
            let reply = {
                let mut state = self.lock()?;
                if state.closed {
                    continue;
                }
                let (index, term) = (entry.log_id.index + 1, entry.log_id.leader_id.term);
                let reply = match entry.payload {
                    EntryPayload::Blank => Vec::new(),
                    EntryPayload::Normal(payload) => {
                        state.machine.apply(index, term, &payload.bytes)
                    }
                    EntryPayload::Membership(m) => {
                        state.membership = StoredMembership::new(Some(entry.log_id), m);
                        Vec::new()
                    }
                };
                state.last = Some(entry.log_id);
                state.machine.on_applied(index, term);
                reply
            };
            crate::failpoint!("entry applied, nobody told", self.group);
            if let Some(responder) = responder {
                responder.send(Payload::new(reply.into()));
            }
            if yielded.elapsed() >= APPLY_SLICE {
                tokio::task::yield_now().await;
                yielded = tokio::time::Instant::now();
            }
        }
        Ok(())
    }

    async fn freeze(self) -> io::Result<FrozenState> {
        let mut state = self.lock()?;
        if state.closed {
            return Err(store_failed());
        }
        state.freeze();
        state.snapshots += 1;
        drop(state);
        Ok(FrozenState(self))
    }

    async fn install(self, meta: SnapshotMeta, data: StoredSnapshot) -> io::Result<()> {
        let mut checkpoint = self.checkpoint.lock().await;
        checkpoint.as_ref().ok_or_else(store_failed)?;
        let verified = Rt::spawn_blocking(move || data.verify_pairs().map(|()| data));
        let data = verified.await?.map_err(|e| {
            io::Error::new(e.kind(), format!("group {}: the snapshot is damaged: {e}", self.group))
        })?;
        // Must be durable before the file has its final name: startup accepts a snapshot beyond the
        // end of the log only with this announcement (`safety.md` 28).
        self.log.announce_snapshot(meta.last_log_id).await?;
        crate::failpoint!("installation announced", self.group);
        self.save_snapshot(&meta, &data).await?;
        crate::failpoint!("installation saved", self.group);
        let _turn = checkpoint.as_ref().ok_or_else(store_failed)?.wait_for_turn().await?;
        let mut writer = checkpoint.take().ok_or_else(store_failed)?;
        let at =
            AppliedPosition { last: meta.last_log_id, membership: meta.last_membership.clone() };
        let written = Rt::spawn_blocking(move || {
            writer.replace(at, data.pairs())?;
            writer.flush()?;
            Ok::<GroupCheckpoint, io::Error>(writer)
        });
        let writer = written.await??;
        crate::failpoint!("installation in the store", self.group);
        let (adapter, stored) = (self.clone(), writer.stored());
        Rt::spawn_blocking(move || adapter.load_installed(meta, &stored)).await??;
        *checkpoint = Some(writer);
        Ok(())
    }

    fn load_installed(&self, meta: SnapshotMeta, stored: &CheckpointReader) -> io::Result<()> {
        let mut state = self.lock()?;
        state.machine.load(stored).map_err(io::Error::other)?;
        state.last = meta.last_log_id;
        state.membership = meta.last_membership;
        // The snapshot replaces the collected changes.
        state.frozen.clear();
        state.frozen_at = state.last;
        if let Some(id) = &meta.last_log_id {
            state.machine.on_applied(id.index + 1, id.leader_id.term);
        }
        Ok(())
    }
}

impl RaftStateMachine<TypeConfig> for StateMachineAdapter {
    type SnapshotData = StoredSnapshot;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let state = self.lock()?;
        Ok((state.last, state.membership.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let mut batches = entries.ready_chunks(APPLY_BATCH);
        while let Some(batch) = batches.next().await {
            let batch = batch.into_iter().collect::<io::Result<Vec<_>>>()?;
            self.executor.run(self.clone().apply_batch(batch)).await??;
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder::new(self).await
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        data: StoredSnapshot,
    ) -> io::Result<()> {
        self.executor.run(self.clone().install(meta.clone(), data)).await?
    }

    /// Only opens the file, because applying entries waits for this.
    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let file = self.file.clone();
        let opened = Rt::spawn_blocking(move || file.open()).await??;
        Ok(opened.map(|(meta, mut stored)| {
            stored.copy = Some(self.copies.start(stored.length(), self.log.appended()));
            Snapshot { meta, snapshot: stored }
        }))
    }
}
