//! Reads the metadata and the shards from the storage of stopped nodes, for a backup when no quorum
//! is left. Writes nothing.

use crate::{
    config::storage_ident,
    raft_group::{META, RaftGroup},
    replica::history::is_record_key,
    replica::state_machine::{MetaStateMachine, ShardStateMachine, SharedMetadata, SharedShard},
};
use baton_coordinator::types::{config::Limits, state::ShardState, topics::Metadata};
use baton_raft::{NodeId, StateMachine, StoredGroup};
use baton_storage::{
    Disk,
    wal::{self, WalOptions},
};
use std::{collections::BTreeMap, sync::Arc};

/// The newest copy of each Raft group among some stopped nodes of one cluster.
#[derive(Default)]
pub struct StoppedNodes {
    groups: BTreeMap<RaftGroup, NewestCopy>,
}

struct NewestCopy {
    node: NodeId,
    group: StoredGroup,
    /// One of the nodes has a vote in the group, so this copy is at least as new as a voter's.
    has_voter: bool,
}

impl StoppedNodes {
    /// Reads the storage of one node, and keeps the groups of which it has the newest copy.
    pub fn add<D: Disk + Clone + Sync>(
        &mut self,
        (node, directory): (NodeId, u128),
        segment_bytes: u64,
        wal_disk: &D,
        snapshots: &D,
    ) -> Result<(), String> {
        let options = WalOptions::new(segment_bytes, storage_ident(directory, node));
        for (raft_group, log) in wal::read(wal_disk, &options).map_err(|e| e.to_string())? {
            let read = StoredGroup::read(node, raft_group, &log, snapshots.clone());
            let raft_group = RaftGroup(raft_group);
            let Some(group) = read.map_err(|e| format!("{raft_group}: {e}"))? else { continue };
            let known = self.groups.remove(&raft_group);
            let has_voter = group.is_voter() || known.as_ref().is_some_and(|k| k.has_voter);
            let newest = match known {
                Some(known) if known.group.position() >= group.position() => {
                    NewestCopy { has_voter, ..known }
                }
                _ => NewestCopy { node, group, has_voter },
            };
            self.groups.insert(raft_group, newest);
        }
        Ok(())
    }

    /// The topics and settings. Call it once.
    pub fn take_metadata(&mut self) -> Result<Arc<Metadata>, String> {
        let shared = SharedMetadata::new(Vec::new());
        self.replay(META, &mut MetaStateMachine::new(shared.clone()), || shared.stopped())?;
        Ok(shared.image())
    }

    /// The shards below `shards` in which none of the nodes has a vote.
    pub fn missing_shards(&self, shards: u16) -> Vec<u16> {
        let is_missing =
            |shard: &u16| !self.groups.get(&RaftGroup::of(*shard)).is_some_and(|c| c.has_voter);
        (0..shards).filter(is_missing).collect()
    }

    /// The state of a shard. Call it once for each.
    pub fn take_shard(&mut self, shard: u16) -> Result<ShardState, String> {
        let shared = SharedShard::new(shard, Limits::default());
        self.replay(RaftGroup::of(shard), &mut ShardStateMachine::new(shared.clone()), || {
            shared.stopped()
        })?;
        Ok(shared.shard().state().clone())
    }

    fn replay(
        &mut self,
        raft_group: RaftGroup,
        machine: &mut dyn StateMachine,
        stopped: impl FnOnce() -> Option<String>,
    ) -> Result<(), String> {
        let Some(NewestCopy { node, group, .. }) = self.groups.remove(&raft_group) else {
            return Err(format!("no directory contains {raft_group}"));
        };
        // A backup contains no history, which may be far larger than the state.
        let replayed = group.replay(machine, |key| !is_record_key(key));
        let error = replayed.err().map(|e| e.to_string()).or_else(stopped);
        error.map_or(Ok(()), |e| Err(format!("cannot read {raft_group} of node {node}: {e}")))
    }
}
