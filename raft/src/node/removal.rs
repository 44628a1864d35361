//! Removal of a group's data from a node that has left the group.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use baton_storage::wal::GroupLog;
use openraft::AsyncRuntime;

use super::{RaftNode, lock};
use crate::api::{RaftStartError, StateMachine};
use crate::checkpoint::{AppliedPosition, GroupCheckpoint, MIN_FREE_BYTES};
use crate::ids::{GroupNo, NodeId};
use crate::log_slots::{Removal, SLOT_VOTE};
use crate::runtime::Rt;
use crate::snapshot::SnapshotFile;

impl RaftNode {
    /// Whether the leader confirms that its log fits this node's committed entries. If it does not
    /// fit, this node may have their only copy, and exits (`safety.md` 26).
    pub async fn agrees_with(&self, group: GroupNo, leader: NodeId) -> bool {
        let Some(replica) = self.replica(group) else { return false };
        replica.compare_with(leader).await == Some(Ok(()))
    }

    /// Removes the data of a group from this node, which has left the group, and starts the group
    /// without data (`safety.md` 33). Returns whether `has_left` has confirmed this.
    ///
    /// `has_left` asks the leader, and returns its term. Meanwhile the group answers no message, so
    /// a leader that adds this node again cannot count on the data.
    pub async fn remove_data(
        &self,
        group_no: GroupNo,
        has_left: impl Future<Output = Option<u64>> + Send + 'static,
        machine: impl FnOnce() -> Box<dyn StateMachine> + Send + 'static,
    ) -> Result<bool, RaftStartError> {
        // The checkpoint store needs space to delete.
        if self.is_disk_full() || self.shared.checkpoints.free_bytes()? < MIN_FREE_BYTES {
            return Ok(false);
        }
        let node = self.clone();
        // A task of its own: if the caller gives up, the group must not be left half removed.
        let removal = tokio::spawn(async move {
            let s = &node.shared;
            let adding = s.adding.lock().await;
            let Some(group) = lock(&s.groups).remove(&group_no) else { return Ok(false) };
            let term = has_left.await;
            if s.closing.load(Ordering::SeqCst)
                || term.is_none_or(|term| term < group.term_and_leadership().0)
            {
                lock(&s.groups).insert(group_no, group);
                return Ok(false);
            }
            if let Err(e) = group.raft().shutdown().await {
                tracing::warn!(group = group_no, error = %e, "group did not stop cleanly");
            }
            let adapter = lock(&s.adapters).remove(&group_no);
            // First, so that the announcement covers everything in the checkpoint.
            if let Some(adapter) = adapter {
                s.checkpoints.put_back(group_no, adapter.close().await?);
            }
            let log = group.store().announce_removal().await?;
            lock(&s.logs).insert(group_no, log);
            crate::failpoint!("removal announced", group_no);
            // As at a start of the process: the promise to the leader is forgotten.
            tokio::time::sleep(Duration::from_millis(s.config.guard_ms)).await;
            drop(adding);
            node.add_group(group_no, machine()).await.map(|()| true)
        });
        removal.await.map_err(io::Error::other)?
    }

    /// Completes a removal that the stored log of a group announces. Returns what is left.
    pub(super) async fn finish_removal(
        &self,
        group: GroupNo,
        mut log: GroupLog,
        snapshot: &Arc<dyn SnapshotFile>,
        mut checkpoint: GroupCheckpoint,
    ) -> io::Result<(GroupLog, GroupCheckpoint)> {
        let Some(removal) = Removal::pending(&log)? else { return Ok((log, checkpoint)) };
        let snapshot = snapshot.clone();
        Rt::spawn_blocking(move || snapshot.remove()).await??;
        checkpoint.wait_for_space(MIN_FREE_BYTES).await?;
        // Takes long for a large state.
        let removed = Rt::spawn_blocking(move || {
            checkpoint.replace(AppliedPosition::default(), std::iter::empty())?;
            checkpoint.flush()?;
            Ok::<_, io::Error>(checkpoint)
        });
        let checkpoint = removed.await??;
        crate::failpoint!("state removed, log not yet", group);
        let vote = log.meta.remove(&SLOT_VOTE);
        Ok((removal.finish(group, vote, &self.shared.writer).await?, checkpoint))
    }
}
