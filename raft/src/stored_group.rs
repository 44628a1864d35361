//! Reads a group from the files of a stopped node, without Raft and without writing.
//!
//! The snapshot and the log after it contain everything, so the checkpoint store is not opened:
//! sled cannot do that without changing its files.

use std::io;
use std::sync::Arc;

use baton_storage::wal::GroupLog;
use baton_storage::{Disk, SimKv};
use openraft::EntryPayload;

use crate::api::StateMachine;
use crate::checkpoint::{AppliedPosition, GroupCheckpoint};
use crate::ids::{GroupNo, NodeId};
use crate::log_slots::Removal;
use crate::snapshot::{SnapshotDir, SnapshotFile, StoredSnapshot};
use crate::types::{Entry, LogId, decode};

/// One node's copy of a group.
pub struct StoredGroup {
    snapshot: Option<StoredSnapshot>,
    /// The entries after the snapshot.
    entries: Vec<Entry>,
    last: LogId,
    is_voter: bool,
}

impl StoredGroup {
    /// None if the node has no data of the group, or had begun to remove it.
    pub fn read<D: Disk + Sync>(
        node: NodeId,
        group: GroupNo,
        log: &GroupLog,
        snapshots: D,
    ) -> io::Result<Option<StoredGroup>> {
        if Removal::pending(log)?.is_some() {
            return Ok(None);
        }
        let (meta, snapshot) = SnapshotDir::new(snapshots, group).open()?.unzip();
        let mut last = meta.as_ref().and_then(|meta| meta.last_log_id);
        let mut is_voter =
            meta.is_some_and(|meta| meta.last_membership.voter_ids().any(|id| id == node));
        let mut entries = Vec::new();
        for body in log.entries.values() {
            let entry: Entry = decode(body)?;
            let next = last.map_or(0, |id| id.index + 1);
            // The snapshot contains the entry, or it came from a later leader and replaces it.
            if entry.log_id.index < next || Some(entry.log_id) < last {
                continue;
            }
            if entry.log_id.index > next {
                let missing = format!("entry {} is in neither the snapshot nor the log", next + 1);
                return Err(io::Error::new(io::ErrorKind::InvalidData, missing));
            }
            if let EntryPayload::Membership(members) = &entry.payload {
                is_voter = members.voter_ids().any(|id| id == node);
            }
            last = Some(entry.log_id);
            entries.push(entry);
        }
        Ok(last.map(|last| StoredGroup { snapshot, entries, last, is_voter }))
    }

    /// Term and index of the last entry. As in an election, the higher one is the newer copy.
    pub fn position(&self) -> (u64, u64) {
        (self.last.leader_id.term, self.last.index + 1)
    }

    /// Whether the node has a vote. Otherwise it may have only the beginning of the log.
    pub fn is_voter(&self) -> bool {
        self.is_voter
    }

    /// Loads the snapshot into an empty machine and applies all entries, including those that are
    /// not known to be committed: the last acknowledged entry is usually among them. The machine
    /// gets only the stored pairs whose key `is_needed`.
    pub fn replay(
        self,
        machine: &mut dyn StateMachine,
        is_needed: fn(&[u8]) -> bool,
    ) -> io::Result<()> {
        let mut checkpoint = GroupCheckpoint::open(Arc::new(SimKv::default()), 0, [0; 24])?;
        machine.attach_checkpoint(checkpoint.stored());
        if let Some(snapshot) = self.snapshot {
            snapshot.verify()?;
            let data = snapshot;
            let pairs =
                data.pairs().filter(|pair| !matches!(pair, Ok((key, _)) if !is_needed(key)));
            checkpoint.replace(AppliedPosition::default(), pairs)?;
            machine.load(&checkpoint.stored()).map_err(io::Error::other)?;
        }
        for entry in self.entries {
            if let EntryPayload::Normal(payload) = entry.payload {
                machine.apply(entry.log_id.index + 1, entry.log_id.leader_id.term, &payload.bytes);
            }
        }
        Ok(())
    }
}
