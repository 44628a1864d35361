//! Chooses the state from which a group starts.

use std::io;

use crate::api::RaftStartError;
use crate::checkpoint::{AppliedPosition, GroupCheckpoint, MIN_FREE_BYTES};
use crate::ids::GroupNo;
use crate::log_store::GroupLogStore;
use crate::snapshot::{SnapshotFile, StoredSnapshot};

/// Replacing a checkpoint needs this multiple of the snapshot's size, plus [`SPACE_FLOOR`].
const SPACE_FACTOR: u64 = 4;
const SPACE_FLOOR: u64 = 4 << 20;

/// Verifies the checkpoint and the snapshot against the log (`safety.md` 28). Replaces a checkpoint
/// that is unfinished, older than the snapshot, or left over from a removal.
pub(super) async fn recover_checkpoint(
    group: GroupNo,
    checkpoint: &mut GroupCheckpoint,
    file: &dyn SnapshotFile,
    log: &GroupLogStore,
) -> Result<(), RaftStartError> {
    let bad = |e: io::Error| RaftStartError::Snapshot { group, reason: e.to_string() };
    file.discard_received()?;
    let (meta, snapshot) = file.open().map_err(bad)?.unzip();
    if let Some(stored) = &snapshot {
        stored.verify().map_err(bad)?;
    }
    let (meta, written) = (meta.unwrap_or_default(), checkpoint.applied_position().last);
    // A power loss can undo the deletion of a checkpoint (`safety.md` 33).
    let is_left_over = written.is_some_and(|id| log.has_removed(id));
    if !is_left_over {
        // An unfinished checkpoint still proves how far the log once went.
        log.verify_state(written.max(meta.last_log_id))?;
    }
    if is_left_over || checkpoint.is_unfinished() {
        log.verify_state(meta.last_log_id)?;
    } else if written >= meta.last_log_id {
        return Ok(());
    }
    if log.is_used() {
        tracing::info!(
            group,
            checkpoint = written.map_or(0, |id| id.index + 1),
            snapshot = meta.last_log_id.map_or(0, |id| id.index + 1),
            "starting from the snapshot, because the checkpoint is outdated or unfinished"
        );
    }
    // The node serves nothing meanwhile, so a small state waits for less than the usual minimum.
    let length = snapshot.as_ref().map_or(0, |stored| stored.length());
    checkpoint.wait_for_space((SPACE_FACTOR * length + SPACE_FLOOR).min(MIN_FREE_BYTES)).await?;
    let data = snapshot;
    data.iter().try_for_each(StoredSnapshot::verify_pairs).map_err(bad)?;
    let at = AppliedPosition { last: meta.last_log_id, membership: meta.last_membership };
    Ok(checkpoint.replace(at, data.iter().flat_map(StoredSnapshot::pairs))?)
}
