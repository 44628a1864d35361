//! Guards without a member, for the unit tests of programs.

use super::{Cell, Guard, Lease, OffsetStore};
use crate::{clock::Nanos, error::Error, keys::Key, offsets::rejection, partition::Partition};
use baton_api_types::{CommittedOffset, code};
use std::sync::{Arc, Mutex, PoisonError, atomic::Ordering::SeqCst};

impl Guard {
    pub(crate) fn detached(partition: Partition, key: Option<Key>, token: u64) -> Guard {
        let lease = Lease::new("group", true, OffsetStore::Memory(MemoryOffset::default()));
        lease.deadline.store(Nanos::MAX, SeqCst);
        let cell = Cell::new(token, key, Nanos::MAX, false);
        let guard = Guard { partition, cell, lease: Arc::new(lease) };
        guard.allow_publishing();
        guard
    }
    pub(crate) fn ask_back(&self) {
        self.cell.close();
    }
    pub(crate) fn take_away(&self) {
        self.cell.stop();
    }
}

#[derive(Debug, Default)]
pub(super) struct MemoryOffset(Mutex<Option<i64>>);

impl MemoryOffset {
    pub fn commit(&self, guard: &Guard, offset: i64) -> Result<(), Error> {
        if guard.check().is_err() {
            return Err(rejection(code::STALE_TOKEN.into(), offset, &guard.to_string()));
        }
        if offset < 0 {
            return Err(rejection(code::INVALID_OFFSET.into(), offset, &guard.to_string()));
        }
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(offset);
        Ok(())
    }

    pub fn fetch(&self, guard: &Guard) -> Option<CommittedOffset> {
        Some(CommittedOffset {
            offset: (*self.0.lock().unwrap_or_else(PoisonError::into_inner))?,
            topic: guard.partition.topic.clone(),
            partition: guard.partition.partition,
            key: guard.key().map(String::from),
            metadata: String::new(),
            leader_epoch: None,
            committed_at_ms: 0,
        })
    }
}
