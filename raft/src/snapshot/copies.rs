//! Copies of a group's snapshot that are being sent to other nodes.
//!
//! A node that receives a snapshot continues with the log after it. openraft removes this log as
//! soon as there is a newer snapshot, and would then have to send that one, and so on. The next
//! snapshot therefore waits until the node has the copy, and the entries that the snapshot replaces.
//! It waits only while the node advances, and while the log that it keeps is not larger than the
//! copy.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::ids::NodeId;

/// Time without progress after which nothing waits for a copy any more.
const PATIENCE: Duration = Duration::from_secs(30);
/// The log may always grow by this many bytes during a copy.
const MIN_LOG_BYTES: u64 = 64 << 20;

struct Copy {
    /// `None` before the first part has arrived.
    advanced: Option<Instant>,
    /// The index of the node's last entry. `None` until it has installed the copy.
    last_entry: Option<u64>,
    /// Bytes that the log may have appended in total.
    log_limit: u64,
}

/// All copies of one group that this node sends.
#[derive(Default)]
pub struct Copies(Mutex<(u64, BTreeMap<u64, Copy>)>);

impl Copies {
    fn lock(&self) -> MutexGuard<'_, (u64, BTreeMap<u64, Copy>)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts a copy of `length` bytes, when the log has appended `appended` bytes.
    pub fn start(self: &Arc<Self>, length: u64, appended: u64) -> Arc<CopyGuard> {
        let mut copies = self.lock();
        copies.0 += 1;
        let number = copies.0;
        let log_limit = appended + length.max(MIN_LOG_BYTES);
        copies.1.insert(number, Copy { advanced: None, last_entry: None, log_limit });
        Arc::new(CopyGuard { copies: self.clone(), number })
    }

    /// Whether a node still receives a copy, or the entries up to `index` that follow it.
    pub fn need_log(&self, index: u64, appended: u64, now: Instant) -> bool {
        self.lock().1.values().any(|copy| {
            copy.advanced.is_some_and(|at| now < at + PATIENCE)
                && appended < copy.log_limit
                && copy.last_entry < Some(index)
        })
    }
}

/// One copy. It ends when this is dropped.
pub struct CopyGuard {
    copies: Arc<Copies>,
    number: u64,
}

impl CopyGuard {
    /// The other node has received a part.
    pub fn advance(&self, now: Instant) {
        if let Some(copy) = self.copies.lock().1.get_mut(&self.number) {
            copy.advanced = Some(now);
        }
    }
}

/// The last copy that each follower has installed.
#[derive(Default)]
pub struct InstalledCopies(Mutex<BTreeMap<NodeId, Arc<CopyGuard>>>);

impl InstalledCopies {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Arc<CopyGuard>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn insert(&self, follower: NodeId, copy: Arc<CopyGuard>) {
        self.lock().insert(follower, copy);
    }

    /// The follower has everything up to the entry `index`.
    pub fn advance(&self, follower: NodeId, index: u64, now: Instant) {
        if let Some(guard) = self.lock().get(&follower)
            && let Some(copy) = guard.copies.lock().1.get_mut(&guard.number)
        {
            (copy.advanced, copy.last_entry) = (Some(now), Some(index));
        }
    }
}

impl Drop for CopyGuard {
    fn drop(&mut self) {
        self.copies.lock().1.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_is_kept_only_for_a_copy_that_advances() {
        let (copies, now) = (Arc::<Copies>::default(), Instant::now());
        let copy = copies.start(100 << 20, 1_000);
        assert!(!copies.need_log(0, 1_000, now), "the other node has not answered yet");
        copy.advance(now);
        assert!(copies.need_log(0, 1_000, now) && copies.need_log(0, 100 << 20, now));
        assert!(!copies.need_log(0, 101 << 20, now), "the log is larger than the copy");
        let later = now + PATIENCE;
        assert!(!copies.need_log(0, 1_000, later), "the other node has gone away");
        copy.advance(later);
        assert!(copies.need_log(0, 1_000, later));
        drop(copy);
        assert!(!copies.need_log(0, 1_000, later));
    }

    #[test]
    fn log_is_kept_until_the_node_has_the_entries_after_its_copy() {
        let (copies, now) = (Arc::<Copies>::default(), Instant::now());
        let installed = InstalledCopies::default();
        installed.insert(3, copies.start(1_000, 0));
        installed.advance(3, 50, now);
        installed.advance(2, 90, now);
        assert!(copies.need_log(51, 0, now) && !copies.need_log(50, 0, now));
        assert!(!copies.need_log(51, 0, now + PATIENCE), "the node has gone away");
        installed.advance(3, 90, now);
        assert!(!copies.need_log(90, 0, now));
    }
}
