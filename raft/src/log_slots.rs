//! The metadata values that the write-ahead log keeps for each group, besides its entries.

use std::collections::BTreeMap;
use std::io;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::types::{LogId, Vote, decode};

pub const SLOT_VOTE: u8 = 1;
pub const SLOT_COMMITTED: u8 = 2;
pub const SLOT_PURGED: u8 = 3;
/// The snapshot of a leader that is about to be installed.
pub const SLOT_INSTALL: u8 = 4;
/// Marks a log as used, although no group has any data yet.
pub const SLOT_USED: u8 = 5;
pub const SLOT_REMOVAL: u8 = 6;

/// The last removal of a group's data.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Removal {
    /// The last removed index of the write-ahead log. The first new entry follows it.
    pub offset: u64,
    /// The newest entry that this node has ever removed.
    pub(crate) last: Option<LogId>,
    pub(crate) done: bool,
}

impl Removal {
    pub fn of(meta: &BTreeMap<u8, Vec<u8>>) -> io::Result<Option<Removal>> {
        read_slot(meta, SLOT_REMOVAL)
    }
}

/// Durable position of one group's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DurablePosition {
    pub term: u64,
    /// Indexes of the last entry, and of the last entry that is known to be committed.
    pub last: u64,
    pub last_committed: u64,
}

/// Derives the durable position of a group from its last index and metadata values.
pub fn durable_position(last: u64, meta: &BTreeMap<u8, Vec<u8>>) -> io::Result<DurablePosition> {
    let vote: Option<Vote> = read_slot(meta, SLOT_VOTE)?;
    let committed: Option<LogId> = read_slot(meta, SLOT_COMMITTED)?;
    let offset = Removal::of(meta)?.map_or(0, |r| r.offset);
    Ok(DurablePosition {
        term: vote.map_or(0, |v| v.leader_id.term),
        last,
        last_committed: last.min(committed.map_or(0, |c| c.index + 1 + offset)),
    })
}

/// Reads a metadata value. An empty value was deleted.
pub fn read_slot<T: DeserializeOwned>(
    meta: &BTreeMap<u8, Vec<u8>>,
    slot: u8,
) -> io::Result<Option<T>> {
    meta.get(&slot).filter(|body| !body.is_empty()).map(|body| decode(body)).transpose()
}
